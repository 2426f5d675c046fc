"""Orders the waiting records of a work queue whose time has come. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from heapq import heappop, heappush
from typing import NamedTuple

from streamkeep_broker.groups.queues.state import WAITING, QueueState, Range


class Lane(NamedTuple):
    """Identifies due records of one partition that are leased in order.

    Most records share their partition's main lane. Suspects, and records that are waiting for particular
    workers, are set aside with those that have the same needs, so that they hold up no others. So are records
    that must be fetched from the bucket. Those that have paused the queue have a lane that `is_last`,
    and those that have returned without an outcome have one that `is_first`.
    """

    partition: int
    is_suspect: bool = False
    needs: tuple[int, int, int] | None = None
    is_in_bucket: bool = False
    is_last: bool = False
    is_first: bool = False


def side_lane(each: Range) -> Lane:
    history = each.history
    return Lane(each.partition, history.is_suspect, (history.tried, each.failures, history.crashes))


class _Sweep:
    """The start offsets of a lane's ranges, in ascending passes.

    Ascending order fetches each batch once. A record that returns waits for the next pass, so that the
    lowest offsets cannot starve the others.
    """

    def __init__(self) -> None:
        self.heap: list[tuple[int, int]] = []
        self.position = (0, -1)

    def add(self, start: int) -> None:
        number, passed = self.position
        heappush(self.heap, (number + (start <= passed), start))


class DueRanges:
    """An index of the ranges in `state` that are ready for delivery. Outdated entries are dropped lazily.

    With `oldest_first`, there are no passes, and a record that returns is the next again.
    """

    def __init__(self, state: QueueState, *, oldest_first: bool = False) -> None:
        self._state = state
        self._oldest_first = oldest_first
        self._lanes: dict[Lane, _Sweep] = {}
        self.last: set[tuple[int, int]] = set()
        """The partition and offset of each record that goes into a last lane when it is due."""
        self._returned: set[tuple[int, int]] = set()
        """Likewise for the first lanes."""

    def lanes(self, *, of_suspects: bool) -> list[Lane]:
        """Return the lanes, starting with the one that was served longest ago."""
        if not self._lanes:  # Every turn asks three times, and most have no due record.
            return []
        return [each for each in self._lanes if each.is_suspect == of_suspects and not each.is_last]

    def last_lanes(self) -> list[Lane]:
        """Return the lanes that `lanes` leaves out."""
        return [each for each in self._lanes if each.is_last]

    def first_lanes(self) -> list[Lane]:
        """Return those of `lanes` that go before all others."""
        return [each for each in self._lanes if each.is_first] if self._lanes else []

    def has_returned(self, partition: int) -> bool:
        """Return whether records may wait in the partition's first lane, other than for the bucket."""
        return bool(self._lanes) and Lane(partition, is_first=True) in self._lanes

    def has_others(self, now_ms: int) -> bool:
        """Return whether any record outside the last lanes may be due."""
        timers = self._state.timers
        return bool(timers and timers[0][0] <= now_ms) or not all(each.is_last for each in self._lanes)

    def put_last(self, ranges: Iterable[Range]) -> None:
        """Send these records to the last lanes, the next time that they are due."""
        if len(self.last) > 2 * self._state.records.total():  # Most were deleted or skipped.
            self.last = {each for each in self.last if self._state.at(*each)}
        self.last.update((each.partition, at) for each in ranges for at in range(each.start, each.end))

    def place(self, each: Range, *, is_first: bool) -> None:
        """Say whether these records go to a first lane, the next time that they are due."""
        if not is_first and not self._returned:
            return
        if len(self._returned) > 2 * self._state.records.total():  # Most have finished.
            self._returned = {one for one in self._returned if self._state.at(*one)}
        change = self._returned.update if is_first else self._returned.difference_update
        change((each.partition, at) for at in range(each.start, each.end))

    def collect(self, now_ms: int, limit: int) -> int:
        """Add the ranges whose time has come. Looks at `limit` timers at most, and returns how many."""
        timers, count = self._state.timers, 0
        while timers and timers[0][0] <= now_ms and count < limit:
            count += 1
            time_ms, partition, start = heappop(timers)
            each = self._state.at(partition, start)
            if each is not None and (each.start, each.state, each.time_ms) == (start, WAITING, time_ms):
                is_last = (partition, start) in self.last
                is_first = not is_last and (partition, start) in self._returned
                main = Lane(partition, is_last=is_last, is_first=is_first)
                self._add(side_lane(each) if each.history.is_suspect else main, start)
        return count

    def first(self, lane: Lane, now_ms: int) -> Range | None:
        """Return the lane's next range, or None if it has none."""
        heap = self._lanes[lane].heap
        while heap:
            start = heap[0][1]
            each = self._state.at(lane.partition, start)
            if each is not None and (each.start, each.state) == (start, WAITING) and _belongs(each, lane):
                if each.time_ms <= now_ms:
                    return each
                heappush(self._state.timers, (each.time_ms, lane.partition, start))  # The clock was set back.
            heappop(heap)
        del self._lanes[lane]
        return None

    def served(self, lane: Lane) -> None:
        """Note that the lane's first range has been dealt with, in whole or in part."""
        sweep = self._lanes[lane] = self._lanes.pop(lane)
        position = heappop(sweep.heap)
        self.last.discard((lane.partition, position[1]))
        if not (self._oldest_first or lane.is_first):
            sweep.position = position

    def set_aside(self, lane: Lane, each: Range) -> None:
        """Move the first range of a main lane to its side lane."""
        heappop(self._lanes[lane].heap)
        self._add(side_lane(each), each.start)

    def leave_to_bucket(self, lane: Lane, each: Range, local_start: int) -> None:
        """Move a lane's first range, up to `local_start`, to the lane that waits for the bucket."""
        heappop(self._lanes[lane].heap)
        self._add(lane._replace(is_in_bucket=True), each.start)
        if local_start < each.end:
            self._state.put(each._replace(start=local_start))

    def _add(self, lane: Lane, start: int) -> None:
        (self._lanes.get(lane) or self._lanes.setdefault(lane, _Sweep())).add(start)


def _belongs(each: Range, lane: Lane) -> bool:
    return not each.history.is_suspect if lane.needs is None else side_lane(each)[:3] == lane[:3]
