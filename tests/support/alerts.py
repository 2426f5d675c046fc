"""What `cluster health` says of the fault behind each alert in deploy/monitoring."""

UNREACHABLE = "exit code 4"
"""Health has no findings, because it cannot reach the cluster."""

_FINDINGS = {
    "ClusterDown": [UNREACHABLE],
    "AllCoordinatorsDown": [UNREACHABLE],
    "AllBrokersDown": ["broker-fenced", "no-brokers"],
    "PartitionsOffline": ["no-leader", "hidden-no-leader"],
    "UnderMinIsr": ["under-min-isr", "no-leader"],
    "UnderReplicated": ["under-replicated", "replicas-set-aside", "under-min-isr"],
    "RackViolation": ["rack-violation"],
    "ClusterUneven": ["uneven-brokers"],
    "ReplicaOffline": ["log-dir-not-online", "logs-damaged"],
    "BrokerFenced": ["broker-fenced"],
    "BrokerSetAside": ["broker-set-aside"],
    "LinkSilent": ["link-doubtful", "broker-set-aside"],
    "BrokerAdrift": ["broker-cut-off", "broker-fenced"],
    "StreamsDown": ["application-stopped"],
    "DiskSlow": ["disk-doubtful"],
    "BrokerOverloaded": ["broker-overloaded"],
    "DiskAlmostFull": ["log-dir-low"],
    "DiskFull": ["log-dir-not-online"],
    "DiskFailed": ["log-dir-not-online"],
    "DiskStalled": ["log-dir-not-online", "disk-stalled"],
    "OrphanedLogs": ["logs-orphaned"],
    "CompactionBehind": ["compaction-behind"],
    "DamagedLogs": ["logs-damaged", "logs-corrupt", "records-unreadable"],
    "NoActiveCoordinator": ["no-quorum"],
    "CoordinatorUnreachable": ["coordinator-unreachable"],
    "GroupStalled": ["group-stuck"],
    "GroupFallingBehind": ["group-falling-behind"],
    "GroupNearRetention": ["reader-near-loss"],
    "GroupHoldsRecords": ["reader-keeps-records"],
    "RetainForUnmatched": ["reader-keeps-records"],
    "QueueHasDeadLetters": ["queue-dead-letters"],
    "QueueAtLimit": ["queue-at-limit"],
    "QueueJobsOverdue": ["queue-overdue"],
    "MirrorLagging": ["mirror-lagging", "mirror-not-copying"],
    "MirrorLinkFailing": ["mirror-not-copying"],
    "MirrorMoveUnfinished": ["mirror-not-copying"],
    "MirrorTopicNeedsAttention": ["mirror-not-copying"],
    "CertificateExpiresSoon": ["certificate-expiring", "ca-expiring"],
    "CertificateAboutToExpire": ["certificate-expiring", "ca-expiring"],
    "TlsFilesRejected": ["tls-files-unusable"],
    "ConnectionsNearLimit": ["connections-near-limit"],
    "BucketUnusable": ["bucket-unusable"],
    "UploadsOverdue": ["tier-delayed"],
    "ObjectUnreadable": ["tier-stopped"],
    "SweepStopped": ["tier-stopped", "sweep-failing"],
    "BackupOld": ["backup-overdue", "backup-failing"],
    "BackupMissing": ["backup-overdue", "backup-failing"],
    "DeletionHeld": ["deletion-held"],
    "ConnectorRefused": ["connector-failing"],
    "ConnectorFailing": ["connector-failing"],
    "ConnectorRejectsRecords": ["connector-dead-letters"],
    "ConnectWorkersDown": ["connector-failing"],
    "StreamsStalled": ["group-stuck"],
    "StreamsFallingBehind": ["group-falling-behind"],
    "StreamsLateRecords": ["application-late-records", "application-late-records-lost"],
    "StreamsFailedRecords": ["application-skipped-records", "application-dead-letters"],
}
FINDINGS = {f"Streamkeep{alert}": set(codes) for alert, codes in _FINDINGS.items()}
"""By alert: the codes of which health gives at least one."""

_SCRAPING = "it is about what Prometheus scrapes"
_TREND = "it is a trend, which takes a history"
_EVENT = "it counts past events, which only counters in memory record"
_INTENT = "it may be stopped on purpose, and only a rule can say; health warns when retention endangers it"
_REASONS = {
    "TargetDown": _SCRAPING,
    "ServersNotScraped": _SCRAPING,
    "GroupLagsOmitted": _SCRAPING,
    "EventLoopLate": _TREND,
    "DiskFillingUp": _TREND,
    "SlowWrites": _TREND,
    "ManyElections": _TREND,
    "UncleanElection": _EVENT,
    "QueueJobsExpired": _EVENT,
    "ShareGroupDroppedRecords": _EVENT,
    "LoginsRefused": _EVENT,
    "MirrorSourceLostRecords": "it is the rise of a count that never falls, which takes a history",
    "GroupHasNoMembers": _INTENT,
    "StreamsRestoring": "only the application's own metrics show for how long it has been restoring",
    "QueueJobStuck": "one job may rightly run for hours; health warns only if it holds the others up",
}
NEEDS_PROMETHEUS = {f"Streamkeep{alert}": reason for alert, reason in _REASONS.items()}
