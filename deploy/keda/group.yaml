# Scales the consumers of a group by its lag. See docs/operations/autoscaling.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: audit}
spec: # Without `replicas`, so that applying this file again does not undo KEDA's decision.
  selector: {matchLabels: {app: audit}}
  template:
    metadata: {labels: {app: audit}}
    spec:
      terminationGracePeriodSeconds: 60 # Longer than one round of records and its commit.
      shareProcessNamespace: true # As PID 1, a consumer that is still starting would ignore SIGTERM.
      containers:
      - name: consumer
        image: REGISTRY/shop
        command: [python, consumer.py] # No shell, which would not pass SIGTERM on.
        env:
        - {name: BOOTSTRAP, value: "COORDINATORS:7101"}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: audit}
spec:
  scaleTargetRef: {name: audit}
  minReplicaCount: 1 # Without members, lag leaves out partitions without a commit.
  maxReplicaCount: 6 # The topic's partitions. Further consumers would be idle.
  # While the query has no result, keep the consumers.
  fallback: {failureThreshold: 3, replicas: 1, behavior: currentReplicasIfHigher}
  triggers:
  - type: prometheus
    metricType: AverageValue
    metadata:
      serverAddress: http://prometheus-operated.monitoring:9090
      threshold: "1000" # Records of lag for each consumer.
      ignoreNullValues: "false" # By default, KEDA takes no result for no lag.
      # `max` counts the group once while two brokers report it, and the minute bridges a failover.
      # [1m] must span four scrapes.
      query: |
        max(max_over_time(streamkeep_group_lag_records{namespace="streamkeep", group="audit", topic="orders"}[1m]))
