# `make docs` copies deploy/monitoring/backup-alerts.yaml here: do not edit.
# Load this beside alerts.yaml if every cluster that Prometheus scrapes has scheduled backups.
# The Helm chart adds it with `backup.enabled`.
groups:
- name: streamkeep-backups
  rules:
  - alert: StreamkeepBackupMissing
    expr: max by (namespace) (last_over_time(streamkeep_backup_last_success_timestamp_seconds[1h])) == 0
    for: 26h
    labels: {severity: warning}
    annotations: {summary: "backups are scheduled, but none has ever succeeded"}
