"""Reads and writes a segment's index files, whose names also show whether the segment is fully flushed.

Once a rolled segment is completely on disk, it is *sealed* by renaming `.index.open` to `.index`. A power
failure can cut short an unsealed segment, but damage in a sealed one is corruption.
"""

# Data in later segments counts as flushed only once that rename is durable; see the `segments` module.

from __future__ import annotations

from pathlib import Path

from streamkeep_broker.log.segment.files import (
    CLEANED_SUFFIX,
    INDEX_SUFFIX,
    OPEN_INDEX_SUFFIX,
    TIME_INDEX_SUFFIX,
    Files,
    UnreadableFileError,
    offset_path,
    read_beside,
    write_unsynced,
)
from streamkeep_broker.log.segment.index_file import BrokenIndexError
from streamkeep_broker.log.segment.offset_index import OffsetIndex
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_index import SegmentEnd, SegmentIndex
from streamkeep_broker.log.segment.time_index import TimedFrame, TimeIndex
from streamkeep_common.seams import Disk, DiskFile


def write_indexes(files: Files, segment: Segment, unsynced: list[DiskFile]) -> None:
    """Write both index files of a segment, without marking it as flushed, and add them to `unsynced`.

    Raises OSError.
    """
    assert segment.index is not None
    segment.index.finish()
    contents = (
        (TIME_INDEX_SUFFIX, segment.index.times.encode(segment.size)),
        (OPEN_INDEX_SUFFIX, segment.index.offsets.encode(segment.size)),
    )
    for suffix, content in contents:
        path = offset_path(segment.path.parent, segment.base_offset, suffix)
        write_unsynced(files, path, content, unsynced)


def seal(disk: Disk, segment: Segment) -> None:
    """Mark a segment whose data and indexes are on disk as completely flushed, by renaming its offset index.

    The next directory sync makes the rename durable.
    """
    directory, base_offset = segment.path.parent, segment.base_offset
    disk.rename(
        offset_path(directory, base_offset, OPEN_INDEX_SUFFIX),
        offset_path(directory, base_offset, INDEX_SUFFIX),
    )


def is_sealed(disk: Disk, directory: Path, base_offset: int) -> bool:
    """Return whether the segment is sealed, which means that it was completely flushed."""
    return disk.exists(offset_path(directory, base_offset, INDEX_SUFFIX))


def read_index(disk: Disk, directory: Path, base_offset: int, segment_bytes: int) -> SegmentIndex | None:
    """Read the index files. Return None if one is missing, damaged or out of date."""
    for suffix in (INDEX_SUFFIX, OPEN_INDEX_SUFFIX):
        try:
            data = _read(disk, offset_path(directory, base_offset, suffix))
            offsets = OffsetIndex.decode(data, base_offset, segment_bytes)
            return SegmentIndex(offsets, _read_times(disk, directory, base_offset, segment_bytes))
        except (FileNotFoundError, BrokenIndexError):
            continue  # the index is rebuilt from the segment
    return None


def has_index(disk: Disk, segment: Segment) -> bool:
    """Return whether the segment has valid index files."""
    return read_index(disk, segment.path.parent, segment.base_offset, segment.size) is not None


def load_index(disk: Disk, segment: Segment, *, interval_bytes: int) -> tuple[SegmentIndex, SegmentEnd]:
    """Return the segment's index, together with its end offset and last leader epoch.

    The index is rebuilt from the segment if its files are missing or invalid. Blocking. Raises BadFrameError
    if the segment has an invalid batch.
    """
    is_swapping = segment.path.suffix == CLEANED_SUFFIX  # the index files may still be the old segment's
    index = None if is_swapping else read_index(disk, segment.path.parent, segment.base_offset, segment.size)
    index = index or SegmentIndex.empty(segment.base_offset)
    return index, index.catch_up(segment.file, segment.size, interval_bytes=interval_bytes)


def read_largest(disk: Disk, segment: Segment) -> TimedFrame | None:
    """Read the segment's greatest timestamp, and the offset of its batch, from the time index file.

    Returns None if that file is missing or invalid.
    """
    try:
        return _read_times(disk, segment.path.parent, segment.base_offset, segment.size).last
    except (FileNotFoundError, BrokenIndexError):
        return None


def _read_times(disk: Disk, directory: Path, base_offset: int, segment_bytes: int) -> TimeIndex:
    data = _read(disk, offset_path(directory, base_offset, TIME_INDEX_SUFFIX))
    return TimeIndex.decode(data, base_offset, segment_bytes)


def _read(disk: Disk, path: Path) -> bytes:
    try:
        return read_beside(disk, path)
    except UnreadableFileError as error:
        raise BrokenIndexError(str(error)) from error
