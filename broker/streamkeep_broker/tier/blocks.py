"""A downloaded block of an object, in which frames are found by offset and records by time.

This module performs no I/O.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterator

from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.read import LogSlice
from streamkeep_common.errors import CorruptDataError
from streamkeep_common.records.decode import decode_batch
from streamkeep_common.records.frame import FrameHeader
from streamkeep_common.tier.objects import check_block, frames_of
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.records_pb2 import LogSegment
from streamkeep_proto.v1.tier_pb2 import TierBlock


class Block:
    """A block that has passed its checksum. Creating one takes a while, and raises DamagedObjectError."""

    def __init__(self, described: TierBlock, data: bytes, key: str) -> None:
        check_block(described, data, key)
        self._data = data
        self._key = key
        self._positions = array("q", [0])
        self._next_offsets = array("q")
        for position, header in frames_of(data, key):
            self._positions.append(position + header.frame_bytes)
            self._next_offsets.append(header.next_offset)

    def slice(self, offset: int, *, max_bytes: int, end_offset: int) -> LogSlice:
        """Return whole frames from the one that contains `offset`, as `PartitionLog.read` does."""
        first = bisect_right(self._next_offsets, offset)
        fitting = bisect_right(self._positions, self._positions[first] + max_bytes) - 1
        last = min(max(fitting, first + 1), bisect_right(self._next_offsets, end_offset))
        if last <= first:
            return LogSlice(b"", offset)
        return LogSlice(
            self._data[self._positions[first] : self._positions[last]], self._next_offsets[last - 1]
        )

    def first_from(self, timestamp_ms: int, offsets: range) -> FoundOffset | None:
        """Return the first record among `offsets` that has this timestamp or a later one."""
        for position, header in self._frames(offsets):
            if header.largest_timestamp_ms >= timestamp_ms:
                for found in self._records(position, header, offsets):
                    if found.timestamp_ms >= timestamp_ms:
                        return found
        return None

    def latest(self, offsets: range) -> FoundOffset | None:
        """Return the first record among `offsets` that has the greatest timestamp."""
        best = None
        for position, header in sorted(self._frames(offsets), key=lambda it: -it[1].largest_timestamp_ms):
            if not may_be_later(header.largest_timestamp_ms, header.base_offset, best):
                break
            for found in self._records(position, header, offsets):
                if may_be_later(found.timestamp_ms, found.offset, best):
                    best = found
        return best

    def _frames(self, offsets: range) -> Iterator[tuple[int, FrameHeader]]:
        for position, header in frames_of(self._data, self._key):
            if (
                header.record_count
                and header.next_offset > offsets.start
                and header.base_offset < offsets.stop
            ):
                yield position, header

    def _records(self, position: int, header: FrameHeader, offsets: range) -> Iterator[FoundOffset]:
        (batch,) = LogSegment.FromString(self._data[position : position + header.frame_bytes]).batches
        try:
            columns = decode_batch(batch, check=False)
        except CorruptDataError as error:
            raise DamagedObjectError.of(self._key, error.message) from error
        for offset, timestamp_ms in zip(columns.offsets, columns.timestamps_ms, strict=True):
            if offset in offsets:
                yield FoundOffset(offset, timestamp_ms, columns.leader_epoch)


def may_be_later(timestamp_ms: int, offset: int, best: FoundOffset | None) -> bool:
    """Return whether a record could replace `best` as the first one with the greatest timestamp."""
    return best is None or (timestamp_ms, -offset) > (best.timestamp_ms, -best.offset)
