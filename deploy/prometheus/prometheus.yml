# An example for Prometheus 2.40 or newer that scrapes the nodes of scripts/start-cluster.sh. Use one job per cluster.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: fastkv
    static_configs:
      - targets:
          - localhost:8081
          - localhost:8082
          - localhost:8083
