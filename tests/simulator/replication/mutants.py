"""Replication broken on purpose."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any
from unittest.mock import patch

from streamkeep_broker.log import partition_log
from streamkeep_broker.log.background import cleaner
from streamkeep_broker.log.directories import log_opener
from streamkeep_broker.replication.following.divergence import TruncateTo
from streamkeep_broker.replication.following.replica import FollowingReplica
from streamkeep_broker.replication.leading.followers import Followers
from streamkeep_broker.replication.leading.isr_changes import Candidate
from streamkeep_broker.replication.leading.leadership import Leadership
from streamkeep_broker.replication.leading.progress import FollowerProgress
from streamkeep_common.errors import CorruptLogError
from streamkeep_common.image import ClusterImage, LeaderAndIsr, PartitionImage, TopicImage
from streamkeep_coordinator.metadata import elections
from streamkeep_coordinator.metadata.leadership import alter_partitions, reelection
from streamkeep_coordinator.metadata.leadership.alter_partitions import _Altering
from streamkeep_coordinator.triage import verdicts
from streamkeep_proto.v1.coordinator_pb2 import InSyncMember
from streamkeep_proto.v1.replication_pb2 import FollowStart
from tests.simulator.disk.files import SimFile
from tests.simulator.mutant import Mutant, look_with
from tests.simulator.replication.lasting import break_all_links, judge_a_lonely_leader
from tests.simulator.replication.story import has_holes, run_seed, run_short_seed


def in_the_simulated_cluster(seed: int) -> str:
    return look_with(run_seed, seed)


def in_a_cluster_with_compaction(seed: int) -> str:
    return look_with(run_seed, seed) if seed % 2 else ""


@contextmanager
def acknowledge_before_flush() -> Iterator[None]:
    """A leader counts what a follower has in its log as if that was on its disk."""

    def acknowledged_end(self: FollowerProgress, _durability: str) -> int:
        return self.log_end_offset

    with patch.object(FollowerProgress, "acknowledged_end", acknowledged_end):
        yield


@contextmanager
def elect_outside_the_isr() -> Iterator[None]:
    """Whoever lives may lead rather than nobody, as Kafka did by default until 0.11."""
    rightly = elections.elect

    def elect(image: ClusterImage, partition: PartitionImage, **options: Any) -> LeaderAndIsr:
        return rightly(image, partition, **{**options, "unclean": True})

    with ExitStack() as stack:
        for module in (reelection, alter_partitions):
            stack.enter_context(patch.object(module, "elect", elect))
        yield


@contextmanager
def truncate_to_the_high_watermark() -> Iterator[None]:
    """Whoever begins to follow cuts what lies above its watermark, as Kafka did before KIP-101."""
    rightly = FollowingReplica.start
    cut_in: dict[FollowingReplica, int] = {}

    def start(self: FollowingReplica, subscription: int) -> FollowStart | None:
        log, state = self._log, self._state
        if cut_in.get(self) == state.leader_epoch or log.log_end_offset <= log.high_watermark or log.defects:
            return rightly(self, subscription)
        cut_in[self] = state.leader_epoch
        self._leave_stream(None)
        self._carry_out(state._cut(TruncateTo(log.high_watermark)))
        return None

    with patch.object(FollowingReplica, "start", start):
        yield


@contextmanager
def forget_producers() -> Iterator[None]:
    """A new leader knows nothing of the producers whose batches it has, and takes any sequence for new."""
    rightly = Leadership.__init__

    def begin(self: Leadership, *arguments: Any, **named: Any) -> None:
        rightly(self, *arguments, **named)
        self._log.producers.by_id.clear()

    with patch.object(Leadership, "__init__", begin):
        yield


@contextmanager
def count_fenced_followers() -> Iterator[None]:
    """Whoever follows is let into the in-sync set, whether the coordinators count on its broker or not."""
    candidate, trouble = Followers._candidate, _Altering._trouble

    def as_if_live(self: Followers, *arguments: Any) -> Candidate:
        return candidate(self, *arguments)._replace(live=True)

    def trouble_but_fencing(self: _Altering, current: PartitionImage, member: InSyncMember) -> str | None:
        told = trouble(self, current, member)
        return None if told == "is fenced" else told

    def as_proposed(self: _Altering, _topic: TopicImage, current: PartitionImage, isr: Any) -> LeaderAndIsr:
        members = tuple(each for each in current.replicas if each in isr)
        return LeaderAndIsr(members, (), current.leader)

    with (
        patch.object(Followers, "_candidate", as_if_live),
        patch.object(_Altering, "_trouble", trouble_but_fencing),
        patch.object(_Altering, "_leader_and_isr", as_proposed),
    ):
        yield


def _cleaning_with(**fields: Any) -> AbstractContextManager[None]:
    rightly = cleaner.Cleaner._task_of
    return patch.object(cleaner.Cleaner, "_task_of", lambda self, due: replace(rightly(self, due), **fields))


def drop_tombstones_early() -> AbstractContextManager[None]:
    """The second pass that meets a tombstone drops it, however soon it comes."""
    return _cleaning_with(delete_retention_ms=0)


def compact_sequences_away() -> AbstractContextManager[None]:
    """A producer's last batch is joined with others, like any batch."""
    return _cleaning_with(live_producers=[])


def swap_without_fsync() -> AbstractContextManager[None]:
    """The cleaned segment is left to the page cache."""
    rightly = SimFile.sync

    def sync(self: SimFile) -> None:
        if not self._path.name.endswith(".log.cleaned"):
            rightly(self)

    return patch.object(SimFile, "sync", sync)


def compact_above_the_high_watermark() -> AbstractContextManager[None]:
    """Every sealed segment is cleaned, committed or not."""
    return patch.object(cleaner, "count_cleanable", lambda sealed, *_, **__: len(sealed))


def follow_past_dropped_tombstones() -> AbstractContextManager[None]:
    """A follower goes on from its log end however long it was away, and keeps keys that were deleted."""
    return patch.object(Leadership, "lacks_tombstones", lambda *_, **__: False)


def in_a_cluster_with_holes(seed: int) -> str:
    return look_with(run_seed, seed) if has_holes(seed) else ""


def start_without_looking() -> AbstractContextManager[None]:
    """A broker assumes that its closed segments join."""
    return patch.object(log_opener, "find_hole", lambda disk, segments, log_start_offset: "")


@contextmanager
def look_up_past_holes() -> Iterator[None]:
    """A lookup by time takes a damaged segment for one without such a record."""
    rightly = partition_log.find_timestamp

    async def find_timestamp(reader: Any, view: Any, timestamp_ms: int) -> Any:
        for segment in view.readable():
            with suppress(CorruptLogError):
                alone = view._replace(
                    segments=[segment], start_offset=max(view.start_offset, segment.base_offset)
                )
                if found := await rightly(reader, alone, timestamp_ms):
                    return found
        return None

    # A start would take the replica out of service before most lookups reach it.
    with patch.object(partition_log, "find_timestamp", find_timestamp), start_without_looking():
        yield


def with_a_verdict(seed: int) -> str:
    return look_with(partial(run_short_seed, story=judge_a_lonely_leader), seed)


def with_all_links_broken(seed: int) -> str:
    return look_with(partial(run_short_seed, story=break_all_links), seed)


@contextmanager
def hand_over_to_any_replica() -> Iterator[None]:
    """A leader that is set aside gives way to a healthy replica, whether or not that has all records."""
    rightly = elections.elect

    def elect(image: ClusterImage, partition: PartitionImage, **options: Any) -> LeaderAndIsr:
        elected = rightly(image, partition, **options)
        healthy = [
            each for each in partition.replicas if image.is_live(each) and not image.brokers[each].set_aside
        ]
        if elected.leader and image.brokers[elected.leader].set_aside and healthy:
            return elections.unclean_election(partition, healthy[0])
        if elected.leader != partition.leader and (lagging := set(healthy) - partition.holders):
            return elections.unclean_election(partition, min(lagging))
        return elected

    with patch.object(reelection, "elect", elect):
        yield


@contextmanager
def spare_below_min_isr() -> Iterator[None]:
    """A broker that is set aside leaves the ISR as a stalled one does, as long as any other is in it."""

    def is_spared(self: Any, broker_id: int, isr: Any) -> bool:
        return len(isr) > 1 and self._image.brokers[broker_id].set_aside is not None

    with patch.object(elections._View, "_is_spared", is_spared):
        yield


@contextmanager
def accuse_a_majority() -> Iterator[None]:
    """Whoever has a broken link is set aside, however many that are."""
    with patch.object(verdicts, "is_minority", lambda some, machines: len(some) < len(machines)):
        yield


MUTANTS = (
    Mutant(
        "hand-over-to-any-replica",
        "a leader that is set aside is succeeded by a replica that lacks records",
        hand_over_to_any_replica,
        with_a_verdict,
    ),
    Mutant(
        "spare-below-min-isr",
        "a verdict takes a partition below its min ISR",
        spare_below_min_isr,
        with_a_verdict,
    ),
    Mutant(
        "accuse-a-majority",
        "most machines are set aside",
        accuse_a_majority,
        with_all_links_broken,
    ),
    Mutant(
        "acknowledge-before-flush",
        "records are acknowledged before followers have flushed them",
        acknowledge_before_flush,
        in_the_simulated_cluster,
    ),
    Mutant(
        "elect-outside-isr",
        "a replica that is neither in sync nor eligible is elected",
        elect_outside_the_isr,
        in_the_simulated_cluster,
        first_seed=15,
    ),
    Mutant(
        "truncate-to-watermark",
        "followers truncate to their high watermark",
        truncate_to_the_high_watermark,
        in_the_simulated_cluster,
    ),
    Mutant(
        "forget-producers",
        "the dedup table is forgotten at a leader change",
        forget_producers,
        in_the_simulated_cluster,
    ),
    Mutant(
        "count-fenced-follower",
        "a fenced follower is let into the in-sync set",
        count_fenced_followers,
        in_the_simulated_cluster,
    ),
    Mutant(
        "tombstone-dropped-early",
        "a tombstone is dropped before delete_retention_ms has passed",
        drop_tombstones_early,
        in_a_cluster_with_compaction,
    ),
    Mutant(
        "swap-without-fsync",
        "a compacted segment replaces the old ones before it is on disk",
        swap_without_fsync,
        in_a_cluster_with_compaction,
    ),
    Mutant(
        "compact-above-watermark",
        "a key's last value is taken from above the high watermark",
        compact_above_the_high_watermark,
        in_a_cluster_with_compaction,
    ),
    Mutant(
        "follow-past-tombstone",
        "a follower goes on although it has missed a dropped tombstone",
        follow_past_dropped_tombstones,
        in_a_cluster_with_compaction,
    ),
    Mutant(
        "compact-sequences-away",
        "compaction forgets the last batches of live producers",
        compact_sequences_away,
        in_a_cluster_with_compaction,
    ),
    Mutant(
        "look-up-past-holes",
        "a lookup by time skips a segment that has lost records",
        look_up_past_holes,
        in_a_cluster_with_holes,
    ),
)
