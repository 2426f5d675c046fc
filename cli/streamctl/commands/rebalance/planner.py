"""Plans a rebalance. The same brokers and partitions always give the same plan.

The planner is greedy. It empties drained brokers and repairs rack violations, and then evens out replica
counts, leaders and bytes. Evening out leaders includes each topic's leaders, and the successors to which a
broker's partitions fail over. No step undoes a more important one, and the steps repeat until none finds an
improvement. A cluster that has carried out its plan therefore gets an empty one.

A drain takes only the first step, for one broker. This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import partial
from heapq import nlargest, nsmallest
from itertools import islice, takewhile
from typing import NamedTuple
from zlib import crc32

from streamctl.commands.rebalance.layout import Edit, Layout, Partition
from streamctl.commands.rebalance.levelling import level
from streamkeep_common.balance import Broker, Racks, Replicas
from streamkeep_common.limits import MIB
from streamkeep_common.room import Room

Cost = Callable[[int], tuple[bool, ...]]
"""Returns what speaks against giving a broker a replica, most important first."""

CANDIDATES = 16
"""How many partitions are compared for one move. Comparing all would make planning quadratic."""

MAX_ROUNDS = 30
"""A safeguard. A plan is normally final after three or four rounds."""

TOLERATED_BYTES = MIB
TOLERATED_BYTES_SHARE = 0.1
"""Nothing is copied for a difference below TOLERATED_BYTES, or below this share of the larger broker."""


class Move(NamedTuple):
    """A partition, and the replicas that it should have. `directories` may choose a new one's directory."""

    partition: Partition
    target: Replicas
    directories: Mapping[int, bytes] = {}

    @property
    def key(self) -> tuple[str, int]:
        return self.partition.topic, self.partition.number

    @property
    def copies(self) -> Replicas:
        """The brokers that must copy the partition. There are none if only the order changes."""
        return tuple(each for each in self.target if each not in self.partition.replicas)

    @property
    def removed(self) -> Replicas:
        return tuple(each for each in self.partition.replicas if each not in self.target)

    @property
    def copied_bytes(self) -> int:
        return self.partition.size_bytes * len(self.copies)

    def counted_in(self, room: Room) -> Move:
        """Count the space that the move takes, and return it with the log directories that `room` chose."""
        directories = room.move(self.key, self.partition.size_bytes, self.copies, self.removed)
        return self._replace(directories=directories)


def plan(brokers: Iterable[Broker], partitions: Iterable[Partition]) -> list[Move]:
    """Return the moves that rebalance a cluster. Those that repair rack violations come first."""
    racks = Racks(brokers)
    # In this order, any few neighbours are a fair sample of the topics.
    mixed = sorted(partitions, key=lambda each: (crc32(f"{each.number}:{each.topic}".encode()), each))
    replicas = [each.replicas for each in mixed]
    for _ in range(MAX_ROUNDS if racks.members else 0):
        layout = Layout(racks, mixed, replicas)
        _repair(layout)
        level(layout, layout.replica_counts, partial(_replica_move, layout))
        level(layout, layout.leader_counts, partial(_leader_move, layout))
        _spread_topic_leaders(layout)
        _spread_successors(layout)
        _even_bytes(layout)
        if layout.replicas == replicas:
            break
        replicas = layout.replicas
    moves = [Move(each, to) for each, to in zip(mixed, replicas, strict=True) if to != each.replicas]
    return sorted(moves, key=lambda each: (not racks.is_violated(each.partition.replicas), each.partition))


def plan_drain(
    brokers: Iterable[Broker],
    partitions: Sequence[Partition],
    drained: int,
    live: Collection[int],
    room: Room,
    *,
    aside: Collection[int] = (),
) -> list[Move]:
    """Return the moves that empty a drained broker, and count them in `room`.

    A partition whose replica no live broker can take keeps its replicas, unless that one is spare. A replica
    waits for a broker that is down only if its rack needs it, and no copy is missing already. The brokers
    that are set `aside` get only what no other can take.
    """
    racks = Racks(brokers)
    layout = Layout(racks, partitions, [each.replicas for each in partitions])
    members = [each for each in racks.members if room.is_writable(each) and (each in live or drained in live)]
    moves = []
    for at in sorted(layout.held[drained], key=lambda each: -partitions[each].size_bytes):
        partition = partitions[at]

        def cost(new: int, size_bytes: int = partition.size_bytes) -> tuple[bool, ...]:
            return new not in live, not room.fits(new, size_bytes), new in aside

        has_heir = any(each in live and each not in partition.replicas for each in members)
        _vacate(layout, at, drained, members if has_heir else (), cost)
        if partition.replicas[0] == drained and drained not in layout.replicas[at]:
            _choose_leader(layout, at, live)
        moves.append(Move(partition, layout.replicas[at]).counted_in(room))
    return sorted(moves, key=lambda each: each.key)


# --- racks and drained brokers ---


def _repair(layout: Layout) -> None:
    racks = layout.racks
    for at, before in enumerate(layout.replicas):
        for each in before:
            if each not in racks.members:
                _vacate(layout, at, each, racks.members)
        while racks.is_violated(layout.replicas[at]) and _move_best(
            layout, at, layout.replicas[at], racks.members, 1
        ):
            pass


def _vacate(
    layout: Layout, at: int, source: int, destinations: Iterable[int], cost: Cost = lambda _: ()
) -> None:
    """Move a replica off a drained broker, or drop it if it is spare and no broker can take it."""
    replicas = layout.replicas[at]
    is_moved = _move_best(layout, at, [source], destinations, -len(replicas), cost=cost)
    if not is_moved and layout.racks.is_spare(
        replicas, source, is_internal=layout.partitions[at].is_internal
    ):
        layout.apply({at: tuple(each for each in replicas if each != source)})


def _move_best(
    layout: Layout,
    at: int,
    sources: Sequence[int],
    destinations: Iterable[int],
    least_gain: int,
    *,
    cost: Cost = lambda _: (),
) -> bool:
    """Move one of these replicas to the emptiest rack. Return False if no move gains `least_gain`.

    Within a rack, a machine without a replica comes first, and then the destination's `cost`.
    """
    racks, replicas, counts = layout.racks, layout.replicas[at], layout.replica_counts
    topic = layout.partitions[at].topic
    choices = [
        (-gain, shared, cost(new), counts[new] - counts[old], layout.topic_replicas[topic, new], old, new)
        for new in destinations
        if new not in replicas
        for old in sources
        if (gain := racks.gain(replicas, old, new)) >= least_gain
        for shared in [sum(each != old and each in replicas for each in racks.neighbors.get(new, ()))]
    ]
    if choices:
        layout.apply({at: layout.with_best_successor(layout.moved(at, *min(choices)[-2:]))})
    return bool(choices)


def _choose_leader(layout: Layout, at: int, live: Collection[int]) -> None:
    """Prefer the live replica whose broker leads the fewest others, first of the topic and then in all."""
    topic, replicas = layout.partitions[at].topic, layout.replicas[at]

    def load(broker: int) -> tuple[bool, int, int]:
        own = broker == replicas[0]
        return (
            broker not in live,
            layout.topic_leaders[topic, broker] - own,
            layout.leader_counts[broker] - own,
        )

    layout.apply({at: layout.led_by(at, min(replicas, key=load))})


# --- replica counts ---


def _movable(layout: Layout, source: int, destination: int) -> Iterator[int]:
    held = layout.held[source] if layout.racks_allow_any(source, destination) else ()
    return (at for at in held if layout.racks.allows(layout.replicas[at], source, destination))


def _replica_move(layout: Layout, source: int, destination: int) -> Edit | None:
    """Choose a replica that needs no further copy, or else one whose topic is the most uneven."""

    def cost(at: int) -> tuple[int, int]:
        topic, present = layout.partitions[at].topic, layout.partitions[at].replicas
        more_copies = (destination not in present) - (source not in present)
        return more_copies, layout.topic_replicas[topic, destination] - layout.topic_replicas[topic, source]

    sample = list(islice(_movable(layout, source, destination), CANDIDATES))
    if not sample:
        return None
    held = layout.held[source]
    for at in [*takewhile(lambda each: each != sample[-1], held), sample[-1]]:
        held[at] = held.pop(at)  # The next sample is then a new one.
    at = min(sample, key=cost)
    return {at: layout.with_best_successor(layout.moved(at, source, destination))}


# --- leaders ---


def _leader_move(layout: Layout, source: int, destination: int) -> Edit | None:
    sample = islice(layout.followed[source, destination], CANDIDATES)
    at = max(sample, key=partial(_topic_lead, layout, source, destination), default=None)
    return None if at is None else {at: layout.led_by(at, destination)}


def _topic_lead(layout: Layout, first: int, second: int, at: int) -> int:
    """Return how many more partitions of this partition's topic the first broker leads than the second."""
    topic = layout.partitions[at].topic
    return layout.topic_leaders[topic, first] - layout.topic_leaders[topic, second]


def _spread_topic_leaders(layout: Layout) -> None:
    """Spread each topic's leaders. A broker that gives one away may take one of another topic in return."""
    for at, (leader, *followers) in enumerate(layout.replicas):
        for follower in followers:
            if _topic_lead(layout, leader, follower, at) >= 2:
                given = {at: layout.led_by(at, follower)}
                others = islice(layout.followed[follower, leader], 4 * CANDIDATES)
                fitting = (each for each in others if _topic_lead(layout, follower, leader, each) >= 0)
                exchanges = ({**given, each: layout.led_by(each, leader)} for each in fitting)
                if _apply_first(layout, [given]) or _apply_first(layout, exchanges):
                    break


def _spread_successors(layout: Layout) -> None:
    for at, replicas in enumerate(layout.replicas):
        counts = layout.successors[replicas[0]]
        limit = layout.racks.successor_limit(replicas[0], counts.total())
        if len(replicas) > 1 and counts[replicas[1]] > limit:
            _apply_first(layout, _other_successors(layout, at, limit))


def _other_successors(layout: Layout, at: int, limit: int) -> Iterator[Edit]:
    """Yield ways to give a partition another successor: by reordering, and then by exchanging followers."""
    leader, old, *others = replicas = layout.replicas[at]
    counts = layout.successors[leader]
    yield {at: layout.with_best_successor(replicas)}
    for new in others:
        yield {at: (leader, new, old, *(each for each in others if each != new))}
    for new in sorted(layout.racks.members, key=counts.__getitem__):
        for given in (old, *others):
            if counts[new] < limit and layout.racks.allows(replicas, given, new):
                edit = {at: (leader, new, *(each for each in (old, *others) if each != given))}
                yield edit
                following = (p for p in _movable(layout, new, given) if layout.replicas[p][0] != new)
                for each in islice(following, CANDIDATES):
                    yield {**edit, each: layout.with_best_successor(layout.moved(each, new, given))}


# --- bytes ---


def _even_bytes(layout: Layout) -> None:
    """Exchange large replicas on the fullest brokers for small ones, until the brokers are close enough."""
    unsettled = list(layout.racks.members)
    while unsettled:
        source = max(unsettled, key=layout.bytes.__getitem__)
        tolerated = max(TOLERATED_BYTES, TOLERATED_BYTES_SHARE * layout.bytes[source])
        emptier = [each for each in unsettled if layout.bytes[source] - layout.bytes[each] > tolerated]
        emptier = [each for each in emptier if layout.racks_allow_any(source, each)]
        emptier.sort(key=layout.bytes.__getitem__)
        if not any(_apply_first(layout, _exchanges(layout, source, each)) for each in emptier):
            unsettled.remove(source)


def _exchanges(layout: Layout, source: int, destination: int) -> Iterator[Edit]:
    """Yield the moves and exchanges that narrow the gap in bytes, the best first.

    Two replicas that differ by less than a tenth are not worth copying.
    """
    gap = layout.bytes[source] - layout.bytes[destination]
    given = _by_size(layout, source, destination, nlargest)
    taken = _by_size(layout, destination, source, nsmallest)
    choices = [(abs(gap - 2 * size), at, at) for size, at in given]
    for leads in (True, False):
        alike = [each for each in taken if (layout.replicas[each[1]][0] == destination) == leads]
        for size, at in given:
            if (layout.replicas[at][0] == source) == leads:
                best = bisect_left(alike, (size - gap // 2, 0))
                near = [each for each in alike[max(best - 2, 0) : best + 2] if 10 * each[0] < 9 * size]
                choices += [(abs(gap - 2 * (size - less)), at, other) for less, other in near]
    for _, at, other in sorted(each for each in choices if each[0] < gap):
        returned = {} if other == at else {other: layout.moved(other, destination, source)}
        yield {at: layout.moved(at, source, destination), **returned}


def _by_size(
    layout: Layout, source: int, destination: int, extreme: Callable[..., list[tuple[int, int]]]
) -> list[tuple[int, int]]:
    """Return the sizes and positions of the largest or smallest replicas that can move, sorted."""
    sizes = [(layout.partitions[at].size_bytes, at) for at in layout.held[source]]
    found = extreme(8 * CANDIDATES, sizes)
    return sorted(
        each for each in found if layout.racks.allows(layout.replicas[each[1]], source, destination)
    )


def _apply_first(layout: Layout, edits: Iterable[Edit]) -> bool:
    """Apply the first edit that is an improvement, and return whether there was one."""
    edit = next(filter(layout.improves, edits), None)
    if edit is not None:
        layout.apply(edit)
    return edit is not None
