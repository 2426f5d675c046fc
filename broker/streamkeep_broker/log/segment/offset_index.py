"""The sparse offset index of one segment, which maps offsets to byte positions.

This module performs no I/O.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable
from typing import NamedTuple

from streamkeep_broker.log.segment.index_file import HEADER_BYTES, decode_index, encode_index

MAGIC = b"SKOI"
MAX_RELATIVE_OFFSET = 2**32 - 1
"""The greatest distance of an indexed offset from its segment's base offset, which is stored in 32 bits."""

_POSITION_BYTES = 4


class FrameStart(NamedTuple):
    """Where a batch begins: its base offset, and its byte position in the segment file."""

    offset: int
    position: int


def read_last_position(read: Callable[[int, int], bytes], file_bytes: int) -> int:
    """Return the byte position in the last entry of an index file, or 0 if it has none.

    Only that number is read, with `read(position, size)`, so no checksum vouches for it.
    """
    if file_bytes <= HEADER_BYTES:
        return 0
    return int.from_bytes(read(file_bytes - _POSITION_BYTES, _POSITION_BYTES), "little")


class OffsetIndex:
    """A sparse index from offsets to byte positions in one segment. The first batch needs no entry."""

    __slots__ = ("_offsets", "_positions", "base_offset")

    def __init__(self, base_offset: int) -> None:
        self.base_offset = base_offset
        self._offsets = array("I")
        self._positions = array("I")

    def __len__(self) -> int:
        return len(self._offsets)

    def add(self, offset: int, position: int) -> None:
        """Add an entry for the batch at `offset` and byte `position`. Both must exceed the last entry's.

        Values that do not fit in 32 bits, which only corruption produces, are ignored. Lookups then start
        from an earlier entry.
        """
        if offset - self.base_offset <= MAX_RELATIVE_OFFSET and position <= MAX_RELATIVE_OFFSET:
            self._offsets.append(offset - self.base_offset)
            self._positions.append(position)

    @property
    def last(self) -> FrameStart:
        return self._entry(len(self._offsets) - 1)

    def floor(self, offset: int) -> FrameStart:
        """Return the last indexed batch that begins at or below `offset`."""
        return self._entry(bisect_right(self._offsets, offset - self.base_offset) - 1)

    def floor_within(self, position: int, offset: int) -> FrameStart:
        """Return the last index entry whose position is at most `position` and offset is at most `offset`."""
        by_position = bisect_right(self._positions, position)
        by_offset = bisect_right(self._offsets, offset - self.base_offset)
        return self._entry(min(by_position, by_offset) - 1)

    def encode(self, segment_bytes: int) -> bytes:
        """Encode the index for a segment of `segment_bytes`."""
        return encode_index(MAGIC, (self._offsets, self._positions), segment_bytes)

    @classmethod
    def decode(cls, data: bytes, base_offset: int, segment_bytes: int) -> OffsetIndex:
        """Parse an offset index file.

        Raises BrokenIndexError unless it is intact and matches the segment's size.
        """
        index = cls(base_offset)
        index._offsets, index._positions = decode_index(MAGIC, "II", data, segment_bytes)
        return index

    def _entry(self, number: int) -> FrameStart:
        if number < 0:
            return FrameStart(self.base_offset, 0)
        return FrameStart(self.base_offset + self._offsets[number], self._positions[number])
