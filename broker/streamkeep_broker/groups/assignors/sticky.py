"""The sticky assignor, which is the default: moves only as many partitions as balance requires.

A *unit* is a partition, or the equally numbered partitions of co-partitioned topics. An unowned unit goes to
the least loaded member; ties go to the member with the fewest units of that topic, so a new group is balanced
both per topic and overall. Then any member with at least two more units than another eligible member gives
one up, from the topic of which it has the most. Where balance allows, unowned units go to members in a rack
that has a replica.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Mapping

from streamkeep_broker.groups.assignors.work import Shares, Unit, UnitKind, Work


def assign_sticky(work: Work) -> Shares:
    """Return an assignment in which the loads of members with the same subscription differ by at most one.

    Load counts partitions, where the equally numbered partitions of co-partitioned topics count as one.
    """
    shares = _Counted(work)
    free = [shares.keep(number, kind, work.owners) for number, kind in enumerate(work.kinds)]
    if work.replica_racks:
        free = [shares.place_near(number, kind, free[number]) for number, kind in enumerate(work.kinds)]
    for number, kind in enumerate(work.kinds):
        shares.place(number, kind, free[number])
    shares.level()
    return shares.units()


class _Counted:
    """An assignment under construction, which tracks how many partitions each member has so far."""

    def __init__(self, work: Work) -> None:
        self._work = work
        self._order = {member: number for number, member in enumerate(work.members)}
        self._loads = dict.fromkeys(work.members, 0)
        # The index is a position in `Work.kinds`. Co-partitioned topics count as one.
        self._units: dict[str, dict[int, list[Unit]]] = {member: {} for member in work.members}
        """The partitions assigned to each member, by member id and then by topic index."""

    def units(self) -> Shares:
        return {
            member: [unit for number in sorted(kinds) for unit in kinds[number]]
            for member, kinds in self._units.items()
        }

    def keep(self, number: int, kind: UnitKind, owners: Mapping[tuple[bytes, int], str]) -> list[Unit]:
        """Give one topic's partitions back to their previous `owners`, and return the ones left over."""
        # `number` is the index of `kind` in `Work.kinds`. An owner must still subscribe to the topic.
        readers, free = frozenset(kind.readers), []
        for unit in kind.units:
            owner = next((owners[each] for each in unit if owners.get(each) in readers), None)
            if owner is None:
                free.append(unit)
            else:
                self._give(owner, number, unit)
        return free

    def place_near(self, number: int, kind: UnitKind, free: list[Unit]) -> list[Unit]:
        """Assign unowned partitions to members in a rack that has a replica, up to each member's fair share.

        Returns the partitions that remain unassigned.
        """
        fair = sum(len(each.units) for each in self._work.kinds) // len(self._loads)
        racks: dict[str, list[str]] = {}
        for reader in kind.readers:
            racks.setdefault(self._work.racks.get(reader, ""), []).append(reader)
        rest = []
        for unit in free:
            near = [
                each
                for rack in sorted(self._work.replica_racks.get(unit, ()))
                for each in racks.get(rack, ())
            ]
            least = min(near, key=lambda each: self._rank(each, number), default=None)
            if least is None or self._loads[least] >= fair:
                rest.append(unit)
            else:
                self._give(least, number, unit)
        return rest

    def place(self, number: int, kind: UnitKind, free: list[Unit]) -> None:
        """Assign each of a topic's unowned partitions to the subscriber that has the fewest partitions."""
        if not free:
            return
        queue = [(self._rank(reader, number), reader) for reader in kind.readers]
        heapq.heapify(queue)
        for unit in free:
            reader = queue[0][1]
            self._give(reader, number, unit)
            heapq.heapreplace(queue, (self._rank(reader, number), reader))

    def level(self) -> None:
        """Move partitions from the most to the least loaded members, as long as that improves the balance."""
        stuck: set[str] = set()
        while len(stuck) < len(self._loads):
            giver = max((each for each in self._loads if each not in stuck), key=self._loads.__getitem__)
            if self._loads[giver] <= min(self._loads.values()) + 1:
                return
            move = max(self._moves_from(giver), default=None)
            if move is None:
                stuck.add(giver)
                continue
            number, taker = -move[2], self._work.members[-move[3]]
            self._give(taker, number, self._take(giver, number, taker))
            stuck.clear()

    def _moves_from(self, giver: str) -> Iterator[tuple[int, int, int, int]]:
        """Yield the ways to improve the balance by moving a partition from `giver` to another member.

        The tuples compare so that the greatest is the best move.
        """
        # A tuple has the difference between the two members' partition counts, overall and then for the
        # topic. The negated indexes of the topic and of the receiving member follow.
        lightest: dict[tuple[str, ...], str] = {}
        for number in self._units[giver]:
            readers = self._work.kinds[number].readers
            if readers not in lightest:
                lightest[readers] = min(readers, key=self._loads.__getitem__)
            taker = lightest[readers]
            relief = self._loads[giver] - self._loads[taker]
            if relief > 1:
                surplus = len(self._units[giver][number]) - len(self._units[taker].get(number, ()))
                yield relief, surplus, -number, -self._order[taker]

    def _rank(self, member: str, number: int) -> tuple[int, int, int]:
        """Return a sort key for members. The member with the lowest key gets the topic's next partition."""
        return self._loads[member], len(self._units[member].get(number, ())), self._order[member]

    def _give(self, member: str, number: int, unit: Unit) -> None:
        self._units[member].setdefault(number, []).append(unit)
        self._loads[member] += 1

    def _take(self, member: str, number: int, taker: str) -> Unit:
        """Remove one of a topic's partitions from `member`, so that the member `taker` can receive it.

        A partition with a replica in the rack of `taker` is preferred.
        """
        units, rack = self._units[member][number], self._work.racks.get(taker)
        racks = self._work.replica_racks
        near = (at for at in reversed(range(len(units))) if rack in racks.get(units[at], ()))
        unit = units.pop(next(near, -1))
        if not units:
            del self._units[member][number]
        self._loads[member] -= 1
        return unit
