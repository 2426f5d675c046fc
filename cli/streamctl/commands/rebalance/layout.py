"""An editable assignment of partitions to brokers, with the counts and costs that the planner needs.

This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from typing import NamedTuple, TypeVar

from streamkeep_common.balance import Racks, Replicas

K = TypeVar("K", bound=Hashable)

Edit = Mapping[int, Replicas]
"""New replicas for some partitions, which are identified by their position in `Layout.partitions`."""


class Partition(NamedTuple):
    """A partition, its replicas with the preferred leader first, and the size of one replica."""

    topic: str
    number: int
    replicas: Replicas
    size_bytes: int = 0
    is_internal: bool = False
    replica_goal: int = 0


class Layout:
    """The `replicas` that a plan gives to each of the `partitions` so far."""

    def __init__(self, racks: Racks, partitions: Sequence[Partition], replicas: Sequence[Replicas]) -> None:
        self.racks = racks
        self.partitions = partitions
        self.replicas = list(replicas)
        self.held: defaultdict[int, dict[int, None]] = defaultdict(dict)
        """The partitions with a replica on each broker."""
        self.followed: defaultdict[tuple[int, int], dict[int, None]] = defaultdict(dict)
        """The partitions that have each pair of leader and follower."""
        self.replica_counts: Counter[int] = Counter()
        self.leader_counts: Counter[int] = Counter()
        self.bytes: Counter[int] = Counter()
        self.topic_replicas: Counter[tuple[str, int]] = Counter()
        self.topic_leaders: Counter[tuple[str, int]] = Counter()
        self.successors: defaultdict[int, Counter[int]] = defaultdict(Counter)
        self._rack_lists: defaultdict[int, Counter[tuple[str | int, ...]]] = defaultdict(Counter)
        """For each broker, how many of its partitions use each list of racks."""
        for at in range(len(partitions)):
            self._count(at, 1)

    def apply(self, edit: Edit) -> None:
        for at, replicas in edit.items():
            self._count(at, -1)
            self.replicas[at] = replicas
            self._count(at, 1)

    def _count(self, at: int, sign: int) -> None:
        topic, size_bytes = self.partitions[at].topic, self.partitions[at].size_bytes
        leader, *followers = replicas = self.replicas[at]
        self.leader_counts[leader] += sign
        self.topic_leaders[topic, leader] += sign
        if followers:
            self.successors[leader][followers[0]] += sign
        racks = tuple(self.racks.of(replicas))
        for each in replicas:
            self._rack_lists[each][racks] += sign
            self.replica_counts[each] += sign
            self.bytes[each] += sign * size_bytes
            self.topic_replicas[topic, each] += sign
        for index in [self.held[each] for each in replicas] + [self.followed[leader, f] for f in followers]:
            if sign > 0:
                index[at] = None
            else:
                del index[at]

    def racks_allow_any(self, source: int, destination: int) -> bool:
        """Return whether racks let any replica move between these brokers, without a scan of partitions."""
        old, new = self.racks.of((source, destination))
        lists = self._rack_lists[source].items()
        return old == new or any(count and racks.count(new) < racks.count(old) for racks, count in lists)

    def moved(self, at: int, source: int, destination: int) -> Replicas:
        """Return a partition's replicas with `destination` in the place of `source`."""
        return tuple(destination if each == source else each for each in self.replicas[at])

    def led_by(self, at: int, leader: int) -> Replicas:
        """Return a partition's replicas with `leader` first."""
        return self.with_best_successor((leader, *(each for each in self.replicas[at] if each != leader)))

    def with_best_successor(self, replicas: Replicas) -> Replicas:
        """Put the follower second that succeeds this leader least often, preferably one in another rack."""
        leader, *followers = replicas
        counts, own_rack = self.successors[leader], self.racks.of([leader])
        return (
            leader,
            *sorted(followers, key=lambda each: (self.racks.of([each]) == own_rack, counts[each])),
        )

    def improves(self, edit: Edit) -> bool:
        """Return whether the edit lowers one cost and raises no cost that is more important."""
        return next(filter(None, self._cost_changes(edit)), 0) < 0

    def _cost_changes(self, edit: Edit) -> Iterator[int]:
        """Yield how the edit changes each cost, most important first.

        Evenness is measured as a sum of squares, which is lowest when all values are equal.
        """
        sides = [(self.partitions[at], self.replicas[at], -1) for at in edit]
        sides += [(self.partitions[at], replicas, 1) for at, replicas in edit.items()]
        yield _squares(self.replica_counts, [(b, sign) for _, replicas, sign in sides for b in replicas])
        yield _squares(self.leader_counts, [(replicas[0], sign) for _, replicas, sign in sides])
        yield _squares(self.topic_leaders, [((p.topic, replicas[0]), sign) for p, replicas, sign in sides])
        yield sum(self._excess_change(leader, sides) for leader in {each[0] for _, each, _ in sides})
        yield _squares(self.bytes, [(b, sign * p.size_bytes) for p, each, sign in sides for b in each])

    def _excess_change(self, leader: int, sides: Sequence[tuple[Partition, Replicas, int]]) -> int:
        before = self.successors[leader]
        after = before.copy()
        for _, replicas, sign in sides:
            if replicas[0] == leader and len(replicas) > 1:
                after[replicas[1]] += sign
        return self._excess(leader, after) - self._excess(leader, before)

    def _excess(self, leader: int, successors: Counter[int]) -> int:
        limit = self.racks.successor_limit(leader, successors.total())
        return sum(count - limit for count in successors.values() if count > limit)


def _squares(values: Counter[K], changes: Sequence[tuple[K, int]]) -> int:
    """Return how much the sum of the squares of `values` grows when the changes are added to them."""
    net: Counter[K] = Counter()
    for key, change in changes:
        net[key] += change
    return sum(change * (2 * values[key] + change) for key, change in net.items())
