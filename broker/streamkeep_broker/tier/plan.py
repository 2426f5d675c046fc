"""What one upload covers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from streamkeep_broker.log.segment.segment import Segment


class Plan(NamedTuple):
    """The sealed segments to upload from `from_offset` on. With `starts_over`, no older object is kept."""

    from_offset: int
    segments: Sequence[Segment]
    starts_over: bool = False
