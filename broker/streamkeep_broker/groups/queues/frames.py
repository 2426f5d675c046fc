"""Holds and caches the record batches (frames) that work queues have fetched for delivery to their members.

This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Sequence
from contextlib import suppress
from functools import cached_property

from crc32c import crc32c

from streamkeep_broker.groups.queues.state import NO_KEY
from streamkeep_common.errors import BatchTooLargeError
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.records import (
    FRAME_HEADER_BYTES,
    LOG_APPEND_TIME,
    Codec,
    RecordColumns,
    batch_to_frame,
    codec_of,
    decode_batch,
)
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_proto.v1.records_pb2 import LogSegment, RecordBatch

CACHE_BYTES = 64 * MIB
SMALL_FRAME_BYTES = 2 * KIB
"""A batch up to this size is cheaper to send whole than to reduce to the leased records."""
_FRAME_OVERHEAD_BYTES = 700
"""An estimate of the memory that Python's objects take for each batch."""
_RECORD_OVERHEAD_BYTES = 150
"""An estimate of the memory that Python's objects take for each decoded record."""


class Frame:
    """A record batch that a queue has fetched and verified. Its records are decoded only when needed.

    Pass `is_hidden` for a batch of an aborted transaction, so that its records are not delivered.
    """

    def __init__(self, batch: RecordBatch, *, is_hidden: bool = False) -> None:
        self.base_offset = batch.base_offset
        self.next_offset = batch.base_offset + batch.last_offset_delta + 1
        self.leader_epoch = batch.leader_epoch
        has_append_time = batch.leader_flags & LOG_APPEND_TIME
        self.max_timestamp_ms = batch.append_time_ms if has_append_time else batch.max_timestamp_ms
        self.size_bytes = FRAME_HEADER_BYTES + len(batch.records)
        self.memory_bytes = _FRAME_OVERHEAD_BYTES + self.size_bytes
        self._count = 0 if is_hidden else batch.record_count
        self._codec = codec_of(batch.attributes)
        self._data = batch_to_frame(batch) if self._count else b""  # Keeping `batch` would pin its response.

    @cached_property
    def offsets(self) -> Sequence[int]:
        """The offsets of the records. Compaction may have left gaps."""
        if self._count == self.next_offset - self.base_offset:
            return range(self.base_offset, self.next_offset)
        return self._columns.offsets if self._count else ()

    @cached_property
    def keys(self) -> Sequence[int]:
        """A hash of each record's key, which stands for that key in the queue's state."""
        keys = self._columns.keys or [None] * self._count
        return [NO_KEY if key is None else crc32c(key) + 1 for key in keys]

    @property
    def timestamps_ms(self) -> Sequence[int]:
        return self._columns.timestamps_ms

    @cached_property
    def _columns(self) -> RecordColumns:
        columns = decode_batch(LogSegment.FromString(self._data).batches[0], check=False, null_headers=True)
        self.memory_bytes += self._count * _RECORD_OVERHEAD_BYTES
        self.memory_bytes += sum(map(len, filter(None, (*columns.values, *(columns.keys or ())))))
        return columns

    def with_only(self, offsets: Sequence[int]) -> bytes:
        """Return a serialized batch that contains the records at these ascending offsets.

        It may contain other records too, because a small batch is returned whole.
        """
        if len(offsets) < self._count and self.size_bytes > SMALL_FRAME_BYTES:
            with suppress(BatchTooLargeError):  # Some records may compress worse than all of them did.
                return self._slice(offsets)
        return self._data

    def _slice(self, offsets: Sequence[int]) -> bytes:
        columns = self._columns
        first = bisect_left(columns.offsets, offsets[0])
        indexes: Sequence[int] = range(first, first + len(offsets))
        if columns.offsets[indexes[-1]] != offsets[-1]:
            indexes = [bisect_left(columns.offsets, offset) for offset in offsets]
        keys, headers = columns.keys, columns.headers
        values = [columns.values[index] for index in indexes]
        is_large = self._codec is not Codec.NONE and sum(map(len, filter(None, values))) > 64 * KIB
        return compacted_frame(
            offsets[0],
            offsets[-1] + 1,
            Stamp(self.leader_epoch, 0),
            offsets=offsets,
            keys=[None] * len(indexes) if keys is None else [keys[index] for index in indexes],
            values=values,
            timestamps_ms=[columns.timestamps_ms[index] for index in indexes],
            headers=headers and {new: headers[old] for new, old in enumerate(indexes) if old in headers},
            codec=self._codec if is_large else Codec.NONE,
        )


class FrameCache:
    """Limits the memory of all batches that a broker's queues cache, evicting the least recently used."""

    def __init__(self, limit_bytes: int = CACHE_BYTES) -> None:
        self._limit_bytes = limit_bytes
        self._size_bytes = 0
        self._entries: OrderedDict[Frame, tuple[CachedFrames, int]] = OrderedDict()

    def use(self, owner: CachedFrames, frame: Frame) -> None:
        """Mark the frame as the most recently used, and account for its current size."""
        self.forget(frame)
        self._entries[frame] = owner, frame.memory_bytes
        self._size_bytes += frame.memory_bytes

    def forget(self, frame: Frame) -> None:
        if (entry := self._entries.pop(frame, None)) is not None:
            self._size_bytes -= entry[1]

    def trim(self) -> None:
        """Evict frames until the cache is within its limit."""
        while self._size_bytes > self._limit_bytes:
            frame, (owner, _) = next(iter(self._entries.items()))
            owner.remove(frame)


class CachedFrames:
    """The cached batches of one partition of one work queue, which can be looked up by offset."""

    def __init__(self, cache: FrameCache) -> None:
        self._cache = cache
        self._bases: list[int] = []
        self._frames: dict[int, Frame] = {}

    def find(self, offset: int) -> Frame | None:
        """Return the cached batch that contains `offset`, or None."""
        index = bisect_right(self._bases, offset) - 1
        if index < 0 or offset >= (frame := self._frames[self._bases[index]]).next_offset:
            return None
        self._cache.use(self, frame)
        return frame

    def add(self, frame: Frame) -> None:
        """Cache a batch, and evict any cached batch that starts within its offset range.

        Such overlaps occur when compaction has merged several batches into one.
        """
        if self._frames.get(frame.base_offset) is not frame:
            low, high = (bisect_left(self._bases, each) for each in (frame.base_offset, frame.next_offset))
            for base in self._bases[low:high]:
                self.remove(self._frames[base])
            insort(self._bases, frame.base_offset)
            self._frames[frame.base_offset] = frame
        self._cache.use(self, frame)

    def remove(self, frame: Frame) -> None:
        self._cache.forget(self._frames.pop(frame.base_offset))
        del self._bases[bisect_left(self._bases, frame.base_offset)]

    def drop_before(self, offset: int) -> None:
        """Evict the batches whose records are all below `offset`."""
        count = bisect_left(self._bases, offset)
        if count and self._frames[self._bases[count - 1]].next_offset > offset:
            count -= 1
        for base in self._bases[:count]:
            self._cache.forget(self._frames.pop(base))
        del self._bases[:count]

    def clear(self) -> None:
        for frame in self._frames.values():
            self._cache.forget(frame)
        self._bases, self._frames = [], {}
