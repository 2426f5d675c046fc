"""Recovers a log's leader epochs and producer state, from their files or from the log's batches."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from pathlib import Path

from streamkeep_broker.log.compaction.extent import NEVER, Extent, read_own_extent
from streamkeep_broker.log.leader_epochs import BrokenEpochsError, LeaderEpochs
from streamkeep_broker.log.producers.aborted_index import AbortedIndex
from streamkeep_broker.log.producers.producer_snapshot import (
    BrokenSnapshotError,
    decode_snapshot,
    encode_snapshot,
)
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.log.segment.files import (
    LEADER_EPOCHS_NAME,
    MAX_OFFSET,
    SNAPSHOT_SUFFIX,
    Files,
    UnreadableFileError,
    offset_path,
    read_beside,
)
from streamkeep_broker.log.segment.segment_index import SegmentEnd
from streamkeep_common.records.frame import FrameHeader
from streamkeep_common.seams import Disk


class SnapshotChain:
    """Loads a producer snapshot together with the aborted transactions that earlier snapshots hold."""

    def __init__(self, disk: Disk, directory: Path) -> None:
        self._disk = disk
        self._directory = directory
        self._broken_at = MAX_OFFSET
        """The offset of an unusable producer snapshot.

        All later snapshots depend on it, and so are unusable too.
        """

    def load(self, offset: int, bases: Sequence[int]) -> ProducerStates:
        """Load the complete producer state as of `offset`. `bases` are the base offsets of the segments.

        Raises FileNotFoundError, UnreadableFileError or BrokenSnapshotError if a required snapshot is
        unusable. The caller must then rebuild the state from an earlier snapshot and the log.
        """
        states = self._read(offset)
        transactions = states.transactions
        if not transactions.open and not transactions.aborted.forgotten_end:
            return states
        compacted = read_own_extent(self._disk, self._directory) or Extent(0, MAX_OFFSET, MAX_OFFSET)
        if transactions.open and offset < compacted.dropped_end:
            if offset > bases[0]:
                raise BrokenSnapshotError(
                    "the producer snapshot may be outdated: compaction may have dropped the markers of "
                    "transactions that it lists as open"
                )
            transactions.open.clear()  # their next batch in the log, if there is one, opens them again
        parts = [transactions.aborted]
        while parts[-1].forgotten_end > max(bases[0], compacted.cleaned_end):
            parts.append(self._aborted_up_to(parts[-1].forgotten_end, bases))
        transactions.aborted = AbortedIndex(entry for part in reversed(parts) for entry in part.since(0))
        return states

    def _aborted_up_to(self, end_offset: int, bases: Sequence[int]) -> AbortedIndex:
        """Load the transactions that were aborted below `end_offset` from an earlier producer snapshot.

        `bases` are the segments' base offsets. Raises BrokenSnapshotError if the snapshot is missing or
        damaged.
        """
        offset = bases[min(bisect_left(bases, end_offset), len(bases) - 1)]
        if offset < self._broken_at:
            try:
                aborted = self._read(offset).transactions.aborted
            except (FileNotFoundError, BrokenSnapshotError, UnreadableFileError):
                aborted = AbortedIndex()
            if aborted.last_marker_before(offset) == end_offset - 1:
                return aborted
            self._broken_at = offset
        raise BrokenSnapshotError(
            f"the producer snapshot depends on the snapshot of offset {self._broken_at}, which is lost"
        )

    def _read(self, offset: int) -> ProducerStates:
        path = offset_path(self._directory, offset, SNAPSHOT_SUFFIX)
        return decode_snapshot(read_beside(self._disk, path), offset)


class RecoveredStates:
    """The leader epochs and producer state of a log that is being recovered.

    Both are first loaded from their files, if possible. The batches that recovery scans are then applied to
    them in offset order.
    """

    def __init__(self, disk: Disk, directory: Path, notes: list[str]) -> None:
        self._disk = disk
        self._directory = directory
        self._notes = notes
        self._snapshots = SnapshotChain(disk, directory)
        self._producers_offset = 0
        self._epochs_file_is_whole = True
        self.compacted = NEVER
        self.epochs = LeaderEpochs()
        self.producers = ProducerStates()

    def read_epochs(self) -> bool:
        """Load the leader epoch file. Return False if it is unusable, so that the epochs must be rebuilt."""
        path = self._directory / LEADER_EPOCHS_NAME
        self.epochs = LeaderEpochs()
        try:
            data = read_beside(self._disk, path)
            self.epochs = LeaderEpochs.decode(data)
        except FileNotFoundError:
            return False
        except (BrokenEpochsError, UnreadableFileError) as error:
            self._epochs_file_is_whole = False
            self._notes.append(f"{path}: {error}; rebuilt from the log")
            return False
        self._epochs_file_is_whole = data[-1:] in (b"", b"\n")
        return bool(self.epochs.starts)

    def knows_epoch_of(self, end: SegmentEnd) -> bool:
        """Return whether the leader epoch file has the right epoch for the last record of a segment.

        This detects a file that has lost its last lines. Such a file still parses, but would make consumers
        believe that the records they read were truncated.
        """
        offset, starts = end.next_offset - 1, self.epochs.starts
        if not end.leader_epoch or (starts and offset < starts[0].start_offset):
            return True
        return self.epochs.at(offset) == end.leader_epoch

    def end_at(self, log_end_offset: int) -> None:
        """Drop any epochs that start after the log end offset."""
        known = len(self.epochs.starts)
        self.epochs.forget_after(log_end_offset)
        if len(self.epochs.starts) != known:
            self._epochs_file_is_whole = False

    def save_epochs(self, files: Files) -> None:
        """Sync the leader epoch file, rewriting it if it is damaged or lacks epochs that recovery found.

        Recovery must do this before it finishes. The next recovery will skip the batches that this one
        scanned, and so can learn their epochs only from the file.
        """
        path = self._directory / LEADER_EPOCHS_NAME
        if self.epochs.unsaved() or not self._epochs_file_is_whole:
            self._disk.write_file(path, self.epochs.encode())
            self.epochs.saved()
        elif self.epochs.starts:
            file = files.open(path)
            file.sync()
            file.close()

    def read_snapshot(self, offset: int, bases: Sequence[int]) -> bool:
        """Load the producer snapshot of `offset`, given the segments' base offsets.

        Return False, leaving the producer state empty, if there is no valid snapshot.
        """
        path = offset_path(self._directory, offset, SNAPSHOT_SUFFIX)
        self.producers = ProducerStates()
        self._producers_offset = offset
        try:
            self.producers = self._snapshots.load(offset, bases)
        except FileNotFoundError:
            return False
        except (BrokenSnapshotError, UnreadableFileError) as error:
            self._notes.append(f"{path}: {error}; rebuilt from the log")
            return False
        return True

    def keep_snapshot(self, offset: int, *, segment_base: int) -> None:
        """Write a producer snapshot for the segment boundary at `offset`, unless a valid one exists.

        `segment_base` is the base offset of the segment that ends there. Once retention has removed the
        records below `offset`, the producer state cannot be rebuilt without this snapshot.
        """
        path = offset_path(self._directory, offset, SNAPSHOT_SUFFIX)
        try:
            decode_snapshot(read_beside(self._disk, path), offset)
        except (FileNotFoundError, BrokenSnapshotError, UnreadableFileError):
            self._disk.write_file(path, encode_snapshot(self.producers, offset, segment_base=segment_base))

    def apply_frame(self, header: FrameHeader) -> None:
        """Update the leader epochs, producer state and compaction offsets from the next batch's header."""
        self.compacted = self.compacted.with_frame(header)
        self.epochs.note_record(header.leader_epoch, header.base_offset)
        if header.base_offset >= self._producers_offset:
            self.producers.apply_frame(header)
