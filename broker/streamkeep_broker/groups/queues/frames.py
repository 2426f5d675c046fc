"""Holds and caches the record batches (frames) that work queues have fetched for delivery to their members.

This module performs no I/O.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import accumulate
from operator import add, length_hint
from typing import TypeVar

from crc32c import crc32c

from streamkeep_broker.groups.queues.spans import plain_due_ms
from streamkeep_broker.groups.queues.state import NO_KEY
from streamkeep_common.due_header import due_of
from streamkeep_common.errors import BatchTooLargeError, CorruptDataError, InvalidBatchError
from streamkeep_common.limits import KIB, MAX_RECORDS_BYTES, MIB
from streamkeep_common.queues import DUE_HEADER, is_letter_of
from streamkeep_common.records import (
    CONTROL,
    FRAME_HEADER_BYTES,
    LOG_APPEND_TIME,
    Codec,
    RecordColumns,
    batch_to_frame,
    codec_of,
    decode_batch,
)
from streamkeep_common.records.codecs import decompress
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.frame import has_rows
from streamkeep_proto.v1.records_pb2 import LogSegment, RecordBatch

T = TypeVar("T")

CACHE_BYTES = 64 * MIB
"""The memory for the batches of all queues of a broker: half as they are stored, and half decoded."""
SMALL_FRAME_BYTES = 2 * KIB
"""A batch that decodes to at most this size is cheaper to send whole than to reduce to the leased records."""
_FRAME_OVERHEAD_BYTES = 700
"""An estimate of the memory that Python's objects take for each batch."""
_RECORD_OVERHEAD_BYTES = 200
"""An estimate of the memory that Python's objects take for each decoded record or header."""


class _Decoded:
    """The records of one batch."""

    def __init__(self, columns: RecordColumns, size_bytes: int) -> None:
        self.columns = columns
        object_count = len(columns) + sum(map(len, columns.headers.values()))
        self.memory_bytes = _FRAME_OVERHEAD_BYTES + size_bytes + object_count * _RECORD_OVERHEAD_BYTES

    @cached_property
    def keys(self) -> Sequence[int]:
        keys = self.columns.keys or [None] * len(self.columns)
        return [NO_KEY if key is None else crc32c(key) + 1 for key in keys]

    @cached_property
    def due_times_ms(self) -> Mapping[int, int]:
        found = ((index, plain_due_ms(each)) for index, each in self.columns.headers.items())
        return {index: due_ms for index, due_ms in found if due_ms is not None}

    @cached_property
    def positions(self) -> Sequence[int]:
        """The size of the keys, values and headers before each record, and then of all."""
        columns = self.columns
        sizes = list(map(length_hint, columns.values))  # None has the length 0.
        for index, headers in columns.headers.items():
            sizes[index] += sum(len(name) + length_hint(value) for name, value in headers)
        totals = sizes if columns.keys is None else map(add, sizes, map(length_hint, columns.keys))
        return array("q", accumulate(totals, initial=0))


class DecodedFrames:
    """Keeps the records of the batches that were used last, within a limit that only a lone batch exceeds."""

    def __init__(self, limit_bytes: int) -> None:
        self.size_bytes = 0
        self._limit_bytes = limit_bytes
        self._entries: OrderedDict[Frame, _Decoded] = OrderedDict()

    @property
    def is_crowded(self) -> bool:
        return 2 * self.size_bytes > self._limit_bytes

    def __contains__(self, frame: Frame) -> bool:
        return frame in self._entries

    def get(self, frame: Frame) -> _Decoded:
        if (decoded := self._entries.get(frame)) is not None:
            self._entries.move_to_end(frame)
            return decoded
        self._make_room(frame.decoded_bytes)
        decoded = _Decoded(frame.decode(), frame.decoded_bytes + frame.size_bytes)
        self._make_room(decoded.memory_bytes)
        self._entries[frame] = decoded
        self.size_bytes += decoded.memory_bytes
        return decoded

    def forget(self, frame: Frame) -> None:
        if (decoded := self._entries.pop(frame, None)) is not None:
            self.size_bytes -= decoded.memory_bytes

    def _make_room(self, size_bytes: int) -> None:
        while self._entries and self.size_bytes + size_bytes > self._limit_bytes:
            self.forget(next(iter(self._entries)))


class Frame:
    """A record batch that a queue has fetched and verified.

    Its records are decoded when needed, and kept only in `decoded`. Pass `is_hidden` for a batch of an
    aborted transaction, so that its records are not delivered.
    """

    def __init__(self, batch: RecordBatch, decoded: DecodedFrames, *, is_hidden: bool = False) -> None:
        self.base_offset = batch.base_offset
        self.next_offset = batch.base_offset + batch.last_offset_delta + 1
        self.leader_epoch = batch.leader_epoch
        self._has_append_time = bool(batch.leader_flags & LOG_APPEND_TIME)
        self.max_timestamp_ms = batch.append_time_ms if self._has_append_time else batch.max_timestamp_ms
        self.size_bytes = FRAME_HEADER_BYTES + len(batch.records)
        self.memory_bytes = _FRAME_OVERHEAD_BYTES + self.size_bytes
        self.is_data = not (is_hidden or batch.attributes & CONTROL)
        """Whether its offsets stand for jobs, even if compaction has removed them."""
        self.is_stale = False
        """Whether compaction may have changed the batch since it was fetched."""
        self._count = 0 if is_hidden else batch.record_count
        self._codec = codec_of(batch.attributes)
        self._data = batch_to_frame(batch) if self._count else b""  # Keeping `batch` would pin its response.
        self._decoded = decoded

    @property
    def offsets(self) -> Sequence[int]:
        """The offsets of the records. Compaction may have left gaps."""
        if self._count == self.next_offset - self.base_offset:
            return range(self.base_offset, self.next_offset)
        return self._columns.offsets if self._count else ()

    @property
    def records_to_decode(self) -> int:
        """How many records must be decoded before some of them can be sent alone."""
        return 0 if self in self._decoded or self.decoded_bytes <= SMALL_FRAME_BYTES else self._count

    @property
    def keys(self) -> Sequence[int]:
        """A hash of each record's key, which stands for that key in the queue's state."""
        return self._decoded.get(self).keys if self._count else ()

    @property
    def timestamps_ms(self) -> Sequence[int]:
        return self._columns.timestamps_ms if self._count else ()

    @property
    def due_times_ms(self) -> Mapping[int, int]:
        """The due times that a host reads, by the records' positions. Batches without any are not decoded."""
        if self._may_have_due_times:
            try:
                return self._decoded.get(self).due_times_ms
            except CorruptDataError:  # The worker that gets these records reports this.
                self._may_have_due_times = False
        return {}

    def due_ms(self, offset: int, max_wait_ms: int) -> int:
        """Return the due time of the record at `offset`, or 0 if it has none that a worker would accept."""
        if self._may_have_due_times:
            with suppress(ValueError, CorruptDataError):  # The worker that gets the record reports these.
                columns, index = self._columns, bisect_left(self.offsets, offset)
                due_ms = due_of(columns.headers.get(index, ())) or 0
                return due_ms if due_ms - columns.timestamps_ms[index] <= max_wait_ms else 0
        return 0

    @cached_property
    def _may_have_due_times(self) -> bool:
        return DUE_HEADER.encode() in bytes(self._decompress() or self._data)

    def key_and_value(self, offset: int) -> tuple[bytes | None, bytes | None]:
        """Return those of the record at `offset`, or neither if compaction has removed it."""
        index = bisect_left(offsets := self.offsets, offset)
        if index == len(offsets) or offsets[index] != offset:
            return None, None
        columns = self._columns
        return None if columns.keys is None else columns.keys[index], columns.values[index]

    def letters_of(self, queue: str) -> Sequence[int]:
        """Return the offsets of the records that are dead letters of this queue."""
        headers = self._columns.headers if self._count else {}
        return [at for index, at in enumerate(self.offsets) if is_letter_of(queue, headers.get(index, ()))]

    @cached_property
    def decoded_bytes(self) -> int:
        """The size of the batch without compression."""
        payload = self._decompress()
        return self.size_bytes if payload is None else FRAME_HEADER_BYTES + len(payload)

    def _decompress(self) -> bytes | memoryview | None:
        """Return the records' bytes, or None unless they are validly compressed."""
        if self._codec is not Codec.NONE and self._count:
            with suppress(InvalidBatchError):  # Whoever decodes the records reports this.
                payload = self._data[FRAME_HEADER_BYTES:]
                if has_rows(self._data):
                    from streamkeep_common.records.row_payload import decompress_rows  # lazy, to save memory

                    return decompress_rows(self._codec, payload)
                return decompress(self._codec, payload, max_bytes=MAX_RECORDS_BYTES)
        return None

    def weigh(self, offsets: Sequence[int]) -> int:
        """Return the decoded size of the records at these ascending offsets."""
        if len(offsets) in (0, self._count) or self.decoded_bytes <= SMALL_FRAME_BYTES:
            return -(-self.decoded_bytes * len(offsets) // self._count)
        positions, indexes = self._decoded.get(self).positions, self._indexes(offsets)
        shared_bytes = max(1, -(-(self.decoded_bytes - positions[-1]) * len(offsets) // self._count))
        if isinstance(indexes, range):
            return shared_bytes + positions[indexes.stop] - positions[indexes.start]
        return shared_bytes + sum(positions[index + 1] - positions[index] for index in indexes)

    def fitting(self, offsets: Sequence[int], room_bytes: int) -> int:
        """Return how many of the records at these ascending offsets fit. The last may exceed the room."""
        if self.decoded_bytes <= room_bytes:
            return len(offsets)
        return bisect_left(range(len(offsets)), room_bytes, key=lambda count: self.weigh(offsets[:count]))

    def decode(self) -> RecordColumns:
        return decode_batch(LogSegment.FromString(self._data).batches[0], check=False, null_headers=True)

    @property
    def _columns(self) -> RecordColumns:
        return self._decoded.get(self).columns

    def with_only(self, offsets: Sequence[int]) -> bytes:
        """Return a serialized batch that contains the records at these ascending offsets.

        It may contain other records too, because a small batch is returned whole.
        """
        if len(offsets) < self._count and self.decoded_bytes > SMALL_FRAME_BYTES:
            with suppress(BatchTooLargeError):  # Some records may compress worse than all of them did.
                return self._slice(offsets)
        return self._data

    def _indexes(self, offsets: Sequence[int]) -> Sequence[int]:
        present = self.offsets
        first = bisect_left(present, offsets[0])
        if present[first + len(offsets) - 1] == offsets[-1]:
            return range(first, first + len(offsets))
        return [bisect_left(present, offset) for offset in offsets]

    def _slice(self, offsets: Sequence[int]) -> bytes:
        columns, indexes = self._columns, self._indexes(offsets)
        keys, headers = columns.keys, columns.headers
        values = _pick(columns.values, indexes)
        is_large = self._codec is not Codec.NONE and sum(map(len, filter(None, values))) > 64 * KIB
        return compacted_frame(
            offsets[0],
            offsets[-1] + 1,
            Stamp(self.leader_epoch, self.max_timestamp_ms, LOG_APPEND_TIME)
            if self._has_append_time
            else Stamp(self.leader_epoch, 0),
            offsets=offsets,
            keys=[None] * len(indexes) if keys is None else _pick(keys, indexes),
            values=values,
            timestamps_ms=_pick(columns.timestamps_ms, indexes),
            headers=headers and {new: headers[old] for new, old in enumerate(indexes) if old in headers},
            codec=self._codec if is_large else Codec.NONE,
        )


def _pick(column: Sequence[T], indexes: Sequence[int]) -> Sequence[T]:
    if isinstance(indexes, range):
        return column[indexes.start : indexes.stop]
    return [column[index] for index in indexes]


class FrameCache:
    """Limits the memory of all batches that a broker's queues cache, evicting the least recently used."""

    def __init__(self, limit_bytes: int = CACHE_BYTES) -> None:
        self.decoded = DecodedFrames(limit_bytes // 2)
        self.size_bytes = 0
        """The memory of the batches as they are stored."""
        self.unsent_bytes = 0
        """The size of the leases that wait for their members to read them."""
        self._limit_bytes = limit_bytes // 2
        self._owners: OrderedDict[Frame, CachedFrames] = OrderedDict()

    def use(self, owner: CachedFrames, frame: Frame) -> None:
        """Mark the frame as the most recently used."""
        if self._owners.pop(frame, None) is None:
            self.size_bytes += frame.memory_bytes
        self._owners[frame] = owner

    def forget(self, frame: Frame) -> None:
        self.decoded.forget(frame)
        if self._owners.pop(frame, None) is not None:
            self.size_bytes -= frame.memory_bytes

    def trim(self) -> None:
        """Evict frames until the cache is within its limit."""
        while self.size_bytes > self._limit_bytes:
            frame, owner = next(iter(self._owners.items()))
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

    def mark_stale(self) -> None:
        for frame in self._frames.values():
            frame.is_stale = True

    def clear(self) -> None:
        for frame in self._frames.values():
            self._cache.forget(frame)
        self._bases, self._frames = [], {}
