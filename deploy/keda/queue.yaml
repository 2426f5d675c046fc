# Scales the workers of a work queue, down to zero. See docs/operations/autoscaling.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: billing}
spec: # Without `replicas`, so that applying this file again does not undo KEDA's decision.
  selector: {matchLabels: {app: billing}}
  template:
    metadata: {labels: {app: billing}}
    spec:
      terminationGracePeriodSeconds: 3600 # Longer than any job. A pod ends as soon as its running jobs have.
      shareProcessNamespace: true # As PID 1, a worker that is still starting would ignore SIGTERM.
      containers:
      - name: worker
        image: REGISTRY/shop
        command: [python, worker.py] # No shell, which would not pass SIGTERM on.
        env:
        - {name: BOOTSTRAP, value: "COORDINATORS:7101"}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: billing}
spec:
  scaleTargetRef: {name: billing}
  minReplicaCount: 0
  maxReplicaCount: 20 # Partitions do not limit a queue's workers.
  pollingInterval: 15
  cooldownPeriod: 300
  # While the query has no result, keep the workers, and start one if there is none.
  fallback: {failureThreshold: 3, replicas: 1, behavior: currentReplicasIfHigher}
  triggers:
  - type: prometheus
    metricType: AverageValue
    metadata:
      serverAddress: http://prometheus-operated.monitoring:9090
      threshold: "8" # Jobs for each worker: its concurrency.
      ignoreNullValues: "false" # By default, KEDA takes no result for an empty queue.
      # `max` counts the queue once while two brokers report it, and the minute bridges a failover.
      # `or` gives 1 while jobs flow that are too short for a scrape to see, and `and` keeps that 1
      # from standing in for a count that is missing. Each [1m] must span four scrapes.
      # billing.schedules exists only with periodic jobs, and has an active job while a tick is due.
      query: |
        max(
          max_over_time(streamkeep_queue_active_jobs{namespace="streamkeep", queue="billing"}[1m])
          or sgn(max_over_time(streamkeep_queue_active_jobs{namespace="streamkeep", queue="billing.schedules"}[1m]))
          or sgn(rate(streamkeep_queue_outcomes_total{namespace="streamkeep", queue="billing", outcome!~"expired|superseded"}[1m])) > 0
        )
        and on () last_over_time(streamkeep_queue_active_jobs{namespace="streamkeep", queue="billing"}[1m])
