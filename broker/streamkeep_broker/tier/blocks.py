"""A downloaded block of an object, or part of one, in which frames are found by offset and records by time.

This module performs no I/O.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple, Self

from streamkeep_broker.log.lookup import FoundOffset
from streamkeep_broker.log.read import LogSlice
from streamkeep_common.errors import CorruptBatchError, CorruptDataError
from streamkeep_common.limits import KIB
from streamkeep_common.records.decode import decode_batch
from streamkeep_common.records.frame import FRAME_HEADER_BYTES, FrameHeader, unpack_header, verify_records
from streamkeep_common.tier.objects import check_block, frames_of
from streamkeep_common.tier.sealing import DamagedObjectError
from streamkeep_proto.v1.records_pb2 import LogSegment
from streamkeep_proto.v1.tier_pb2 import TierBlock

MIN_PART_BYTES = 64 * KIB
_FRAMES_PER_CUT = 4
"""A part that may end within a frame has room for this many, since the cut frame is downloaded again."""


class Place(NamedTuple):
    """Where a frame begins in its object."""

    position: int
    frame_bytes: int = 0
    """Its size, or 0 if that is unknown."""
    largest_bytes: int = 0
    """The size of the largest frame that is known nearby."""

    def part(self, block: TierBlock, max_bytes: int) -> range:
        """Return the bytes of the block to download for a read from here. They include one more header."""
        size_bytes = max(max_bytes, MIN_PART_BYTES)
        if not self.frame_bytes or size_bytes < _FRAMES_PER_CUT * self.largest_bytes:
            size_bytes = self.frame_bytes
        return range(
            self.position,
            min(self.position + size_bytes + FRAME_HEADER_BYTES, block.position + block.size_bytes),
        )


class Section(NamedTuple):
    """The smallest run of frames that an index can locate: its first offset, and its bytes in the object."""

    base_offset: int
    span: range


def sections_of(block: TierBlock) -> list[Section]:
    """Return a block's sections in order. A block that an earlier release has uploaded is a single one."""
    offsets = [block.base_offset + each for each in (0, *block.section_offsets)]
    bounds = [block.position + each for each in (0, *block.section_positions, block.size_bytes)]
    return [Section(at, range(*span)) for at, span in zip(offsets, pairwise(bounds), strict=True)]


class Block:
    """Frames that have passed their checksums. Creating one takes a while, and raises DamagedObjectError."""

    def __init__(self, data: bytes, key: str, position: int, offset: int) -> None:
        self.end_offset = offset
        self._data = data
        self._key = key
        self._position = position
        self._positions = array("q", [0])
        self._next_offsets = array("q")
        self._largest_bytes = 0

    @classmethod
    def whole(cls, described: TierBlock, data: bytes, key: str) -> Self:
        check_block(described, data, key)
        block = cls(data, key, described.position, described.base_offset)
        for _, header in frames_of(data, key):
            block._add(header)
        return block

    @classmethod
    def part(cls, described: TierBlock, data: bytes, key: str, span: range, offset: int) -> Self:
        """Take the whole frames among the bytes `span` of an object, the first of which is at `offset`."""
        block, block_end = cls(data, key, span.start, offset), described.position + described.size_bytes
        if len(data) != len(span):
            raise DamagedObjectError.of(key, f"it ends before byte {span.stop}")
        for position, header in frames_of(data, key):
            end = position + header.frame_bytes
            if header.base_offset != offset or span.start + end > block_end:
                raise DamagedObjectError.of(key, f"its batch at offset {offset} does not match its index")
            if end <= len(data):
                try:
                    verify_records(header, memoryview(data)[end - header.records_bytes : end])
                except CorruptBatchError as error:
                    raise DamagedObjectError.of(key, f"at offset {offset}, {error.message}") from error
                block._add(header)
                offset = header.next_offset
            if end + FRAME_HEADER_BYTES > len(data):
                break
        return block

    def _add(self, header: FrameHeader) -> None:
        self._positions.append(self._positions[-1] + header.frame_bytes)
        self._next_offsets.append(header.next_offset)
        self.end_offset = header.next_offset
        self._largest_bytes = max(self._largest_bytes, header.frame_bytes)

    def place_of(self, offset: int) -> Place:
        """Return the place of the frame at `offset`, which is one of these frames or the next."""
        position = self._positions[bisect_right(self._next_offsets, offset)]
        has_header = position + FRAME_HEADER_BYTES <= len(self._data)
        frame_bytes = unpack_header(self._data, position).frame_bytes if has_header else 0
        return Place(self._position + position, frame_bytes, max(frame_bytes, self._largest_bytes))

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
