"""Decides which segments retention may delete.

Whole segments are deleted, oldest first, up to the first that must be kept. A segment may be deleted if it is
below the log start offset, if its greatest timestamp is older than `retention_ms`, or if the log would still
have at least `retention_bytes` without it. A segment that extends past the high watermark is always kept.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol

FOR_EVER = -1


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
) -> int:
    """Return how many segments, oldest first, may be deleted. A retention limit of -1 means no limit.

    `largest_timestamp_ms(n)` must return the greatest timestamp in `segments[n]`. It is called as rarely as
    possible, because it may read from disk.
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
        if retention_ms == FOR_EVER or largest_timestamp_ms(number) >= now_ms - retention_ms:
            return number
    return len(segments)
