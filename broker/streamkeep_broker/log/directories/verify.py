"""Reads log files directly and reports their problems, for `streamctl log verify` and `dump`.

It changes nothing and needs no broker. If a broker is writing at the same time, the last segment may appear
to have a torn tail. Records that are only in the log directory's journal are read from there.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from streamkeep_broker.log.directories.journal_view import JournalView, ReplayedSegment
from streamkeep_broker.log.leader_epochs import BrokenEpochsError, LeaderEpochs
from streamkeep_broker.log.producers.producer_snapshot import BrokenSnapshotError, decode_snapshot
from streamkeep_broker.log.segment.files import (
    INDEX_SUFFIX,
    LEADER_EPOCHS_NAME,
    LOG_SUFFIX,
    SNAPSHOT_SUFFIX,
    TIME_INDEX_SUFFIX,
    offset_of,
    offset_path,
)
from streamkeep_broker.log.segment.index_file import BrokenIndexError
from streamkeep_broker.log.segment.offset_index import OffsetIndex
from streamkeep_broker.log.segment.segment_scan import Damage, SegmentScan
from streamkeep_broker.log.segment.time_index import TimeIndex
from streamkeep_common.seams import Disk
from streamkeep_proto.v1.records_pb2 import RecordBatch


class Finding(NamedTuple):
    """A problem in a file. `offset` is the first unreadable offset, or None if no record is affected."""

    path: Path
    position: int
    offset: int | None
    problem: str

    def __str__(self) -> str:
        offset = "" if self.offset is None else f", offset {self.offset}"
        return f"{self.path}, byte {self.position}{offset}: {self.problem}"


class StoredBatch(NamedTuple):
    """A valid batch and its byte position in the segment file."""

    position: int
    batch: RecordBatch


def read_segment(
    disk: Disk, path: Path, journals: JournalView | None = None
) -> Iterator[StoredBatch | Finding]:
    """Yield the batches of a segment file in order, with a Finding for each damaged part.

    Blocking. Raises OSError, or ValueError if the file is not named like a segment.
    """
    base_offset = offset_of(path.name, LOG_SUFFIX)
    if base_offset is None:
        raise ValueError(f"{path} is not a segment: its name is not 20 digits and {LOG_SUFFIX}")
    runs = (journals or JournalView(disk)).runs(path.parent, base_offset)
    file = disk.open(path)
    try:
        replayed = ReplayedSegment(file, runs)
        scan = SegmentScan(replayed, size=replayed.size, base_offset=base_offset)
        for item in scan.items():
            if isinstance(item, Damage):
                yield Finding(path, item.position, item.offset, item.reason)
            else:
                yield StoredBatch(item.position, scan.batch(item))
    finally:
        file.close()


def inspect_segment(
    disk: Disk, path: Path, journals: JournalView | None = None
) -> Iterator[StoredBatch | Finding]:
    """Like `read_segment`, but a log's last segment ends with a Finding if records may be missing there."""
    journals = journals or JournalView(disk)
    end_offset = offset_of(path.name, LOG_SUFFIX)
    for item in read_segment(disk, path, journals):
        if isinstance(item, StoredBatch):
            end_offset = item.batch.base_offset + item.batch.last_offset_delta + 1
        yield item
    if problem := journals.problem(path.parent):
        names = disk.list_directory(path.parent)
        if path.name == max(name for name in names if offset_of(name, LOG_SUFFIX) is not None):
            yield Finding(path, disk.file_size(path), end_offset, problem)


def verify_path(disk: Disk, path: Path, journals: JournalView | None = None) -> Iterator[Finding]:
    """Yield the problems in a segment, a partition directory or any directory above it.

    Blocking. Raises OSError, or ValueError for a file that is not a segment.
    """
    journals = journals or JournalView(disk)
    try:
        names = disk.list_directory(path)
    except NotADirectoryError:
        for item in inspect_segment(disk, path, journals):
            if isinstance(item, Finding):
                yield item
        return
    if any(offset_of(name, LOG_SUFFIX) is not None for name in names):
        yield from _verify_partition(disk, path, names, journals)
        return
    for name in names:
        if name == "lost+found":  # only root may read it
            continue
        try:
            disk.list_directory(path / name)
        except NotADirectoryError:
            continue
        yield from verify_path(disk, path / name, journals)


def _verify_partition(
    disk: Disk, directory: Path, names: list[str], journals: JournalView
) -> Iterator[Finding]:
    expected: int | None = None
    epochs = LeaderEpochs()
    last = max(name for name in names if offset_of(name, LOG_SUFFIX) is not None)
    for name in names:
        if (base_offset := offset_of(name, LOG_SUFFIX)) is None:
            continue
        if expected is not None and expected != base_offset:
            problem = f"the previous segment ends at offset {expected - 1}"
            yield Finding(directory / name, 0, expected, problem)
        expected = base_offset
        for item in read_segment(disk, directory / name, journals):
            if isinstance(item, Finding):
                yield item
            else:
                expected = item.batch.base_offset + item.batch.last_offset_delta + 1
                if name != last:  # the epoch file may lag the active segment until the next flush
                    epochs.note_record(item.batch.leader_epoch, item.batch.base_offset)
    if problem := journals.problem(directory):
        yield Finding(directory / last, disk.file_size(directory / last), expected, problem)
    for name in names:
        problem = _problem_beside(disk, directory, name, epochs)
        if problem:
            yield Finding(directory / name, 0, None, f"{problem}; the broker rebuilds it from the log")


def _problem_beside(disk: Disk, directory: Path, name: str, epochs: LeaderEpochs) -> str:
    """Check one of the index, snapshot or leader epoch files that are stored beside a log's segments.

    Returns the problem, or an empty string if the file is valid. `epochs` are the leader epochs found in the
    log's batches, all of which the leader epoch file must list.
    """
    path = directory / name
    try:
        if (offset := offset_of(name, SNAPSHOT_SUFFIX)) is not None:
            decode_snapshot(disk.read_file(path), offset)
        elif name == LEADER_EPOCHS_NAME:
            known = LeaderEpochs.decode(disk.read_file(path))
            missing = [start for start in epochs.starts if known.at(start.start_offset) != start.epoch]
            if missing:
                return (
                    f"leader epoch {missing[0].epoch}, from offset {missing[0].start_offset} on, is missing"
                )
        elif (base_offset := offset_of(name, INDEX_SUFFIX)) is not None:
            _check_indexes(disk, directory, base_offset)
    except FileNotFoundError as error:
        return f"{error.filename} is missing"
    except (BrokenSnapshotError, BrokenEpochsError, BrokenIndexError) as error:
        return str(error)
    return ""


def _check_indexes(disk: Disk, directory: Path, base_offset: int) -> None:
    """Raise BrokenIndexError if an index file of this completely flushed segment is invalid."""
    segment_bytes = disk.file_size(offset_path(directory, base_offset, LOG_SUFFIX))
    offsets = disk.read_file(offset_path(directory, base_offset, INDEX_SUFFIX))
    OffsetIndex.decode(offsets, base_offset, segment_bytes)
    times = disk.read_file(offset_path(directory, base_offset, TIME_INDEX_SUFFIX))
    TimeIndex.decode(times, base_offset, segment_bytes)
