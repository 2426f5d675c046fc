"""A topic's retention, and where a reader stands in it. This module performs no I/O.

A reader is a consumer group, a queue or a share group. Sinks and Streams applications are consumer groups.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from streamkeep import TopicPartition
from streamkeep_common.holds import hold_of, stops_compaction
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.offset_gaps import count_outside, known_gaps, may_precede_unknown_gap
from streamkeep_common.settings.topic import COMPACT, DELETE, retained_for
from streamkeep_common.unread_ages import AgeSearch
from streamkeep_proto.v1.broker_pb2 import LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import MirrorRecord

WARNING_RATIO = 0.5
"""A reader is reported once it has used this share of a limit."""


class Policy(NamedTuple):
    """What a topic deletes. `ages_ms` has those of `retention_ms` and `delete_retention_ms` that apply."""

    topic: str
    partitions: int
    ages_ms: Mapping[str, int]
    size_bytes: int | None
    named: tuple[str, ...]
    is_mirror: bool
    mirror: MirrorRecord | None = None

    @classmethod
    def of(cls, topic: TopicInfo) -> Policy:
        values, hold = {each.name: each.value for each in topic.settings}, hold_of(topic)
        cleanup, ages_ms = values.get("cleanup_policy", DELETE), {}
        deletes = DELETE in cleanup and not hold.cause
        if deletes and int(values.get("retention_ms", -1)) >= 0:
            ages_ms["retention_ms"] = int(values["retention_ms"])
        if COMPACT in cleanup and "delete_retention_ms" in values and not stops_compaction(hold):
            ages_ms["delete_retention_ms"] = int(values["delete_retention_ms"])
        size_bytes = int(values.get("retention_bytes", -1))
        return cls(
            topic.name,
            len(topic.partitions),
            ages_ms,
            size_bytes if deletes and size_bytes >= 0 else None,
            retained_for(values),
            topic.mirror.state in MIRROR_STATES,
            topic.mirror,
        )


class Log(NamedTuple):
    """A partition's offsets, those that a failover or a restore has skipped, and its mean record size."""

    start: int
    end: int
    high_watermark: int
    gaps: Sequence[range] = ()
    record_bytes: float = 0.0

    def records_in(self, first: int, end: int) -> int:
        return count_outside(self.gaps, first, end, end_offset=self.high_watermark)


def logs_of(topic: TopicInfo, leaders: Mapping[TopicPartition, LogDirReplica]) -> dict[TopicPartition, Log]:
    """Return the logs of the topic's partitions whose leaders have responded."""
    gaps, logs = known_gaps(topic.mirror, len(topic.partitions)), {}
    for number in range(len(topic.partitions)):
        if (leader := leaders.get(name := TopicPartition(topic.name, number))) is not None:
            start, end = leader.log_start_offset, leader.high_watermark
            log = Log(start, end, end, gaps.get(number, ()))
            on_disk = log.records_in(max(start, leader.local_start_offset), end)
            logs[name] = log._replace(record_bytes=leader.size_bytes / max(1, on_disk))
    return logs


@dataclass(slots=True)
class Reader:
    """One reader of one topic. `kind` is "" if `retain_for` has a name that matches no group."""

    name: str
    kind: str
    policy: Policy
    offsets: dict[int, int] = field(default_factory=dict)
    unfinished: int | None = None
    """A queue's unfinished jobs. Many records after its offsets may be finished."""
    idle_ms: int | None = None
    """For how long the offsets of a consumer group without members have been on their way to expiry."""
    is_hidden: bool = False
    """Whether only the name in `retain_for` is known, as when the user may not describe the group."""
    logs: Mapping[TopicPartition, Log] = field(default_factory=dict)
    ages: dict[str, AgeSearch[TopicPartition]] = field(default_factory=dict)
    """The age of the oldest unread record, up to each of the policy's `ages_ms`."""

    @property
    def is_named(self) -> bool:
        return self.name in self.policy.named

    @property
    def is_measured(self) -> bool:
        has_failed = any(each.has_failed for each in self.ages.values())
        return len(self.logs) == self.policy.partitions and not (has_failed or self.is_hidden)

    @property
    def may_count_gaps(self) -> bool:
        """Whether the counts may include offsets that an earlier failover has skipped."""
        offsets = {name.partition: offset for name, offset in self.positions().items()}
        return self.policy.mirror is not None and may_precede_unknown_gap(self.policy.mirror, offsets)

    def positions(self) -> dict[TopicPartition, int]:
        """Return the first unread offset of each partition that has one.

        A missing offset covers nothing. For `retain_for`, neither does one beyond the end.
        """
        found = {}
        for name, log in self.logs.items():
            offset = self.offsets.get(name.partition, 0)
            position = log.start if self.is_named and offset > log.high_watermark else max(log.start, offset)
            if log.records_in(position, log.end):
                found[name] = position
        return found

    def unread(self) -> dict[TopicPartition, int]:
        return {it: self.logs[it].records_in(at, self.logs[it].end) for it, at in self.positions().items()}

    def unread_count(self) -> int:
        return sum(self.unread().values()) if self.unfinished is None else self.unfinished

    def overdue(self) -> dict[TopicPartition, int]:
        """Count the records from the reader's offsets on that are older than the topic's retention."""
        search = self.ages.get("retention_ms") or self.ages.get("delete_retention_ms")
        if search is None:
            return {}
        return {
            name: self.logs[name].records_in(search.positions[name], end if end >= 0 else self.logs[name].end)
            for name, end in search.overdue_ends.items()
        }

    def sizes(self, counts: Mapping[TopicPartition, int]) -> list[int]:
        """Estimate the bytes that so many records take in one replica of each partition."""
        return [round(count * self.logs[name].record_bytes) for name, count in counts.items()]

    def begin_searches(self) -> None:
        for setting, limit_ms in self.policy.ages_ms.items():
            positions = self.positions()
            if setting == "delete_retention_ms" and not self.is_named:
                # A reader that has read nothing holds no key whose deletion it could miss.
                positions = {it: at for it, at in positions.items() if self.offsets.get(it.partition)}
            floor_ms = limit_ms if self.is_named else int(limit_ms * WARNING_RATIO)
            self.ages[setting] = AgeSearch(positions, limit_ms, floor_ms=floor_ms)
