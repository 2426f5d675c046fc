"""Chooses which records stop waiting for their readers on a filling disk. This module performs no I/O.

Only segments that are past retention are candidates, so the disk ends up no fuller than if nothing waited.
Each replica decides for its own disk. A follower gives up only its copy, and the leader's stays readable.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from heapq import merge
from itertools import repeat
from typing import NamedTuple, TypeVar

L = TypeVar("L")


class Overdue(NamedTuple):
    """A segment that is past retention. `is_awaited` means that a known reader may still need it."""

    is_awaited: bool
    since_ms: int
    size: int
    next_offset: int


class GivenUp(NamedTuple):
    """Below which offset a log has stopped waiting for its known readers, and when it did."""

    end_offset: int = 0
    time_ms: int = 0


def choose_given_up(overdue: Mapping[L, Sequence[Overdue]], shortage_bytes: int) -> dict[L, int]:
    """Return the offset below which each log must give up its segments, to free `shortage_bytes` in all.

    Those that no reader needs go first, and then the oldest. A log loses only segments at its start.
    """
    ends: dict[L, int] = {}
    queues = [zip(segments, repeat(log)) for log, segments in overdue.items()]
    for segment, log in merge(*queues, key=lambda each: (each[0].is_awaited, each[0].since_ms)):
        if shortage_bytes <= 0:
            break
        ends[log] = segment.next_offset
        shortage_bytes -= segment.size
    return ends
