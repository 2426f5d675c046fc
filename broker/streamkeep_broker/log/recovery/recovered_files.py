"""File operations on a log that is being recovered: listing, creating, syncing and removing its files.

`log_scan` examines the batches in them. Blocking; raises OSError.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from streamkeep_broker.log.producers.producer_snapshot import BrokenSnapshotError, decode_snapshot
from streamkeep_broker.log.segment.files import (
    DOUBTED_NAME,
    INCOMPLETE_NAME,
    LOG_SUFFIX,
    OPEN_INDEX_SUFFIX,
    SEGMENT_SUFFIXES,
    SNAPSHOT_SUFFIX,
    START_SUFFIX,
    UNREADABLE,
    Files,
    UnreadableFileError,
    leftover_names,
    offset_of,
    offset_path,
    read_beside,
)
from streamkeep_broker.log.segment.frame_walk import BadFrameError
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_files import is_sealed, load_index, seal, write_indexes
from streamkeep_broker.log.segment.segment_index import SegmentEnd
from streamkeep_common.seams import Disk, DiskFile


class RecoveredFiles:
    """The files of one log that is being recovered. The directory is listed once, on construction."""

    def __init__(self, disk: Disk, files: Files, directory: Path) -> None:
        self._disk = disk
        self._files = files
        self._names = disk.list_directory(directory)
        self.directory = directory
        self.bases = self._offsets_of(LOG_SUFFIX)
        """The base offsets of the remaining segments, in ascending order."""
        self.names_changed = False
        """Whether a file was removed or renamed, so that the directory must be synced."""
        self.is_doubted = DOUBTED_NAME in self._names
        """Whether a marker says that what recovery has truncated may have been acknowledged."""

    @property
    def is_incomplete(self) -> bool:
        """Whether a marker says that the journal could not restore the end of the log."""
        return INCOMPLETE_NAME in self._names

    def promised_starts(self) -> list[int]:
        """Return the log start offsets that are recorded in the names of empty `.start` files.

        Retention creates such a file when the disk is too full to write the new start offset to the
        checkpoint.
        """
        return self._offsets_of(START_SUFFIX)

    def number_of(self, offset: int) -> int:
        """Return the index in `bases` of the last segment that starts at or below `offset`, or 0 if none
        does.
        """
        return max((number for number, base in enumerate(self.bases) if base <= offset), default=0)

    def path_of(self, base_offset: int) -> Path:
        """Return the path of the segment's `.log` file."""
        return offset_path(self.directory, base_offset, LOG_SUFFIX)

    def unread_segment(self, number: int) -> Segment:
        """Return the log's segment at index `number`, without reading its file."""
        # The segment is assumed to end where the next one begins.
        base_offset = self.bases[number]
        path = self.path_of(base_offset)
        next_offset = self.bases[number + 1] if number + 1 < len(self.bases) else base_offset
        size = self._disk.file_size(path)
        return Segment(base_offset, self._files.open(path), size=size, next_offset=next_offset, index=None)

    def end_before(self, number: int, *, interval_bytes: int) -> SegmentEnd | None:
        """Return the end offset and last leader epoch of the records before the segment at index `number`.

        Returns None if the segment that holds the last of those records is unreadable.
        """
        for before in reversed(range(number)):
            try:
                _, end = load_index(self._disk, self.unread_segment(before), interval_bytes=interval_bytes)
            except BadFrameError:
                return None
            except OSError as error:
                if error.errno not in UNREADABLE:
                    raise
                return None
            if end.leader_epoch:
                return end
        return SegmentEnd(0, 0)

    def create_segment(self, base_offset: int) -> Segment:
        """Create an empty segment, without syncing the directory."""
        path = self.path_of(base_offset)
        self._disk.open(path, create=True).close()
        return Segment.empty(base_offset, self._files.open(path))

    def remove_segment(self, base_offset: int) -> None:
        """Remove the segment's `.log` file and all its auxiliary files."""
        for suffix in SEGMENT_SUFFIXES:
            self._disk.remove_file(offset_path(self.directory, base_offset, suffix))
        self.names_changed = True

    def remove_before(self, log_start_offset: int) -> None:
        """Remove segments below the log start offset, which a crash may have brought back.

        They are kept if the first remaining segment has no valid producer snapshot, because producer state
        must then be rebuilt from them.
        """
        number = self.number_of(log_start_offset)
        if number and self._has_snapshot(self.bases[number]):
            self._sync_snapshot(self.bases[number])  # a killed process may not have synced it
            for _ in range(number):
                self.remove_segment(self.bases.pop(0))

    def _has_snapshot(self, offset: int) -> bool:
        try:
            decode_snapshot(
                read_beside(self._disk, offset_path(self.directory, offset, SNAPSHOT_SUFFIX)), offset
            )
        except (FileNotFoundError, BrokenSnapshotError, UnreadableFileError):
            return False
        return True

    def _sync_snapshot(self, offset: int) -> None:
        path = offset_path(self.directory, offset, SNAPSHOT_SUFFIX)
        if self._disk.exists(path):
            file = self._files.open(path)
            file.sync()
            file.close()

    def remove_leftovers(self, segments: Sequence[Segment], log_end_offset: int) -> None:
        """Remove orphaned indexes, obsolete producer snapshots and unfinished temporary files."""
        bases = [segment.base_offset for segment in segments]
        for name in leftover_names(self._names, bases, log_end_offset):
            self._disk.remove_file(self.directory / name)
            self.names_changed = True

    def is_sealed(self, base_offset: int) -> bool:
        """Return whether the segment is sealed, which means that it was completely flushed."""
        return is_sealed(self._disk, self.directory, base_offset)

    def is_being_sealed(self, base_offset: int) -> bool:
        """Return whether the segment's offset index still has the name that a roll gives it."""
        return self._disk.exists(offset_path(self.directory, base_offset, OPEN_INDEX_SUFFIX))

    def mark_doubted(self) -> None:
        """Create the marker durably, because the truncation that follows removes the reason for doubt."""
        self._disk.open(self.directory / DOUBTED_NAME, create=True).close()
        self.sync_names()
        self.is_doubted = True

    def seal(self, segment: Segment) -> None:
        """Sync the segment and mark it as completely flushed (sealed), unless it already is."""
        if self.is_sealed(segment.base_offset):
            return
        segment.file.sync()
        self._sync_snapshot(segment.next_offset)
        indexes: list[DiskFile] = []
        write_indexes(self._files, segment, indexes)
        for file in indexes:
            file.sync()
            file.close()
        seal(self._disk, segment)
        self.names_changed = True

    def sync_names(self) -> None:
        """Sync the log's directory, so that created, renamed and removed files survive a power failure."""
        self._disk.sync_directory(self.directory)

    def _offsets_of(self, suffix: str) -> list[int]:
        offsets = [offset_of(name, suffix) for name in self._names if name.endswith(suffix)]
        return sorted(offset for offset in offsets if offset is not None)
