"""Judges how replicas and leaders are spread over brokers and racks.

Placement, the rebalance planner, the health check and the coordinator's metrics share these rules, so a
rebalance removes everything that is reported here. A partition is given as its replicas, preferred leader
first. One that is being moved counts at its target. This module performs no I/O.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from streamkeep_common.limits import SHARD_ID_STEP

Replicas = tuple[int, ...]

INTERNAL_REPLICAS = 3
"""The replication factor that internal topics should reach.

A smaller cluster uses one replica per machine until more machines join.
"""

TOLERATED_COUNT = 3
TOLERATED_SHARE = 0.2
"""Two brokers are uneven if one has more than TOLERATED_COUNT, and more than this share, above the other."""


class Broker(Protocol):
    """What these rules need to know about a broker."""

    @property
    def broker_id(self) -> int: ...
    @property
    def rack(self) -> str: ...
    @property
    def boot_id(self) -> str: ...
    @property
    def draining(self) -> bool: ...
    @property
    def fenced(self) -> bool: ...


def siblings(brokers: Iterable[Broker]) -> dict[int, frozenset[int]]:
    """Return the other shards of each broker's machine, for the brokers that have any.

    Shards are recognized by their common rack, and by ids that differ by multiples of SHARD_ID_STEP.
    """
    machines: dict[tuple[str, int], set[int]] = {}
    for each in brokers:
        if each.rack:
            machines.setdefault((each.rack, each.broker_id % SHARD_ID_STEP), set()).add(each.broker_id)
    return {each: frozenset(ids - {each}) for ids in machines.values() if len(ids) > 1 for each in ids}


def shared_kernels(brokers: Iterable[Broker]) -> list[frozenset[int]]:
    """Return the groups of brokers that run on one kernel, as the pods of a node do.

    There are none while all live brokers share it, as on a laptop, where nothing can be kept apart.
    """
    kernels: dict[str, set[int]] = {}
    live: set[str] = set()
    for each in brokers:
        if each.boot_id:
            kernels.setdefault(each.boot_id, set()).add(each.broker_id)
            if not (each.fenced or each.draining):
                live.add(each.boot_id)
    return [frozenset(ids) for ids in kernels.values() if len(ids) > 1] if len(live) > 1 else []


def machine_count(brokers: Sequence[Broker]) -> int:
    """Return the number of machines on which these brokers run."""
    others = siblings(brokers)
    return len({min({each.broker_id, *others.get(each.broker_id, ())}) for each in brokers})


def internal_replicas(available: Sequence[Broker]) -> int:
    """Return the replication factor to which internal topics grow when these brokers can accept replicas."""
    return min(INTERNAL_REPLICAS, machine_count(available))


class Racks:
    """The racks of a cluster. Among the brokers without a rack, each machine is a rack of its own.

    `members` are the brokers that should hold replicas: all but the drained ones. A fenced broker is a
    member, because most outages are short. `neighbors` are the other brokers of each one's machine: its
    `siblings`, and with `by_kernel` all that share its kernel.
    """

    def __init__(self, brokers: Iterable[Broker], *, by_kernel: bool = True) -> None:
        self._rack_of: dict[int, str | int] = {}
        self._sizes: Counter[str | int] = Counter()
        self.members: dict[int, None] = {}
        brokers = sorted(brokers, key=lambda each: each.broker_id)
        self.siblings = siblings(brokers)
        self.neighbors = dict(self.siblings)
        kernel_of = {each: ids for ids in (shared_kernels(brokers) if by_kernel else ()) for each in ids}
        for number, ids in kernel_of.items():
            self.neighbors[number] = ids.union(self.siblings.get(number, ())) - {number}
        for broker in brokers:
            machine = min(kernel_of.get(broker.broker_id, (broker.broker_id,)))
            rack = self._rack_of[broker.broker_id] = broker.rack or machine
            if not broker.draining:
                self.members[broker.broker_id] = None
                self._sizes[rack] += 1

    def of(self, replicas: Iterable[int]) -> list[str | int]:
        """Return the rack of each replica."""
        return [self._rack_of.get(each, each) for each in replicas]

    def gain(self, replicas: Sequence[int], source: int, destination: int) -> int:
        """Rate a replica's move: positive if it spreads the racks better, and negative if it crowds them."""
        old, new, *racks = self.of((source, destination, *replicas))
        return 0 if old == new else racks.count(old) - racks.count(new) - 1

    def allows(self, replicas: Sequence[int], source: int, destination: int) -> bool:
        """Return whether a replica can move to `destination` without crowding a rack or a machine."""
        if destination in self.neighbors:
            joined = self.neighbors[destination].intersection(replicas) - {source}
            if len(joined) > len(self.neighbors.get(source, frozenset()).intersection(replicas)):
                return False
        return destination not in replicas and self.gain(replicas, source, destination) >= 0

    def is_spare(self, replicas: Sequence[int], broker_id: int, *, is_internal: bool) -> bool:
        """Return whether a drain may drop this replica if no broker can take it.

        A second replica on one machine adds no safety, and internal topics follow the number of machines.
        """
        return (
            len(replicas) > 1
            if is_internal
            else bool(self.siblings.get(broker_id, frozenset()) & {*replicas})
        )

    def is_violated(self, replicas: Sequence[int]) -> bool:
        """Return whether a rack has two replicas more than another rack that has a broker to spare."""
        racks = self.of(replicas)
        if len(set(racks)) == len(racks):
            return False
        most = max(map(racks.count, racks))
        used = self.of(each for each in replicas if each in self.members)
        return any(
            racks.count(rack) <= most - 2 and used.count(rack) < size for rack, size in self._sizes.items()
        )

    def crowded_followers(self, replicas: Sequence[int], available: Iterable[int]) -> list[int]:
        """Return the followers that an available broker could replace to repair a rack violation."""
        spare = [each for each in available if each not in replicas] if self.is_violated(replicas) else []
        return [old for old in replicas[1:] if any(self.gain(replicas, old, new) > 0 for new in spare)]

    def successor_limit(self, leader: int, led: int) -> int:
        """Return how many of the `led` partitions of `leader` may fail over to any one broker.

        Their successors should be in other racks. The limit is a quarter above an even share among those, and
        if racks allow, at most twice an even share among all brokers. Two are added for small counts.
        """
        others = max(len(self.members) - 1, 1)
        heirs = len(self.members) - self._sizes[self._rack_of.get(leader, leader)] or others
        return max(led // heirs, min(5 * led // (4 * heirs), 2 * led // others)) + 2


class Gap(NamedTuple):
    """Two brokers that are uneven, and the replicas or preferred leaders that each has."""

    busiest: int
    most: int
    idlest: int
    fewest: int


class Balance(NamedTuple):
    """What a rebalance would repair. A gap is None if no move could narrow one."""

    rack_violations: frozenset[Replicas]
    replicas: Gap | None
    leaders: Gap | None


def survey(brokers: Collection[Broker], partitions: Mapping[Replicas, int]) -> Balance:
    """Find rack violations and unevenness. `partitions` counts the partitions that have each replica list."""
    racks = Racks(brokers)
    replicas: Counter[int] = Counter()
    leaders: Counter[int] = Counter()
    held: dict[int, list[Replicas]] = {each: [] for each in racks.members}
    for brokers_of_one, count in partitions.items():
        leaders[brokers_of_one[0]] += count
        for each in brokers_of_one:
            replicas[each] += count
            if each in held:
                held[each].append(brokers_of_one)

    def can_move(source: int, destination: int) -> bool:
        return any(racks.allows(each, source, destination) for each in held[source])

    def can_lead(source: int, destination: int) -> bool:
        return any(each[0] == source for each in held[destination])

    lost = {each.broker_id for each in brokers if each.fenced and not replicas[each.broker_id]}
    compared = [each for each in racks.members if each not in lost]  # no rebalance would fill the others
    return Balance(
        # Replicas that only share a kernel break no stated rule, and health has a warning for them.
        frozenset(filter(Racks(brokers, by_kernel=False).is_violated, partitions)),
        _gap(racks, compared, replicas, can_move),
        _gap(racks, compared, leaders, can_lead),
    )


def _gap(
    racks: Racks, brokers: Iterable[int], counts: Counter[int], can_narrow: Callable[[int, int], bool]
) -> Gap | None:
    """Return a gap that one move can narrow. Only the extremes of each rack are compared."""
    by_rack: dict[str | int, list[int]] = {}
    ordered = sorted(brokers, key=counts.__getitem__)
    for broker_id, rack in zip(ordered, racks.of(ordered), strict=True):
        by_rack.setdefault(rack, []).append(broker_id)
    idlest = [each[0] for each in by_rack.values()]
    for source in sorted((each[-1] for each in by_rack.values()), key=lambda each: -counts[each]):
        most = counts[source]
        for destination in idlest:
            if most - counts[destination] <= max(TOLERATED_COUNT, TOLERATED_SHARE * most):
                break
            if can_narrow(source, destination):
                return Gap(source, most, destination, counts[destination])
    return None
