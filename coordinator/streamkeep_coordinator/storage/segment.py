"""The names and header (START) frames of log segment files. This module performs no I/O.

A segment is named after the index of its first entry, and is created atomically (written to a temporary file,
flushed and renamed). Its START frame records the preceding entry, the hard state at that time and the log's
*generation*. The generation increases whenever the log is truncated or replaced, so START frames alone
identify obsolete data, even after a crash partway through the change:

- An entry is obsolete if a segment of a higher generation starts at or before its index.
- A segment is obsolete if it follows a segment of a higher generation.
- Installing a snapshot creates a segment with the `replaces` flag. All segments before that one are obsolete.

Segments written before version 0.1.0 have no START frame and count as generation 0.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterable
from dataclasses import dataclass

from streamkeep_coordinator.storage.frame import HEADER_BYTES, Frame, FrameKind, pack_frame
from streamkeep_coordinator.storage.hard_state import (
    HARD_STATE_BYTES,
    NO_STATE,
    HardState,
    unpack_hard_state,
)

_NAME = re.compile(r"log-(\d{20})\.wal")
_MORE = struct.Struct("<QQ")  # generation, replaces
START_BYTES = HEADER_BYTES + HARD_STATE_BYTES + _MORE.size


@dataclass(frozen=True, slots=True)
class Start:
    """The header of a log segment, which is stored as the segment's first frame.

    If `replaces` is set, the segment continues from a snapshot, and all earlier segments are obsolete.
    """

    base_index: int
    base_term: int
    hard_state: HardState = NO_STATE
    generation: int = 0
    replaces: bool = False

    @property
    def first(self) -> int:
        """The index of the segment's first entry."""
        return self.base_index + 1

    def pack(self) -> bytes:
        """Serialize this segment header as the START frame with which a segment file begins."""
        payload = self.hard_state.pack() + _MORE.pack(self.generation, self.replaces)
        return pack_frame(self.base_index, self.base_term, self.base_index, payload, kind=FrameKind.START)


def unpack_start(frame: Frame) -> Start:
    """Parse a segment's header from its first frame. Raises struct.error if the payload is too short."""
    generation, replaces = _MORE.unpack_from(frame.payload, HARD_STATE_BYTES)
    return Start(
        frame.index, frame.term, unpack_hard_state(frame.payload), generation, replaces=bool(replaces)
    )


def segment_name(first: int) -> str:
    """Return the file name of the segment with this first index."""
    return f"log-{first:020d}.wal"


def first_indexes(names: Iterable[str]) -> list[int]:
    """Return the first index of each segment among these file names, in ascending order."""
    return sorted(int(match[1]) for name in names if (match := _NAME.fullmatch(name)))


def live_chain(starts: Iterable[Start]) -> list[Start]:
    """Return the log segments that no later truncation or snapshot has made obsolete.

    `starts` holds the segments' headers, sorted by first index.
    """
    chain: list[Start] = []
    for start in starts:
        if chain and start.generation < chain[-1].generation:
            continue
        if start.replaces:
            chain.clear()
        chain.append(start)
    return chain
