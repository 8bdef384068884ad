# Prometheus alerting rules for every cluster whose job name starts with "raftkv" (see prometheus.yml).
# critical: writes fail, or one more failure will stop them. warning: the cluster works but needs attention.
groups:
  - name: raftkv
    rules:
      - alert: RaftkvNoLeader
        expr: max by (job) (etcd_server_has_leader{job=~"raftkv.*"} or 0 * up{job=~"raftkv.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no member reports a leader, without which all writes fail"
          action: "Start a majority of the members, and check that they can reach each other's peer ports."

      - alert: RaftkvMajorityAtRisk
        expr: |
          count by (job) (etcd_server_has_leader{job=~"raftkv.*"} == 1 unless etcd_server_is_learner == 1)
            < max by (job) (raftkv_voters and etcd_server_has_leader == 1)
            <= floor(max by (job) (raftkv_voters and etcd_server_has_leader == 1) / 2) + 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: only {{ $value }} voters have a leader; the cluster cannot tolerate another failure"
          action: "Start, reconnect or replace the other voters."

      - alert: RaftkvAlarm
        expr: |
          max by (job, server_id, alarm_type) (
            etcd_debugging_server_alarms{job=~"raftkv.*"} and on (job, instance) etcd_server_has_leader == 1) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: alarm {{ $labels.alarm_type }} is active for member {{ $labels.server_id }}; writes are refused"
          action: "NOSPACE: delete keys, compact and defragment. CORRUPT: replace the member. Then run raftkv alarm disarm."

      - alert: RaftkvMemberDown
        expr: up{job=~"raftkv.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} is down"
          action: "Check its log, then restart or replace it."

      - alert: RaftkvMemberCutOff
        expr: etcd_server_has_leader{job=~"raftkv.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} is up but has no leader"
          action: "Check the connections between its peer port and the other members', in both directions."

      - alert: RaftkvMemberBehind
        expr: |
          max by (job) (etcd_server_proposals_committed_total{job=~"raftkv.*"})
            - on (job) group_right () etcd_server_proposals_applied_total{job=~"raftkv.*"}
            > on (job) group_left ()
              max by (job) (delta(etcd_server_proposals_committed_total{job=~"raftkv.*"}[2m])) + 1000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }}: {{ $labels.instance }} is {{ printf "%.0f" $value }} entries behind, at least two minutes of writes'
          action: "Compare its disk, CPU and network with those of the other members."

      - alert: RaftkvManyElections
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~"raftkv.*"}[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.job }}: {{ printf "%.0f" $value }} leader changes in 15 minutes'
          action: "Look for slow disks, overloaded hosts or packet loss. --election-timeout must be at least ten round trips."

      - alert: RaftkvWritesTimeOut
        expr: sum by (job) (rate(etcd_server_proposals_failed_total{job=~"raftkv.*"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanize }} writes per second time out with an unknown outcome"
          action: "Check the fsync latency and the number of leader changes."

      - alert: RaftkvCallsFail
        expr: |
          sum by (job) (rate(grpc_server_handled_total{job=~"raftkv.*", grpc_code=~"Unknown|DeadlineExceeded|ResourceExhausted|FailedPrecondition|Internal|Unavailable|DataLoss"}[5m]))
            / sum by (job) (rate(grpc_server_handled_total{job=~"raftkv.*"}[5m]))
            > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanizePercentage }} of requests fail with server-side errors"
          action: "The dashboard shows the failing methods and their status codes."

      - alert: RaftkvSlowDisk
        expr: |
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"raftkv.*"}[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the 99th percentile of WAL fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}"
          action: "Move the data directory to a dedicated or faster disk."

      - alert: RaftkvSlowNetwork
        expr: |
          histogram_quantile(0.99,
            sum by (job, instance, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~"raftkv.*"}[5m]))) > 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the 99th percentile of the round-trip time from {{ $labels.instance }} to its peers is {{ $value | humanizeDuration }}"
          action: "Check the network between the members. Every write waits for a round trip."

      - alert: RaftkvEventLoopHeld
        expr: |
          histogram_quantile(0.999,
            sum by (job, instance, le) (rate(raftkv_step_duration_seconds_bucket{job=~"raftkv.*"}[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the event loop of {{ $labels.instance }} is blocked for {{ $value | humanizeDuration }} at a time (99.9th percentile)"
          action: "Its log names the slow steps. Look for an overloaded host, or for deletes and txns over very many keys."

      - alert: RaftkvDataNearQuota
        expr: |
          etcd_mvcc_db_total_size_in_bytes{job=~"raftkv.*"}
            / (etcd_server_quota_backend_bytes{job=~"raftkv.*"} > 0) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota; writes are refused at 100%"
          action: "Compact and defragment, or raise --quota-backend-bytes if the hosts have enough memory."

      - alert: RaftkvFewFilesLeft
        expr: process_open_fds{job=~"raftkv.*"} / process_max_fds{job=~"raftkv.*"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors and will soon refuse clients"
          action: "Raise LimitNOFILE, or look for clients that leak connections."

      - alert: RaftkvNoBackup
        expr: |
          sum by (job) (increase(etcd_disk_backend_snapshot_duration_seconds_count{job=~"raftkv.*"}[26h])) == 0
            and on (job) time() - min by (job) (process_start_time_seconds{job=~"raftkv.*"}) > 26 * 3600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no backup has been taken for 26 hours"
          action: "Check the timer that runs raftkv snapshot save."
