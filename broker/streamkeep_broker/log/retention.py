"""Decides which segments retention may delete.

Whole segments are deleted, oldest first, up to the first that must be kept. A segment may be deleted if it is
below the log start offset, if its greatest timestamp is older than `retention_ms`, or if the log would still
have at least `retention_bytes` without it. A segment that extends past the high watermark is always kept.
Age alone does not delete a segment that a group in `retain_for` may still need. Where nobody has set
`retention_ms`, a segment that any known reader may still need is kept for `WAIT_MS` longer.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from streamkeep_common.waiting import WAIT_MS

FOR_EVER = -1
NOTHING_NEEDED = 2**63 - 1


class GroupProgress(NamedTuple):
    """How far a log's readers have finished it, and whether that may still be relied on."""

    finished: Mapping[str, int]
    """The offset below which each group in `retain_for` has finished."""
    is_fresh: Callable[[], bool]
    finished_by_all: int = 0
    """The offset below which every known reader has finished. It is 0 if a host has not answered."""

    @property
    def awaited_from(self) -> int:
        """The first offset that a known reader may still need."""
        return self.finished_by_all if self.is_fresh() else 0

    def needed_from(self, groups: Iterable[str]) -> int:
        """Return the first offset that one of the groups may still need. An unknown one needs everything."""
        finished = self.finished if self.is_fresh() else {}
        return min((finished.get(each, 0) for each in groups), default=NOTHING_NEEDED)


UNKNOWN_PROGRESS = GroupProgress({}, lambda: False)


class Extent(Protocol):
    """The size and end offset of a log segment, from which retention decides whether to delete it."""

    @property
    def size(self) -> int: ...

    @property
    def next_offset(self) -> int: ...


def count_unneeded(
    segments: Sequence[Extent],
    largest_timestamp_ms: Callable[[int], int],
    *,
    now_ms: int,
    log_start_offset: int,
    high_watermark: int,
    retention_ms: int,
    retention_bytes: int,
    needed_from: int = NOTHING_NEEDED,
    awaited_from: int = NOTHING_NEEDED,
) -> int:
    """Return how many segments, oldest first, may be deleted. A retention limit of -1 means no limit.

    `largest_timestamp_ms(n)` must return the greatest timestamp in `segments[n]`. It is called as rarely as
    possible, because it may read from disk. From `needed_from` on, nothing expires by age, and from
    `awaited_from` on, it does so `WAIT_MS` later.
    """
    excess = sum(segment.size for segment in segments) - retention_bytes
    for number, segment in enumerate(segments):
        excess -= segment.size
        if not segment.size or segment.next_offset > high_watermark:
            return number
        below_start = segment.next_offset <= log_start_offset
        too_large = retention_bytes != FOR_EVER and excess >= 0
        if below_start or too_large:
            continue
        if segment.next_offset > needed_from:
            return number
        kept_ms = retention_ms + (WAIT_MS if segment.next_offset > awaited_from else 0)
        if retention_ms == FOR_EVER or largest_timestamp_ms(number) >= now_ms - kept_ms:
            return number
    return len(segments)
