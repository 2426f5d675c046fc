# `make docs` copies deploy/monitoring/alerts.yaml here: do not edit.
# Alert rules for Prometheus. deploy/RUNBOOK.md explains each alert and what to do about it.
# The label `namespace` tells clusters apart.
# `prometheus-rule.yaml` beside this file is the same for the Prometheus operator; `make docs` writes it.
groups:
# A server that is down exports nothing, so these rules look for missing series. Every coordinator exports
# streamkeep_active, and every broker streamkeep_offline_replicas.
- name: streamkeep-availability
  rules:
  # A cluster is expected if it has scrape targets, or had metrics within a day. At least one is always expected.
  - alert: StreamkeepClusterDown
    expr: >-
      (
        group by (namespace) (up{job=~"(.*/)?streamkeep"})
        or group by (namespace) (last_over_time(streamkeep_active[1d]))
        or group by (namespace) (last_over_time(streamkeep_offline_replicas[1d]))
        or on () vector(1)
      )
      unless on (namespace) streamkeep_active unless on (namespace) streamkeep_offline_replicas
    for: 2m
    labels: {severity: critical}
    annotations: {summary: "no server can be scraped: the cluster is down, or Prometheus cannot reach it"}
  - alert: StreamkeepAllCoordinatorsDown
    expr: group by (namespace) (streamkeep_offline_replicas) unless on (namespace) streamkeep_active
    for: 2m
    labels: {severity: critical}
    annotations: {summary: "no coordinator can be scraped: new clients cannot connect, and nothing fails over"}
  - alert: StreamkeepAllBrokersDown
    expr: group by (namespace) (streamkeep_active) unless on (namespace) streamkeep_offline_replicas
    for: 2m
    labels: {severity: critical}
    annotations: {summary: "no broker can be scraped: records can be neither written nor read"}
  - alert: StreamkeepTargetDown
    expr: >-
      up == 0 and on (namespace, instance) (
        up{job=~"(.*/)?streamkeep"}
        or last_over_time(streamkeep_active[1d])
        or last_over_time(streamkeep_offline_replicas[1d])
      )
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} cannot be scraped"}
  - alert: StreamkeepServersNotScraped
    expr: >-
      max by (namespace) (streamkeep_registered_brokers - streamkeep_fenced_brokers)
      - count by (namespace) (streamkeep_offline_replicas) > 0
      or max by (namespace) (sum without (kind) (streamkeep_quorum_members))
      - count by (namespace) (streamkeep_active) > 0
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} of the cluster's servers are missing from the metrics"}

- name: streamkeep-data
  rules:
  - alert: StreamkeepPartitionsOffline
    expr: max by (namespace) (streamkeep_offline_partitions) > 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $value }} partitions have no leader: nobody can write to them or read them"}
  - alert: StreamkeepUnderMinIsr
    expr: max by (namespace) (streamkeep_under_min_isr_partitions) > 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $value }} partitions take no writes: too few replicas are in sync"}
  - alert: StreamkeepUncleanElection
    expr: sum by (namespace) (increase(streamkeep_leader_elections_total{kind="unclean"}[10m])) > 0
    labels: {severity: critical}
    annotations: {summary: "a replica that lacked records was elected: acknowledged records may be lost"}
  - alert: StreamkeepUnderReplicated
    expr: max by (namespace) (streamkeep_under_replicated_partitions) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} partitions have a replica that is not in sync"}
  - alert: StreamkeepRackViolation
    expr: max by (namespace) (streamkeep_rack_violation_partitions) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} partitions have more replicas in one rack than they need to"}
  - alert: StreamkeepClusterUneven
    expr: max by (namespace) (streamkeep_cluster_uneven) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "some brokers have far more replicas or leaders than others"}
  - alert: StreamkeepReplicaOffline
    expr: streamkeep_offline_replicas > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} cannot host {{ $value }} of its replicas"}

- name: streamkeep-brokers
  rules:
  - alert: StreamkeepBrokerFenced
    expr: max by (namespace) (streamkeep_fenced_brokers) > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} brokers are down or cut off"}
  - alert: StreamkeepBrokerSetAside
    expr: >-
      max by (namespace, broker, cause) (streamkeep_broker_set_aside and on (namespace, instance) streamkeep_active == 1) > 0
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "broker {{ $labels.broker }} is set aside ({{ $labels.cause }}), so its partitions have one copy less"}
  - alert: StreamkeepLinkSilent
    expr: max by (namespace, instance, peer) (streamkeep_peer_silence_seconds) > 10
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}"}
  - alert: StreamkeepBrokerAdrift
    expr: streamkeep_broker_adrift == 1
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} is running, but cut off from the cluster"}
  - alert: StreamkeepDiskSlow
    expr: max by (namespace) (streamkeep_doubts{kind="slow_disk"}) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} brokers have a slow disk that writes still wait for"}
  - alert: StreamkeepBrokerOverloaded
    expr: streamkeep_overloaded == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} is overloaded and slows producers down"}
  - alert: StreamkeepEventLoopLate
    expr: rate(streamkeep_event_loop_lag_seconds_sum[5m]) > 0.25
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "The event loop of {{ $labels.instance }} is late for over a quarter of the time"}
  # Free space falls between two deletions of segments, so a disk with plenty of it is not judged by its trend.
  - alert: StreamkeepDiskFillingUp
    expr: >-
      predict_linear(streamkeep_log_dir_free_bytes[1h], 6 * 3600)
      < (streamkeep_log_dir_min_free_bytes or 0 * streamkeep_log_dir_free_bytes)
      unless streamkeep_log_dir_free_bytes > 0.5 * streamkeep_log_dir_total_bytes
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.path }} of {{ $labels.instance }} will be full within six hours"}
  - alert: StreamkeepDiskAlmostFull
    expr: streamkeep_log_dir_free_bytes - streamkeep_log_dir_min_free_bytes < 0.1 * streamkeep_log_dir_total_bytes
    for: 2m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.path }} of {{ $labels.instance }} has room for only {{ $value | humanize1024 }}B more"}
  - alert: StreamkeepDiskFull
    expr: streamkeep_log_dir_state{state="read_only"} == 1
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.path }} of {{ $labels.instance }} is full: it takes no records"}
  - alert: StreamkeepOrphanedLogs
    expr: streamkeep_orphaned_logs > 0
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} keeps logs that the recovered cluster does not know"}
  - alert: StreamkeepCompactionBehind
    expr: streamkeep_compaction_backlog_bytes > 0
    labels: {severity: warning}
    annotations: {summary: "compaction on {{ $labels.instance }} does not keep up, so its logs are growing"}
  - alert: StreamkeepDamagedLogs
    expr: streamkeep_damaged_logs > 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.instance }} has damaged logs"}
  - alert: StreamkeepDiskFailed
    expr: streamkeep_log_dir_state{state="offline"} == 1
    labels: {severity: critical}
    annotations: {summary: "{{ $labels.path }} of {{ $labels.instance }} has failed"}
  - alert: StreamkeepDiskStalled
    expr: streamkeep_log_dir_state{state="stalled"} == 1
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "flushes of {{ $labels.path }} of {{ $labels.instance }} do not end"}
  - alert: StreamkeepSlowWrites
    expr: >-
      histogram_quantile(0.99, sum by (namespace, instance, le) (rate(streamkeep_produce_latency_seconds_bucket[5m])))
      > 1
    for: 10m
    labels: {severity: warning}
    annotations: {summary: "one write in a hundred waits for {{ $value | humanizeDuration }} at {{ $labels.instance }}"}

- name: streamkeep-coordinators
  rules:
  - alert: StreamkeepNoActiveCoordinator
    expr: sum by (namespace) (streamkeep_active) == 0
    for: 30s
    labels: {severity: critical}
    annotations: {summary: "no coordinator is active: nothing can be created, changed or failed over"}
  - alert: StreamkeepCoordinatorUnreachable
    expr: max by (namespace) (streamkeep_quorum_unreachable and on (namespace, instance) streamkeep_active == 1) > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} coordinators do not answer: one more loss may cost the quorum"}
  - alert: StreamkeepManyElections
    expr: max by (namespace) (changes(streamkeep_raft_term[15m])) > 3
    labels: {severity: warning}
    annotations: {summary: "the active coordinator has changed {{ $value }} times in 15 minutes"}

# Topics whose names begin with two underscores are left out: Connect's workers do not commit offsets in theirs.
# A work queue does not count as stalled, because one delayed job holds back its committed offset.
- name: streamkeep-consumers
  rules:
  - alert: StreamkeepGroupStalled
    expr: >-
      max by (namespace, group, topic) (streamkeep_group_stalled_seconds{topic!~"__.*"}) > 300
      and on (namespace, group) streamkeep_group_members > 0
      unless on (namespace, group) label_replace(streamkeep_queue_at_limit, "group", "$1", "queue", "(.*)")
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "group {{ $labels.group }} has made no progress in a partition of {{ $labels.topic }} for {{ $value | humanizeDuration }}"}
  # A queue needs no workers while its jobs are due later or a handler has paused it, and an autoscaler needs time to start one.
  # The counts of a host that is cut off are outdated, and it exports no active jobs.
  - alert: StreamkeepGroupHasNoMembers
    expr: >-
      max by (namespace, group, topic) (streamkeep_group_stalled_seconds{topic!~"__.*"}) > 300
      and on (namespace, group) streamkeep_group_members == 0
      unless on (namespace, group) label_replace(
      min_over_time(streamkeep_queue_records{state="waiting"}[5m]) <= ignoring (state) max_over_time(streamkeep_queue_later_jobs[5m])
      and ignoring (state) min_over_time(streamkeep_queue_records{state="backlog"}[5m]) == 0
      and ignoring (state) last_over_time(streamkeep_queue_active_jobs[1m]), "group", "$1", "queue", "(.*)")
      unless on (namespace, group) label_replace(max_over_time(streamkeep_queue_held_back_jobs[5m]) > 0, "group", "$1", "queue", "(.*)")
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "group {{ $labels.group }} has no members, and records are waiting in {{ $labels.topic }}"}
  # A queue's lag includes the finished jobs after one that is due later.
  - alert: StreamkeepGroupFallingBehind
    expr: >-
      max by (namespace, group, topic) (streamkeep_group_lag_records) > 10000
      and max by (namespace, group, topic) (streamkeep_group_lag_records)
      > max by (namespace, group, topic) (streamkeep_group_lag_records offset 10m)
      unless on (namespace, group) label_replace(
      sum by (namespace, queue) (streamkeep_queue_records{state=~"backlog|blocked"}) <= 10000, "group", "$1", "queue", "(.*)")
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "group {{ $labels.group }} is {{ $value | humanize }} records behind in {{ $labels.topic }}, and the lag is growing"}
  # The timers of periodic jobs wait for long, in a topic that has no tombstones to lose.
  - alert: StreamkeepGroupNearRetention
    expr: >-
      max by (namespace, group, topic) (streamkeep_group_retention_used_ratio) > 0.5
      unless on (namespace, group) label_replace(streamkeep_queue_at_limit, "group", "$1.schedules", "queue", "(.*)")
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "records of {{ $labels.topic }} that {{ $labels.group }} has not read have used {{ $value | humanizePercentage }} of their retention"}
  - alert: StreamkeepGroupHoldsRecords
    expr: sum by (namespace, group, topic) (streamkeep_retained_for_bytes) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.group }} keeps {{ $value | humanize1024 }}B of {{ $labels.topic }} beyond retention"}
  - alert: StreamkeepRetainForUnmatched
    expr: max by (namespace, group, topic) (streamkeep_retain_for_unmatched) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.topic }} keeps every record for {{ $labels.group }}, but no such group has read it"}
  - alert: StreamkeepGroupLagsOmitted
    expr: sum by (namespace) (streamkeep_group_lags_omitted) > 0
    for: 15m
    labels: {severity: warning}
    annotations: {summary: "the lag of {{ $value | humanize }} pairs of group and topic is not exported, so no alert covers them"}

- name: streamkeep-queues
  rules:
  - alert: StreamkeepQueueHasDeadLetters
    expr: max by (namespace, queue) (streamkeep_queue_records{state="dead"}) > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "queue {{ $labels.queue }} has {{ $value | humanize }} dead letters"}
  - alert: StreamkeepQueueJobsExpired
    expr: sum by (namespace, queue) (increase(streamkeep_queue_outcomes_total{outcome="expired"}[15m])) > 0
    labels: {severity: warning}
    annotations: {summary: "records were deleted before queue {{ $labels.queue }} had finished them"}
  # The second half covers records that are dropped before a new host's first scrape.
  - alert: StreamkeepShareGroupDroppedRecords
    expr: >-
      sum by (namespace, queue) (increase(streamkeep_queue_outcomes_total{outcome="discarded"}[15m])) > 0
      or sum by (namespace, queue) (streamkeep_queue_outcomes_total{outcome="discarded"}
      unless streamkeep_queue_outcomes_total{outcome="discarded"} offset 15m) > 0
    labels: {severity: warning}
    annotations: {summary: "the share group of queue {{ $labels.queue }} has dropped records that were rejected or reached the delivery limit"}
  - alert: StreamkeepQueueAtLimit
    expr: max by (namespace, queue) (streamkeep_queue_at_limit) == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "queue {{ $labels.queue }} has too many unfinished jobs to read new ones"}
  - alert: StreamkeepQueueJobsOverdue
    expr: max by (namespace, queue) (streamkeep_queue_overdue_seconds) > 300
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "a job of queue {{ $labels.queue }} is {{ $value | humanizeDuration }} overdue"}
  - alert: StreamkeepQueueJobStuck
    expr: max by (namespace, queue) (streamkeep_queue_oldest_lease_seconds) > 3600
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "a worker of queue {{ $labels.queue }} has held a job for {{ $value | humanizeDuration }}"}

# The brokers of the destination export the lag, so it keeps growing while the link is down.
- name: streamkeep-mirrors
  rules:
  - alert: StreamkeepMirrorLagging
    expr: max by (namespace, link) (streamkeep_mirror_lag_seconds) > 30
    for: 2m
    labels: {severity: critical}
    annotations: {summary: "a failover of link {{ $labels.link }} would lose the last {{ $value | humanizeDuration }}"}
  # A failing task is retried, so the rule looks at two minutes at a time.
  - alert: StreamkeepMirrorLinkFailing
    expr: max by (namespace, link) (max_over_time(streamkeep_mirror_link_errors[2m])) > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "link {{ $labels.link }} has tasks that keep failing"}
  - alert: StreamkeepMirrorMoveUnfinished
    expr: max by (namespace, link) (streamkeep_mirror_link_topics{state=~"source-frozen|promoting"}) > 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "an unfinished switchover or failover of link {{ $labels.link }} keeps producers from writing"}
  - alert: StreamkeepMirrorTopicNeedsAttention
    expr: >-
      max by (namespace, link, state) (
        streamkeep_mirror_link_topics{state!~"copying|promoted|source-frozen|promoting"}
      ) > 0
    for: 2m
    labels: {severity: warning}
    annotations: {summary: "link {{ $labels.link }} has {{ $value }} topics in the state {{ $labels.state }}"}
  - alert: StreamkeepMirrorSourceLostRecords
    expr: >-
      max_over_time((
        max by (namespace, link, topic) (streamkeep_mirror_link_holes + streamkeep_mirror_link_cuts)
        > max by (namespace, link, topic) (
          streamkeep_mirror_link_holes offset 1m + streamkeep_mirror_link_cuts offset 1m
        )
      )[15m:1m])
    labels: {severity: warning}
    annotations: {summary: "link {{ $labels.link }} has skipped or cut records of topic {{ $labels.topic }}"}

- name: streamkeep-security
  rules:
  - alert: StreamkeepCertificateExpiresSoon
    expr: streamkeep_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "the {{ $labels.kind }} of listener {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"}
  - alert: StreamkeepCertificateAboutToExpire
    expr: streamkeep_tls_certificate_expiry_timestamp_seconds - time() < 2 * 86400
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "the {{ $labels.kind }} of listener {{ $labels.listener }} on {{ $labels.instance }} has expired or expires within two days"}
  - alert: StreamkeepTlsFilesRejected
    expr: streamkeep_tls_files_rejected == 1
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} cannot use the new TLS files of listener {{ $labels.listener }}, and keeps the previous ones"}
  - alert: StreamkeepLoginsRefused
    expr: sum by (namespace, mechanism) (increase(streamkeep_authentication_failures_total[5m])) > 10
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $value | humanize }} logins ({{ $labels.mechanism }}) were refused in 5 minutes"}
  - alert: StreamkeepConnectionsNearLimit
    expr: streamkeep_connection_limit_used_ratio >= 0.9
    for: 2m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} is at or near its limit on connections ({{ $labels.limit }}), and {{ $labels.principal }} holds the most"}

- name: streamkeep-tiered-storage
  rules:
  - alert: StreamkeepBucketUnusable
    expr: streamkeep_tier_bucket_usable == 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} cannot use the bucket, so its disks keep every new record"}
  - alert: StreamkeepUploadsOverdue
    expr: streamkeep_tier_upload_overdue_seconds > 600
    for: 1m
    labels: {severity: warning}
    annotations: {summary: "an upload of {{ $labels.instance }} has been due for {{ $value | humanizeDuration }}"}
  - alert: StreamkeepObjectUnreadable
    expr: streamkeep_tier_unreadable_partitions > 0
    labels: {severity: critical}
    annotations: {summary: "readers of {{ $labels.instance }} have met a missing or damaged object in the bucket"}
  - alert: StreamkeepSweepStopped
    expr: streamkeep_tier_blocked_sweeps > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "{{ $labels.instance }} has stopped deleting expired objects from the bucket"}
  # 0 means that the cluster has never been backed up.
  - alert: StreamkeepBackupOld
    expr: time() - (max by (namespace) (streamkeep_backup_last_success_timestamp_seconds) != 0) > 26 * 3600
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "the newest backup is {{ $value | humanizeDuration }} old"}
  - alert: StreamkeepDeletionHeld
    expr: max by (namespace) (streamkeep_deletion_held_partitions) > 0
    for: 30m
    labels: {severity: warning}
    annotations: {summary: "{{ $value }} partitions keep every record until `streamctl backup apply-retention`"}

# Every process that has --metrics-listen reports all connectors.
- name: streamkeep-connect
  rules:
  - alert: StreamkeepConnectorRefused
    expr: max by (namespace, connector) (streamkeep_connect_tasks{state="refused"}) > 0
    for: 1m
    labels: {severity: critical}
    annotations: {summary: "connector {{ $labels.connector }} has stopped on an error, and will not be retried"}
  # A failing task alternates between states, so the rule looks at two minutes at a time.
  - alert: StreamkeepConnectorFailing
    expr: >-
      max by (namespace, connector) (max_over_time(streamkeep_connect_tasks{state=~"retrying|stalled|unassigned"}[2m]))
      > 0
    for: 5m
    labels: {severity: warning}
    annotations: {summary: "connector {{ $labels.connector }} has tasks that are retrying, stalled or without a worker"}
  # The gauge drops when a task restarts, and can be above zero at its first scrape, so the rule looks for any rise.
  - alert: StreamkeepConnectorRejectsRecords
    expr: >-
      max_over_time((
        max by (namespace, connector) (streamkeep_connect_rejected_records) > (
          max by (namespace, connector) (streamkeep_connect_rejected_records offset 1m)
          or 0 * max by (namespace, connector) (streamkeep_connect_rejected_records)
        )
      )[15m:1m])
    labels: {severity: warning}
    annotations: {summary: "connector {{ $labels.connector }} is sending records to its dead-letter topic"}
  - alert: StreamkeepConnectWorkersDown
    expr: >-
      group by (namespace) (last_over_time(streamkeep_connect_cluster_reachable[1d]))
      unless on (namespace) streamkeep_connect_cluster_reachable == 1
    for: 5m
    labels: {severity: critical}
    annotations: {summary: "no Connect worker is up and connected to the cluster"}
