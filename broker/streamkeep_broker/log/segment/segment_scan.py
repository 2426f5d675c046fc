"""Scans a whole segment batch by batch and reports damage. The caller decides how to handle it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from streamkeep_broker.log.segment.files import UNREADABLE
from streamkeep_broker.log.segment.frame_walk import (
    SCAN_CHUNK_BYTES,
    BadFrameError,
    Frame,
    FrameWalk,
    Readable,
)
from streamkeep_common.limits import KIB, MAX_MESSAGE_BYTES
from streamkeep_proto.v1.records_pb2 import RecordBatch

SECTOR_BYTES = 512

PIECE_BYTES = 64 * KIB
"""The size of the pieces in which a file is reread after a read error.

A piece that cannot be read is skipped whole, because a disk may spend seconds on each bad sector in it.
"""

MAX_HOLES = 32
"""The most unreadable ranges tolerated in one file.

A disk with more has failed, and trying them all would take hours.
"""


class Damage(NamedTuple):
    """A byte range of a segment file that does not hold the valid batches that were expected there."""

    position: int
    end_position: int
    """The byte position at which the next valid batch header begins, or the end of the file."""
    offset: int
    """The offset that was expected at the start of the damaged range."""
    reason: str
    is_whole: bool
    """Whether the range holds a batch of which nothing is missing, so that no lost write explains it."""
    following: Frame | None
    """The next batch that has a valid header and starts at or above the expected offset, if any."""
    is_unreadable: bool
    """Whether the disk failed to read part of the range."""


class SegmentScan:
    """Scans a segment file for damage. Blocking; raises OSError.

    A batch is valid if its checksums match, its offsets follow those of the previous batch, and its leader
    epoch is not lower than the previous one.
    """

    def __init__(self, file: Readable, *, size: int, base_offset: int) -> None:
        self._file = PartlyReadableFile(file)
        self._walk = FrameWalk(self._file, end=size, chunk_bytes=SCAN_CHUNK_BYTES)
        self._size = size
        self._leader_epoch = 0
        self.offset = base_offset
        """The next expected offset."""

    def items(self) -> Iterator[Frame | Damage]:
        """Yield the segment's valid batches and damaged byte ranges, in file order."""
        position = 0
        while position < self._size:
            try:
                frame = self._check_frame(position)
            except BadFrameError as bad:
                damage = self._examine(bad)
                yield damage
                position = damage.end_position
                self._resume(damage)
                continue
            self.offset = frame.header.next_offset
            self._leader_epoch = frame.header.leader_epoch
            position = frame.end
            yield frame

    def batch(self, frame: Frame) -> RecordBatch:
        """Return the batch that `items` yielded last, which is `frame`, as a RecordBatch message."""
        return self._walk.batch(frame)

    def _check_frame(self, position: int) -> Frame:
        frame = self._walk.frame(position)
        header = frame.header
        if header.base_offset != self.offset:
            reason = f"expected offset {self.offset}, but the frame starts at {header.base_offset}"
            raise BadFrameError(position, reason, header)
        if header.leader_epoch < self._leader_epoch:
            reason = f"the leader epoch decreases from {self._leader_epoch} to {header.leader_epoch}"
            raise BadFrameError(position, reason, header)
        self._walk.payload(frame)
        return frame

    def _examine(self, bad: BadFrameError) -> Damage:
        following = self._walk.find_header(self._search_start(bad), min_offset=self.offset)
        end_position = self._size if following is None else following.position
        is_unreadable = self._file.has_hole(bad.position, end_position)
        reason = "the disk cannot read these bytes" if is_unreadable else bad.reason
        is_whole = not bad.is_short and self._is_whole(bad.position, end_position)
        return Damage(bad.position, end_position, self.offset, reason, is_whole, following, is_unreadable)

    def _is_whole(self, start: int, end: int) -> bool:
        """Return whether a batch begins at `start`, and no sector reads as zeros, like an unwritten one."""
        if not self._walk.looks_like_header(start):
            return False
        data = self._file.read(start, min(end - start, MAX_MESSAGE_BYTES))
        sectors = range(-start % SECTOR_BYTES, len(data), SECTOR_BYTES)
        return all(any(data[at : at + SECTOR_BYTES]) for at in sectors)

    def _search_start(self, bad: BadFrameError) -> int:
        """Return the byte position from which to search for the next valid batch after a damaged one.

        If the damaged batch has a valid header, its records are skipped, because they could look like a
        batch.
        """
        header = bad.header
        if header is None:
            return bad.position + 1
        if header.base_offset > self.offset:
            return bad.position
        return bad.position + header.frame_bytes

    def _resume(self, damage: Damage) -> None:
        if damage.following is not None:
            self.offset = damage.following.header.base_offset
            self._leader_epoch = min(self._leader_epoch, damage.following.header.leader_epoch)


class PartlyReadableFile:
    """Reads a file despite bad sectors. Unreadable ranges, called holes, are recorded and read as zeros.

    Use it only to scan for damage: code that serves records must fail instead. Raises OSError for any failure
    other than a few bad sectors.
    """

    def __init__(self, file: Readable) -> None:
        self._file = file
        self._holes: list[int] = []

    def read(self, position: int, size: int) -> bytes:
        """Read `size` bytes, which must lie within the file."""
        try:
            return self._file.read(position, size)
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
        end = position + size
        return b"".join(
            self._piece(start, min(PIECE_BYTES, end - start)) for start in range(position, end, PIECE_BYTES)
        )

    def has_hole(self, start: int, end: int) -> bool:
        """Return whether any part of this byte range was unreadable."""
        return any(hole < end and start < hole + PIECE_BYTES for hole in self._holes)

    def _piece(self, position: int, size: int) -> bytes:
        try:
            return self._file.read(position, size)
        except OSError as error:
            if error.errno not in UNREADABLE or len(self._holes) == MAX_HOLES:
                raise
        self._holes.append(position)
        return bytes(size)
