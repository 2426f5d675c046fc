"""A topic's retention, and where a reader stands in it. This module performs no I/O.

A reader is a consumer group, a queue or a share group. Sinks and Streams applications are consumer groups.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from streamkeep import TopicPartition
from streamkeep_common.holds import hold_of, stops_compaction
from streamkeep_common.mirroring import MIRROR_STATES
from streamkeep_common.offset_gaps import count_outside, known_gaps, may_precede_unknown_gap
from streamkeep_common.settings.topic import COMPACT, DELETE, retained_for
from streamkeep_common.unread_ages import AgeSearch
from streamkeep_common.waiting import AGE_LIMITS, WAIT_MS, given_names, is_unset
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.metadata_pb2 import MirrorRecord

WARNING_RATIO = 0.5
"""A reader is reported once it has used this share of a limit."""


class Policy(NamedTuple):
    """What a topic deletes. `ages_ms` has those of `retention_ms` and `delete_retention_ms` that apply.

    `unset` are those of them that nobody has set, and that therefore wait for all known readers.
    """

    topic: str
    partitions: int
    ages_ms: Mapping[str, int]
    size_bytes: int | None
    named: tuple[str, ...]
    is_mirror: bool
    mirror: MirrorRecord | None = None
    unset: frozenset[str] = frozenset()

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
            frozenset(it for it in AGE_LIMITS if it in ages_ms and is_unset(it, given_names(topic.settings))),
        )


class Log(NamedTuple):
    """A partition's offsets, those that a failover or a restore has skipped, and its mean record size."""

    start: int
    end: int
    high_watermark: int
    gaps: Sequence[range] = ()
    record_bytes: float = 0.0
    can_wait: bool = True
    """False if the leader's disk is filling, or its release never waits for readers that are not named."""
    oldest_age_ms: int | None = None
    """The age of the oldest segment if that counts from its arrival, which timestamps do not tell."""
    markers_end: int = 0
    tombstones_dropped_end: int = 0
    given_up_ago_ms: int | None = None
    """How long ago a filling disk last made the leader delete records that a reader had not finished."""
    follower_starts: Mapping[int, int] = MappingProxyType({})
    """The log starts of the in-sync followers that have deleted more than the leader, by broker."""

    def records_in(self, first: int, end: int) -> int:
        return count_outside(self.gaps, first, end, end_offset=self.high_watermark)


class Leader(NamedTuple):
    """A leader's replica, and its log directory. `starts` are the in-sync replicas' log starts, by broker."""

    replica: LogDirReplica
    directory: LogDir
    starts: Mapping[int, int] = MappingProxyType({})


def logs_of(
    topic: TopicInfo, leaders: Mapping[TopicPartition, Leader], now_ms: int
) -> dict[TopicPartition, Log]:
    """Return the logs of the topic's partitions whose leaders have responded."""
    gaps, logs = known_gaps(topic.mirror, len(topic.partitions)), {}
    for number in range(len(topic.partitions)):
        if (name := TopicPartition(topic.name, number)) in leaders:
            replica, directory, starts = leaders[name]
            start, end = replica.log_start_offset, replica.high_watermark
            log = Log(start, end, end, gaps.get(number, ()))
            on_disk = log.records_in(max(start, replica.local_start_offset), end)
            logs[name] = log._replace(
                record_bytes=replica.uploaded_record_bytes or replica.size_bytes / max(1, on_disk),
                can_wait=_can_wait(directory, is_tiered=topic.is_tiered),
                oldest_age_ms=_ago_ms(replica.retained_since_ms, now_ms),
                markers_end=replica.markers_end,
                tombstones_dropped_end=replica.tombstones_dropped_end,
                given_up_ago_ms=_ago_ms(replica.given_up_time_ms, now_ms),
                follower_starts={broker: at for broker, at in starts.items() if at > start},
            )
    return logs


def _can_wait(directory: LogDir, *, is_tiered: bool) -> bool:
    """Tiered records wait in the bucket. Users who may not describe the cluster see no free space."""
    is_filling = bool(directory.total_bytes) and directory.free_bytes < directory.min_free_to_wait_bytes
    return directory.min_free_to_wait_bytes > 0 and (is_tiered or not is_filling)


def _ago_ms(time_ms: int, now_ms: int) -> int | None:
    return max(0, now_ms - time_ms) if time_ms > 0 else None


@dataclass(slots=True)
class Reader:
    """One reader of one topic. `kind` is "" if `retain_for` has a name that matches no group."""

    name: str
    kind: str
    policy: Policy
    offsets: dict[int, int] = field(default_factory=dict)
    unfinished: int | None = None
    """A queue's unfinished jobs. Many records after its offsets may be finished."""
    expired: int = 0
    """How many unfinished jobs of a queue have ever been deleted."""
    has_dead_letters: bool = False
    """Whether it is a queue, and the topic is that of its dead letters."""
    is_stopped: bool = False
    """Whether it is a consumer group without members."""
    is_hidden: bool = False
    """Whether only the name in `retain_for` is known, as when the user may not describe the group."""
    logs: Mapping[TopicPartition, Log] = field(default_factory=dict)
    ages: dict[str, AgeSearch[TopicPartition]] = field(default_factory=dict)
    """The age of the oldest unread record, up to each of the policy's `ages_ms`."""
    waits: dict[str, AgeSearch[TopicPartition]] = field(default_factory=dict)
    """The same up to the end of the waiting, for the limits that wait for this reader without naming it."""

    @property
    def is_named(self) -> bool:
        return self.name in self.policy.named

    @property
    def is_measured(self) -> bool:
        has_failed = any(each.has_failed for each in self.searches())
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

    def held(self) -> dict[TopicPartition, int]:
        """Count the overdue records that the topic keeps for this reader."""
        is_waited_for = self.is_named or next(iter(self.ages), "") in self.waits
        return self.overdue() if is_waited_for else {}

    def missed(self) -> dict[TopicPartition, int]:
        """Count the records that were deleted after the reader's offsets. There may have been fewer."""
        missed = {}
        for name, log in self.logs.items():
            offset = self.offsets.get(name.partition, log.start)
            is_only_marker = offset + 1 == log.start == log.markers_end
            if offset < log.start and not is_only_marker and (count := log.records_in(offset, log.start)):
                missed[name] = count
        return missed

    def lacking_on_followers(self) -> Counter[int]:
        """Count the unread records that the filling disks of followers have given up, by broker."""
        lacking: Counter[int] = Counter()
        if "retention_ms" in self.policy.unset and not (self.is_named or self.policy.is_mirror):
            for name, position in self.positions().items():
                log = self.logs[name]
                for broker, start in log.follower_starts.items():
                    lacking[broker] += log.records_in(position, start) if start > position else 0
        return +lacking

    def has_missed_jobs(self) -> bool:
        """Whether a queue has lost jobs, and has finished none since in a partition that has lost its start.

        Its host moves its offsets past deleted jobs, and its count of them never goes back to 0.
        """
        return self.expired > 0 and any(
            log.start > 0 and self.offsets.get(name.partition, 0) <= log.start
            for name, log in self.logs.items()
        )

    def may_have_missed_tombstones(self) -> bool:
        """A running group is left out: it may be on its first pass through the topic, and so miss nothing."""
        return self.is_stopped and any(
            0 < self.offsets.get(name.partition, 0) < log.tombstones_dropped_end
            for name, log in self.logs.items()
        )

    def deadlines(self) -> Iterator[tuple[str, int, int]]:
        """Yield each setting that can delete unread records, their greatest age, and the age limit."""
        for setting, search in (self.ages | self.waits).items():
            if search.positions and not search.has_failed:
                oldest_ms = max(self._oldest_age_ms(setting, each) for each in search.positions)
                yield setting, int(min(search.age_ms, oldest_ms)), search.limit_ms

    def searches(self) -> list[AgeSearch[TopicPartition]]:
        return [*self.ages.values(), *self.waits.values()]

    def sizes(self, counts: Mapping[TopicPartition, int]) -> list[int]:
        """Estimate the bytes that so many records take in one replica of each partition."""
        return [round(count * self.logs[name].record_bytes) for name, count in counts.items()]

    def begin_searches(self) -> None:
        for setting, limit_ms in self.policy.ages_ms.items():
            positions = self.positions()
            if setting == "delete_retention_ms" and not self.is_named:
                # A reader that has read nothing holds no key whose deletion it could miss.
                positions = {it: at for it, at in positions.items() if self.offsets.get(it.partition)}
            can_wait = setting in self.policy.unset and all(self.logs[it].can_wait for it in positions)
            ratio = 1 if self.is_named or can_wait else WARNING_RATIO
            self.ages[setting] = self._search(setting, positions, limit_ms, ratio)
            if can_wait and not self.is_named:
                self.waits[setting] = self._search(setting, positions, limit_ms + WAIT_MS, WARNING_RATIO)

    def _search(
        self, setting: str, positions: Mapping[TopicPartition, int], limit_ms: int, ratio: float
    ) -> AgeSearch[TopicPartition]:
        """Return a search for the ages from this share of the limit on."""
        floor_ms = int(limit_ms * ratio)
        old_enough = {it: at for it, at in positions.items() if self._oldest_age_ms(setting, it) >= floor_ms}
        return AgeSearch(old_enough, limit_ms, floor_ms=floor_ms)

    def _oldest_age_ms(self, setting: str, name: TopicPartition) -> float:
        age_ms = self.logs[name].oldest_age_ms
        return age_ms if setting == "retention_ms" and age_ms is not None else math.inf
