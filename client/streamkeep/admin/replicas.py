"""Compares the replicas of a partition by their hashes."""

from __future__ import annotations

import asyncio
import math
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, TypeAlias

from streamkeep._cluster.advice import raise_advised
from streamkeep.admin.hashing import Hashes
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    CorruptLogError,
    ReplicaNotAvailableError,
    StreamkeepError,
)
from streamkeep_common.seams.clock import Clock
from streamkeep_proto.v1.broker_pb2 import LogDir, LogDirReplica
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo, TopicInfo
from streamkeep_proto.v1.replication_pb2 import HashReplica

FRESH_S = 5.0
"""How old the offsets that define a hash's range may be. Retention and compaction overtake older ones."""

AT_A_TIME = 4
"""How many partitions are hashed concurrently. Hashing competes with clients for the disks."""

ROUNDS = 4
"""How many times a partition is checked while its replicas disagree. A reassignment or retention can cause
a temporary difference."""

ROUND_WAIT_S = 0.5


class Digest(NamedTuple):
    """The hash of one replica over an offset range. The range is aligned to the boundaries of stored
    batches.
    """

    from_offset: int
    to_offset: int
    size_bytes: int
    sha256: bytes


ReplicaAnswer: TypeAlias = Digest | StreamkeepError


@dataclass(frozen=True, slots=True)
class VerifiedPartition:
    """The result of comparing the in-sync replicas of one partition.

    The compared offsets run from the replicas' highest log start offset (`from_offset`) to their lowest high
    watermark (`to_offset`). `replicas` holds each broker's digest or error; a replica that is out of sync
    gets an error. `seen_wrong` lists the brokers whose replica was damaged or differed in an earlier check (a
    partition is checked again while its replicas disagree).
    """

    topic_partition: TopicPartition
    leader: int
    from_offset: int
    to_offset: int
    replicas: Mapping[int, ReplicaAnswer]
    seen_wrong: tuple[int, ...] = ()

    @property
    def identical(self) -> bool:
        """Whether all replicas responded and have the same checksum."""
        return not self.differing and not self.unanswered

    @property
    def differing(self) -> tuple[int, ...]:
        """The brokers whose replica has a different checksum from the leader's. If the leader gave no
        checksum, the most common one is used instead.
        """
        digests = {broker: answer for broker, answer in self.replicas.items() if isinstance(answer, Digest)}
        if not digests:
            return ()
        ((most, _),) = Counter(digests.values()).most_common(1)
        right = digests.get(self.leader, most)
        return tuple(broker for broker, digest in digests.items() if digest != right)

    @property
    def damaged(self) -> tuple[int, ...]:
        """The brokers that found their replica damaged. They copy it again if another broker has the data."""
        return tuple(
            broker for broker, answer in self.replicas.items() if isinstance(answer, CorruptLogError)
        )

    @property
    def wrong_before(self) -> tuple[int, ...]:
        """The brokers whose replica was damaged or differed in an earlier check of this partition, but not in
        the final check.
        """
        wrong_now = {*self.differing, *self.damaged}
        return tuple(broker for broker in self.seen_wrong if broker not in wrong_now)

    def seen_after(self, earlier: VerifiedPartition) -> VerifiedPartition:
        """Return a copy of this result that remembers the faults found by `earlier`, the previous check of
        the same partition. The copy's `seen_wrong` lists the brokers whose replicas were damaged or differed
        in any earlier check.
        """
        seen = {*earlier.seen_wrong, *earlier.differing, *earlier.damaged}
        return replace(self, seen_wrong=tuple(sorted(seen)))

    @property
    def unanswered(self) -> tuple[int, ...]:
        """The brokers for which there is an error instead of a checksum of their replica."""
        return tuple(
            broker for broker, answer in self.replicas.items() if isinstance(answer, StreamkeepError)
        )


class Comparison:
    """One pass of `Admin.verify_replicas`, which asks brokers for the hashes of their replicas and compares
    them.

    `list_dirs` returns each broker's log directories, or the error from listing them. Brokers with an error
    are not asked again.
    """

    def __init__(
        self,
        hashes: Hashes,
        clock: Clock,
        list_dirs: Callable[[Sequence[int]], Awaitable[Mapping[int, list[LogDir] | StreamkeepError]]],
        addresses: Mapping[int, str],
    ) -> None:
        self._hashes = hashes
        self._clock = clock
        self._list_dirs = list_dirs
        self._addresses = addresses
        self._held: dict[int, dict[tuple[bytes, int], LogDirReplica]] = {}
        self._silent: dict[int, StreamkeepError] = {}
        self._compacted: set[tuple[bytes, int]] = set()
        """The compacted partitions. Their replicas need to agree only on the latest value of each key."""
        self._listed_s = -math.inf
        self._turns = asyncio.Semaphore(AT_A_TIME)

    async def of(self, partitions: Sequence[tuple[TopicInfo, PartitionInfo]]) -> list[VerifiedPartition]:
        await self._list(sorted({broker for _, partition in partitions for broker in partition.replicas}))
        for topic, partition in partitions:
            for broker, each in self._present(topic, partition).items():
                self._hashes.expect(self._addresses[broker], each.topic_id, each.partition, each.size_bytes)
        return await asyncio.gather(*(self._verify(*each) for each in partitions))

    async def _list(self, brokers: Sequence[int]) -> None:
        for broker, result in (await self._list_dirs(brokers)).items():
            if isinstance(result, StreamkeepError):
                self._silent[broker] = result
                self._held.pop(broker, None)
            else:
                self._held[broker] = {(each.topic_id, each.partition): each for each in replicas_in(result)}
        self._listed_s = self._clock.monotonic()

    def _present(self, topic: TopicInfo, partition: PartitionInfo) -> dict[int, LogDirReplica]:
        key = topic.topic_id, partition.partition
        return {
            each: self._held[each][key] for each in _compared(partition) if key in self._held.get(each, ())
        }

    async def _verify(self, topic: TopicInfo, partition: PartitionInfo) -> VerifiedPartition:
        async with self._turns:
            verified = await self._compare(topic, partition, last_values=False)
            if verified.differing and (topic.topic_id, partition.partition) in self._compacted:
                verified = await self._compare(topic, partition, last_values=True)
        return verified

    async def _compare(
        self, topic: TopicInfo, partition: PartitionInfo, *, last_values: bool
    ) -> VerifiedPartition:
        if self._clock.monotonic() - self._listed_s > FRESH_S:
            await self._list(list(self._held))
        present, in_sync = self._present(topic, partition).values(), _compared(partition)
        start = max((max(each.log_start_offset, each.local_start_offset) for each in present), default=0)
        ends = [each.high_watermark for each in present]
        if last_values:
            ends += [each.last_stable_offset for each in present if each.HasField("last_stable_offset")]
        asked = HashReplica(
            topic_id=topic.topic_id,
            partition=partition.partition,
            from_offset=start,
            to_offset=max(start, min(ends, default=0)),
            last_values=last_values,
        )
        answers = await asyncio.gather(
            *(self._digest(each, asked, is_in_sync=each in in_sync) for each in partition.replicas)
        )
        return VerifiedPartition(
            TopicPartition(topic.name, partition.partition),
            partition.leader,
            asked.from_offset,
            asked.to_offset,
            dict(zip(partition.replicas, answers, strict=True)),
        )

    async def _digest(self, broker_id: int, asked: HashReplica, *, is_in_sync: bool) -> ReplicaAnswer:
        if broker_id in self._silent:
            return self._silent[broker_id]
        if not is_in_sync:
            return ReplicaNotAvailableError(
                f"the replica on broker {broker_id} is not in sync yet",
                advice="Verify again once it has caught up.",
            )
        try:
            replica = await self._hashes.of(self._addresses[broker_id], asked)
            if replica.compacted_end:
                self._compacted.add((asked.topic_id, asked.partition))
        except StreamkeepError as error:
            return error
        return Digest(replica.from_offset, replica.to_offset, replica.size_bytes, replica.sha256)


def _compared(partition: PartitionInfo) -> Sequence[int]:
    """Return the in-sync replicas, or all replicas if none is in sync."""
    return partition.isr or partition.replicas


def replicas_in(dirs: Iterable[LogDir]) -> Iterator[LogDirReplica]:
    for directory in dirs:
        yield from directory.replicas


def partitions_to_verify(topic: TopicInfo, *, is_named: bool) -> Iterable[PartitionInfo]:
    """Return the partitions of a topic whose replicas should be compared.

    If the topic could not be described, for example because it was deleted, it has no partitions to compare.
    Its error is raised only if the caller asked for the topic by name (`is_named`).
    """
    if is_named:
        raise_advised(topic.error)
    return topic.partitions


def needs_recheck(verified: VerifiedPartition | None) -> bool:
    return verified is not None and not verified.identical
