# Scrapes a local three-node cluster. Use one job per cluster, with a name that starts with "everwrite".
global:
  scrape_interval: 2s
  evaluation_interval: 2s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: everwrite
    static_configs:
      - targets: ["127.0.0.1:7400", "127.0.0.1:7401", "127.0.0.1:7402"]
    # For nodes with TLS and tokens. A token of any role can read /metrics.
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/everwrite-ca.crt
    # authorization:
    #   credentials_file: /etc/prometheus/everwrite-token
