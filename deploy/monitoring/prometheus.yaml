# For a Prometheus without the operator, beside deploy/docker/compose.yaml or the like: prometheus --config.file=prometheus.yaml
global: {scrape_interval: 15s}
rule_files: [alerts.yaml, streams-alerts.yaml]
scrape_configs:
- job_name: streamkeep
  static_configs:
  - targets: ["coordinator-1:7109", "coordinator-2:7109", "coordinator-3:7109", "broker-1:7209", "broker-2:7209", "broker-3:7209"]
    # Add the --metrics-listen address of each Connect worker and Streams process to the targets.
    labels: {namespace: streamkeep}
