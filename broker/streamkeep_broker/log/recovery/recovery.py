"""Opens a partition's log: from its saved state after a clean shutdown, or by scanning it after a crash.

An incomplete write at the end of the log is truncated. Any other damage is reported with its file and byte
position, and is never truncated (see `log_scan`). Such a log serves its intact parts and rejects appends.
Recovery runs on a worker thread before the log is used.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from streamkeep_broker.log.compaction.extent import NEVER, Extent, recover_extent
from streamkeep_broker.log.compaction.replacement import finish_replacement
from streamkeep_broker.log.cut_epoch import read_cut_epoch
from streamkeep_broker.log.full_truncation import finish_full_truncation
from streamkeep_broker.log.leader_epochs import LeaderEpochs
from streamkeep_broker.log.producers.producer_states import ProducerStates
from streamkeep_broker.log.recovery.checkpoints import Checkpoint, read_checkpoints
from streamkeep_broker.log.recovery.log_scan import Findings, LogScan
from streamkeep_broker.log.recovery.recovered_files import RecoveredFiles
from streamkeep_broker.log.recovery.recovered_states import RecoveredStates
from streamkeep_broker.log.sealed_text import BrokenSealError
from streamkeep_broker.log.segment.files import INCOMPLETE_NAME, UNREADABLE, Files
from streamkeep_broker.log.segment.frame_walk import BadFrameError
from streamkeep_broker.log.segment.segment import Defect, Segment
from streamkeep_broker.log.segment.segment_files import has_index, load_index
from streamkeep_broker.log.segment.segment_index import SegmentEnd
from streamkeep_common.seams import Disk, DiskFile
from streamkeep_common.settings import TopicSettings


@dataclass(slots=True)
class RecoveredLog:
    """The result of log recovery, from which a `PartitionLog` is created."""

    path: Path
    segments: list[Segment]
    """Sorted by base offset and never empty. The last one is the active segment."""
    leader_epochs: LeaderEpochs
    producers: ProducerStates
    log_start_offset: int
    high_watermark: int
    flushed_end_offset: int
    names_unsynced: bool
    """Whether the directory's entries may not be durable yet."""
    closed_offset: int = -1
    """The log end offset at which a clean shutdown saved the indexes and producer state, or -1 if none did.
    """
    compacted: Extent = NEVER
    cut_epoch: int | None = None
    """For a mirror topic, the leader epoch of the last truncation that the cluster metadata required.

    It is 0 if there has been none, and None if the topic was never a mirror.
    """
    was_torn: bool = False
    """Whether an incomplete write was truncated."""
    is_doubted: bool = False
    """Whether what this or an earlier recovery truncated may have been acknowledged."""
    defects: list[Defect] = field(default_factory=list)
    hole: str = ""
    """What `closed_segments` has found. It is asked only when the broker starts."""
    notes: list[str] = field(default_factory=list)
    """Messages for the server's log about the problems found and the repairs made."""


def recover_log(
    disk: Disk,
    files: Files,
    path: Path,
    *,
    checkpoint: Checkpoint,
    clean: bool,
    settings: TopicSettings,
    journaled_end: int = 0,
) -> RecoveredLog:
    """Open the log in the directory `path`. An empty directory is a new log. Blocking. Raises OSError.

    `clean` means that the last shutdown was clean, so the saved state is loaded instead of scanning.
    `journaled_end` is the end of the records that the directory's journal held, which must have been
    replayed.
    """
    finish_full_truncation(disk, path)
    finish_replacement(disk, path)
    opened = _Opened(files)
    kept: list[DiskFile] = []
    try:
        floor = max(checkpoint.durable_floor, journaled_end)
        recovery = _Recovery(disk, opened, path, checkpoint, settings, floor=floor)
        if recovery.is_of_new_log:
            recovery.truncate_fully(checkpoint.log_start_offset)
        elif not (clean and recovery.load()):
            recovery.scan()
        recovered = recovery.finish()
        kept = [segment.file for segment in recovered.segments]
    finally:
        opened.close_all_but(kept)
    return recovered


class _Opened:
    """Tracks opened files so that a failed recovery can close them all.

    Otherwise every retry would leak descriptors, and deleted files would keep using space.
    """

    def __init__(self, files: Files) -> None:
        self._files = files
        self._opened: list[DiskFile] = []

    def open(self, path: Path, *, create: bool = False) -> DiskFile:
        file = self._files.open(path, create=create)
        self._opened.append(file)
        return file

    def close_all_but(self, kept: Sequence[DiskFile]) -> None:
        for file in set(self._opened).difference(kept):
            file.close()


class _Recovery:
    def __init__(
        self,
        disk: Disk,
        files: Files,
        path: Path,
        checkpoint: Checkpoint,
        settings: TopicSettings,
        *,
        floor: int,
    ) -> None:
        self._disk = disk
        self._open_files = files
        self._path = path
        self._checkpoint = checkpoint
        self._interval_bytes = settings.index_interval_bytes
        self._floor = floor
        self._findings = Findings()
        self._files = RecoveredFiles(disk, files, path)
        self._states = RecoveredStates(disk, path, self._findings.notes)
        self._names_unsynced = False
        self._is_scanned = False
        self._segments: list[Segment] = []
        self._flushed_end = 0
        self._closed_offset = -1
        self._files.remove_before(checkpoint.log_start_offset)

    # --- the first step: create, load or scan the log ---

    @property
    def is_of_new_log(self) -> bool:
        """Whether the directory has no segments."""
        return not self._files.bases

    def truncate_fully(self, base_offset: int) -> None:
        """Start the log with one empty segment at `base_offset`."""
        self._segments = [self._files.create_segment(base_offset)]
        self._flushed_end = base_offset
        self._names_unsynced = True
        self._states.read_epochs()
        self._states.read_snapshot(base_offset, [base_offset])

    def load(self) -> bool:
        """Load the last segment's index, the epochs and the producers that a clean shutdown saved.

        Return False if any of them is missing or invalid.
        """
        self._segments = [self._files.unread_segment(number) for number in range(len(self._files.bases))]
        last = self._segments[-1]
        try:
            last.index, last_end = load_index(self._disk, last, interval_bytes=self._interval_bytes)
        except BadFrameError:
            return False
        except OSError as error:
            if error.errno not in UNREADABLE:
                raise
            return False
        end = last.next_offset = self._flushed_end = last_end.next_offset
        self._names_unsynced = not last.size  # A shutdown does not flush a new log that is still empty.
        has_epochs = self._states.read_epochs() and self._epochs_reach(last_end)
        if end == 0:
            return self._floor == 0
        if not (end >= self._floor and has_epochs and self._states.read_snapshot(end, self._files.bases)):
            return False
        if not len(last.index.offsets) or has_index(self._disk, last):
            self._closed_offset = end
        return True

    def _epochs_reach(self, last_end: SegmentEnd) -> bool:
        """Return whether the leader epoch file includes the epoch of the log's last record."""
        number, interval_bytes = len(self._segments) - 1, self._interval_bytes
        has_frames = last_end.leader_epoch > 0
        end = last_end if has_frames else self._files.end_before(number, interval_bytes=interval_bytes)
        return end is not None and self._states.knows_epoch_of(end)

    def scan(self) -> None:
        """Rebuild the log's state from its batches, after a crash or if the saved state is unusable."""
        scan = LogScan(
            self._files,
            self._states,
            self._findings,
            floor=self._floor,
            interval_bytes=self._interval_bytes,
        )
        scan.run(self._checkpoint.recovery_point)
        self._segments, self._flushed_end = scan.segments, scan.flushed_end_offset
        self._is_scanned = True

    # --- the final checks, which follow each of those ---

    def finish(self) -> RecoveredLog:
        log_start_offset = self._find_log_start()
        if log_start_offset > self._log_end and not self._findings.defects:
            self._wipe(log_start_offset)
        self._check_nothing_lost()
        log_end_offset = self._log_end
        log_start_offset = min(log_start_offset, log_end_offset)
        self._states.end_at(log_end_offset)
        self._states.epochs.forget_before(log_start_offset)
        if not self._findings.defects:
            self._files.remove_leftovers(self._segments, log_end_offset)
        self._make_durable()
        compacted = recover_extent(
            self._disk, self._path, self._segments, scanned=self._states.compacted, notes=self._findings.notes
        )
        # The checkpoint may predate a compaction pass. Consumers that stopped at its high watermark would
        # miss the latest values of some keys. A mirror may hold compacted batches that it never committed.
        cut_epoch = read_cut_epoch(self._disk, self._path)
        compacted_end = compacted.compacted_end if cut_epoch is None else compacted.cleaned_end
        committed_end = max(self._checkpoint.high_watermark, compacted_end)
        return RecoveredLog(
            path=self._path,
            segments=self._segments,
            leader_epochs=self._states.epochs,
            producers=self._states.producers,
            log_start_offset=log_start_offset,
            high_watermark=max(min(committed_end, log_end_offset), log_start_offset),
            flushed_end_offset=max(min(self._flushed_end, log_end_offset), log_start_offset),
            names_unsynced=self._names_unsynced,
            closed_offset=self._closed_offset,
            compacted=compacted,
            cut_epoch=cut_epoch,
            was_torn=self._findings.was_torn,
            is_doubted=self._files.is_doubted,
            defects=self._findings.defects,
            notes=self._findings.notes,
        )

    @property
    def _log_end(self) -> int:
        return self._segments[-1].next_offset

    def _find_log_start(self) -> int:
        """Return the log start offset, and report corruption if flushed segments are missing at the start.

        Without that report, the loss would look like a deliberate deletion. If this replica became leader,
        the other replicas would then delete those records too.
        """
        known = max([self._checkpoint.log_start_offset, *self._files.promised_starts()])
        first = self._segments[0]
        if first.base_offset > known >= self._checkpoint.durable_floor:
            # After a full truncation, only the files know the new start, whatever the journal's floor.
            known = self._first_written_offset(known)
        if first.base_offset <= known:
            return max(self._checkpoint.log_start_offset, first.base_offset)
        reason = "the segments before this one are missing"
        self._findings.add_defect(Defect(first.path, 0, 0, known, reason))
        return known

    def _first_written_offset(self, known: int) -> int:
        """Return where the log began when it was last emptied, or else its first segment's offset.

        The leader epoch file tells, because it is synced before a segment is sealed. It does not follow
        retention, though, so it proves nothing if the checkpoint that records deletions is lost. Nor does it
        if it begins below the `known` start: a full truncation has then reset the checkpoint, but not begun.
        """
        try:
            has_checkpoint = self._path.name in read_checkpoints(self._disk, self._path.parent)
        except BrokenSealError:
            has_checkpoint = False
        starts = self._states.epochs.starts
        is_current = has_checkpoint and bool(starts) and starts[0].start_offset >= known
        return starts[0].start_offset if is_current else self._segments[0].base_offset

    def _wipe(self, log_start_offset: int) -> None:
        """Remove all segments and restart the log at `log_start_offset`, which is past its last record."""
        self._findings.notes.append(
            f"{self._path} ends at offset {self._log_end}, below its log start {log_start_offset}; "
            "its segments were removed, and it restarts empty at the log start offset"
        )
        for base_offset in self._files.bases:
            self._files.remove_segment(base_offset)
        self.truncate_fully(log_start_offset)

    def _check_nothing_lost(self) -> None:
        """Mark the log as corrupt if flushed records are missing from its end."""
        # Otherwise new records would silently reuse the offsets of the missing ones.
        last = self._segments[-1]
        if self._findings.defects:
            return
        if last.next_offset < self._floor:
            reason = f"the log ends here, but it was flushed up to offset {self._floor}"
        elif self._files.is_sealed(last.base_offset):
            reason = "the segment after this one is missing"
        elif self._files.is_incomplete:
            reason = (
                "acknowledged records may be missing here, because the journal could not restore them; if no "
                f"other replica has them, stop the broker, remove {self._path / INCOMPLETE_NAME}, and then "
                "see `streamctl log restore --journal`"
            )
        else:
            return
        self._findings.add_defect(Defect(last.path, last.size, last.size, last.next_offset, reason), last)

    def _make_durable(self) -> None:
        """Sync the epoch file and the directory, which a crashed process may have changed without syncing."""
        if self._is_scanned and not self._findings.defects:
            self._states.save_epochs(self._open_files)
        if self._is_scanned or self._files.names_changed:
            self._files.sync_names()
            self._names_unsynced = False
