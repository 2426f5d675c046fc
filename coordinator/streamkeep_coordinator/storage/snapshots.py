"""Snapshot files, which store the cluster metadata as of one log index.

A snapshot consists of checksummed chunks and an end marker. It is written to a temporary file, flushed and
renamed, so a file with its final name is complete. Only the latest snapshot is kept.

A snapshot received from another coordinator has a different suffix. Recovery uses such a file only if it was
installed, that is, if the log starts directly after it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from google.protobuf.message import DecodeError

from streamkeep_common.seams import Disk, DiskFile
from streamkeep_coordinator.storage.errors import CorruptFileError
from streamkeep_coordinator.storage.frame import (
    HEADER_BYTES,
    BadFrameError,
    Frame,
    FrameKind,
    pack_frame,
    read_frame,
    read_size,
)
from streamkeep_proto.v1.metadata_pb2 import MetadataSnapshot

_NAME = re.compile(r"snapshot-(\d{20})-(\d{20})\.(snap|received)")
_ASIDE = ".tmp"


@dataclass(frozen=True, slots=True)
class SnapshotId:
    """The index and term of the last log entry that a snapshot covers."""

    index: int
    term: int

    @property
    def file_name(self) -> str:
        return f"{self._stem}.snap"

    @property
    def received_name(self) -> str:
        """The file name for a snapshot received from another coordinator."""
        return f"{self._stem}.received"

    @property
    def _stem(self) -> str:
        return f"snapshot-{self.index:020d}-{self.term:020d}"


class SnapshotWriter:
    """Writes one snapshot to a temporary file. The snapshot takes effect when `finish` returns.

    If the writer is abandoned, the temporary file is removed at the next startup.
    """

    def __init__(self, disk: Disk, directory: Path, snapshot_id: SnapshotId) -> None:
        self._disk = disk
        self._directory = directory
        self._id = snapshot_id
        self._file = _ChunkFile(disk, directory / snapshot_id.file_name, snapshot_id)

    def add(self, chunk: bytes) -> None:
        """Append one chunk: a serialized MetadataSnapshot message that holds part of the image."""
        self._file.add(chunk)

    def finish(self) -> None:
        """Make the snapshot durable under its final name, and remove older ones."""
        self._file.finish()
        remove_older(self._disk, self._directory, self._id)


class ReceivedSnapshot:
    """The file of a snapshot that the Raft leader is sending. `Storage.install` puts it into effect."""

    def __init__(self, disk: Disk, directory: Path, snapshot_id: SnapshotId) -> None:
        self._file = _ChunkFile(disk, directory / snapshot_id.received_name, snapshot_id)
        self.id = snapshot_id

    def add(self, chunk: bytes) -> None:
        """Append a serialized MetadataSnapshot as it was received."""
        self._file.add(chunk)

    def finish(self) -> None:
        """Make the complete snapshot durable."""
        self._file.finish()

    def discard(self) -> None:
        """Delete the snapshot's file if it is unfinished.

        A finished file may be in use, so it is left for the next snapshot or startup to remove.
        """
        self._file.discard()


class _ChunkFile:
    """A snapshot file, which is written under a temporary name and renamed once it has its end marker."""

    def __init__(self, disk: Disk, path: Path, snapshot_id: SnapshotId) -> None:
        self._disk = disk
        self._id = snapshot_id
        self._file: DiskFile | None = None
        self._path = path
        self._aside = path.with_name(path.name + _ASIDE)

    def add(self, chunk: bytes) -> None:
        self._open().append([pack_frame(self._id.index, self._id.term, 0, chunk)])

    def finish(self) -> None:
        file = self._open()
        file.append([pack_frame(self._id.index, self._id.term, self._id.index)])
        file.sync()
        self._close()
        self._disk.rename(self._aside, self._path)
        self._disk.sync_directory(self._path.parent)

    def discard(self) -> None:
        self._close()
        self._disk.remove_file(self._aside)

    def _close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def _open(self) -> DiskFile:
        if self._file is None:
            self._disk.remove_file(self._aside)
            self._file = self._disk.open(self._aside, create=True)
        return self._file


def newest_snapshot(disk: Disk, directory: Path) -> SnapshotId | None:
    """Return the latest snapshot that this coordinator took itself, or None."""
    taken = (
        snapshot_id for snapshot_id, name in _snapshots(disk, directory) if name == snapshot_id.file_name
    )
    return max(taken, key=lambda snapshot_id: snapshot_id.index, default=None)


def remove_older(disk: Disk, directory: Path, snapshot_id: SnapshotId) -> None:
    """Remove the snapshots that are older than this one."""
    for older, name in _snapshots(disk, directory):
        if older.index < snapshot_id.index:
            disk.remove_file(directory / name)


def remove_others(disk: Disk, directory: Path, counts: Path | None) -> None:
    """Remove all snapshot files, even unfinished ones, except the file at the path `counts`, if given."""
    for name in disk.list_directory(directory):
        if name.startswith("snapshot-") and directory / name != counts:
            disk.remove_file(directory / name)


def read_snapshot(disk: Disk, path: Path, snapshot_id: SnapshotId) -> Iterator[MetadataSnapshot]:
    """Yield a snapshot's chunks. Raises CorruptFileError on damage, possibly after yielding all of them."""
    file = disk.open(path)
    try:
        position = 0
        while not (frame := _read(file, position, snapshot_id)).is_seal:
            yield _parse(path, position, frame)
            position += frame.end
        if position + frame.end != file.size():
            raise CorruptFileError(
                path, position + frame.end, "unexpected data after the end of the snapshot"
            )
    finally:
        file.close()


def _read(file: DiskFile, position: int, snapshot_id: SnapshotId) -> Frame:
    """Read and verify the frame at byte `position` of a snapshot file. Raises CorruptFileError."""
    try:
        size = read_size(file.read(position, HEADER_BYTES))
        # The frame is parsed from its own buffer, so its `position` field is 0.
        frame = read_frame(file.read(position, size), 0)
    except BadFrameError as error:
        raise CorruptFileError(file.path, position, str(error)) from None
    is_chunk = frame.kind is FrameKind.ENTRY and (frame.index, frame.term) == (
        snapshot_id.index,
        snapshot_id.term,
    )
    if not is_chunk:
        raise CorruptFileError(file.path, position, "the chunk belongs to another snapshot")
    return frame


def _parse(path: Path, position: int, frame: Frame) -> MetadataSnapshot:
    try:
        return MetadataSnapshot.FromString(frame.payload)
    except DecodeError:
        raise CorruptFileError(path, position, "the chunk cannot be parsed") from None


def _snapshots(disk: Disk, directory: Path) -> list[tuple[SnapshotId, str]]:
    """Return the id and file name of every complete snapshot."""
    matches = (_NAME.fullmatch(name) for name in disk.list_directory(directory))
    return [(SnapshotId(int(match[1]), int(match[2])), match[0]) for match in matches if match]
