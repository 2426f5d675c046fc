"""Topic settings. The coordinators store them, and they can be changed while the topic is in use."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Literal

from streamkeep_common.limits import GIB, KIB, MAX_BATCH_BYTES, MAX_REPLICATION_FACTOR, MAX_SEGMENT_BYTES
from streamkeep_common.settings.table import SettingsTable
from streamkeep_common.settings.types import (
    Choice,
    GroupNames,
    Integer,
    Ratio,
    SettingType,
    Words,
    duration,
    size,
)
from streamkeep_common.waiting import is_unset

COMPACT, DELETE, NO_CLEANUP = "compact", "delete", "none"

TIER_SETTINGS = frozenset({"tier", "local_retention_ms", "local_retention_bytes", "tier_upload_ms"})
"""The settings of tiered storage."""

TOTAL_RETENTION = -2
"""The value of a local retention limit that keeps on disk whatever the topic retains."""

RETAIN_FOR = "retain_for"

_GROUPS = GroupNames(max_names=32)
_LONGEST_MS = 2**53
_LARGEST_BYTES = 2**53
_FOREVER = ((-1, "forever"),)
_NO_BOUND = ((-1, "no limit"),)
_TOTAL = ((TOTAL_RETENTION, "the total retention"),)


@dataclass(frozen=True, slots=True)
class TopicRow:
    """The definition of one topic setting. Its first four fields are those of `Setting`."""

    name: str
    type: SettingType
    default: str
    doc: str
    _: KW_ONLY
    feature_level: int = 0
    """The level in `image/features.py` from which the setting may be stored, or 0 if every supported level
    has it. A server that does not know the setting cannot load a topic that has it, so a new one needs a
    level that no release supports yet.
    """
    is_mirrored: bool
    """Whether a mirror copies it. One that depends on a cluster's brokers or storage stays local."""


TOPIC_ROWS = (
    TopicRow(
        "retention_ms",
        duration(0, _LONGEST_MS, special=_FOREVER),
        "604800000",
        "A segment is deleted when its newest record is older than this. If nobody sets it: 7 days from a "
        "record's timestamp or arrival, and up to 30 more while a known reader has not finished it.",
        is_mirrored=True,
    ),
    TopicRow(
        "retention_bytes",
        size(0, _LARGEST_BYTES, special=_NO_BOUND),
        "-1",
        "A partition's oldest segments are deleted as long as the remaining ones total at least this size.",
        is_mirrored=True,
    ),
    TopicRow(
        "segment_bytes",
        size(4 * KIB, MAX_SEGMENT_BYTES),
        str(GIB),
        "A partition rolls a new segment before the active segment grows past this size.",
        is_mirrored=True,
    ),
    TopicRow(
        "segment_ms",
        duration(1, _LONGEST_MS),
        "604800000",
        "A partition rolls a new segment when the first record of the active segment is this old. "
        "Default 7 days.",
        is_mirrored=True,
    ),
    TopicRow(
        "max_batch_bytes",
        size(1 * KIB, MAX_BATCH_BYTES),
        str(MAX_BATCH_BYTES),
        "The maximum size of a batch as it is stored: after compression and including its header.",
        is_mirrored=True,
    ),
    TopicRow(
        "durability",
        Choice(("fsync", "os")),
        "fsync",
        "What a replica does before it acknowledges a write: `fsync` flushes it to disk, so that a "
        "power failure loses nothing; `os` only writes it to the page cache, as Kafka does.",
        is_mirrored=True,
    ),
    TopicRow(
        "min_insync_replicas",
        Integer(1, MAX_REPLICATION_FACTOR),
        "2",
        "The minimum number of replicas that must have a record before it is acknowledged. It never "
        "exceeds the topic's replication factor.",
        is_mirrored=False,
    ),
    TopicRow(
        "unclean_leader_election",
        Choice(("off", "on")),
        "off",
        "Whether a replica that may lack acknowledged records can become leader when no other replica "
        "is available. `on` favors availability at the risk of data loss.",
        is_mirrored=False,
    ),
    TopicRow(
        "catch_up_rate_bytes",
        size(1, _LARGEST_BYTES, special=_NO_BOUND),
        "-1",
        "The maximum number of bytes per second, per partition, that the leader sends to a replica "
        "that is far behind. This includes new writes, so the replica catches up only if the write "
        "rate is lower.",
        is_mirrored=False,
    ),
    TopicRow(
        "timestamp_type",
        Choice(("create", "append")),
        "create",
        "Whether a record's timestamp is set by the producer (`create`) or by the leader when it "
        "appends the record (`append`).",
        is_mirrored=True,
    ),
    TopicRow(
        "timestamp_before_max_ms",
        duration(0, _LONGEST_MS, special=_NO_BOUND),
        "-1",
        "How far a record's timestamp may be behind the broker's clock. Applies only if timestamp_type "
        "is `create`.",
        is_mirrored=True,
    ),
    TopicRow(
        "timestamp_after_max_ms",
        duration(0, _LONGEST_MS, special=_NO_BOUND),
        "3600000",
        "How far a record's timestamp may be ahead of the broker's clock. Applies only if "
        "timestamp_type is `create`. Default 1 hour.",
        is_mirrored=True,
    ),
    TopicRow(
        "min_free_bytes",
        size(0, _LARGEST_BYTES, special=((-1, "the broker's setting"),)),
        "-1",
        "Writes are rejected while the file system has less free space than this.",
        is_mirrored=False,
    ),
    TopicRow(
        "index_interval_bytes",
        size(1, MAX_SEGMENT_BYTES),
        "4096",
        "The number of log bytes between consecutive entries of the offset and time indexes.",
        is_mirrored=True,
    ),
    TopicRow(
        "cleanup_policy",
        Words((COMPACT, DELETE), empty=NO_CLEANUP),
        DELETE,
        "How old records are removed: `delete` deletes whole segments by age and size; `compact` keeps "
        "the latest record of each key indefinitely and drops records without a key; `none` keeps "
        "every record.",
        is_mirrored=True,
    ),
    TopicRow(
        "min_cleanable_ratio",
        Ratio(),
        "0.5",
        "A partition is compacted when at least this fraction of it was written since its last compaction.",
        is_mirrored=True,
    ),
    TopicRow(
        "min_compaction_lag_ms",
        duration(0, _LONGEST_MS),
        "0",
        "The minimum time that a record stays in a compacted topic, even if a newer record has the same key.",
        is_mirrored=True,
    ),
    TopicRow(
        "max_compaction_lag_ms",
        duration(1, _LONGEST_MS, special=_NO_BOUND),
        "-1",
        "A partition is compacted, regardless of min_cleanable_ratio, once a record has waited this "
        "long for compaction.",
        is_mirrored=True,
    ),
    TopicRow(
        "delete_retention_ms",
        duration(0, _LONGEST_MS),
        "86400000",
        "How long a compacted topic retains a tombstone after the tombstone's first compaction. "
        "If nobody sets it: 1 day, and up to 30 more while a known reader has not finished it.",
        is_mirrored=True,
    ),
    TopicRow(
        "tier",
        Choice(("off", "on")),
        "off",
        "Whether leaders copy the topic's records to the cluster's bucket, which backups need. Once the "
        "cluster has a bucket, the default is `on`. `off` stops the uploads, and what was uploaded "
        "stays readable.",
        is_mirrored=False,
    ),
    TopicRow(
        "local_retention_ms",
        duration(0, _LONGEST_MS, special=_TOTAL + _FOREVER),
        "-2",
        "An uploaded segment leaves the brokers' disks when its newest record is older than this. "
        "Compacted topics stay whole on disk.",
        is_mirrored=False,
    ),
    TopicRow(
        "local_retention_bytes",
        size(0, _LARGEST_BYTES, special=_TOTAL + _NO_BOUND),
        "-2",
        "A partition's oldest uploaded segments leave the brokers' disks as long as the remaining ones "
        "total at least this size.",
        is_mirrored=False,
    ),
    TopicRow(
        "tier_upload_ms",
        duration(1_000, _LONGEST_MS),
        "3600000",
        "The leader of a tiered partition rolls its active segment for upload once records have waited "
        "in it for this long. Default 1 hour.",
        is_mirrored=False,
    ),
    TopicRow(
        "share_dead_letters",
        Choice(("off", "on")),
        "off",
        "Whether brokers may write the dead letters of share groups to this topic.",
        is_mirrored=True,
    ),
    TopicRow(
        RETAIN_FOR,
        _GROUPS,
        "",
        "The groups, queues, share groups, sinks (`connect.NAME`) and Streams applications that must "
        "finish a record before it is deleted by age, or a tombstone before it is removed, however "
        "long that takes. retention_bytes does not wait for them.",
        is_mirrored=True,
    ),
)

TOPIC_SETTINGS = SettingsTable(
    "topic", "Topic settings", [(row.name, row.type, row.default, row.doc) for row in TOPIC_ROWS]
)

LOCAL_SETTINGS = frozenset(row.name for row in TOPIC_ROWS if not row.is_mirrored)
"""The settings that are not copied to a mirror."""


def retained_for(settings: Mapping[str, str]) -> tuple[str, ...]:
    """Return the groups that retention waits for. The settings of an older cluster have no such list."""
    return _GROUPS.parse(settings.get(RETAIN_FOR, ""))


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicSettings:
    """The values of a topic's settings. TOPIC_SETTINGS documents each one."""

    retention_ms: int
    retention_bytes: int
    segment_bytes: int
    segment_ms: int
    max_batch_bytes: int
    durability: Literal["fsync", "os"]
    min_insync_replicas: int
    unclean_leader_election: Literal["off", "on"]
    catch_up_rate_bytes: int
    timestamp_type: Literal["create", "append"]
    timestamp_before_max_ms: int
    timestamp_after_max_ms: int
    min_free_bytes: int
    index_interval_bytes: int
    cleanup_policy: Literal["delete", "compact", "compact,delete", "none"]
    min_cleanable_ratio: float
    min_compaction_lag_ms: int
    max_compaction_lag_ms: int
    delete_retention_ms: int
    tier: Literal["off", "on"]
    local_retention_ms: int
    local_retention_bytes: int
    tier_upload_ms: int
    share_dead_letters: Literal["off", "on"]
    retain_for: tuple[str, ...]
    records_wait: bool
    """Whether nobody has set `retention_ms`, so that records age from their arrival and wait for readers."""
    tombstones_wait: bool
    """Whether nobody has set `delete_retention_ms`, so that tombstones wait for readers."""

    @property
    def compacts(self) -> bool:
        """Whether the topic keeps only the latest record of each key."""
        return COMPACT in self.cleanup_policy

    @property
    def deletes(self) -> bool:
        """Whether whole segments are deleted by age and size."""
        return DELETE in self.cleanup_policy

    @classmethod
    def of(cls, overrides: Mapping[str, str] | None = None) -> TopicSettings:
        """Return the defaults with `overrides` applied. Raises UnknownSettingError or InvalidSettingError."""
        given = overrides or {}
        return cls(
            **TOPIC_SETTINGS.values(given),
            records_wait=is_unset("retention_ms", given),
            tombstones_wait=is_unset("delete_retention_ms", given),
        )
