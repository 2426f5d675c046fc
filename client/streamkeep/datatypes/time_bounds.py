"""Finds records that are on the wrong side of a time bound, because timestamps are out of order. No I/O.

A time range is read as a range of offsets: from a partition's first record at or after `since`, up to its
first at or after `until`. Those offsets can include records from before `since`, which a reader meets
anyway. Records from before `until` can also follow them, and `LateSearch` looks for these.
"""

from __future__ import annotations

from bisect import insort
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from streamkeep.datatypes.times import EPOCH, MILLISECOND

END_OFFSETS = 500
"""How many offsets are examined right after the bound, and at the partition's end."""
PROBE_OFFSETS = 32
SPREAD_PROBES = 11
"""How many places between those are examined."""
MAX_BISECTIONS = 40
_GOLDEN_RATIO = (1 + 5**0.5) / 2
"""Spaces the places unevenly. Even steps could meet each of several equal loads at the same timestamp."""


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

    Read the offsets that `next_window` returns and `add` their records, until it returns none. The work is
    bounded, so a few late records among many can be missed. Where time goes back between two places, the
    search bisects towards the step, because a backfill starts there with its earliest records.
    """

    def __init__(self, rest: range, until_ms: int) -> None:
        self.found: Stray | None = None
        self._until_ms = until_ms
        self._seen: list[tuple[int, int]] = []
        """The offset and the time of the first and the last record of each batch, in offset order."""
        self._windows = self._plan(rest)

    def next_window(self) -> range:
        return range(0) if self.found else next(self._windows, range(0))

    def add(self, offsets: Sequence[int], timestamps_ms: Sequence[int]) -> None:
        self.found = self.found or first_before(self._until_ms, offsets, timestamps_ms)
        for index in (0, -1) if offsets else ():
            insort(self._seen, (offsets[index], timestamps_ms[index]))

    def _plan(self, rest: range) -> Iterator[range]:
        middle = rest[END_OFFSETS:-END_OFFSETS]
        if len(middle) <= SPREAD_PROBES * PROBE_OFFSETS:
            windows = [rest]
        else:
            starts = (int(len(middle) * ((0.5 + each * _GOLDEN_RATIO) % 1)) for each in range(SPREAD_PROBES))
            spread = (middle[each : each + PROBE_OFFSETS] for each in starts)
            windows = [rest[:END_OFFSETS], rest[-END_OFFSETS:], *spread]
        yield from windows
        for _ in range(MAX_BISECTIONS):
            gap = self._largest_step_back(windows)
            windows.append(gap[max(0, len(gap) - PROBE_OFFSETS) // 2 :][:PROBE_OFFSETS])
            yield windows[-1]

    def _largest_step_back(self, windows: list[range]) -> range:
        """Return the unexamined offsets across which time goes back the most, or none if it never does."""
        steps = {
            gap: before_ms - after_ms
            for (before, before_ms), (after, after_ms) in pairwise(self._seen)
            if after_ms < before_ms
            and (gap := range(before + 1, after))
            and not any(gap[len(gap) // 2] in each for each in windows)
        }
        return max(steps, key=steps.__getitem__, default=range(0))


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
