"""Rewrites a log's stored batches (frames) into their compacted form.

The output covers the same offsets without gaps, and every surviving record keeps its offset. Small batches
are merged, and ranges without records become empty batches. Aborted batches are emptied, and committed ones
become non-transactional.

This module performs no I/O.
"""

# A tombstone is dropped `delete_retention_ms` after this replica first compacted it, which removed all older
# records of its key. A transaction marker is dropped `delete_retention_ms` after it was appended, because
# only a follower that copied the original batches still needs it. A follower that misses a marker copies the
# log again. Compaction stays below the last stable offset, so every transaction that it sees has ended. An
# active producer's last batch, even an empty one or a marker with a sequence number, is kept separate so that
# new replicas learn the producer's sequence.

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from streamkeep_broker.log.compaction.joined_batch import JoinedBatch
from streamkeep_broker.log.compaction.latest_offsets import LatestOffsets
from streamkeep_broker.log.retention import NOTHING_NEEDED
from streamkeep_common.limits import KIB
from streamkeep_common.records import (
    CONTROL,
    TRANSACTIONAL,
    FrameHeader,
    RecordColumns,
    decode_batch,
    unpack_header,
)
from streamkeep_common.records.compacted import committed_frame, emptied_frame, flagged_frame
from streamkeep_common.records.frame import COMPACTED, TOMBSTONE_TIME, TOMBSTONES_DROPPED
from streamkeep_common.records.markers import AbortedBatches
from streamkeep_common.waiting import WAIT_MS
from streamkeep_proto.v1.records_pb2 import LogSegment

UNCHANGED_FROM_BYTES = 64 * KIB
"""A batch of at least this size is kept unchanged if it loses no records. Smaller ones are merged."""


class Rules(NamedTuple):
    """The parameters of a compaction pass, other than the map of each key's latest offset."""

    now_ms: int
    delete_retention_ms: int
    cleaned_end: int
    """The offset up to which this replica has already compacted the log.

    A tombstone at or above this offset is being compacted here for the first time, so its
    `delete_retention_ms` starts now. That holds even if the leader compacted the tombstone earlier.
    """
    drop_below: int
    """Tombstones at or above this offset must be kept, because some follower may still need them."""
    last_batches: Mapping[int, int]
    """The base offset of each active producer's last batch, by producer id. From that offset on, compaction
    keeps the producer's id and sequence numbers, so that duplicates can still be detected.
    """
    aborted: AbortedBatches
    stamp_ms: int = 0
    """The time from which newly compacted tombstones are kept for `delete_retention_ms`.

    `now_ms` is used instead if it is later.
    """
    last_offset: int = -1
    """The offset of the log's last record, which is kept even if it is a tombstone, a marker or has no key.

    Kafka never compacts its active segment, so programs read until they have seen this offset.
    """
    last_visible_offset: int = -1
    """An offset in the last batch that is neither a marker nor aborted. Its last record is kept too, because
    consumers deliver nothing after it.
    """
    needed_from: int = NOTHING_NEEDED
    """The first offset that a group in `retain_for` may still need.

    A batch that reaches it loses no tombstone or marker, and is not merged with one that has. Its readers
    would otherwise see TOMBSTONES_DROPPED, and have to assume that they have missed deletions.
    """
    awaited_from: int = NOTHING_NEEDED
    """Like `needed_from`, for the known readers. They are waited for only until `WAIT_MS` has passed too."""


class Survivors(NamedTuple):
    """The records of one batch that compaction keeps, given by their indexes in the batch."""

    indexes: list[int]
    tombstones_ms: int
    """When compaction first saw the surviving tombstones, or 0 if no tombstone survives."""
    flags: int


class Rewriter:
    """Compacts a log's batches in order. Each call returns the output batches that are complete."""

    def __init__(self, latest: LatestOffsets, rules: Rules) -> None:
        self._latest = latest
        self._rules = rules
        self._joined: JoinedBatch | None = None
        self.removed = 0
        """The number of records removed."""
        self.tombstones_dropped_end = 0
        """The offset after the last tombstone or marker that was dropped."""
        self.has_tombstones = False
        """Whether a tombstone or transaction marker was kept that a later pass may drop."""

    def take(self, frame: bytes, header: FrameHeader) -> list[bytes]:
        """Compact the log's next batch, and return the output batches that are now complete.

        Raises CorruptDataError if its records cannot be decoded.
        """
        if header.attributes & CONTROL and self._keeps_marker(header):
            self.has_tombstones |= header.base_offset != self._rules.last_offset
            return [*self.finish(), flagged_frame(frame, header, COMPACTED)]
        if header.attributes & TRANSACTIONAL:
            frame = self._decided(frame, header)
            header = unpack_header(frame)
        (batch,) = LogSegment.FromString(frame).batches
        columns = decode_batch(batch, check=False, null_headers=True)
        left = self._judge(header, columns)
        is_whole = len(left.indexes) == len(columns)
        is_last = self._is_producers_last(header)
        if left.tombstones_ms and not self.has_tombstones:
            final = self._final_index(header, columns)
            self.has_tombstones = any(
                columns.values[index] is None for index in left.indexes if index != final
            )
        if is_whole and not left.tombstones_ms and (is_last or header.records_bytes >= UNCHANGED_FROM_BYTES):
            return [*self.finish(), flagged_frame(frame, header, COMPACTED)]
        self.removed += len(columns) - len(left.indexes)
        if is_last:
            alone = JoinedBatch.of_producer(header)
            alone.add(header, columns, left.indexes, tombstones_ms=left.tombstones_ms, flags=left.flags)
            return [*self.finish(), *alone.frames()]
        done = []
        if (
            self._joined is None
            or self._stays_apart(self._joined, header)
            or not self._joined.can_merge(header, columns, left.indexes, left.tombstones_ms)
        ):
            done = self.finish()
            self._joined = JoinedBatch(header)
        self._joined.add(header, columns, left.indexes, tombstones_ms=left.tombstones_ms, flags=left.flags)
        if self._joined.is_full:
            done += self.finish()
        return done

    def finish(self) -> list[bytes]:
        """Encode and return the records that are still waiting to be merged with later batches."""
        joined, self._joined = self._joined, None
        return [] if joined is None else joined.frames()

    def _stays_apart(self, joined: JoinedBatch, header: FrameHeader) -> bool:
        """Return whether the next batch is still needed, and `joined` has lost tombstones or may do so."""
        needed_from = min(self._rules.needed_from, self._rules.awaited_from)
        return header.next_offset > needed_from and (
            joined.next_offset <= needed_from or joined.lacks_tombstones
        )

    def _keeps_marker(self, header: FrameHeader) -> bool:
        rules = self._rules
        is_recent = rules.now_ms - header.append_time_ms < self._kept_ms(header)
        has_needed_sequence = header.base_sequence > 0 and self._is_producers_last(header)
        return is_recent or has_needed_sequence or not self._may_drop(header, header.base_offset)

    def _stamp_ms(self, header: FrameHeader) -> int:
        """Return the time from which the batch's tombstones age, now that compaction first meets them."""
        # A broker that trusts no time yet may have a clock that is far behind, but the batch has arrived.
        return max(self._rules.now_ms or header.append_time_ms, self._rules.stamp_ms)

    def _kept_ms(self, header: FrameHeader) -> int:
        """Return for how long the batch's tombstones, or the marker, are kept."""
        rules = self._rules
        return rules.delete_retention_ms + (WAIT_MS if header.next_offset > rules.awaited_from else 0)

    def _may_drop(self, header: FrameHeader, offset: int) -> bool:
        """Return whether a tombstone or marker at this offset may be dropped once it is old enough."""
        rules = self._rules
        return (
            offset < rules.drop_below
            and offset != rules.last_offset
            and header.next_offset <= rules.needed_from
        )

    def _final_index(self, header: FrameHeader, columns: RecordColumns) -> int | None:
        """Return the index of the batch's last record if it must stay because the log ends with it."""
        rules = self._rules
        is_last_visible = header.base_offset <= rules.last_visible_offset < header.next_offset
        is_final = len(columns) and (is_last_visible or columns.offsets[-1] == rules.last_offset)
        return len(columns) - 1 if is_final else None

    def _is_producers_last(self, header: FrameHeader) -> bool:
        """Return whether the batch or marker may be the last one of a producer that is still active."""
        return header.base_offset >= self._rules.last_batches.get(header.producer_id, header.next_offset)

    def _decided(self, frame: bytes, header: FrameHeader) -> bytes:
        """Convert a batch of an ended transaction into a non-transactional batch.

        A committed batch keeps its records. An aborted batch or a transaction marker becomes empty.
        """
        if header.attributes & CONTROL:
            self.tombstones_dropped_end = header.next_offset
            return emptied_frame(header, TOMBSTONES_DROPPED)
        if header in self._rules.aborted:
            self.removed += header.record_count
            return emptied_frame(header)
        return committed_frame(frame, header)

    def _judge(self, header: FrameHeader, columns: RecordColumns) -> Survivors:
        rules, offsets, values = self._rules, columns.offsets, columns.values
        indexes = self._latest.survivors(columns.keys or [None] * len(columns), offsets)
        final = self._final_index(header, columns)
        if final is not None and indexes[-1:] != [final]:
            indexes = [*indexes, final]
        flags = header.leader_flags & TOMBSTONES_DROPPED
        tombstones = [index for index in indexes if values[index] is None]
        if not tombstones:
            return Survivors(indexes, 0, flags)
        if not header.leader_flags & TOMBSTONE_TIME or header.base_offset >= rules.cleaned_end:
            return Survivors(indexes, self._stamp_ms(header), flags)
        met_ms = header.append_time_ms
        if rules.now_ms - met_ms >= self._kept_ms(header):
            dropped = {
                index for index in tombstones if index != final and self._may_drop(header, offsets[index])
            }
            if dropped:
                indexes = [index for index in indexes if index not in dropped]
                flags |= TOMBSTONES_DROPPED
                self.tombstones_dropped_end = offsets[max(dropped)] + 1
            if len(dropped) == len(tombstones):
                met_ms = 0
        return Survivors(indexes, met_ms, flags)
