"""Reads whole batches from a log's segments.

Data in the page cache is read on the event loop, and other data on a worker thread.
"""

# The offset index gives an approximate position, and walking the batch headers finds the exact one. Clients
# verify the checksums of records, and start a new fetch if one is wrong. The broker verifies only the first
# read of each fetch, to learn whether the damage is on this disk. Later reads at the end of the log are
# served from `RecentFrames` in memory.

from __future__ import annotations

import errno
from bisect import bisect_right
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple, TypeVar

from streamkeep_broker.log.segment.frame_walk import BadFrameError, FrameWalk
from streamkeep_broker.log.segment.segment import Defect, Segment
from streamkeep_broker.log.segment.segment_files import load_index
from streamkeep_broker.log.segment.segment_index import SegmentIndex
from streamkeep_common.errors import CorruptBatchError, CorruptLogError
from streamkeep_common.platforms import EUCLEAN
from streamkeep_common.records.frame import FRAME_HEADER_BYTES, FrameHeader, unpack_header, verify_records
from streamkeep_common.seams import Disk, Worker

T = TypeVar("T")

_UNREADABLE = frozenset(
    {
        errno.EIO,
        EUCLEAN,  # file systems report their own corruption as EUCLEAN or EBADMSG
        errno.EBADMSG,
        errno.EACCES,
        errno.EPERM,
        errno.EISDIR,
        errno.ENOTDIR,
        errno.ELOOP,
    }
)
"""The errors that mean that a log's data is permanently unreadable.

Running out of descriptors is not one of them. Neither is a missing file, which may just have been deleted.
"""

LOCATE_BYTES = 16 << 10
"""The read size when searching for a batch: a few times the usual distance between index entries."""
EXACT_BYTES = 256 << 10
"""From this size on, finding where a read's last whole batch ends costs less than copying up to there."""


class LogSlice(NamedTuple):
    """The result of a log read: whole batches, exactly as they are stored, and the offset to read next."""

    data: bytes
    next_offset: int


class ReadCursor:
    """Remembers where a reader's last read of a log ended, so that its next read needs no index lookup.

    Pass the same cursor to every read. Record checksums are verified on the first read only, or on every read
    if `verifies_all` is set.
    """

    __slots__ = ("index", "indexed", "next_offset", "position", "segment", "verifies_all")

    def __init__(self, *, verifies_all: bool = False) -> None:
        self.verifies_all = verifies_all
        self.segment: Segment | None = None
        self.indexed: Segment | None = None
        self.index: SegmentIndex | None = None
        """The index that this reader loaded last, which belongs to the segment `indexed`.

        Each reader keeps its own, so that readers of different segments do not evict each other's index.
        """
        self.position = 0
        self.next_offset = -1

    @property
    def verifies(self) -> bool:
        """Whether the next read must verify the checksums of the records."""
        return self.verifies_all or self.segment is None

    def position_of(self, segment: Segment, offset: int) -> int | None:
        """Return the byte position of `offset` in the segment if the last read ended there, or else None."""
        return self.position if self.segment is segment and self.next_offset == offset else None

    def move(self, segment: Segment, position: int, next_offset: int) -> None:
        """Record the segment, byte position and offset at which the last read ended."""
        if self.indexed is not segment:
            self.indexed = self.index = None
        self.segment = segment
        self.position = position
        self.next_offset = next_offset


class _Bound(NamedTuple):
    """The limits of one log read, which must not go past byte `position` or offset `end_offset`."""

    position: int
    end_offset: int
    next_offset: int | None
    """The offset at `position` if whole batches are known to end there, and otherwise None."""


class LogReader:
    """Reads batches from one log. The caller passes the log's current segments to each call."""

    __slots__ = ("_disk", "_warm", "_worker")

    def __init__(self, disk: Disk, worker: Worker) -> None:
        self._disk = disk
        self._worker = worker
        self._warm: Segment | None = None  # the most recently searched old segment, whose index is cached

    async def read(
        self,
        segments: Sequence[Segment],
        offset: int,
        *,
        max_bytes: int,
        end_offset: int,
        cursor: ReadCursor | None,
        interval_bytes: int,
    ) -> LogSlice:
        """Read whole batches like `PartitionLog.read`. `offset` must be in the log and below `end_offset`."""
        segment = segments[segment_number(segments, offset)]
        position = cursor.position_of(segment, offset) if cursor else None
        if position is None:
            position = await self._locate(segment, offset, interval_bytes)
        check_defect(segment, position)
        bound = _bound_of(segment, position, max_bytes, end_offset)
        if bound.next_offset is None and bound.position - position >= EXACT_BYTES:
            bound = _before_cut_batch(segment, position, bound, cursor)
        data = await self._read(segment, position, bound.position - position)
        first = _header(segment, data, 0, position)
        if not first.base_offset <= offset < first.next_offset:
            raise corrupt(segment, position, f"expected offset {offset}, found {first.base_offset}")
        if first.next_offset > end_offset:
            return LogSlice(b"", offset)
        if first.frame_bytes > len(data):
            data = await self._read(segment, position, first.frame_bytes)
            size, next_offset = first.frame_bytes, first.next_offset
        elif bound.next_offset is not None:
            size, next_offset = len(data), bound.next_offset
        else:
            index = await self._index_for(cursor, segment, interval_bytes)
            size, next_offset = _fit(segment, data, position, bound, first=first, index=index)
        if size < len(data):
            data = data[:size]
        if cursor is not None:
            if cursor.verifies:
                await self._verify(segment, position, data)
            cursor.move(segment, position + size, next_offset)
        return LogSlice(data, next_offset)

    async def index_of(self, segment: Segment, interval_bytes: int) -> SegmentIndex:
        """Return the segment's index, loading it from disk if it is not in memory.

        The index of a segment with a hole covers the batches before it, which can still be read.
        """
        return (await self.survey(segment, interval_bytes))[0]

    async def survey(self, segment: Segment, interval_bytes: int) -> tuple[SegmentIndex, Defect | None]:
        """Return the segment's index, and the first hole that is known or that loading the index shows."""
        if segment.index is not None:
            return segment.index, next(iter(segment.defects), None)
        index, hole = await self._worker.run(partial(_load_up_to_hole, self._disk, segment, interval_bytes))
        if hole is None:  # otherwise reads would trust a wrong end offset, and retention a wrong age
            segment.largest, segment.is_end_checked = index.largest, True
            self._keep_warm(segment, index)
        return index, hole

    async def _index_for(
        self, cursor: ReadCursor | None, segment: Segment, interval_bytes: int
    ) -> SegmentIndex:
        if cursor is None or segment.index is not None:
            return await self.index_of(segment, interval_bytes)
        if cursor.index is None or cursor.indexed is not segment:
            cursor.index = await self.index_of(segment, interval_bytes)
            cursor.indexed = segment
        return cursor.index

    async def run(self, work: Callable[[], T]) -> T:
        """Run blocking work on the worker thread that reads log data which is not in the page cache."""
        return await self._worker.run(work)

    def forget_old_index(self) -> None:
        """Free the cached index of an inactive segment. An index may take megabytes in each of many logs."""
        if self._warm is not None and not self._warm.defects:
            self._warm.index = None
        self._warm = None

    def _keep_warm(self, segment: Segment, index: SegmentIndex) -> None:
        """Cache the index of this inactive segment, and free the index that was cached before.

        One cached index per log is enough, because random reads of old data are rare.
        """
        self.forget_old_index()
        segment.index = index
        self._warm = segment

    async def _locate(self, segment: Segment, offset: int, interval_bytes: int) -> int:
        """Return the byte position of the batch that contains `offset`."""
        if offset == segment.base_offset:
            return 0
        index = await self.index_of(segment, interval_bytes)
        position = index.offsets.floor(offset).position
        while True:
            check_defect(segment, position)
            data = await self._read(segment, position, min(LOCATE_BYTES, segment.size - position))
            at = 0
            while at == 0 or len(data) - at >= FRAME_HEADER_BYTES:
                header = _header(segment, data, at, position)
                if header.next_offset > offset:
                    return position + at
                at += header.frame_bytes
            position += at

    async def _verify(self, segment: Segment, position: int, data: bytes) -> None:
        """Raise CorruptLogError if the records of a batch in `data` do not match their checksum."""
        check = partial(_verify_frames, segment, position, data)
        if len(data) <= LOCATE_BYTES:
            check()
        else:
            await self._worker.run(check)

    async def _read(self, segment: Segment, position: int, size: int) -> bytes:
        data = segment.file.read_cached(position, size)
        if data is None:
            data = await self._worker.run(partial(segment.file.read, position, size))
        if len(data) < size:
            raise corrupt(segment, position + len(data), "unexpected end of file")
        return data


def segment_number(segments: Sequence[Segment], offset: int) -> int:
    """Return the position in `segments` of the segment that contains `offset`."""
    return max(bisect_right(segments, offset, key=_base_offset) - 1, 0)


def check_defect(segment: Segment, position: int) -> None:
    """Raise CorruptLogError if byte `position` of the segment lies in a range that is known to be corrupt."""
    if segment.defects and (defect := segment.defect_at(position)) is not None:
        raise CorruptLogError(str(defect))


def is_damage(error: Exception) -> bool:
    """Return whether a read has failed because the log is corrupt or permanently unreadable."""
    return error.errno in _UNREADABLE if isinstance(error, OSError) else isinstance(error, CorruptLogError)


def corrupt(segment: Segment, position: int, reason: str) -> CorruptLogError:
    """Build a CorruptLogError that names the file and byte position."""
    return CorruptLogError(f"{segment.path}, byte {position}: {reason}")


def _load_up_to_hole(disk: Disk, segment: Segment, interval_bytes: int) -> tuple[SegmentIndex, Defect | None]:
    """Load an inactive segment's index, and check that its batches reach the next segment. Blocking."""
    with suppress(BadFrameError):  # the index files may be at fault, so only the batches can tell
        index, end = load_index(disk, segment, interval_bytes=interval_bytes)
        if end.next_offset == segment.next_offset:
            return index, None
    index, offset, position = SegmentIndex.empty(segment.base_offset), segment.base_offset, 0
    try:
        for frame in FrameWalk(segment.file, end=segment.size).frames(0):
            header = frame.header
            if header.base_offset != offset:
                raise BadFrameError(position, f"expected offset {offset}, found {header.base_offset}")
            index.note(offset, position, header.frame_bytes, header.largest_timestamp_ms, interval_bytes)
            offset, position = header.next_offset, frame.end
    except BadFrameError as bad:
        return index, Defect(segment.path, position, segment.size, offset, bad.reason)
    if offset == segment.next_offset:
        return index, None
    reason = f"the segment ends here, but the next one starts at offset {segment.next_offset}"
    return index, Defect(segment.path, position, position, min(offset, segment.next_offset), reason)


def _bound_of(segment: Segment, position: int, max_bytes: int, end_offset: int) -> _Bound:
    limit = position + max(max_bytes, FRAME_HEADER_BYTES)
    for defect in segment.defects:
        if defect.position > position:
            limit = min(limit, defect.position)
    # The end of an old segment is found by walking its batches, because the file may have been truncated.
    is_whole = segment.index is not None and not segment.defects
    if is_whole and limit >= segment.size and segment.next_offset <= end_offset:
        return _Bound(segment.size, end_offset, segment.next_offset)
    return _Bound(min(limit, segment.size), end_offset, None)


def _before_cut_batch(segment: Segment, position: int, bound: _Bound, cursor: ReadCursor | None) -> _Bound:
    """Move `bound` back to the start of the batch that it cuts, if memory alone tells where that is."""
    index = cursor.index if cursor and cursor.indexed is segment else segment.index
    if index is None:
        return bound
    last = index.offsets.floor_within(bound.position, bound.end_offset).position
    data = segment.file.read_cached(last, FRAME_HEADER_BYTES) if last > position else None
    with suppress(CorruptBatchError):  # The read reports it.
        if data and last + (header := unpack_header(data)).frame_bytes > bound.position:
            return _Bound(last, bound.end_offset, header.base_offset)
    return bound


def _fit(
    segment: Segment, data: bytes, position: int, bound: _Bound, *, first: FrameHeader, index: SegmentIndex
) -> tuple[int, int]:
    """Return how many bytes of `data` are whole batches within `bound`, and the offset that follows them."""
    at, next_offset = first.frame_bytes, first.next_offset
    known = index.offsets.floor_within(bound.position, bound.end_offset)
    if known.position > position + at:
        at, next_offset = known.position - position, known.offset
    while len(data) - at >= FRAME_HEADER_BYTES:
        header = _header(segment, data, at, position)
        if header.next_offset > bound.end_offset or at + header.frame_bytes > len(data):
            break
        at += header.frame_bytes
        next_offset = header.next_offset
    return at, next_offset


def _header(segment: Segment, data: bytes, at: int, position: int) -> FrameHeader:
    try:
        return unpack_header(data, at)
    except CorruptBatchError as error:
        raise corrupt(segment, position + at, error.message) from error


def _verify_frames(segment: Segment, position: int, data: bytes) -> None:
    view = memoryview(data)
    at = 0
    while at < len(data):
        header = _header(segment, data, at, position)
        end = at + header.frame_bytes
        try:
            verify_records(header, view[at + FRAME_HEADER_BYTES : end])
        except CorruptBatchError as error:
            raise corrupt(segment, position + at, error.message) from error
        at = end


def _base_offset(segment: Segment) -> int:
    return segment.base_offset
