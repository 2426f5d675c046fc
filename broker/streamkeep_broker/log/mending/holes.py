"""Divides a damaged segment into intact parts and holes, and writes the file that replaces it. Blocking."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.compaction.cleaning import SYNC_BYTES, CleanedSegment
from streamkeep_broker.log.compaction.extent import NEVER
from streamkeep_broker.log.compaction.replacement import cleaned_path
from streamkeep_broker.log.compaction.segment_frames import SegmentFile
from streamkeep_broker.log.segment.files import (
    INDEX_SUFFIX,
    LOG_SUFFIX,
    TIME_INDEX_SUFFIX,
    UNREADABLE,
    offset_path,
)
from streamkeep_broker.log.segment.frame_walk import Frame
from streamkeep_broker.log.segment.segment_index import SegmentIndex
from streamkeep_broker.log.segment.segment_scan import SegmentScan
from streamkeep_common.errors import CorruptLogError
from streamkeep_common.limits import MAX_RECORDS_PER_BATCH
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.seams import Disk


class Intact(NamedTuple):
    """A byte range of a segment file that holds valid, consecutive batches."""

    position: int
    end_position: int


class Hole(NamedTuple):
    """The offsets from `offset` up to `end_offset`, for which a log has no valid batches."""

    offset: int
    end_offset: int
    begins_log: bool = False
    """Whether `offset` is the log start, which may lie inside a batch."""


def parts_of(
    disk: Disk, directory: Path, segment: SegmentFile, start_offset: int
) -> list[Intact | Hole] | None:
    """Return the parts that make up a segment, in order, or None if it is undamaged. Raises OSError.

    If there is a hole among the deleted records, below `start_offset`, then the first part covers them all.
    """
    parts = _scan(disk, directory, segment, 0)
    if parts is not None and has_hole_below(parts, start_offset):
        return _scan(disk, directory, segment, start_offset)
    return parts


def has_hole_below(parts: Sequence[Intact | Hole], offset: int) -> bool:
    return any(isinstance(part, Hole) and part.offset < offset for part in parts)


def _scan(disk: Disk, directory: Path, segment: SegmentFile, start_offset: int) -> list[Intact | Hole] | None:
    base_offset, end_offset, size = segment
    path = offset_path(directory, base_offset, LOG_SUFFIX)
    parts: list[Intact | Hole] = []
    offset = base_offset
    try:
        size = min(size, disk.file_size(path))
        with closing(disk.open(path)) as file:
            for item in SegmentScan(file, size=size, base_offset=base_offset).items():
                if isinstance(item, Frame) and start_offset < item.header.next_offset <= end_offset:
                    _add(parts, item, offset)
                    offset = item.header.next_offset
    except OSError as error:  # what cannot be read belongs to the last hole
        if not isinstance(error, FileNotFoundError) and error.errno not in UNREADABLE:
            raise
    if offset < end_offset:
        parts.append(Hole(offset, end_offset))
    return None if parts == ([Intact(0, size)] if size else []) else parts


def _add(parts: list[Intact | Hole], frame: Frame, expected_offset: int) -> None:
    if expected_offset < frame.header.base_offset:
        parts.append(Hole(expected_offset, frame.header.base_offset))
    last = parts[-1] if parts else None
    if isinstance(last, Intact) and last.end_position == frame.position:
        parts[-1] = Intact(last.position, frame.end)
    else:
        parts.append(Intact(frame.position, frame.end))


class MendedFile:
    """A segment's replacement, under the temporary name that compaction uses. Every method raises OSError.

    It has no effect on the log until it is swapped in, and recovery removes it after a crash.
    """

    def __init__(self, disk: Disk, directory: Path, base_offset: int) -> None:
        self._disk = disk
        self._directory = directory
        self.base_offset = base_offset
        self._path = cleaned_path(directory, base_offset, LOG_SUFFIX)

    def create(self) -> None:
        """Begin with an empty file, and without the indexes of an earlier attempt."""
        for suffix in (LOG_SUFFIX, INDEX_SUFFIX, TIME_INDEX_SUFFIX):
            self._disk.remove_file(cleaned_path(self._directory, self.base_offset, suffix))
        self._disk.open(self._path, create=True).close()

    def append(self, frames: bytes) -> None:
        with closing(self._disk.open(self._path)) as file:
            file.append([frames])
            file.sync()

    def append_empty(self, end_offset: int, leader_epoch: int) -> None:
        """Begin the file with batches that have no records, up to `end_offset`."""
        for offset in range(self.base_offset, end_offset, MAX_RECORDS_PER_BATCH):
            next_offset = min(offset + MAX_RECORDS_PER_BATCH, end_offset)
            self.append(compacted_frame(offset, next_offset, Stamp(leader_epoch, append_time_ms=0)))

    def copy(self, position: int, end_position: int) -> int:
        """Append the next piece of this range of the damaged file, and return the position after it."""
        size = min(end_position - position, SYNC_BYTES)
        with closing(self._disk.open(offset_path(self._directory, self.base_offset, LOG_SUFFIX))) as file:
            self.append(file.read(position, size))
        return position + size

    def finish(self, end_offset: int, *, interval_bytes: int, is_sealed: bool) -> CleanedSegment:
        """Verify the whole file and index it. Raises CorruptLogError unless it is whole up to `end_offset`.

        Only a segment that `is_sealed` gets index files, because their names would mark it as such.
        """
        index, extent, size = SegmentIndex.empty(self.base_offset), NEVER, self._disk.file_size(self._path)
        with closing(self._disk.open(self._path)) as file:
            scan = SegmentScan(file, size=size, base_offset=self.base_offset)
            for item in scan.items():
                if not isinstance(item, Frame):
                    raise CorruptLogError(f"{self._path}, byte {item.position}: {item.reason}")
                header, extent = item.header, extent.with_frame(item.header)
                timestamp_ms = header.largest_timestamp_ms
                index.note(
                    header.base_offset, item.position, header.frame_bytes, timestamp_ms, interval_bytes
                )
        if scan.offset != end_offset:
            raise CorruptLogError(f"{self._path} ends at offset {scan.offset}, not at {end_offset}")
        index.finish()
        if is_sealed:
            for suffix, each in ((TIME_INDEX_SUFFIX, index.times), (INDEX_SUFFIX, index.offsets)):
                path = cleaned_path(self._directory, self.base_offset, suffix)
                self._disk.write_file(path, each.encode(size))
        self._disk.sync_directory(self._directory)
        return CleanedSegment(
            base_offsets=[self.base_offset],
            end_offset=end_offset,
            size=size,
            mapped_end=0,
            copied_end=extent.compacted_end,
            dropped_end=extent.dropped_end,
            newly_dropped_end=extent.dropped_end,
            largest_timestamp_ms=index.largest.timestamp_ms,
            largest_timestamp_offset=index.largest.offset,
            removed_records=0,
            read_bytes=size,
            has_tombstones=extent != NEVER,
        )
