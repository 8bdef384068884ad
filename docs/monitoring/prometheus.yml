# Merge this into your Prometheus configuration. It scrapes the members and loads the alerting rules.
# Use one job per cluster. The rules match job names that start with "raftkv".
scrape_configs:
  - job_name: raftkv
    scrape_interval: 15s
    # For TLS:
    # scheme: https
    # tls_config: {ca_file: ca.pem, cert_file: alice.pem, key_file: alice-key.pem}
    static_configs:
      - targets: ["10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379"]

rule_files:
  - alerts.yml
