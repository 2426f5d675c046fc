"""Computes a follower's lag in bytes from a log's segments.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Protocol, TypeVar


class SegmentSize(Protocol):
    """The base offset and size of a log segment, which `bytes_after` uses to measure a follower's lag."""

    @property
    def base_offset(self) -> int: ...

    @property
    def size(self) -> int: ...


S = TypeVar("S", bound=SegmentSize)


def bytes_after(segments: Sequence[S], offset: int, position: Callable[[S, int], int]) -> int:
    """Return the size in bytes of the part of a log from `offset` to its end.

    `position(segment, offset)` must return the byte position of that offset within the segment.
    """
    total = 0
    for segment in reversed(segments):
        if segment.base_offset < offset:
            return total + segment.size - position(segment, offset)
        total += segment.size
    return total
