"""The sparse time index of one segment, which tells a timestamp search where to start.

An entry (T, offset) means that T is the greatest timestamp so far and first appeared in the batch at
`offset`. Every record before that batch is therefore earlier than T, even if timestamps are out of order.

This module performs no I/O.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from typing import NamedTuple

from streamkeep_broker.log.segment.index_file import decode_index, encode_index
from streamkeep_broker.log.segment.offset_index import MAX_RELATIVE_OFFSET

MAGIC = b"SKTI"
NO_TIMESTAMP = -1


class TimedFrame(NamedTuple):
    """A time index entry: a batch's greatest timestamp (-1 if it has none) and its base offset."""

    timestamp_ms: int
    offset: int


class TimeIndex:
    """The sparse time index of one segment. The timestamps and offsets of its entries both increase."""

    __slots__ = ("_offsets", "_timestamps", "base_offset")

    def __init__(self, base_offset: int) -> None:
        self.base_offset = base_offset
        self._timestamps = array("q")
        self._offsets = array("I")

    def __len__(self) -> int:
        return len(self._timestamps)

    def add(self, timestamp_ms: int, offset: int) -> None:
        """Add an entry for the greatest timestamp so far and the offset of its batch, unless there is one.

        An offset that does not fit in 32 bits, which only corruption produces, is ignored.
        """
        is_new = not self._timestamps or timestamp_ms > self._timestamps[-1]
        if is_new and offset - self.base_offset <= MAX_RELATIVE_OFFSET:
            self._timestamps.append(timestamp_ms)
            self._offsets.append(offset - self.base_offset)

    @property
    def last(self) -> TimedFrame:
        return self._entry(len(self._timestamps) - 1)

    def before(self, timestamp_ms: int) -> TimedFrame:
        """Return the last index entry with a timestamp below `timestamp_ms`.

        A search for that timestamp can start at the entry's offset, because all earlier records are older.
        """
        return self._entry(bisect_left(self._timestamps, timestamp_ms) - 1)

    def below(self, offset: int) -> TimedFrame:
        """Return the last time index entry whose batch begins below `offset`."""
        return self._entry(bisect_left(self._offsets, offset - self.base_offset) - 1)

    def encode(self, segment_bytes: int) -> bytes:
        """Encode the index for a segment of `segment_bytes`."""
        return encode_index(MAGIC, (self._timestamps, self._offsets), segment_bytes)

    @classmethod
    def decode(cls, data: bytes, base_offset: int, segment_bytes: int) -> TimeIndex:
        """Parse a time index file.

        Raises BrokenIndexError unless it is intact and matches the segment's size.
        """
        index = cls(base_offset)
        index._timestamps, index._offsets = decode_index(MAGIC, "qI", data, segment_bytes)
        return index

    def _entry(self, number: int) -> TimedFrame:
        if number < 0:
            return TimedFrame(NO_TIMESTAMP, self.base_offset)
        return TimedFrame(self._timestamps[number], self.base_offset + self._offsets[number])
