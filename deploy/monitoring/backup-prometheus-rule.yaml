# backup-alerts.yaml for the Prometheus operator. Written by `make docs`: do not edit.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: backup-streamkeep
  namespace: streamkeep
spec:
  groups:
  - name: streamkeep-backups
    rules:
    - alert: StreamkeepBackupMissing
      expr: max by (namespace) (last_over_time(streamkeep_backup_last_success_timestamp_seconds[1h])) == 0
      for: 26h
      labels: {severity: warning}
      annotations: {summary: "backups are scheduled, but none has ever succeeded"}
