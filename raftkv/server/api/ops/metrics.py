"""``/metrics``: every etcd metric that raftkv has a value for, with etcd's types, labels and buckets.

docs/reference/metrics.md lists the metrics whose meaning differs from etcd's, and those that are missing.
"""

import os
import time
from collections.abc import Iterator

from aiohttp import web

from raftkv.platform import limits
from raftkv.raft import NO_NODE, Role
from raftkv.schema.maintenance import AlarmType
from raftkv.server.api.call_metrics import CODE_NAMES, CallMetrics
from raftkv.server.api.http import replies
from raftkv.server.api.http.replies import Query
from raftkv.server.api.ops.exposition import (
    CONTENT_TYPE,
    Metric,
    counter,
    counters,
    gauge,
    gauges,
    histogram,
    histograms,
    render,
)
from raftkv.server.api.ops.health import HealthEndpoints
from raftkv.server.node.node import Node
from raftkv.server.runtime.metrics import LATENCY_BUCKETS_SECONDS, Histogram, Traffic, exponential
from raftkv.server.service.maintenance import CLUSTER_VERSION, ETCD_VERSION, db_size, db_size_in_use

EXTENSIVE = "extensive"
"""The value of ``--metrics`` that adds histograms of call durations."""


class MetricsEndpoint:
    """The ``/metrics`` endpoint of one member."""

    def __init__(self, node: Node, calls: CallMetrics, health: HealthEndpoints, traffic: Traffic) -> None:
        self._node = node
        self._calls = calls
        self._health = health
        self._traffic = traffic

    async def __call__(self, request: web.BaseRequest, query: Query) -> web.Response:
        """Return all metrics. As in etcd, any HTTP method is accepted."""
        with self._node.latency.timed("metrics"):
            body = render(self._all())
        response = replies.text(body)
        response.headers["Content-Type"] = CONTENT_TYPE
        return response

    def _all(self) -> Iterator[Metric]:
        yield from server_metrics(self._node)
        yield from storage_metrics(self._node)
        yield from store_metrics(self._node)
        yield from lease_and_watch_metrics(self._node)
        yield from alarm_metrics(self._node)
        yield from limit_metrics(self._node)
        yield from auth_metrics(self._node)
        yield from health_metrics(self._health)
        yield from peer_metrics(self._node.member_id, self._traffic)
        yield from call_metrics(self._calls, extensive=self._node.config.metrics == EXTENSIVE)
        yield from process_metrics()


def server_metrics(node: Node) -> Iterator[Metric]:
    """Yield the metrics of this member's role in Raft."""
    status, metrics = node.status(), node.metrics
    slow_reads, failed_reads = node.reads_slow_and_failed
    name = "etcd_server_"
    yield gauge(f"{name}id", "Always 1; the label is this member's id.", 1, server_id=f"{node.member_id:x}")
    yield gauge(
        f"{name}version", "Always 1; the label is the etcd API version.", 1, server_version=ETCD_VERSION
    )
    version = CLUSTER_VERSION.rpartition(".")[0]
    yield gauge(
        "etcd_cluster_version", "Always 1; the label is the cluster version.", 1, cluster_version=version
    )
    yield gauge(
        f"{name}has_leader", "1 if this member knows a leader, else 0.", int(status.leader != NO_NODE)
    )
    yield gauge(
        f"{name}is_leader", "1 if this member is the leader, else 0.", int(status.role is Role.LEADER)
    )
    yield gauge(f"{name}is_learner", "1 if this member is a learner, else 0.", int(node.is_learner))
    yield gauge("raftkv_voters", "Voters in this member's configuration.", len(status.configuration.voters))
    yield counter(
        f"{name}leader_changes_seen_total", "Leader changes seen by this member.", metrics.leader_changes
    )
    yield gauge(f"{name}proposals_committed_total", "The commit index.", status.commit_index)
    yield gauge(f"{name}proposals_applied_total", "The applied index.", node.applied_index)
    yield gauge(f"{name}proposals_pending", "Client proposals in flight.", node.waiting)
    yield counter(f"{name}proposals_failed_total", "Proposals that timed out.", metrics.failed_proposals)
    late = "Heartbeats that this leader sent at least one interval late."
    yield counter(f"{name}heartbeat_send_failures_total", late, metrics.late_heartbeats)
    yield counter(
        f"{name}slow_apply_total", "Batches of entries that took over 100 ms to apply.", metrics.slow_applies
    )
    yield counter(f"{name}slow_read_indexes_total", "ReadIndex rounds that had to be retried.", slow_reads)
    yield counter(f"{name}read_indexes_failed_total", "Linearizable reads that timed out.", failed_reads)
    yield counter(
        f"{name}learner_promote_successes", "Successful learner promotions.", metrics.promoted_learners
    )
    yield gauge(
        f"{name}quota_backend_bytes", "Storage quota in bytes; negative if disabled.", node.config.quota_bytes
    )
    dropped = metrics.dropped_log_lines()
    yield counter("raftkv_log_lines_dropped_total", "Log lines that could not be written.", dropped)


def storage_metrics(node: Node) -> Iterator[Metric]:
    """Yield the metrics of the WAL, backups and event loop latency."""
    metrics, wal, latency = node.metrics, node.wal.counters, node.latency
    disk = "etcd_disk_"
    yield histogram(
        f"{disk}wal_fsync_duration_seconds", "Duration of WAL writes, including fsync.", metrics.saves
    )
    yield gauge(f"{disk}wal_write_bytes_total", "Bytes written to the WAL.", wal.bytes)
    applied = "Time taken to apply a batch of entries."
    yield histogram(f"{disk}backend_commit_duration_seconds", applied, metrics.applies)
    yield histogram(
        f"{disk}backend_snapshot_duration_seconds", "Time taken to send a backup.", metrics.backups
    )
    yield histogram(
        f"{disk}backend_defrag_duration_seconds", "Duration of defragmentations.", metrics.defragmentations
    )
    yield gauge(
        f"{disk}defrag_inflight",
        "1 while a defragmentation is running, else 0.",
        int(metrics.defragmenting > 0),
    )
    held = Histogram(LATENCY_BUCKETS_SECONDS)
    held.buckets, held.sum = list(latency.histogram), latency.total
    yield histogram("raftkv_step_duration_seconds", "Duration of each step that blocks the event loop.", held)


def store_metrics(node: Node) -> Iterator[Metric]:
    """Yield the metrics of the MVCC store."""
    store, metrics = node.machine.store, node.metrics
    counts = store.counts
    name, debugging = "etcd_mvcc_", "etcd_debugging_mvcc_"
    size, in_use = db_size(node.machine), db_size_in_use(node.machine)
    yield gauge(f"{name}db_total_size_in_bytes", "Size of the store in bytes.", size)
    yield gauge(f"{name}db_total_size_in_use_in_bytes", "Bytes of the store that are in use.", in_use)
    yield gauge(f"{name}db_open_read_transactions", "Reads in progress.", store.readers)
    yield counter(f"{name}put_total", "Put operations.", counts.puts)
    yield counter(f"{name}delete_total", "Delete operations.", counts.deletes)
    yield counter(f"{name}range_total", "Range operations.", counts.ranges)
    yield counter(f"{debugging}range_total", "Range operations.", counts.ranges)
    yield counter(f"{name}txn_total", "Transactions with several operations.", counts.txns)
    yield histogram(f"{name}hash_duration_seconds", "Duration of Hash calls.", metrics.hashes)
    yield histogram(f"{name}hash_rev_duration_seconds", "Duration of HashKV calls.", metrics.revision_hashes)
    yield gauge(
        f"{debugging}total_put_size_in_bytes", "Bytes of keys and values written by puts.", counts.put_bytes
    )
    yield gauge(f"{debugging}keys_total", "Keys in the store.", store.live_keys)
    yield gauge(f"{debugging}current_revision", "Current revision of the store.", store.revision)
    yield gauge(f"{debugging}compact_revision", "Revision of the last compaction.", store.compact_revision)
    yield counter(
        f"{debugging}db_compaction_keys_total", "Key versions removed by compaction.", counts.compacted
    )


def lease_and_watch_metrics(node: Node) -> Iterator[Metric]:
    """Yield the metrics of leases and watches."""
    leases, metrics, debugging = node.machine.leases, node.metrics, "etcd_debugging_"
    streams = list(metrics.watch_streams)
    yield counter(f"{debugging}lease_granted_total", "Leases granted.", leases.grants)
    lengths = Histogram(exponential(1, 2, len(leases.lengths) - 1))
    lengths.buckets, lengths.sum = leases.lengths, leases.granted_seconds
    yield histogram(f"{debugging}lease_ttl_total", "TTLs of granted leases, in seconds.", lengths)
    yield counter(f"{debugging}lease_revoked_total", "Leases revoked or expired.", leases.revocations)
    yield counter(f"{debugging}server_lease_expired_total", "Leases expired.", leases.expiries)
    yield counter(
        f"{debugging}lease_renewed_total", "Lease renewals handled as leader.", metrics.renewed_leases
    )
    yield gauge(f"{debugging}mvcc_watch_stream_total", "Open watch streams.", len(streams))
    watching = sum(stream.watching for stream in streams)
    yield gauge(f"{debugging}mvcc_watcher_total", "Active watchers.", watching)
    behind = sum(stream.behind for stream in streams) + node.watches.late_watchers
    yield gauge(
        f"{debugging}mvcc_slow_watcher_total",
        "Watchers that are catching up from history, or whose member delivers late.",
        behind,
    )
    queued = sum(stream.queued for stream in streams)
    undelivered = node.machine.store.revision - node.watches.delivered
    yield gauge(
        f"{debugging}mvcc_pending_events_total",
        "Revisions waiting to be delivered to watchers, plus watch responses waiting to be sent.",
        undelivered + queued,
    )
    yield counter(f"{debugging}mvcc_events_total", "Watch events sent.", metrics.events)


def limit_metrics(node: Node) -> Iterator[Metric]:
    """Yield the rejections by each limit, and the number of open streams."""
    refused = [({"limit": name}, count) for name, count in sorted(node.metrics.refused.items())]
    yield counters(
        "raftkv_refused_total", "Requests, streams and connections rejected by each limit.", refused
    )
    yield gauge("raftkv_open_streams", "Open client streams.", len(node.streams))


def auth_metrics(node: Node) -> Iterator[Metric]:
    """Yield the metrics of the auth store."""
    revision = node.machine.auth.revision
    yield gauge("etcd_debugging_auth_revision", "Revision of the auth store.", revision)


def alarm_metrics(node: Node) -> Iterator[Metric]:
    """Yield the raised alarms, and a 0 for each clear alarm of this member: alerting rules need a sample."""
    raised = {(alarm.memberID, AlarmType(alarm.alarm)): 1 for alarm in node.machine.alarms.raised()}
    own = {(node.member_id, alarm): 0 for alarm in AlarmType if alarm is not AlarmType.NONE}
    lines = [
        ({"server_id": f"{member:x}", "alarm_type": alarm.name}, value)
        for (member, alarm), value in sorted((own | raised).items())
    ]
    yield gauges("etcd_debugging_server_alarms", "1 if the alarm is raised for the member, else 0.", lines)


def health_metrics(health: HealthEndpoints) -> Iterator[Metric]:
    """Yield the results of health checks."""
    yield counter("etcd_server_health_success", "Successful /health checks.", health.results[True])
    yield counter("etcd_server_health_failures", "Failed /health checks.", health.results[False])
    last = [({"type": kind, "name": name}, int(passed)) for (kind, name), passed in health.last.items()]
    yield gauges(
        "etcd_server_healthcheck", "Latest result of each health check: 1 if it passed, else 0.", last
    )
    all_ = [
        ({"type": kind, "name": name, "status": "success" if passed else "error"}, count)
        for (kind, name, passed), count in health.checks.items()
    ]
    yield counters("etcd_server_healthchecks_total", "Health checks run, by result.", all_)


def peer_metrics(member: int, traffic: Traffic) -> Iterator[Metric]:
    """Yield the traffic to and from each peer."""
    name = "etcd_network_"
    peers = sorted(traffic.peers.items())
    to = [({"To": f"{peer:x}"}, counts) for peer, counts in peers]
    both = [({"Local": f"{member:x}", "Remote": f"{peer:x}"}, counts) for peer, counts in peers]
    sent = [(labels, counts.sent_bytes) for labels, counts in to]
    yield counters(f"{name}peer_sent_bytes_total", "Bytes sent to a peer.", sent)
    received = [({"From": labels["To"]}, counts.received_bytes) for labels, counts in to]
    yield counters(f"{name}peer_received_bytes_total", "Bytes received from a peer.", received)
    # export zeros too: rate() misses the increment that creates a counter
    dropped = [(labels, counts.dropped) for labels, counts in to]
    yield counters(f"{name}peer_sent_failures_total", "Messages that could not be sent.", dropped)
    times = [(labels, counts.round_trips) for labels, counts in to]
    yield histograms(f"{name}peer_round_trip_time_seconds", "Round-trip time to a peer.", times)
    active = [(labels, int(counts.connected)) for labels, counts in both]
    yield gauges(f"{name}active_peers", "1 if the stream to the peer is connected, else 0.", active)
    lost = [(labels, counts.disconnects) for labels, counts in both]
    yield counters(f"{name}disconnected_peers_total", "Disconnections from a peer.", lost)


def call_metrics(calls: CallMetrics, *, extensive: bool) -> Iterator[Metric]:
    """Yield the call counters for every method and status code, including those that are zero."""
    methods = [
        ({"grpc_type": method.kind.value, "grpc_service": method.service, "grpc_method": method.name}, counts)
        for method, counts in sorted(calls.methods.items())
    ]
    name = "grpc_server_"
    yield counters(f"{name}started_total", "Calls started.", [(of, found.started) for of, found in methods])
    received = [(of, found.received) for of, found in methods]
    yield counters(f"{name}msg_received_total", "Request messages received.", received)
    sent = [(of, found.sent) for of, found in methods]
    yield counters(f"{name}msg_sent_total", "Response messages sent.", sent)
    handled = [
        ({"grpc_code": code, **of}, count)
        for of, found in methods
        for code, count in zip(CODE_NAMES, found.handled, strict=True)
    ]
    yield counters(f"{name}handled_total", "Calls completed, by status code.", handled)
    if extensive:
        seconds = [(of, found.seconds) for of, found in methods]
        yield histograms(f"{name}handling_seconds", "Duration of calls.", seconds)
    versions = [
        ({"type": kind, "client_api_version": version}, count)
        for (kind, version), count in sorted(calls.versions.items())
    ]
    yield counters("etcd_server_client_requests_total", "Calls by client API version.", versions)
    network = "etcd_network_client_grpc_"
    received_bytes = sum(found.received_bytes for _, found in methods)
    yield counter(f"{network}received_bytes_total", "Bytes received in client requests.", received_bytes)
    sent_bytes = sum(found.sent_bytes for _, found in methods)
    yield counter(f"{network}sent_bytes_total", "Bytes sent in client responses.", sent_bytes)


# ---------------------------------------------------------------- the process


def process_metrics() -> Iterator[Metric]:
    """Yield the standard process metrics, as far as the system reports them."""
    yield counter("process_cpu_seconds_total", "User and system CPU time in seconds.", time.process_time())
    for name in ("process_max_fds", "os_fd_limit"):
        yield gauge(name, "Limit on open file descriptors.", limits.open_file_limit())
    yield gauge(
        "process_virtual_memory_max_bytes", "Limit on virtual memory in bytes.", limits.memory_limit()
    )
    if (usage := limits.usage(os.getpid())) is None:
        return
    if usage.open_files is not None:
        for name in ("process_open_fds", "os_fd_used"):
            yield gauge(name, "Open file descriptors.", usage.open_files)
    if usage.started is not None:
        yield gauge("process_start_time_seconds", "Start time of the process, as Unix time.", usage.started)
    yield gauge("process_virtual_memory_bytes", "Virtual memory in bytes.", usage.virtual_bytes)
    yield gauge("process_resident_memory_bytes", "Resident memory in bytes.", usage.resident_bytes)
