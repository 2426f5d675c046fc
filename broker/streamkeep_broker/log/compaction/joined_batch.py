"""Merges the records that survive compaction in consecutive batches into one batch.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Sequence

from streamkeep_common.errors import BatchTooLargeError
from streamkeep_common.limits import KIB, MAX_HEADERS_PER_BATCH, MAX_RECORDS_PER_BATCH, MAX_SEQUENCE
from streamkeep_common.records import FrameHeader, RecordColumns, codec_of
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.frame import TOMBSTONE_TIME, TOMBSTONES_DROPPED

FULL_BYTES = 512 * KIB
"""The uncompressed size of keys, values and headers at which a merged batch is complete."""

LARGEST_BYTES = 1024 * KIB
"""The size limit of a merged batch. An input batch that would exceed it starts a new merged batch."""


class JoinedBatch:
    """A batch that compaction builds from the surviving records of consecutive batches.

    It covers the offsets `base_offset` to `next_offset` - 1, within one leader epoch.
    """

    def __init__(self, first: FrameHeader, *, stamp: Stamp | None = None) -> None:
        self.base_offset = self.next_offset = first.base_offset
        self._leader_epoch = first.leader_epoch
        self._stamp = stamp
        self._tombstones_ms = 0
        self._append_time_ms = 0
        self._flags = 0
        self._size = 0
        self._header_count = 0
        self._codec = codec_of(first.attributes)
        self._offsets: list[int] = []
        self._keys: list[bytes | None] = []
        self._values: list[bytes | None] = []
        self._timestamps_ms: list[int] = []
        self._headers: dict[int, list[tuple[str, bytes]]] = {}

    @classmethod
    def of_producer(cls, header: FrameHeader) -> JoinedBatch:
        """Start a compacted batch that keeps the producer id, epoch and sequence of the original batch."""
        stamp = Stamp(
            header.leader_epoch,
            header.append_time_ms,
            producer_id=header.producer_id,
            producer_epoch=header.producer_epoch,
            base_sequence=header.base_sequence,
        )
        return cls(header, stamp=stamp)

    @property
    def is_full(self) -> bool:
        return self._size >= FULL_BYTES

    @property
    def lacks_tombstones(self) -> bool:
        return bool(self._flags & TOMBSTONES_DROPPED)

    def can_merge(
        self, header: FrameHeader, columns: RecordColumns, indexes: Sequence[int], tombstones_ms: int
    ) -> bool:
        """Return whether the next batch's surviving records, at `indexes`, can be merged into this batch.

        The leader epoch must be the same, and the result must stay within the size limits. If both batches
        have tombstones, they must have the same `tombstones_ms`, the time from which the tombstones age.
        """
        return (
            header.leader_epoch == self._leader_epoch
            and header.next_offset - self.base_offset <= MAX_RECORDS_PER_BATCH
            and (not tombstones_ms or self._tombstones_ms in (0, tombstones_ms))
            and self._size + _size(columns, indexes) <= LARGEST_BYTES
            and self._header_count + _count(columns) <= MAX_HEADERS_PER_BATCH
        )

    def add(
        self,
        header: FrameHeader,
        columns: RecordColumns,
        indexes: Sequence[int],
        *,
        tombstones_ms: int,
        flags: int,
    ) -> None:
        """Merge the next input batch into this one, keeping only the records at `indexes`."""
        assert header.base_offset == self.next_offset, "there are no gaps between frames"
        self.next_offset = header.next_offset
        self._flags |= flags
        self._tombstones_ms = tombstones_ms or self._tombstones_ms
        self._append_time_ms = max(self._append_time_ms, header.append_time_ms)
        if not indexes:
            return
        first = len(self._values)
        keys = columns.keys or [None] * len(columns)
        self._offsets += [columns.offsets[index] for index in indexes]
        self._keys += [keys[index] for index in indexes]
        self._values += [columns.values[index] for index in indexes]
        self._timestamps_ms += [columns.timestamps_ms[index] for index in indexes]
        self._size += _size(columns, indexes)
        self._codec = codec_of(header.attributes) or self._codec  # compressed data stays compressed
        if columns.headers:
            self._add_headers(columns, indexes, first)

    def frames(self) -> list[bytes]:
        """Encode the merged records for the log, normally as a single stored batch (frame).

        The records are split into several batches if re-encoding has made them too large for one. Raises
        BatchTooLargeError if a single record does not fit.
        """
        return self._frames(0, len(self._values))

    def _frames(self, first: int, end: int) -> list[bytes]:
        try:
            return [self._frame(first, end)]
        except BatchTooLargeError:
            if end - first < 2:
                raise
        middle = (first + end) // 2
        return self._frames(first, middle) + self._frames(middle, end)

    def _frame(self, first: int, end: int) -> bytes:
        """Encode the merged records with the indexes from `first` to `end` - 1 as one stored batch."""
        base_offset = self._offsets[first] if first else self.base_offset
        flags, time_ms = self._flags, self._append_time_ms
        if self._tombstones_ms:
            flags, time_ms = flags | TOMBSTONE_TIME, self._tombstones_ms
        stamp = self._stamp or Stamp(self._leader_epoch, time_ms)
        sequence = stamp.base_sequence + base_offset - self.base_offset if stamp.producer_id else 0
        return compacted_frame(
            base_offset,
            self._offsets[end] if end < len(self._offsets) else self.next_offset,
            stamp._replace(leader_flags=flags, append_time_ms=time_ms, base_sequence=sequence & MAX_SEQUENCE),
            offsets=self._offsets[first:end],
            keys=self._keys[first:end],
            values=self._values[first:end],
            timestamps_ms=self._timestamps_ms[first:end],
            headers={index - first: pairs for index, pairs in self._headers.items() if first <= index < end},
            codec=self._codec,
        )

    def _add_headers(self, columns: RecordColumns, indexes: Sequence[int], first: int) -> None:
        for place, index in enumerate(indexes, start=first):
            pairs = columns.headers.get(index)
            if pairs:
                self._headers[place] = pairs
                self._header_count += len(pairs)


def _size(columns: RecordColumns, indexes: Sequence[int]) -> int:
    keys, values = columns.keys or [None] * len(columns), columns.values
    size = sum(len(keys[index] or b"") + len(values[index] or b"") for index in indexes)
    if columns.headers:
        pairs = (pair for index in indexes for pair in columns.headers.get(index, ()))
        size += sum(len(name) + len(value or b"") for name, value in pairs)
    return size


def _count(columns: RecordColumns) -> int:
    return sum(map(len, columns.headers.values())) if columns.headers else 0
