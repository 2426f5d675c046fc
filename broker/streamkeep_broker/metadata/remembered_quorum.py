"""Remembers the quorum's members across restarts, so that a broker outlives its configured coordinators.

A restored copy of a broker has its original's cluster id and broker id, so the original's coordinators would
accept it. A note therefore counts only in the directory that it was written to, and only while the cluster
epoch, the broker's own address and its setting `coordinators` are unchanged.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from streamkeep_broker.log.directories.open_directory import OpenDirectory
from streamkeep_broker.log.directories.quorum_note import QuorumNote, write_quorum_note
from streamkeep_broker.log.manager import LogManager
from streamkeep_common.image import ClusterImage
from streamkeep_common.seams import Clock
from streamkeep_common.settings import BrokerSettings
from streamkeep_common.tasks import cancel_and_wait, run_watched

RETRY_S = 30.0

_logger = logging.getLogger(__name__)


class RememberedQuorum:
    """Keeps the members that the setting `coordinators` does not name in all log directories."""

    def __init__(
        self,
        settings: BrokerSettings,
        logs: LogManager,
        *,
        clock: Clock,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._settings = settings
        self._logs = logs
        self._clock = clock
        self._on_failure = on_failure
        self._latest: QuorumNote | None = None
        self._writers: dict[OpenDirectory, asyncio.Task[None]] = {}

    def addresses(self) -> list[str]:
        """Return the members in the stored notes that still apply."""
        notes = filter(None, (each.quorum_note for each in self._logs.open_directories))
        return sorted({each for note in notes if note == self._note(note.members) for each in note.members})

    def update(self, image: ClusterImage) -> None:
        """Start storing the image's members. An image from before the registration may have obsolete ones."""
        members = (each.address for each in image.quorum.members) if image.quorum is not None else ()
        further = tuple(each for each in members if each and each not in self._settings.coordinators)
        self._latest = self._note(further) if further else None
        for log_dir in self._logs.open_directories:
            if log_dir not in self._writers and self._is_outdated(log_dir):
                self._writers[log_dir] = run_watched(self._write(log_dir), self._on_failure)

    async def stop(self) -> None:
        """Stop writing. The log manager waits for a write that has begun."""
        await cancel_and_wait(*self._writers.values())

    def _note(self, members: tuple[str, ...]) -> QuorumNote:
        own_address = self._settings.advertised or self._settings.listen
        coordinators = ",".join(sorted(self._settings.coordinators))
        return QuorumNote(self._logs.cluster_epoch, own_address, coordinators, members)

    def _is_outdated(self, log_dir: OpenDirectory) -> bool:
        return log_dir.quorum_note != self._latest and not log_dir.directory.is_offline

    async def _write(self, log_dir: OpenDirectory) -> None:
        while self._is_outdated(log_dir):
            note = self._latest
            try:
                await log_dir.volume.run_blocking(
                    partial(write_quorum_note, self._logs.disk, log_dir.path, note)
                )
            except OSError as error:  # The logs' own writes decide whether the disk is full or has failed.
                _logger.warning("cannot store the quorum's members in %s yet: %s", log_dir.path, error)
                await self._clock.sleep(RETRY_S)
            else:
                log_dir.quorum_note = note
        del self._writers[log_dir]
