"""Decides which logs to compact, and how far.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple, Protocol

from streamkeep_broker.log.retention import FOR_EVER
from streamkeep_broker.log.segment.offset_index import MAX_RELATIVE_OFFSET
from streamkeep_broker.log.segment.time_index import NO_TIMESTAMP
from streamkeep_common.limits import MIB
from streamkeep_common.settings import TopicSettings

NO_BOUND = -1

WORTHWHILE_BYTES = MIB
"""The minimum size at which the active segment is rolled so that it can be compacted."""


class SegmentExtent(Protocol):
    """The size and offset range of a log segment, from which the cleaner decides what to compact."""

    @property
    def size(self) -> int: ...

    @property
    def base_offset(self) -> int: ...

    @property
    def next_offset(self) -> int: ...


class Share(NamedTuple):
    """The dirty and total bytes in a log's cleanable segments. Dirty means not compacted yet."""

    dirty_bytes: int
    total_bytes: int

    @property
    def ratio(self) -> float:
        return self.dirty_bytes / self.total_bytes if self.total_bytes else 0.0


def count_cleanable(
    sealed: Sequence[SegmentExtent],
    largest_timestamp_ms: Callable[[int], int],
    *,
    stable_offset: int,
    now_ms: int,
    min_compaction_lag_ms: int,
) -> int:
    """Return how many of the inactive, flushed segments in `sealed`, oldest first, may be compacted.

    Records at or above `stable_offset` are excluded because they may still be truncated or aborted. Records
    younger than `min_compaction_lag_ms` are excluded so that consumers have time to see every change.
    """
    for number, segment in enumerate(sealed):
        if segment.next_offset > stable_offset:
            return number
        if min_compaction_lag_ms and largest_timestamp_ms(number) > now_ms - min_compaction_lag_ms:
            return number
    return len(sealed)


def share_of(segments: Sequence[SegmentExtent], cleaned_end: int) -> Share:
    """Return the dirty and total bytes of these segments. Those that end after `cleaned_end` are dirty."""
    dirty = [segment.size for segment in segments if segment.next_offset > cleaned_end]
    return Share(sum(dirty), sum(segment.size for segment in segments))


def group_segments(
    segments: Sequence[SegmentExtent], largest_timestamp_ms: Callable[[int], int], settings: TopicSettings
) -> list[slice]:
    """Divide consecutive segments into groups, each of which compaction merges into one segment.

    A group must fit within `segment_bytes` and the offset range of one index. If the topic has time-based
    retention, only segments of similar age are merged. A segment expires by its newest record, so old records
    that were repeatedly merged with new ones would never expire.
    """
    expires = settings.deletes and settings.retention_ms != FOR_EVER
    period_ms = max(1, min(settings.segment_ms, settings.retention_ms))
    groups: list[slice] = []
    first = size = 0
    periods: set[int] = set()
    for number, segment in enumerate(segments):
        time_ms = largest_timestamp_ms(number) if expires else NO_TIMESTAMP
        period = set() if time_ms == NO_TIMESTAMP else {time_ms // period_ms}
        size, periods = size + segment.size, periods | period
        span = segment.next_offset - segments[first].base_offset
        if number and (size > settings.segment_bytes or span > MAX_RELATIVE_OFFSET or len(periods) > 1):
            groups.append(slice(first, number))
            first, size, periods = number, segment.size, period
    return [*groups, slice(first, len(segments))]
