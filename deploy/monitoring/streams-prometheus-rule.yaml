# streams-alerts.yaml for the Prometheus operator. Written by `make docs`: do not edit.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: streams-streamkeep
  namespace: streamkeep
spec:
  groups:
  - name: streamkeep-streams
    rules:
    - alert: StreamkeepStreamsDown
      expr: >-
        group by (namespace, application) (last_over_time(streamkeep_streams_running_tasks[1d]))
        unless on (namespace, application) streamkeep_streams_running_tasks + streamkeep_streams_restoring_tasks > 0
      for: 5m
      labels: {severity: critical}
      annotations: {summary: "no process of {{ $labels.application }} has a task"}
    - alert: StreamkeepStreamsStalled
      expr: streamkeep_streams_last_commit_age_seconds > 120 unless streamkeep_streams_restoring_tasks > 0
      for: 1m
      labels: {severity: critical}
      annotations: {summary: "a task of {{ $labels.application }} on {{ $labels.instance }} has not committed for {{ $value | humanizeDuration }}"}
    - alert: StreamkeepStreamsFallingBehind
      expr: >-
        sum by (namespace, application) (streamkeep_streams_lag_records) > 1000
        and sum by (namespace, application) (deriv(streamkeep_streams_lag_records[10m])) > 0
      for: 15m
      labels: {severity: warning}
      annotations: {summary: "the lag of {{ $labels.application }} has grown to {{ $value | humanize }} records"}
    - alert: StreamkeepStreamsRestoring
      expr: sum by (namespace, application) (streamkeep_streams_restoring_tasks) > 0
      for: 15m
      labels: {severity: warning}
      annotations: {summary: "{{ $value }} tasks of {{ $labels.application }} are still restoring their state"}
    # `increase` alone would miss what a new process has counted before its first scrape.
    - alert: StreamkeepStreamsLateRecords
      expr: >-
        sum by (namespace, application) (
          (streamkeep_streams_late_records_total unless last_over_time(streamkeep_streams_late_records_total[1h] offset 15m))
          or increase(streamkeep_streams_late_records_total[15m])
        ) > 0
      labels: {severity: warning}
      annotations: {summary: "late records are missing from the results of {{ $labels.application }}"}
    - alert: StreamkeepStreamsFailedRecords
      expr: >-
        sum by (namespace, application) (
          (streamkeep_streams_failed_records_total unless last_over_time(streamkeep_streams_failed_records_total[1h] offset 15m))
          or increase(streamkeep_streams_failed_records_total[15m])
        ) > 0
      labels: {severity: warning}
      annotations: {summary: "{{ $labels.application }} is skipping records or writing dead letters"}
