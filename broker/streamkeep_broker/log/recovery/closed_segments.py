"""Checks that a log's closed segments join, by reading only the end of each. Blocking.

Recovery assumes that a segment which it does not scan ends where the next one begins. That is false if the
file was cut short or emptied, or if the next one was removed. Frames cover every offset, even after
compaction or a failover, so any gap above the log start offset is damage. Damage inside a segment is left to
the scrubber.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

from streamkeep_broker.log.segment.files import INDEX_SUFFIX, UNREADABLE
from streamkeep_broker.log.segment.frame_walk import BadFrameError, FrameWalk, find_last_header
from streamkeep_broker.log.segment.offset_index import read_last_position
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.seams import Disk, DiskFile


def find_hole(disk: Disk, segments: Sequence[Segment], log_start_offset: int) -> str:
    """Describe the first closed segment that does not end where the next begins, or return "" if all do.

    Raises OSError.
    """
    for segment in segments[:-1]:
        if segment.next_offset <= log_start_offset:
            continue  # a crash may have brought back only some of the deleted segments
        try:
            _check_end(disk, segment)
        except BadFrameError as error:
            return f"{segment.path}, {error}"
        except UnsupportedFeatureError:
            continue  # a later release wrote it, which is no damage, and which its readers are told
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            return f"{segment.path} cannot be read: {error}"
    return ""


def _check_end(disk: Disk, segment: Segment) -> None:
    """Raise BadFrameError unless the file ends with a whole batch, just before the next segment's offset."""
    file = disk.open(segment.path)  # not through the cache, which would keep every segment open
    try:
        last = find_last_header(file, segment.size)
        if last is None or last.next_offset != segment.next_offset:
            _check_by_walking(disk, segment, file)
    finally:
        file.close()


def _check_by_walking(disk: Disk, segment: Segment, file: DiskFile) -> None:
    """Find the last batch by following headers, because it is large, or the segment is damaged."""
    if position := _last_indexed_position(disk, segment.path):
        with suppress(BadFrameError):  # the index may be what is wrong, so only the whole walk decides
            if _end_offset(segment, file, position) == segment.next_offset:
                return
    end_offset = _end_offset(segment, file, 0)
    if end_offset != segment.next_offset:
        reason = f"expected offset {end_offset}, but the next segment starts at {segment.next_offset}"
        raise BadFrameError(segment.size, reason)


def _end_offset(segment: Segment, file: DiskFile, position: int) -> int:
    end_offset = segment.base_offset
    for frame in FrameWalk(file, end=segment.size).frames(position):
        end_offset = frame.header.next_offset
    return end_offset


def _last_indexed_position(disk: Disk, segment_path: Path) -> int:
    """Return where the last indexed batch begins, or 0 if the index is lost."""
    try:
        with closing(disk.open(segment_path.with_suffix(INDEX_SUFFIX))) as index:
            return read_last_position(index.read, index.size())
    except OSError as error:
        if not isinstance(error, FileNotFoundError) and error.errno not in UNREADABLE:
            raise
        return 0
