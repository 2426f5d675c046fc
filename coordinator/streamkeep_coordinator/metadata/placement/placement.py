"""Spreads new and reassigned replicas, and their leaders, across brokers, racks and log directories.

The algorithm is greedy and places one replica at a time. It balances the topic first and the cluster second,
and breaks ties by lowest broker id, so that placement is deterministic.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from heapq import heapify, heappop, heappush, heapreplace
from itertools import groupby
from typing import NamedTuple

from streamkeep_common.errors import InvalidReplicationFactorError
from streamkeep_common.image import BrokerImage, ClusterImage, PartitionImage


class Placed(NamedTuple):
    """The brokers that hold a partition's replicas, in order, and the log directory of each replica."""

    replicas: tuple[int, ...]
    directory_ids: tuple[bytes, ...]


def candidates(image: ClusterImage) -> list[BrokerImage]:
    """Return the brokers that can accept a replica now: live, not drained and with a writable directory."""
    return [
        broker
        for broker in image.brokers.values()
        if not broker.fenced and not broker.draining and roomy_directories(broker)
    ]


def fenced_candidates(image: ClusterImage) -> list[BrokerImage]:
    """Return the fenced brokers that can accept a replica when they return.

    Such a broker has a log directory and is not drained. Its free space is ignored, because that may change
    before it returns.
    """
    return [
        broker
        for broker in image.brokers.values()
        if broker.fenced and not broker.draining and broker.directory_ids
    ]


def roomy_directories(broker: BrokerImage) -> list[bytes]:
    """Return the broker's log directories that are neither full nor unresponsive, in registration order."""
    return [each for each in broker.directory_ids if not broker.is_full(each) and not broker.is_stalled(each)]


def too_few(wanted: int, able: int) -> str:
    """Return the error message for a replication factor that exceeds the number of available brokers."""
    return (
        f"a replication factor of {wanted} needs {wanted} live brokers that can accept a replica, but the "
        f"cluster has {able}"
    )


class Placement:
    """Chooses brokers and log directories for new replicas, one replica at a time.

    Pass a topic's current partitions as `existing` to keep that topic balanced. Without them, only the
    brokers' overall load is taken into account.
    """

    def __init__(self, image: ClusterImage, existing: Iterable[PartitionImage] = ()) -> None:
        self._brokers = candidates(image)
        self._fenced = fenced_candidates(image)
        self._able = {broker.broker_id: broker for broker in self._brokers}
        self._leaders = Counter(image.leader_counts)
        self._replicas = Counter(image.replica_counts)
        self._directories = Counter(image.directory_counts)
        self._eligible: dict[int, Sequence[bytes]] = {}
        """The directories that can accept a replica, by broker id."""
        self.switch_topic(existing)

    def switch_topic(self, existing: Iterable[PartitionImage]) -> None:
        """Start placing another topic, whose current partitions are `existing`.

        Replicas placed for earlier topics still count toward the brokers' load.
        """
        self._topic_leaders: Counter[int] = Counter()
        self._topic_replicas: Counter[int] = Counter()
        self._successors: Counter[tuple[int, ...]] = Counter()
        """Counts the topic's partitions by their first two replicas: the leader and its likely successor.

        Placement prefers rare pairs, so that many brokers share the partitions that a failed broker led.
        """
        for partition in existing:
            self._topic_leaders[partition.replicas[0]] += 1
            self._successors[partition.replicas[:2]] += 1
            self._topic_replicas.update(partition.target_replicas)
        self._as_leaders = _Queue(self._brokers, self._leader_load)
        self._as_followers = _Racks(self._brokers, self._follower_load)
        self._as_fenced_followers = _Racks(self._fenced, self._follower_load)

    def place(self, replication_factor: int) -> Placed:
        """Choose the replicas of a new partition. The first replica is always on a live broker.

        If there are too few live brokers, followers are placed on fenced ones, because most outages are
        short. Raises InvalidReplicationFactorError if no broker is live or there are fewer brokers than
        `replication_factor`.
        """
        self._check(replication_factor)
        chosen = [self._leader()]
        while len(chosen) < replication_factor:
            follower = self._as_followers.least(chosen) or self._as_fenced_followers.least(chosen)
            assert follower is not None, "not enough brokers"
            chosen.append(follower)
        self._count_leader(chosen[0])
        return self._placed(self._spread_successors(chosen))

    def extend(self, kept: Iterable[BrokerImage], count: int, *, without: int = 0) -> Placed | None:
        """Choose brokers for `count` more replicas of a partition that keeps its replicas on `kept`.

        The broker with the id `without` is never chosen. Returns only the new replicas, or None if there are
        not enough brokers.
        """
        chosen = list(kept)
        first = len(chosen)
        for _ in range(count):
            follower = self._as_followers.least(chosen, without)
            if follower is None:
                return None
            chosen.append(follower)
        return self._placed(chosen[first:])

    def lead(self, replicas: Sequence[int]) -> int:
        """Choose a partition's preferred leader among `replicas`, and count it toward that broker's load.

        This is the available broker that leads the fewest of the topic's partitions, or the first replica if
        no broker is available.
        """
        able = [self._able[each] for each in replicas if each in self._able]
        if not able:
            return replicas[0]
        leader = min(able, key=self._leader_load)
        self._count_leader(leader)
        return leader.broker_id

    def directory(self, broker: BrokerImage) -> bytes:
        """Choose the broker's directory with the fewest replicas, breaking ties by registration order.

        A full or stalled directory is chosen only if the broker has no other.
        """
        directories = self._eligible.get(broker.broker_id)
        if directories is None:
            directories = self._eligible[broker.broker_id] = roomy_directories(broker) or broker.directory_ids
        directory_id = min(directories, key=self._directories.__getitem__)
        self._directories[directory_id] += 1
        return directory_id

    def _check(self, replication_factor: int) -> None:
        if not self._brokers:
            raise InvalidReplicationFactorError(
                "a partition needs at least one live broker that can accept a replica, but all brokers are "
                "down, drained or out of disk space"
            )
        able = len(self._brokers) + len(self._fenced)
        if not 1 <= replication_factor <= able:
            raise InvalidReplicationFactorError(
                f"a replication factor of {replication_factor} needs {replication_factor} brokers that can "
                f"accept a replica, but the cluster has {able}, even counting those that are temporarily "
                "down"
            )

    def _placed(self, chosen: list[BrokerImage]) -> Placed:
        for broker in chosen:
            self._replicas[broker.broker_id] += 1
            self._topic_replicas[broker.broker_id] += 1
        return Placed(
            tuple(broker.broker_id for broker in chosen), tuple(self.directory(broker) for broker in chosen)
        )

    def _spread_successors(self, chosen: list[BrokerImage]) -> list[BrokerImage]:
        """Reorder a new partition's followers, so that partitions with the same leader fail over differently.

        The first follower is the likely next leader. Varying it spreads a failed broker's load over many
        brokers.
        """
        leader, *followers = chosen
        followers.sort(key=lambda each: self._successors[leader.broker_id, each.broker_id])
        self._successors[tuple(broker.broker_id for broker in (leader, *followers[:1]))] += 1
        return [leader, *followers]

    def _count_leader(self, broker: BrokerImage) -> None:
        self._leaders[broker.broker_id] += 1
        self._topic_leaders[broker.broker_id] += 1

    def _leader(self) -> BrokerImage:
        found = self._as_leaders.least(())
        assert found is not None, "not enough brokers"
        return found.broker

    def _leader_load(self, broker: BrokerImage) -> tuple[int, ...]:
        key = broker.broker_id
        return (
            self._topic_leaders[key],
            self._topic_replicas[key],
            self._leaders[key],
            self._replicas[key],
            key,
        )

    def _follower_load(self, broker: BrokerImage) -> tuple[int, ...]:
        key = broker.broker_id
        return self._topic_replicas[key], self._replicas[key], key


class _Loaded(NamedTuple):
    """A broker and its load.

    The load is a sort key that ends with the broker id, so that there are no ties.
    """

    load: tuple[int, ...]
    broker: BrokerImage


class _Queue:
    """A min-heap of brokers, ordered by load.

    A broker's entry is refreshed only when it reaches the top. That is correct because loads only increase.
    """

    def __init__(
        self, brokers: Iterable[BrokerImage], load: Callable[[BrokerImage], tuple[int, ...]]
    ) -> None:
        self._load = load
        self._heap = [_Loaded(load(broker), broker) for broker in brokers]
        heapify(self._heap)

    def least(self, taken: Collection[int]) -> _Loaded | None:
        """Return the least loaded broker that is not in `taken`, or None."""
        passed = []
        while (top := self._top()) is not None and top.broker.broker_id in taken:
            passed.append(heappop(self._heap))
        for each in passed:
            heappush(self._heap, each)
        return top

    def _top(self) -> _Loaded | None:
        while self._heap:
            top = self._heap[0]
            load = self._load(top.broker)
            if load == top.load:
                return top
            heapreplace(self._heap, _Loaded(load, top.broker))
        return None


class _Racks:
    """Groups brokers by rack and orders each rack by load."""

    def __init__(
        self, brokers: Iterable[BrokerImage], load: Callable[[BrokerImage], tuple[int, ...]]
    ) -> None:
        self._queues = {
            rack: _Queue(members, load) for rack, members in groupby(sorted(brokers, key=_rack), key=_rack)
        }

    def least(self, chosen: Collection[BrokerImage], without: int = 0) -> BrokerImage | None:
        """Return the broker for a partition's next replica, given the brokers already `chosen` for it.

        This is the least loaded broker in the racks that have the fewest of the partition's replicas,
        excluding the broker `without`. A broker without a rack counts as its own rack.
        """
        taken = {without, *(broker.broker_id for broker in chosen)}
        if len(self._queues) == 1:
            (queue,) = self._queues.values()
            found = queue.least(taken)
            return None if found is None else found.broker
        held = Counter(broker.rack for broker in chosen if broker.rack)
        for count in sorted({held[rack] for rack in self._queues}):
            found = self._least_of([rack for rack in self._queues if held[rack] == count], taken)
            if found is not None:
                return found.broker
        return None

    def _least_of(self, racks: Collection[str], taken: Collection[int]) -> _Loaded | None:
        """Return the least loaded broker in these racks that is not in `taken`, or None."""
        found = (self._queues[rack].least(taken) for rack in racks)
        return min((each for each in found if each is not None), default=None)


def _rack(broker: BrokerImage) -> str:
    return broker.rack
