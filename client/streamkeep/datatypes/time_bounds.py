"""Finds records that are on the wrong side of a time bound, because timestamps are out of order. No I/O.

A time range is read as a range of offsets: from a partition's first record at or after `since`, up to its
first at or after `until`. Those offsets can include records from before `since`, which a reader meets
anyway. Records from before `until` can also follow them, and `LateSearch` looks for these.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise
from typing import NamedTuple, TypeVar

from streamkeep.datatypes.times import EPOCH, MILLISECOND

SHORT_OFFSETS = 20_000
"""Up to this many offsets, of all partitions together, are examined in full."""
END_OFFSETS = 500
"""How many offsets are examined right after the bound, and at the partition's end."""
PROBE_OFFSETS = 32
SPREAD_PROBES = 11
"""How many places between those are examined."""
MAX_BISECTIONS = 40
THOROUGH_PARTITIONS = 4
"""How many partitions are examined between their ends too. Every place costs the fetch of a whole batch."""
_GOLDEN_RATIO = (1 + 5**0.5) / 2
"""Spaces the places unevenly. Even steps could meet each of several equal loads at the same timestamp."""

_Partition = TypeVar("_Partition")


class Stray(NamedTuple):
    """A record whose time is before a bound, although it follows a record that has reached the bound."""

    offset: int
    timestamp_ms: int


def first_before(bound_ms: int, offsets: Sequence[int], timestamps_ms: Sequence[int]) -> Stray | None:
    """Return the first of these records whose time is before `bound_ms`, if there is one."""
    if min(timestamps_ms, default=bound_ms) >= bound_ms:
        return None
    return next(Stray(*each) for each in zip(offsets, timestamps_ms, strict=True) if each[1] < bound_ms)


class LateSearch:
    """Samples `rest`, the offsets that a bound cuts off a partition, for a record from before `until_ms`.

    Read the offsets that `next_window` returns, or only the first if records are large, and `add` their
    records, until it returns none. The work is bounded, so late records among many others can be missed.
    Where time goes back between two places, the search bisects towards the step, because a backfill starts
    there with its earliest records. `partitions` is the number of searches that share the work. Without
    `is_thorough`, there are at most two windows: one after the bound, and one at the end.
    """

    def __init__(self, rest: range, until_ms: int, partitions: int = 1, *, is_thorough: bool = True) -> None:
        sampled = 2 * END_OFFSETS + SPREAD_PROBES * PROBE_OFFSETS
        self.is_short = len(rest) <= max(sampled, SHORT_OFFSETS // partitions)
        """Whether the first window is all of `rest`."""
        self.found: Stray | None = None
        self._until_ms = until_ms
        self._seen: list[tuple[int, int]] = []
        """The offset and the time of the first and the last record of each batch, in offset order."""
        self._examined: list[range] = []
        self._windows = self._plan(rest, is_thorough=is_thorough)

    def next_window(self) -> range:
        self._examined.append(range(0) if self.found else next(self._windows, range(0)))
        return self._examined[-1]

    def add(self, offsets: Sequence[int], timestamps_ms: Sequence[int]) -> None:
        self.found = self.found or first_before(self._until_ms, offsets, timestamps_ms)
        if offsets:
            self._examined[-1] = range(self._examined[-1].start, offsets[-1] + 1)
            insort(self._seen, (offsets[0], timestamps_ms[0]))
            insort(self._seen, (offsets[-1], timestamps_ms[-1]))

    def _plan(self, rest: range, *, is_thorough: bool) -> Iterator[range]:
        yield rest if self.is_short else rest[:END_OFFSETS]
        if not is_thorough:
            if not all(map(self._is_examined, end := rest[-PROBE_OFFSETS:])):
                yield end
            return
        if not all(map(self._is_examined, end := rest[-END_OFFSETS:])):
            yield end
        starts = [int(len(rest) * ((0.5 + each * _GOLDEN_RATIO) % 1)) for each in range(SPREAD_PROBES)]
        for start in (-2, *starts):  # The very last offset may be a transaction's marker.
            if not all(map(self._is_examined, window := rest[start:][:PROBE_OFFSETS])):
                yield window
        for _ in range(MAX_BISECTIONS):
            gap = self._largest_step_back()
            yield gap[max(0, len(gap) - PROBE_OFFSETS) // 2 :][:PROBE_OFFSETS]

    def _is_examined(self, offset: int) -> bool:
        return any(offset in each for each in self._examined)

    def _largest_step_back(self) -> range:
        """Return the unexamined offsets across which time goes back the most, or none if it never does."""
        steps = {
            gap: before_ms - after_ms
            for (before, before_ms), (after, after_ms) in pairwise(self._seen)
            if after_ms < before_ms
            and (gap := range(before + 1, after))
            and not self._is_examined(gap[len(gap) // 2])
        }
        return max(steps, key=steps.__getitem__, default=range(0))


def late_searches(rests: Mapping[_Partition, range], until_ms: int) -> dict[_Partition, LateSearch]:
    """Return a search for each partition that has offsets after the bound. Only the longest are searched
    thoroughly, since a backfill lengthens the partitions that it reaches.
    """
    cut = {at: rest for at, rest in rests.items() if rest}
    longest = sorted(cut, key=lambda at: -len(cut[at]))[:THOROUGH_PARTITIONS]
    return {at: LateSearch(rest, until_ms, len(cut), is_thorough=at in longest) for at, rest in cut.items()}


def exact_condition(since_ms: int | None, until_ms: int | None) -> str:
    """Return the SQL condition that selects a time range in any order of timestamps."""
    bounds = {">=": since_ms, "<": until_ms}
    return " and ".join(
        f"_timestamp {sign} '{time_text(ms)}'" for sign, ms in bounds.items() if ms is not None
    )


def time_text(time_ms: int) -> str:
    """Return a time as SQL reads it, in UTC."""
    try:
        time = EPOCH + time_ms * MILLISECOND
    except OverflowError:
        return "infinity" if time_ms > 0 else "-infinity"
    return time.isoformat(" ", "milliseconds" if time_ms % 1_000 else "seconds").removesuffix(":00")
