"""A log directory that this process has locked, and the logs in it.

This module flushes, checkpoints and removes the logs, and `maintenance` decides when to do so. Work that may
block on the disk runs on the file system's worker thread (`Volume.run_blocking`).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path

from streamkeep_broker.log.ages import depends_on_arrival
from streamkeep_broker.log.directories.clock_note import write_clock_note
from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.directories.flusher import wake
from streamkeep_broker.log.directories.identity import (
    Claim,
    Identity,
    bind_to_cluster,
    mark_clean,
    note_journal,
)
from streamkeep_broker.log.directories.journal_writer import Journal
from streamkeep_broker.log.directories.origin_note import keep_origin
from streamkeep_broker.log.directories.partition_name import DELETED_SUFFIX, MISPLACED_SUFFIX, ORPHANED_SUFFIX
from streamkeep_broker.log.directories.position_file import write_position
from streamkeep_broker.log.directories.quorum_note import QuorumNote
from streamkeep_broker.log.directories.startup import FoundLog
from streamkeep_broker.log.directories.volume import Removals, Volume
from streamkeep_broker.log.journal.format import MAX_ITEM_BYTES
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.log.recovery.checkpoints import Checkpoint, write_checkpoints
from streamkeep_broker.log.retention import FOR_EVER
from streamkeep_broker.log.retention_clock import ClockNote
from streamkeep_broker.log.segment.arrivals import arrivals_reader
from streamkeep_broker.log.segment.file_cache import OUT_OF_DESCRIPTORS, FileClosedError
from streamkeep_broker.log.segment.files import OUT_OF_SPACE, START_SUFFIX, offset_path
from streamkeep_broker.log.segment.segment import Segment
from streamkeep_broker.log.segment.segment_files import read_largest
from streamkeep_broker.log.segment.segments import RemovedSegment
from streamkeep_common.errors import DiskFullError, StorageFailedError, StreamkeepError
from streamkeep_common.seams import Disk
from streamkeep_common.seams.claimed_disk import ClaimedDisk, check_written
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_proto.v1.metadata_pb2 import MetadataPosition

LOGS_PER_TURN = 500
"""How many logs to process before yielding to the event loop."""

EPOCH_FILES_PER_TURN = 20
ORIGIN_FILES_PER_ROUND = 100

_logger = logging.getLogger(__name__)


class OpenDirectory:
    """A log directory that this broker has locked, and its open logs.

    `logs` is keyed by partition directory name. `position` is how far the broker has seen the metadata log,
    as stored here, and `orphaned` names the logs that are kept although the cluster does not know them.
    `checkpoint_due` is set when somebody may be waiting for a new log start offset to become durable.
    """

    def __init__(
        self, directory: LogDirectory, *, claim: Claim, volume: Volume, removals: Removals, disk: ClaimedDisk
    ) -> None:
        self.directory = directory
        self.claim = claim
        self.identity = claim.identity
        self.volume = volume
        self.removals = removals
        self.logs: dict[str, PartitionLog] = {}
        self.unopened: dict[str, FoundLog] = {}
        """Logs that exist on disk but could not be opened yet. No new log may be created with their names."""
        self.logs_were_opened = False
        """Whether opening was attempted for every log, so that each is in `logs` or in `unopened`."""
        self.start_is_known = claim.was_stopped_cleanly
        """Whether the last shutdown was clean, or has been reported to the cluster as unclean.

        While this is false, a shutdown must not mark the directory as clean, because that would hide the
        crash.
        """
        self.journal: Journal | None = None
        self.position = MetadataPosition()
        self.quorum_note: QuorumNote | None = None
        self.clock_note: ClockNote | None = None
        """What the broker's last run has left here."""
        self.orphaned: list[str] = []
        self.checkpoint_due = AutoResetEvent()
        self.has_failed_checkpoint = False
        self.closed_logs = 0
        self._disk = disk
        self._changing_identity = asyncio.Lock()
        self._checkpointing = asyncio.Lock()
        self._checkpoints_on_disk: dict[str, Checkpoint] | None = None
        self._renamed_before = 0
        self.checkpointed: dict[str, Checkpoint] = {}
        """The latest checkpoint written or being written for each log, by the name of the log's directory.

        A log that is not listed here certainly has no entry in the checkpoint file.
        """
        self._leaving: dict[str, bool] = {}
        """The logs that are being removed, by name, and whether their directories have been renamed."""
        self._removal_is_awaited = False
        self._checked: dict[PartitionLog, None] = {}
        """The logs whose active segments were lately seen at their paths, oldest first."""

    @property
    def path(self) -> Path:
        return self.directory.path

    @property
    def awaits_replay(self) -> bool:
        """Whether the directory has a journal that could not be brought into use yet."""
        return self.identity.has_journal and self.journal is None

    async def _change_identity(self, change: Callable[[Disk, Path, Identity], Identity]) -> None:
        async with self._changing_identity:  # one change must not undo another
            self.identity = await self.volume.run_blocking(
                partial(change, self._disk, self.path, self.identity)
            )

    async def note_journal(self, *, exists: bool) -> None:
        """Store in the directory whether it has a journal. Raises OSError."""
        await self._change_identity(partial(note_journal, exists=exists))

    async def bind(self, cluster_id: str, cluster_epoch: int) -> None:
        """Store the cluster id and epoch in the directory. Raises ClusterMismatchError or OSError."""
        known = self.identity
        # Every new session binds again, and must not wait for a disk that may hang.
        if not (
            known.cluster_id == cluster_id and known.cluster_epoch >= cluster_epoch and known.has_tier_notes
        ):
            await self._change_identity(
                partial(bind_to_cluster, cluster_id=cluster_id, cluster_epoch=cluster_epoch)
            )
        self.start_is_known = True

    async def remember(self, position: MetadataPosition) -> bool:
        """Store how far the broker has seen the metadata log, and return whether that was possible.

        A new cluster epoch is stored only once the logs that it has orphaned are renamed. Otherwise the next
        start would take them for logs that the cluster has deleted.
        """
        try:
            if position.cluster_epoch != self.position.cluster_epoch:
                if self.unopened or False in self._leaving.values():
                    return False
                await self.volume.run_blocking(partial(self._disk.sync_directory, self.path))
            await self.volume.run_blocking(partial(write_position, self._disk, self.path, position))
        except OSError as error:
            self.write_failed(error)
            return False
        self.position = position
        return True

    async def forget_removed_orphans(self) -> None:
        """Drop the names in `orphaned` that an operator has removed."""
        if names := list(self.orphaned):
            gone = await self.volume.run_blocking(
                lambda: {name for name in names if not self._disk.exists(self.path / name)}
            )
            self.orphaned = [name for name in self.orphaned if name not in gone]

    async def check_claim(self) -> None:
        """Take the directory offline if it or its journal is no longer at its path.

        Open files would not show that. A bounded number of logs are checked again at their next write.
        """
        for log in list(islice(self._checked, LOGS_PER_TURN)):
            del self._checked[log]
        try:
            await self.volume.run_blocking(partial(self._disk.check, self.path))
            if self.journal is not None:
                self.journal.check_path()
        except OSError as error:
            if self.directory.failed("A check of", error):
                self.volume.on_change(self.directory)

    # --- writing ---

    def wrote(self, log: PartitionLog, size: int) -> None:
        """Count `size` appended bytes against the directory's free space and the disk's flush backlog.

        Raises StorageFailedError if they went to a file that is no longer at its path.
        """
        if log not in self._checked:
            active = log.segments[-1]
            try:
                if active.size:  # the file is then open, so this does not wait for the disk
                    check_written(self._disk, active.path, active.size)
            except OSError as error:
                raise self.write_failed(error) from error
            self._checked[log] = None
        if self.directory.wrote(size):
            self.volume.on_change(self.directory)
        if log.settings.durability == "os":
            self.volume.flusher.wrote_behind(log, size)

    def write_failed(self, error: OSError) -> StreamkeepError:
        """Update the directory's state after a failed write, and return the error to raise to the caller."""
        if error.errno in OUT_OF_SPACE:
            self.volume.ran_out_of_space()
            return DiskFullError(self.directory.reason)
        if error.errno in OUT_OF_DESCRIPTORS:  # not a disk failure
            self.volume.spare_descriptors()
            return StorageFailedError(f"cannot access {self.path}: {error.strerror}")
        if self.directory.failed("A write to", error):
            self.volume.on_change(self.directory)
        return StorageFailedError(self.directory.reason)

    def request_flush(self, log: PartitionLog, *, unhurried: bool) -> None:
        """Schedule a flush of the log if its durability is `fsync` or it has just rolled a segment.

        The flush has low priority if `unhurried` is set or the durability is `os`.
        """
        if log.lowered is not None:  # it is suspended
            return
        is_awaited = log.settings.durability == "fsync"
        if is_awaited and not unhurried and self.journal and log.unflushed_bytes <= MAX_ITEM_BYTES:
            self.journal.request(log)
        elif is_awaited or log.needs_flush:
            self.volume.flusher.request(log, unhurried=unhurried or not is_awaited)

    def flush_unhurried(self) -> None:
        """Schedule a low-priority flush of every log that has unflushed data."""
        for log in self.logs.values():
            self.flush_if_needed(log)

    async def write_epochs(self) -> None:
        """Update the logs' leader epoch files, without syncing them, for tools that read no segments."""
        behind = [log for log in self.logs.values() if log.leader_epochs.has_unsaved]
        for number, log in enumerate(behind, start=1):
            try:
                if self.logs.get(log.path.name) is log and not log.is_suspended:
                    log.write_epochs()
            except OSError as error:
                self.write_failed(error)
                return
            if number % EPOCH_FILES_PER_TURN == 0:
                await asyncio.sleep(0)

    async def note_origins(self) -> None:
        """Record the origin id of each restored or mirrored topic beside its log, some logs at a time."""
        due = (log for log in self.logs.values() if log.origin_id != log.noted_origin_id)
        for log in list(islice(due, ORIGIN_FILES_PER_ROUND)):
            if log.is_suspended:
                continue
            origin_id = log.origin_id
            try:
                await self.volume.run_blocking(partial(keep_origin, self._disk, log.path, origin_id))
            except OSError as error:
                if self.logs.get(log.path.name) is log:  # otherwise its directory has been renamed
                    self.write_failed(error)
                return
            log.noted_origin_id = origin_id

    def flush_if_needed(self, log: PartitionLog) -> None:
        """Schedule a low-priority flush of the log if it has unflushed data."""
        # A sync would keep a busy log out of the journal while it runs.
        is_served = self.journal is not None and self.journal.is_flushing(log) and not log.needs_flush
        if _is_unflushed(log) and not is_served:
            self.volume.flusher.request(log, unhurried=True)

    def forget(self, log: PartitionLog, then: Callable[[], None]) -> None:
        """Stop flushing a log, and call `then` once its files may be changed, or the disk has failed."""
        (self.journal or self.volume.flusher).forget(log, then)

    async def withdraw(self, log: PartitionLog) -> None:
        """Stop flushing a log, and wait until its files may be changed. Raises StorageFailedError."""
        released: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.forget(log, partial(wake, released))
        await released
        self.directory.check_readable()

    # --- checkpoints ---

    async def checkpoint(self) -> None:
        """Write the offsets of all logs to the directory's checkpoint file, if they have changed.

        A write error is not raised, but marks the directory full or offline.
        """
        try:
            await self.write_checkpoint()
            self.has_failed_checkpoint = False
        except OSError as error:
            self.has_failed_checkpoint = True
            self.write_failed(error)

    async def write_checkpoint(self) -> None:
        """Write the offsets of all logs to the checkpoint file, if they have changed. Raises OSError."""
        async with self._checkpointing:  # an older checkpoint must not overwrite a newer one
            gone = [name for name, is_renamed in self._leaving.items() if is_renamed]
            checkpoints = await self._collect_checkpoints()
            if checkpoints != self._checkpoints_on_disk:
                self._checkpoints_on_disk = None
                self.checkpointed = self.checkpointed | checkpoints
                await self.volume.run_blocking(partial(write_checkpoints, self._disk, self.path, checkpoints))
                self._checkpoints_on_disk = self.checkpointed = checkpoints
            self._forget_names(gone)
            self._note_stored_starts(checkpoints)

    def _note_stored_starts(self, checkpoints: dict[str, Checkpoint]) -> None:
        for name, log in list(self.logs.items()):
            if log.stored_start_offset < log.log_start_offset and name in checkpoints:
                stored = min(checkpoints[name].log_start_offset, log.log_start_offset)
                if stored > log.stored_start_offset and not log.is_suspended:
                    log.stored_start_offset = stored
                    log.owner.log_advanced()

    async def _collect_checkpoints(self) -> dict[str, Checkpoint]:
        checkpoints = {name: found.checkpoint for name, found in self.unopened.items()}
        for number, (name, log) in enumerate(list(self.logs.items()), start=1):
            checkpoints[name] = checkpoint_of(log)
            if number % LOGS_PER_TURN == 0:
                await asyncio.sleep(0)
        return checkpoints

    # --- removing ---

    async def read_times(self, log: PartitionLog, now_ms: int) -> None:
        """Load the times of each old segment that time-based retention is about to check.

        Retention runs on the event loop, and would otherwise have to read them from disk. Raises OSError.
        """
        oldest_ms = now_ms - log.settings.retention_ms
        retains = log.settings.deletes and log.settings.retention_ms != FOR_EVER
        for segment in list(log.segments) if retains else ():
            if segment.index is None and segment.largest is None:
                segment.largest = await self.volume.run_blocking(partial(read_largest, self._disk, segment))
            if (largest := segment.known_largest) is None or largest.timestamp_ms >= oldest_ms:
                return
            if depends_on_arrival(log.settings, largest.timestamp_ms, now_ms=now_ms):
                await self.read_arrivals(segment)
                if segment.arrivals is None or segment.arrivals.latest_ms >= oldest_ms:
                    return

    async def read_arrivals(self, segment: Segment) -> None:
        """Load `segment.arrivals`, unless they are known or the segment is empty. Raises OSError."""
        if segment.size and segment.known_arrivals is None:
            with suppress(FileClosedError, FileNotFoundError):  # the segment has left its log meanwhile
                segment.arrivals = await self.volume.run_blocking(arrivals_reader(self._disk, segment))

    async def note_time(self, note: ClockNote) -> None:
        """Store what the broker knows of the time, for its next start. Raises OSError."""
        await self.volume.run_blocking(partial(write_clock_note, self._disk, self.path, note))

    async def release(self, unneeded: list[RemovedSegment]) -> None:
        """Schedule the deletion of segments that retention has removed from their logs.

        The new log start offsets are checkpointed first, so that recovery does not report the segments as
        lost. If the disk is too full for that, each offset is recorded in the name of an empty `.start` file
        instead.
        """
        self.flush_unhurried()
        await self.checkpoint()
        remove = _remove_segment if self._checkpoints_on_disk is not None else _mark_start_and_remove
        for segment in unneeded:
            self.removals.put(partial(self._remove, remove, segment))

    def _remove(self, remove: Callable[[Disk, RemovedSegment], None], segment: RemovedSegment) -> None:
        """Delete an expired segment's files if that is safe, and otherwise try again later.

        It is safe once the next segment is durable, because recovery then no longer needs this one to rebuild
        producer state. On a full disk the files are deleted regardless.
        """
        if segment.is_replaced() or segment.is_taken_over() or self.directory.is_full:
            remove(self._disk, segment)
        else:
            self.removals.put(partial(self._remove, remove, segment))

    def is_being_removed(self, name: str) -> bool:
        """Return whether a previous log with this directory name is still being removed.

        If so, a new log of that name must wait, or it would inherit the old log's checkpointed offsets.
        """
        # After a true result, `Volume.on_change` is called when the removal ends, so that the caller can
        # retry.
        is_being_removed = name in self._leaving or name in self.logs
        self._removal_is_awaited = self._removal_is_awaited or is_being_removed
        return is_being_removed

    def note_gone(self, names: Iterable[str]) -> None:
        """Record the names of logs that no longer exist on disk but still have entries in the checkpoint
        file.
        """
        self._leaving |= dict.fromkeys(names, True)

    @property
    def has_stale_checkpoints(self) -> bool:
        """Whether the checkpoint file still has entries for removed logs.

        They must be dropped soon. Otherwise, after a crash, a new log of the same partition would be checked
        against the old offsets and appear to have lost records.
        """
        return True in self._leaving.values()

    def _forget_names(self, gone: list[str]) -> None:
        for name in gone:
            del self._leaving[name]
        if gone and self._removal_is_awaited:
            self._removal_is_awaited = False
            self.volume.on_change(self.directory)

    def delete(self, name: str) -> None:
        """Delete a log. Its directory is renamed once no flush uses it, and removed later."""
        log = self.logs.pop(name)
        log.cancel_pending_removals()
        self._leaving[name] = False
        self.forget(log, partial(self._rename_deleted, log))

    def set_aside(self, name: str, suffix: str = MISPLACED_SUFFIX) -> None:
        """Stop using a log but keep its files. Its directory gets `suffix` once no flush uses it."""
        log = self.logs.pop(name)
        log.cancel_pending_removals()
        self._leaving[name] = False
        self.forget(log, partial(self._rename_kept, log, suffix))

    def _rename_deleted(self, log: PartitionLog) -> None:
        deleted_path = self._rename(log, DELETED_SUFFIX)
        if deleted_path is not None:
            self.removals.put(partial(_remove_log, self._disk, log, deleted_path))

    def _rename_kept(self, log: PartitionLog, suffix: str) -> None:
        kept_path = self._rename(log, suffix)
        if kept_path is not None and suffix == ORPHANED_SUFFIX:
            self.orphaned.append(kept_path.name)
        if kept_path is not None and log.log_start_offset > log.segments[0].base_offset:
            self._keep_start(kept_path, log.log_start_offset)
        log.close_files()

    def _keep_start(self, kept_path: Path, offset: int) -> None:
        """Mark where a set-aside log's deleted records end, because the checkpoint file will forget it."""
        try:
            self._disk.open(offset_path(kept_path, offset, START_SUFFIX), create=True).close()
        except OSError as error:
            _logger.error("could not record that %s starts at offset %d: %s", kept_path, offset, error)
        else:
            self.removals.put(partial(self._disk.sync_directory, kept_path))

    def _rename(self, log: PartitionLog, suffix: str) -> Path | None:
        """Rename the log's directory and return the new path, or None if the rename failed."""
        renamed = self.free_name(log.path.name, suffix)
        try:
            self._disk.rename(log.path, renamed)
        except OSError:  # the name stays reserved, so no new log can use it
            _logger.exception("%s could not be renamed to %s", log.path, renamed)
            log.close_files()
            return None
        self.volume.flusher.add_names(self.path)
        self._leaving[log.path.name] = True
        if log.path.name not in self.checkpointed:
            self._forget_names([log.path.name])
        return renamed

    def remove_leftovers(self, names: list[str]) -> None:
        """Schedule the removal of partition directories that an earlier broker process only renamed for
        deletion.
        """
        for name in names:
            self.removals.put(partial(self._disk.remove_tree, self.path / name))

    def free_name(self, name: str, suffix: str) -> Path:
        """Return an unused path to which a log's directory can be renamed."""
        while True:
            self._renamed_before += 1
            free = self.path / f"{name}.{self._renamed_before}{suffix}"
            if not self._disk.exists(free):
                return free

    # --- stopping ---

    async def stop(self) -> None:
        """Flush and close every log, and write the clean-shutdown marker if all of that succeeds."""
        if self.journal is not None:
            # An offline directory's segments may not be the files that were written, so its entries are kept.
            await self.journal.stop(frees_entries=not self.directory.is_offline)
        self.flush_unhurried()
        await self.volume.flusher.settle()
        if self.journal is not None:
            await self.journal.close()
        if not self._can_be_left_clean():
            return
        await self.checkpoint()
        try:
            await self.volume.run_blocking(self._close_cleanly)
        except OSError:
            _logger.exception("could not shut down %s cleanly; the next start runs log recovery", self.path)

    def _can_be_left_clean(self) -> bool:
        """Return whether the clean-shutdown marker may be written, so the next start skips recovery."""
        # All logs must be open, flushed and intact. An earlier crash must have been reported to the cluster.
        return (
            self.logs_were_opened
            and not self.unopened
            and self.start_is_known
            and not self.directory.is_offline
            and not any(_is_unflushed(log) or log.is_suspended or log.defects for log in self.logs.values())
        )

    def _close_cleanly(self) -> None:
        for log in self.logs.values():
            log.close()
            self.closed_logs += 1
        mark_clean(self._disk, self.path)


def checkpoint_of(log: PartitionLog) -> Checkpoint:
    """Return the offsets to checkpoint for the log, which recovery relies on after a power failure."""
    # During a truncation or quarantine, `log.lowered` has offsets that are safe if the broker crashes. A
    # corrupt log's recovery point stays at the first corrupt offset, so that the next start finds it again.
    if log.lowered is not None:
        return log.lowered
    return Checkpoint(
        log_start_offset=log.log_start_offset,
        recovery_point=min([log.synced_end_offset, *(defect.offset for defect in log.defects)]),
        high_watermark=min(log.high_watermark, log.flushed_end_offset),
    )


def _is_unflushed(log: PartitionLog) -> bool:
    return not log.is_suspended and (log.flushed_end_offset < log.log_end_offset or log.needs_flush)


def _remove_segment(disk: Disk, segment: RemovedSegment) -> None:
    for file in segment.files:
        file.close()
    if segment.is_taken_over():
        return
    for path in segment.paths:
        disk.remove_file(path)


def _mark_start_and_remove(disk: Disk, segment: RemovedSegment) -> None:
    if not segment.is_taken_over():
        try:
            disk.open(segment.start_path, create=True).close()
            disk.sync_directory(segment.start_path.parent)
        except OSError as error:
            if error.errno not in OUT_OF_SPACE:
                raise
            # There is no space even for a directory entry. After a crash now, the replica would be copied
            # again.
    _remove_segment(disk, segment)
    disk.sync_directory(segment.start_path.parent)  # a crash must not fill the disk with the segment again


def _remove_log(disk: Disk, log: PartitionLog, deleted_path: Path) -> None:
    log.close_files()
    disk.remove_tree(deleted_path)
