"""The stable schemas of `-o json` and `-o yaml` output. Fields may be added, but never renamed or removed."""
# Notation: `text`, `number` and `flag` are JSON's types, and the suffix `?` allows null. A list holds the
# schema of its items. A key in `<>` stands for any number of keys. The reference page is generated from these
# schemas, and a test checks every command against them.

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

Shape: TypeAlias = "str | list[Shape] | Mapping[str, Shape]"

_IDS: Shape = ["number"]
_FINDING: Shape = {
    "code": "text",
    "severity": "text",
    "topic": "text?",
    "partition": "number?",
    "group": "text?",
    "item": "text?",
    "start_offset": "number?",
    "end_offset": "number?",
    "text": "text",
}
_REMARK: Shape = {"code": "text", "text": "text", "topics": ["text"]}
_TOPIC_OUTCOME: Shape = {
    "name": "text",
    "id": "text?",
    "partitions": "number",
    "replication_factor": "number",
    "min_insync_replicas": "number",
}
_MOVE: Shape = {
    "topic": "text",
    "partition": "number",
    "from": _IDS,
    "to": _IDS,
    "copies": _IDS,
    "bytes": "number?",
    "error": "text?",
}
_PARTITION: dict[str, Shape] = {
    "leader": "number?",
    "leader_epoch": "number",
    "replicas": _IDS,
    "isr": _IDS,
    "elr": _IDS,
    "state": "text",
}
_MEMBER: dict[str, Shape] = {
    "id": "number",
    "address": "text",
    "state": "text",
    "last_index": "number?",
    "lag": "number?",
    "directory_id": "text",
    "trouble": "text?",
    "version": "text?",
}
_QUORUM: Shape = {
    "active": "number?",
    "term": "number",
    "voters": [_MEMBER],
    "learners": [_MEMBER],
    "committed_index": "number",
    "cluster_id": "text",
    "cluster_epoch": "number",
    "stale": "flag",
}
_BROKER: dict[str, Shape] = {
    "id": "number",
    "address": "text",
    "state": "text",
    "draining": "flag",
    "rack": "text?",
    "epoch": "number",
    "replicas": "number",
    "leaders": "number",
}
_LOG_DIR: dict[str, Shape] = {
    "path": "text",
    "id": "text",
    "state": "text",
    "reason": "text?",
    "replicas": "number",
    "used_bytes": "number",
    "free_bytes": "number",
    "total_bytes": "number",
}
_GROUP_LAG: dict[str, Shape] = {
    "group": "text",
    "state": "text",
    "partitions": [
        {
            "topic": "text",
            "partition": "number",
            "member": "text?",
            "committed": "number?",
            "end": "number?",
            "lag": "number?",
        }
    ],
}
_PRODUCER: dict[str, Shape] = {"producer_id": "number", "producer_epoch": "number"}
_TRANSACTION: Shape = {
    "transactional_id": "text",
    "state": "text",
    "number": "number",
    **_PRODUCER,
    "client": "text",
    "address": "text",
    "timeout_ms": "number",
    "started_ms": "number?",
    "aborted_by": "text?",
    "partitions": ["text"],
    "groups": ["text"],
}
_GROUP_MEMBER: Shape = {
    "member": "text",
    "instance": "text?",
    "client": "text",
    "address": "text?",
    "rack": "text?",
    "epoch": "number",
    "partitions": ["text"],
    "releasing": ["text"],
    "silent_ms": "number",
    "processing_ms": "number",
}
_PROCESS: Shape = {
    "role": "text",
    "id": "number",
    "pid": "number?",
    "address": "text",
    "kafka_address": "text?",
    "data_dir": "text",
    "state": "text",
}
_CONTEXT: Shape = {
    "name": "text",
    "bootstrap": "text",
    "danger": "flag",
    "current": "flag",
    "previous": "flag",
}
_SETTING: Shape = {
    "name": "text",
    "scope": "text",
    "default": "text?",
    "takes": "text",
    "flag": "text?",
    "environment": "text?",
    "documentation": "text",
}
_PERCENTILES: Shape = dict.fromkeys(("p50", "p95", "p99", "p999", "max"), "number?")


def _bench(*timed: str) -> Shape:
    return {
        "topic": "text",
        "partitions": "number",
        "replicas": "number",
        "min_insync_replicas": "number",
        "durability": "text",
        "records": "number",
        "bytes": "number",
        "seconds": "number",
        "records_per_s": "number",
        "mib_per_s": "number",
        "times_ms": dict.fromkeys(timed, _PERCENTILES),
    }


_USER: Shape = {"name": "text", "principal": "text"}
_ACL: Shape = {
    "principal": "text",
    "operation": "text",
    "resource_type": "text",
    "name": "text",
    "prefix": "flag",
    "deny": "flag",
    "host": "text",
}
_QUOTA: Shape = {
    "principal": "text",
    "client_id": "text",
    "produce_bytes_per_s": "number?",
    "fetch_bytes_per_s": "number?",
    "requests_per_s": "number?",
    "connections": "number?",
}

_PARTITION_TIER: Shape = {
    "topic": "text",
    "partition": "number",
    "state": "text",
    "detail": "text?",
    "uploaded_end_offset": "number",
    "uploaded_bytes": "number",
    **dict.fromkeys(("start_offset", "local_start_offset", "high_watermark"), "number?"),
    **dict.fromkeys(("local_bytes", "pending_bytes", "overdue_ms"), "number?"),
    **dict.fromkeys(("fullest_replica", "fullest_replica_bytes"), "number?"),
}

_VERSION: dict[str, Shape] = {
    "subject": "text",
    "version": "number?",
    "id": "number?",
    "type": "text?",
    "deleted": "flag?",
}
_SCHEMA_SHAPES: dict[str, Shape] = {
    "schema list": [_VERSION],
    "schema get": {
        **_VERSION,
        "subject": "text?",
        "schema": "text",
        "references": [{"name": "text", "subject": "text", "version": "number"}],
    },
    "schema register": {"subject": "text", "version": "number", "id": "number", "created": "flag"},
    "schema check": {"subject": "text", "compatible": "flag", "new_subject": "flag", "reasons": ["text"]},
    "schema diff": {"subject": "text", "old": "number", "new": "number?", "lines": ["text"]},
    "schema delete": {"subject": "text", "versions": _IDS, "permanent": "flag"},
    "schema config": {"subject": "text?", "compatibility": "text?", "inherited": "flag"},
    "schema mode": {"subject": "text?", "mode": "text?", "inherited": "flag"},
    "schema verify": {
        "topic": "text",
        "records": "number",
        "invalid": "number",
        "schemas": [{"id": "number", "records": "number"}],
        "problems": [{"partition": "number", "offset": "number", "part": "text", "problem": "text"}],
    },
    "schema import": {
        "subjects": "number",
        "versions": "number",
        "ids": "number",
        "copied": "number",
        "changes": ["text"],
        "problems": ["text"],
    },
    "schema export": {"file": "text", "subjects": "number", "versions": "number", "ids": "number"},
}
ACCESS_SHAPES: dict[str, Shape] = {
    "user list": [_USER],
    "user create": _USER,
    "user set-password": _USER,
    "user delete": _USER,
    "acl list": [_ACL],
    "acl add": [_ACL],
    "acl remove": [_ACL],
    "acl check": {"allowed": "flag?", "reason": "text"},
    "quota list": [_QUOTA],
    "quota set": _QUOTA,
    "quota remove": _QUOTA,
}

_CONNECTOR_CHANGE: Shape = {"name": "text", "id": "text", "outcome": "text"}
_CONNECTOR_TASK: Shape = {
    "task": "number",
    "worker": "text?",
    "pid": "number?",
    **dict.fromkeys(("part", "state", "error", "traceback"), "text"),
    **dict.fromkeys(("since_ms", "attempts", "next_try_ms", "records", "bytes", "rejected"), "number"),
    "lag": "number?",
    "offset": "any",
    "details": {"<name>": "any"},
}
_CONNECTOR: Shape = {
    **dict.fromkeys(("name", "connector", "id", "wanted", "state"), "text"),
    "records": "number",
    "rejected": "number",
    "lag": "number?",
    "definition": {"<setting>": "any"},
    "tasks": [_CONNECTOR_TASK],
    "notices": [{"subject": "text", "text": "text", "since_ms": "number"}],
}
_CONNECTOR_SETTING: Shape = dict.fromkeys(("setting", "type", "default", "help"), "text")

_CONNECT_SHAPES: dict[str, Shape] = {
    "connect plugins": [
        {"name": "text", "kind": "text?", "description": "text", "settings": [_CONNECTOR_SETTING]}
    ],
    "connect check": {"name": "text", "ok": "flag"},
    "connect run": {"name": "text", "records": "number", "bytes": "number", "rejected": "number"},
    "connect list": [_CONNECTOR],
    "connect status": _CONNECTOR,
    "connect verify": [
        {
            "table": "text",
            "topics": ["text"],
            **dict.fromkeys(("rows", "missing", "stale", "extra", "changing"), "number"),
            "differences": [{"problem": "text", "key": "text"}],
            "notes": ["text"],
        }
    ],
    "connect offsets": [{"part": "text", "offset": "any"}],
    **{
        f"connect {verb}": _CONNECTOR_CHANGE
        for verb in ("apply", "pause", "resume", "stop", "restart", "dismiss", "recopy", "delete")
    },
}
_QUEUE: Mapping[str, Shape] = {
    **dict.fromkeys(("queue", "topic", "state"), "text"),
    "workers": "number",
    "backlog": "number?",
    **dict.fromkeys(("leased", "waiting", "blocked"), "number"),
    "dead": "number?",
}
_QUEUE_JOB: Shape = {
    **dict.fromkeys(("partition", "offset", "failures", "losses", "blocked"), "number"),
    "age_ms": "number?",
    "member": "text?",
}
_QUEUE_SHAPES: Mapping[str, Shape] = {
    "schedule list": [
        {
            **dict.fromkeys(("queue", "name", "missed"), "text"),
            **dict.fromkeys(("cron", "time_zone"), "text?"),
            **dict.fromkeys(("every_ms", "last_tick_ms"), "number?"),
            **dict.fromkeys(("next_tick_ms", "late_ms"), "number"),
        }
    ],
    "schedule delete": {"queue": "text", "name": "text"},
    "queue list": [_QUEUE],
    "queue describe": {
        **_QUEUE,
        "order": "text?",
        "delay_ms": "number?",
        "dead_letters": "text",
        "rate": "text?",
        **dict.fromkeys(("held_back", "paused_for_ms", "pausing_ms"), "number"),
        "pause_reason": "text?",
        "share_group": "text?",
        "partitions": [{"partition": "number", "start_offset": "number", "lag": "number?"}],
        "expired": "number",
        "superseded": "number",
        "acknowledged": "number?",
        "discarded": "number?",
        "members": [
            {"member": "text", "client": "text", "address": "text?", "capacity": "number", "leased": "number"}
        ],
        "overdue": "number?",
        "overdue_ms": "number?",
        "oldest": [_QUEUE_JOB],
        "blocking": [_QUEUE_JOB],
        "findings": ["text"],
    },
    "queue dead": [
        {
            "offset": "number",
            "origin": "text?",
            "cause": "text?",
            "deliveries": "number?",
            "error": "text?",
            "traceback": "text?",
            "task": "text?",
        }
    ],
    **{f"queue {verb}": {"queue": "text"} for verb in ("create", "alter", "pause", "resume", "delete")},
    **{f"queue {verb}": {"queue": "text", "dead_letters": "number"} for verb in ("redrive", "discard")},
}
_LINK: dict[str, Shape] = {
    **dict.fromkeys(("name", "source", "state"), "text"),
    "processes": "number",
    "lag_s": "number?",
}
_LINK_TOPIC: Shape = {
    "topic": "text",
    "state": "text",
    "detail": "text?",
    "lag_s": "number?",
    "lag_records": "number?",
    **dict.fromkeys(("partitions", "holes", "lost_offsets", "skipped_offsets", "cuts"), "number"),
    "stopped": [{"partition": "number", "error": "text"}],
    "unmapped_settings": ["text"],
}
_REGION_CHANGE: Shape = {
    "name": "text",
    "dry_run": "flag",
    "details": [_FINDING],
    **{key: ["text"] for key in ("topics", "unchanged_topics", "groups", "active_groups", "warnings")},
    "partitions": [
        {
            "topic": "text",
            **dict.fromkeys(
                ("partition", "end_offset", "kept_offset", "saved_records", "expired_offsets"), "number"
            ),
        }
    ],
    "point_time_ms": "number?",
    "pause_ms": "number?",
}
_BACKUP: Shape = {
    **dict.fromkeys(("name", "cluster_id", "problem", "predecessor"), "text"),
    **dict.fromkeys(("time_ms", "size_bytes"), "number"),
    "expires_ms": "number?",
    "is_partial": "flag",
    "is_empty": "flag",
    "unerased_topics": ["text"],
    **{key: ["text"] for key in ("topics", "groups", "warnings")},
}
_BACKUP_SHAPES: Mapping[str, Shape] = {
    "backup create": _BACKUP,
    "backup list": [_BACKUP],
    "backup verify": {"backup": _BACKUP, "objects": "number", "problems": ["text"], "details": [_FINDING]},
    "backup copy": {"backup": _BACKUP, "objects": "number", "problems": ["text"], "details": [_FINDING]},
    "backup apply-retention": [{"topic": "text", "retention_ms": "number", "retention_bytes": "number"}],
    "backup prune": {
        **{key: [_BACKUP] for key in ("removed", "kept")},
        **dict.fromkeys(("objects", "size_bytes"), "number"),
        "details": [_FINDING],
        "dry_run": "flag",
    },
    "backup restore": {
        "is_from_manifests": "flag",
        "has_later_uploads": "flag",
        "defaults": {"<setting>": "text"},
        "restored_users": ["text"],
        "predecessor": "text",
        "details": [_FINDING],
        "backup": _BACKUP,
        "dry_run": "flag",
        **dict.fromkeys(("acls", "quotas"), "number"),
        **{key: ["text"] for key in ("topics", "unchanged_topics", "groups", "users", "missing", "warnings")},
    },
}
_MIRROR_SHAPES: Mapping[str, Shape] = {
    **{f"mirror {verb}": _REGION_CHANGE for verb in ("switchover", "failover", "failback")},
    "mirror drill": {
        "name": "text",
        "findings": ["text"],
        "warnings": ["text"],
        "details": [_FINDING],
        "compared_partitions": "number",
        **dict.fromkeys(("lag_ms", "failover_ms", "failback_ms", "switchover_pause_ms"), "number?"),
    },
    "mirror list": [_LINK],
    "mirror status": {
        **_LINK,
        "reported_s": "number?",
        "topics": [_LINK_TOPIC],
        "details": [_FINDING],
        "errors": ["text"],
        "active_groups": ["text"],
    },
    **{f"mirror {verb}": {"name": "text", "topics": ["text"]} for verb in ("pause", "resume")},
    "mirror skip": {"name": "text", "topic": "text", "partition": "number", "offset": "number"},
    "mirror delete": {"name": "text", "deleted_topics": ["text"]},
}

SHAPES: Mapping[str, Shape] = {
    "topic create": _TOPIC_OUTCOME,
    "topic apply": [{"name": "text", "action": "text", "changes": ["text"]}],
    "topic add-partitions": _TOPIC_OUTCOME,
    "topic delete": [_TOPIC_OUTCOME],
    "topic list": [{"name": "text", "id": "text", "partitions": "number", "replication_factor": "number"}],
    "topic describe": {
        "name": "text",
        "id": "text",
        "state": "text",
        "link": "text?",
        "peer_cluster_id": "text?",
        "origin_id": "text",
        "settings": {"<setting>": "text"},
        "settings_set": ["text"],
        "setting_sources": {"<setting>": "text"},
        "tier": [_PARTITION_TIER],
        "partitions": [
            {
                "partition": "number",
                **_PARTITION,
                "log_start_offset": "number?",
                "high_watermark": "number?",
                "last_stable_offset": "number?",
                "held_by_producer": "number?",
                "adding_replicas": _IDS,
                "removing_replicas": _IDS,
                "last_members": _IDS,
            }
        ],
    },
    "tier enable": {"url": "text", "topics": ["text"], "details": [_FINDING]},
    "tier adopt": {"url": "text", "folder": "text"},
    "tier ignore": {"url": "text", "folder": "text"},
    "tier repair": {"dry_run": "flag", "details": [_FINDING]},
    "tier status": {
        "enabled": "flag",
        "healthy": "flag",
        "url": "text?",
        "cluster_id": "text",
        "folder": "text?",
        "delete_delay_ms": "number?",
        "last_backup_ms": "number?",
        "backup_interval_ms": "number?",
        "brokers": [{"id": "number", "problem": "text?"}],
        "partitions": [_PARTITION_TIER],
        "problems": [{"kind": "text", "name": "text", "problem": "text", "code": "text"}],
        "warnings": [{"kind": "text", "name": "text", "problem": "text", "code": "text"}],
    },
    "tier verify": {
        "url": "text",
        "deep": "flag",
        "intact": "flag",
        **dict.fromkeys(("partitions", "objects", "size_bytes"), "number"),
        **dict.fromkeys(("unreferenced_objects", "unreferenced_bytes"), "number"),
        "unknown_folders": ["text"],
        "faults": [
            {
                "name": "text",
                "problem": "text",
                "topic": "text?",
                **dict.fromkeys(("partition", "start_offset", "end_offset"), "number?"),
            }
        ],
    },
    "topic alter": _TOPIC_OUTCOME,
    "partition list": [{"topic": "text", "partition": "number", **_PARTITION}],
    "partition reassign": [_MOVE],
    "partition cancel": [_MOVE],
    "partition reassignments": [
        {
            "topic": "text",
            "partition": "number",
            "leader": "number?",
            "target": _IDS,
            "adding": _IDS,
            "removing": _IDS,
            "isr": _IDS,
            "copied_bytes": "number",
            "total_bytes": "number",
            "rate_bytes": "number?",
        }
    ],
    "partition elect": [
        {
            "topic": "text",
            "partition": "number",
            "from_leader": "number?",
            "to_leader": "number?",
            "error": "text?",
        }
    ],
    "partition verify": [
        {
            "topic": "text",
            "partition": "number",
            "from_offset": "number",
            "to_offset": "number",
            "identical": "flag",
            "differing": _IDS,
            "wrong_before": _IDS,
            "replicas": [{"broker": "number", "sha256": "text", "size_bytes": "number"}],
        }
    ],
    "offset list": [
        {
            "topic": "text",
            "partition": "number",
            "earliest": "number?",
            "latest": "number?",
            "at_offset": "number?",
            "at_timestamp_ms": "number?",
            "error": "text?",
        }
    ],
    "records count": [
        {
            "topic": "text",
            "partition": "number",
            "from_offset": "number",
            "to_offset": "number",
            "records": "number",
        }
    ],
    "records delete": [
        {
            "topic": "text",
            "partition": "number",
            "from_offset": "number",
            "before_offset": "number",
            "records": "number",
        }
    ],
    "group list": [{"group": "text", "state": "text", "members": "number", "type": "text?"}],
    "group describe": {
        **_GROUP_LAG,
        "type": "text?",
        "assignor": "text",
        "group_epoch": "number",
        "lag": "number?",
        "members": [_GROUP_MEMBER],
        "queues": [
            {
                **dict.fromkeys(("queue", "topic"), "text"),
                **dict.fromkeys(("backlog", "leased", "waiting", "acknowledged"), "number"),
                **dict.fromkeys(("discarded", "expired", "superseded", "dead_lettered"), "number"),
            }
        ],
        "configs": [{"name": "text", "value": "text"}],
    },
    "group members": [_GROUP_MEMBER],
    "group lag": _GROUP_LAG,
    "streams run": dict.fromkeys(("read", "written", "late", "failed", "future"), "number"),
    "streams list": [{"app": "text", "state": "text", "processes": "number?", "inputs": ["text"]}],
    "streams check": {
        "app": "text",
        "needs_stop": "flag",
        "changes": [{"change": "text", "exact": "flag", "code": "text?"}],
    },
    "streams show": {"app": "text", "topology": "text"},
    "streams lag": _GROUP_LAG,
    "streams reset": ["text"],
    **_CONNECT_SHAPES,
    "group explain": {
        "group": "text",
        "lag": "number?",
        "causes": [{"kind": "text", "name": "text", "problem": "text"}],
    },
    "group reset": [
        {
            "topic": "text",
            "partition": "number",
            "from_offset": "number?",
            "to_offset": "number",
            "lag": "number",
            "dropped_jobs": "number?",
            "repeated_jobs": "number?",
        }
    ],
    "group delete": ["text"],
    "group delete-offsets": [{"topic": "text", "partition": "number", "committed": "number"}],
    **_QUEUE_SHAPES,
    **_BACKUP_SHAPES,
    **_MIRROR_SHAPES,
    "transaction list": [_TRANSACTION],
    "transaction describe": _TRANSACTION,
    "transaction find-hanging": [
        {
            "topic": "text",
            "partition": "number",
            "first_offset": "number",
            **_PRODUCER,
            "started_ms": "number",
            "transactional_id": "text?",
        }
    ],
    "transaction abort": [{"transactional_id": "text?", **_PRODUCER}],
    "config list": [_SETTING],
    "config describe": [_SETTING],
    "config show": [
        {
            "name": "text",
            "value": "text?",
            "source": "text",
            "origin": "text?",
            "default": "text?",
            "read_only": "flag",
        }
    ],
    "broker list": [_BROKER],
    "broker describe": {**_BROKER, "log_dirs": [_LOG_DIR]},
    "broker log-dirs": [{"broker": "number", **_LOG_DIR}],
    "broker drain": [_MOVE],
    "broker decommission": [_MOVE],
    "broker set-aside": {"set_aside": ["number"], "still_led": "number"},
    "broker take-back": {"taken_back": ["number"]},
    "quorum status": _QUORUM,
    "quorum add": _QUORUM,
    "quorum remove": _QUORUM,
    "quorum transfer": _QUORUM,
    "cluster defaults": {
        "settings": {"<setting>": "text"},
        "sources": {"<setting>": "text"},
        "changed_topics": "number",
        "risks": [{"setting": "text", "effect": "text", "count": "number", "topics": ["text"]}],
    },
    "cluster grow": {
        "added_coordinators": [{"id": "number", "address": "text"}],
        "moves": [_MOVE],
        "can_lose_a_machine": "flag?",
        "bootstrap": "text?",
        "problems": [_REMARK],
        "updates": [_REMARK],
    },
    "cluster rebalance": [_MOVE],
    "cluster set-aside": {
        "enabled": "flag",
        "brokers": [{"id": "number", "cause": "text", "reason": "text", "since_ms": "number"}],
        "taken_back": ["number"],
    },
    "cluster describe": {
        "cluster_id": "text",
        "cluster_epoch": "number",
        "metadata_index": "number",
        "term": "number",
        "stale": "flag",
        "feature_level": "number",
        "supported_feature_level": "number",
        "topics": "number",
        "partitions": "number",
        "offline_partitions": "number",
        "coordinators": [{**_MEMBER, "voter": "flag", "active": "flag"}],
        "brokers": [
            {
                "id": "number",
                "epoch": "number",
                "address": "text",
                "rack": "text?",
                "state": "text",
                "version": "text?",
            }
        ],
    },
    "cluster health": {
        "healthy": "flag",
        "problems": [{"kind": "text", "name": "text", "problem": "text", "code": "text"}],
        "notices": [{"kind": "text", "name": "text", "problem": "text", "code": "text"}],
        "warnings": [{"kind": "text", "name": "text", "problem": "text", "code": "text"}],
        "unchecked": [{"kind": "text", "name": "text", "problem": "text", "code": "text"}],
        "last_backup_ms": "number?",
    },
    "cluster features": {
        "level": "number",
        "supported_level": "number",
        "processes": [
            {
                "role": "text",
                "id": "number",
                "address": "text",
                "min_level": "number",
                "max_level": "number",
            }
        ],
        "levels": [{"level": "number", "documentation": "text"}],
    },
    "cluster init": {"cluster_id": "text", "voters": [{"id": "number", "address": "text"}]},
    "cluster restore": _BACKUP_SHAPES["backup restore"],
    "cluster prepare": {"written": ["text"], "kept": ["text"]},
    "cluster upgrade": {"previous_level": "number", "level": "number"},
    "context list": [_CONTEXT],
    "context add": _CONTEXT,
    "context use": _CONTEXT,
    "context remove": _CONTEXT,
    "context show": {
        "name": "text?",
        "bootstrap": "text",
        "danger": "flag",
        "said_by": "text",
        "security": {"<option>": "text"},
        "schema_registry": "text?",
        "file": "text",
    },
    **ACCESS_SHAPES,
    **_SCHEMA_SHAPES,
    "bench produce": _bench("acknowledged"),
    "bench consume": _bench("batch"),
    "bench latency": _bench("acknowledged", "read"),
    "cheat": [{"page": "text", "title": "text", "examples": [{"does": "text", "command": "text"}]}],
    "whoami": {"principal": "text", "mechanism": "text", "groups": ["text"]},
    "version": {"<part>": "text"},
    "produce": {"topic": "text?", "acknowledged": "number", "skipped": "number"},
    "log restore": {
        "topic": "text",
        **dict.fromkeys(("partition", "records", "start_offset", "end_offset", "undecided"), "number"),
    },
    "log verify": [{"path": "text", "position": "number", "offset": "number?", "problem": "text"}],
    "dev": [_PROCESS],
    "dev start": [_PROCESS],
    "dev stop": [_PROCESS],
    "dev status": [_PROCESS],
    "dev start-process": _PROCESS,
    "dev stop-process": _PROCESS,
    "dev kill-process": _PROCESS,
}

LINES = {
    "consume": "One record per line, or per item in YAML. A key or value that is not UTF-8 is "
    "base64-encoded under `key_base64` or `value_base64`. One that is not shown as it is stored, such as "
    "decoded Avro, also has its bytes under `stored_key` or `stored_value`, for `produce --json`.",
    "sql": "One row per line, or per item in YAML, with the query's columns as fields. NaN and infinities "
    "are strings.",
    "log dump": "One batch per line, or per item in YAML. With --records, its records are under `content`.",
    "coordinator log dump": "One object per line, or per item in YAML. `kind` gives its type.",
}
"""Descriptions of the JSON and YAML output of commands that stream items instead of printing one document."""

UNPROMISED = {
    "demo": "The demo's measurements.",
    "console": "The console's link.",
    "gateway": "The gateway's URL and gRPC address.",
    "registry run": "The registry's URL.",
    "broker inventory": "Each log directory with its cluster, its broker and its logs.",
    "coordinator rebuild": "The cluster's id and new epoch, and the brokers and topics that were found.",
    "coordinator recover": "The coordinators that are dropped, and the state that is kept.",
    "broker undrain": "Nothing.",
    "connect worker": "Nothing.",
    "mirror run": "Nothing.",
    "queue work": "The output of the commands that it runs.",
}
"""The commands whose JSON and YAML output may change between releases, with a description of each output."""
