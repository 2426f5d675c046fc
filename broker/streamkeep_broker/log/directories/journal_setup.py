"""Brings a log directory's journal into use: replays it at startup, and creates or replaces it.

The identity file says whether the directory has a journal. It says so only after the journal's file is
durable, and before the first entry is written. A broker that would not replay the journal refuses such a
directory, and a missing journal counts as damage unless it was retired.
"""

from __future__ import annotations

import logging
import random
from functools import partial
from pathlib import Path

from streamkeep_broker.log.directories.directory import RESUME_FACTOR
from streamkeep_broker.log.directories.journal_writer import Journal, JournalCounts
from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.journal.file import JournalFile, create_journal, ring_blocks
from streamkeep_broker.log.journal.format import (
    BROKEN_JOURNAL_NAME,
    BROKEN_SUFFIX,
    JOURNAL_NAME,
    RETIRED_JOURNAL_NAME,
    Header,
)
from streamkeep_broker.log.journal.replay import replay_journal
from streamkeep_common.seams import Clock, Disk

_logger = logging.getLogger(__name__)


class JournalSetup:
    """Gives each log directory of a broker a journal of `size_bytes`, or none if that is 0."""

    def __init__(self, *, disk: Disk, clock: Clock, rng: random.Random, size_bytes: int) -> None:
        self.counts = JournalCounts()
        self.may_create = False
        """Whether the cluster has accepted this broker. A journal that exists is used regardless."""
        self._disk = disk
        self._clock = clock
        self._rng = rng
        self._size_bytes = size_bytes
        self._warned: set[Path] = set()

    async def replay(self, log_dir: OpenDirectory) -> dict[str, OSError]:
        """Replay the journal into the directory's unopened logs, unless that has been done. Raises OSError.

        Returns the logs that must stay closed until this is called again, with the reasons. The journal is
        used only when there are none.
        """
        if not log_dir.awaits_replay:
            return {}
        logs = {found.name.key: name for name, found in log_dir.unopened.items()}
        replayed = await log_dir.volume.run_blocking(
            partial(replay_journal, self._disk, log_dir.path, logs, clean=log_dir.claim.was_stopped_cleanly)
        )
        for name, floor in replayed.floors.items():
            log_dir.unopened[name] = log_dir.unopened[name]._replace(journaled_end=floor)
        if not replayed.refused:
            try:
                await self._use_or_remove(log_dir, replayed.header)
            except OSError as error:  # the logs no longer depend on the journal
                log_dir.write_failed(error)
        return replayed.refused

    async def create(self, log_dir: OpenDirectory) -> None:
        """Create the directory's journal, if it should have one and has the room."""
        if not (self.may_create and self._size_bytes) or log_dir.identity.has_journal:
            return
        if log_dir.directory.reason or not self._has_room(log_dir):
            return
        header = Header(self._rng.getrandbits(32), ring_blocks(self._size_bytes), head=0, written=0)
        try:
            await log_dir.volume.journal_worker.run(partial(create_journal, self._disk, log_dir.path, header))
            await log_dir.note_journal(exists=True)
            await self._use(log_dir, header)
        except OSError as error:
            log_dir.write_failed(error)

    def _has_room(self, log_dir: OpenDirectory) -> bool:
        """Return whether the journal would take at most half of the space that producers may still use."""
        directory = log_dir.directory
        needed = 2 * self._size_bytes + RESUME_FACTOR * directory.min_free_bytes
        if directory.space.free < needed and log_dir.path not in self._warned:
            self._warned.add(log_dir.path)
            _logger.warning(
                "%s gets no journal until it has %d bytes free, so small writes are slower; "
                "free some space or lower 'journal_bytes'",
                log_dir.path,
                needed,
            )
        return directory.space.free >= needed

    async def _use_or_remove(self, log_dir: OpenDirectory, header: Header | None) -> None:
        if header is not None and header.blocks == ring_blocks(self._size_bytes):
            await self._use(log_dir, header)
            return
        await log_dir.note_journal(exists=False)
        is_broken = header is None and not log_dir.claim.was_stopped_cleanly
        await log_dir.volume.run_blocking(partial(_remove, self._disk, log_dir, is_broken=is_broken))

    async def _use(self, log_dir: OpenDirectory, header: Header) -> None:
        volume = log_dir.volume
        log_dir.journal = Journal(
            await volume.journal_worker.run(partial(JournalFile, self._disk, log_dir.path, header)),
            header,
            worker=volume.journal_worker,
            clock=self._clock,
            flusher=volume.flusher,
            timer=volume.new_timer(),
            counts=self.counts,
            on_failure=volume.flush_failed,
            on_full=volume.ran_out_of_space,
            on_retired=partial(_retired, log_dir),
        )


def _retired(log_dir: OpenDirectory) -> None:
    """Leave the directory awaiting a replay, which records that it has no journal once there is room."""
    _logger.warning(
        "%s is too full to write its journal, and goes without one until it has room", log_dir.path
    )
    log_dir.journal = None


def _remove(disk: Disk, log_dir: OpenDirectory, *, is_broken: bool) -> None:
    directory = log_dir.path
    if is_broken and disk.exists(directory / JOURNAL_NAME):
        if disk.exists(directory / BROKEN_JOURNAL_NAME):  # its records may not have been restored yet
            disk.rename(directory / BROKEN_JOURNAL_NAME, log_dir.free_name(JOURNAL_NAME, BROKEN_SUFFIX))
        disk.rename(directory / JOURNAL_NAME, directory / BROKEN_JOURNAL_NAME)
    else:
        disk.remove_file(directory / JOURNAL_NAME)
    disk.remove_file(directory / RETIRED_JOURNAL_NAME)
