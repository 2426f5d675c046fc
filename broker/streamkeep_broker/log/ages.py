"""Decides from when retention measures the age of a segment, on a disk or in the bucket.

A `retention_ms` that somebody has set may be a deadline for erasure, so it counts from the records'
timestamps. Otherwise a record also gets the whole retention from its arrival, which lets a backfill be read.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable

from streamkeep_broker.log.retention_clock import FUTURE_MS
from streamkeep_common.settings import TopicSettings


def aging_since_ms(
    settings: TopicSettings, timestamp_ms: int, arrivals_ms: Iterable[int], *, now_ms: int
) -> int:
    """Return the time from which a segment with this greatest timestamp ages.

    `arrivals_ms` has the latest arrival in that segment, and then in each later one. It may read from disk,
    so it is left alone while the timestamp keeps the segment anyway.
    """
    if not depends_on_arrival(settings, timestamp_ms, now_ms=now_ms):
        return timestamp_ms
    # A broker whose clock was ahead must not block retention. The segment has arrived before the later ones.
    credible_ms = (each for each in arrivals_ms if each <= now_ms + FUTURE_MS)
    return max(timestamp_ms, next(credible_ms, now_ms))


def depends_on_arrival(settings: TopicSettings, timestamp_ms: int, *, now_ms: int) -> bool:
    """Return whether only its arrival can keep a segment with this greatest timestamp from expiring."""
    return settings.records_wait and timestamp_ms < now_ms - settings.retention_ms
