"""Opens the logs in a broker's locked log directories at startup.

Directories on the same file system share a `Volume`, which has the threads that flush and read them. A
directory whose disk fails goes offline, and the others continue.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.log.directories.identity import has_identity
from streamkeep_broker.log.directories.journal_setup import JournalSetup
from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.directories.open_logs import OpenLogs
from streamkeep_broker.log.directories.startup import ClaimedDirectory, FoundLog, list_logs, recover_logs
from streamkeep_broker.log.directories.volume import Removals, Volume
from streamkeep_broker.log.recovery.cached_pages import drop_unsealed_pages
from streamkeep_broker.log.recovery.checkpoints import Checkpoint
from streamkeep_broker.log.recovery.closed_segments import find_hole
from streamkeep_broker.log.recovery.recovery import RecoveredLog
from streamkeep_common.seams import Clock, Workers
from streamkeep_common.seams.claimed_disk import ClaimedDisk
from streamkeep_common.settings import TopicSettings

UNKNOWN_SETTINGS = TopicSettings.of({"retention_ms": "-1", "retention_bytes": "-1"})
"""The settings that a log uses until its topic's settings are known. They keep all data from expiring."""

_logger = logging.getLogger(__name__)


class LogOpener:
    """Opens a broker's logs at startup and registers them in `logs`.

    It also adds a `Volume` to `volumes` for each file system that holds a log directory.
    """

    def __init__(
        self,
        *,
        volumes: dict[int, Volume],
        logs: OpenLogs,
        journals: JournalSetup,
        disk: ClaimedDisk,
        workers: Workers,
        clock: Clock,
        stall_ms: int,
        delete_delay_ms: int,
        on_change: Callable[[LogDirectory], None],
        on_flush: Callable[[float], None],
        spare_descriptors: Callable[[], None],
    ) -> None:
        self.found_lost_writes = False
        """Whether recovery has truncated an incomplete write."""
        self._volumes = volumes
        self._logs = logs
        self._journals = journals
        self._disk = disk
        self._workers = workers
        self._clock = clock
        self._stall_ms = stall_ms
        self._delete_delay_ms = delete_delay_ms
        self._on_change = on_change
        self._on_flush = on_flush
        self._spare_descriptors = spare_descriptors
        self._checking = threading.Lock()
        """Two threads that both make many short system calls spend their time on handing over the GIL."""

    def take(self, held: ClaimedDirectory) -> OpenDirectory:
        """Start using a log directory that this broker has locked, without opening its logs yet."""
        # Directories on the same file system share one `Volume`.
        volume = self._volumes.get(held.file_system.id)
        if volume is None:
            volume = self._volumes[held.file_system.id] = Volume(
                held.file_system,
                disk=self._disk,
                workers=self._workers,
                stall_ms=self._stall_ms,
                on_change=self._on_change,
                on_flush=self._on_flush,
                spare_descriptors=self._spare_descriptors,
            )
        else:
            held.file_system.close()
        held.directory.id = held.claim.identity.directory_id
        path = held.directory.path
        self._disk.require(path, partial(has_identity, self._disk, path, held.directory.id))
        volume.directories.append(held.directory)
        removals = Removals(volume, clock=self._clock, delay_ms=self._delete_delay_ms)
        return OpenDirectory(
            held.directory, claim=held.claim, volume=volume, removals=removals, disk=self._disk
        )

    async def open_logs(self, log_dirs: Sequence[OpenDirectory]) -> None:
        """Open the logs of all directories, one directory after the other, and flush what was recovered."""
        for log_dir in log_dirs:
            await self._open_logs_of(log_dir)
        await self._flush_recovered(log_dirs)
        for log_dir in log_dirs:
            if log_dir.has_stale_checkpoints and not log_dir.directory.is_offline:
                await log_dir.checkpoint()

    async def _open_logs_of(self, log_dir: OpenDirectory) -> None:
        if not log_dir.claim.was_stopped_cleanly:
            _logger.warning("%s was not shut down cleanly; running log recovery", log_dir.path)
        await log_dir.volume.measure()
        try:
            found = await log_dir.volume.run_blocking(partial(list_logs, self._disk, log_dir.path))
        except OSError as error:
            log_dir.volume.fail("Listing", error)
            return
        log_dir.checkpointed = found.checkpoints
        log_dir.position = found.position
        log_dir.quorum_note = found.quorum_note
        log_dir.clock_note = found.clock_note
        log_dir.orphaned = found.orphaned
        log_dir.unopened = found.logs
        log_dir.note_gone(found.checkpoints.keys() - found.logs.keys())
        log_dir.remove_leftovers(found.deleted)
        await self.open_rest(log_dir)

    async def open_rest(self, log_dir: OpenDirectory) -> None:
        """Recover and open those logs of the directory that are not open yet.

        A log stays closed if replaying the journal or recovering the log runs out of space or file
        descriptors, or if another directory now holds the same partition.
        """
        try:
            unreplayed = await self._journals.replay(log_dir)
            due = {name: found for name, found in self._due(log_dir).items() if name not in unreplayed}
            recover = partial(self._recover, clean=log_dir.claim.was_stopped_cleanly)
            recovered = await recover_logs(log_dir.path, due, recover=recover, workers=self._workers)
        except OSError as error:
            log_dir.write_failed(error)
            return
        for name, log in recovered.logs.items():
            self.found_lost_writes |= log.was_torn
            self._logs.add(log_dir, log_dir.unopened.pop(name).name, log, UNKNOWN_SETTINGS)
        for name, refusal in (unreplayed | recovered.refused).items():
            said = log_dir.write_failed(refusal)
            if not log_dir.logs_were_opened:
                _logger.error("cannot open %s, will retry: %s", log_dir.path / name, said)
        log_dir.logs_were_opened = True

    def _recover(
        self, path: Path, checkpoint: Checkpoint, *, clean: bool, journaled_end: int
    ) -> RecoveredLog:
        if not clean:
            drop_unsealed_pages(self._disk, path)
        log = self._logs.recover(UNKNOWN_SETTINGS, path, checkpoint, clean=clean, journaled_end=journaled_end)
        try:
            if not log.defects:
                with self._checking:
                    log.hole = find_hole(self._disk, log.segments, log.log_start_offset)
        except OSError:
            for segment in log.segments:  # or each retry would leak their descriptors
                segment.file.close()
            raise
        return log

    def _due(self, log_dir: OpenDirectory) -> dict[str, FoundLog]:
        return {
            name: found
            for name, found in log_dir.unopened.items()
            if not log_dir.logs_were_opened or self._logs.get(found.name.key) is None
        }

    async def _flush_recovered(self, log_dirs: Sequence[OpenDirectory]) -> None:
        """Flush the recovered logs, because data that a killed process wrote may be only in the page
        cache."""
        for log_dir in log_dirs:
            log_dir.volume.flusher.add_names(log_dir.path)
            log_dir.flush_unhurried()
        for volume in self._volumes.values():
            await volume.flusher.settle()
