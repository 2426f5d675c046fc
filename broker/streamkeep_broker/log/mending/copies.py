"""Reads intact batches from the files of a log that may be damaged or quarantined. Blocking.

It changes nothing, and needs no recovery of that log.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.compaction.extent import Extent, read_extent
from streamkeep_broker.log.directories.partition_name import DAMAGED_SUFFIX, parse_set_aside_name
from streamkeep_broker.log.segment.files import (
    FULL_TRUNCATION_NAME,
    LEADER_EPOCHS_NAME,
    LOG_SUFFIX,
    REPLACE_NAME,
    UnreadableFileError,
    offset_of,
    offset_path,
    read_beside,
)
from streamkeep_broker.log.segment.frame_walk import Frame, Readable
from streamkeep_broker.log.segment.offset_index import FrameStart
from streamkeep_broker.log.segment.segment_files import read_index
from streamkeep_broker.log.segment.segment_scan import SegmentScan
from streamkeep_common.limits import MIB
from streamkeep_common.seams import Disk

PIECE_BYTES = MIB
"""A read ends with the batch that reaches this size."""
REMEMBERED_STARTS = 64


def quarantined_logs(disk: Disk, log_directories: Sequence[Path], key: tuple[bytes, int]) -> list[Path]:
    """Return the `.damaged` directories of a partition. Raises OSError."""
    return [
        directory / name
        for directory in log_directories
        for name in sorted(disk.list_directory(directory))
        if name.endswith(DAMAGED_SUFFIX) and (parsed := parse_set_aside_name(name)) and parsed.key == key
    ]


def quarantined_state(disk: Disk, directory: Path) -> tuple[Extent | None, bytes]:
    """Return how far a quarantined log was compacted, if that is known, and its file of leader epochs."""
    is_changing = any(disk.exists(directory / name) for name in (REPLACE_NAME, FULL_TRUNCATION_NAME))
    extent = None if is_changing else read_extent(disk, directory)
    try:
        return extent, read_beside(disk, directory / LEADER_EPOCHS_NAME)
    except (FileNotFoundError, UnreadableFileError):
        return extent, b""


class _Tail(NamedTuple):
    """The part of a file from byte `start` on."""

    file: Readable
    start: int

    def read(self, position: int, size: int) -> bytes:
        return self.file.read(self.start + position, size)


class CopyReader:
    """Reads batches by offset.

    A damaged segment has no usable index, so this remembers where its last reads began and ended.
    """

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._starts: dict[tuple[Path, tuple[int, ...], int], FrameStart] = {}

    def read(self, directory: Path, offset: int, end_offset: int) -> bytes:
        """Return verified, consecutive batches that begin below `end_offset`. Raises OSError.

        The first one contains `offset`. The result is empty if the directory has no such batch.
        """
        bases = (offset_of(name, LOG_SUFFIX) for name in self._disk.list_directory(directory))
        base_offset = max((base for base in bases if base is not None and base <= offset), default=None)
        if base_offset is None:
            return b""
        path = offset_path(directory, base_offset, LOG_SUFFIX)
        size, file_id = self._disk.file_size(path), self._disk.file_id(path)
        start = self._starts.get((path, file_id, offset))
        if start is None:
            index = read_index(self._disk, directory, base_offset, size)
            start = FrameStart(base_offset, 0) if index is None else index.offsets.floor(offset)
        with closing(self._disk.open(path)) as file:
            tail = _Tail(file, start.position)
            scan = SegmentScan(tail, size=size - start.position, base_offset=start.offset)
            frames = _run_of(scan, offset, end_offset)
            if not frames:
                self._starts.pop((path, file_id, offset), None)
                return b""
            first, last = frames[0], frames[-1]
            data = tail.read(first.position, last.end - first.position)
        if len(self._starts) >= REMEMBERED_STARTS:
            self._starts = {}
        next_offset = last.header.next_offset
        self._starts[path, file_id, offset] = FrameStart(
            first.header.base_offset, tail.start + first.position
        )
        self._starts[path, file_id, next_offset] = FrameStart(next_offset, tail.start + last.end)
        return data


def _run_of(scan: SegmentScan, offset: int, end_offset: int) -> list[Frame]:
    frames: list[Frame] = []
    for item in scan.items():
        if not isinstance(item, Frame):
            if frames:
                break
        elif not frames and item.header.base_offset > offset:
            break
        elif item.header.next_offset > offset:
            frames.append(item)
            if item.header.next_offset >= end_offset or item.end - frames[0].position >= PIECE_BYTES:
                break
    return frames
