"""Finds out which corrupt logs have lost records that the bucket cannot serve, and remembers that on disk.

A start reads only the ends of old segments. Without a note, a restart could hide a loss until the next read.
"""

from __future__ import annotations

import asyncio
import logging
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from streamkeep_broker.log.background.heavy_work import WorkEndedError
from streamkeep_broker.log.background.scrubber import FoundDamage
from streamkeep_broker.log.directories.damage_notes import IN_LOG, read_damage_note, write_damage_note
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_broker.replication.partition import Partition
from streamkeep_common.seams import Clock

FIRST_PAUSE_S = 0.25
"""Within this time, a log that other replicas have is usually emptied, and needs no scan."""
PAUSE_S = 2.0
RESCAN_S, MAX_RESCAN_S = 30.0, 3_600.0
"""A read error can pass, and a file can be put back. So damage is read again, after pauses that double."""

_logger = logging.getLogger(__name__)


class _Scan(NamedTuple):
    """What a scan found, when it ended, and how long the next one waits."""

    damage: FoundDamage
    ended_s: float
    pause_s: float


@dataclass
class UnreadableLogs:
    """The logs in which corruption was found, each until a scan shows that readers get all its records."""

    logs: LogManager
    clock: Clock
    _suspects: dict[PartitionLog, _Scan | None] = field(default_factory=dict)
    """Each with its last scan, if one has ended."""
    _has_suspects: asyncio.Event = field(default_factory=asyncio.Event)

    def __contains__(self, log: object) -> bool:
        """Until its scan ends, a log counts only if the bucket cannot serve any of it."""
        if not isinstance(log, PartitionLog) or log not in self._suspects:
            return False
        return self._suspects[log] is not None or _only_on_disk_from(log) == log.log_start_offset

    def add(self, log: PartitionLog) -> None:
        if not log.defects:  # those are reported as such, and recovery finds them again
            self._suspects.setdefault(log, None)
            self._has_suspects.set()

    async def run(self) -> None:
        """Scan the suspects, including those from before a restart, until cancelled."""
        for log in self.logs:
            if read_damage_note(self.logs.disk, log.path / IN_LOG):
                self.add(log)
        while True:
            await self._has_suspects.wait()
            await self.clock.sleep(FIRST_PAUSE_S)
            for log in list(self._suspects):
                try:
                    await self._check(log)
                except (OSError, WorkEndedError) as error:
                    _logger.info("could not scan the corrupt log %s, will retry: %s", log.name, error)
            if self._suspects:
                await self.clock.sleep(PAUSE_S)
            else:
                self._has_suspects.clear()

    async def _check(self, log: PartitionLog) -> None:
        if self.logs.get(*log.key) is not log or log.defects:
            del self._suspects[log]
            return
        last, offset, pause_s = self._suspects[log], _only_on_disk_from(log), RESCAN_S
        if log.is_suspended or self.logs.directory_of(log).is_offline:
            return
        if last is not None and offset <= last.damage.offset and log.still_has(last.damage.segments):
            if self.clock.monotonic() < last.ended_s + last.pause_s:
                return
            offset, pause_s = last.damage.offset, min(2 * last.pause_s, MAX_RESCAN_S)
        write_note = partial(write_damage_note, self.logs.disk, log.path / IN_LOG)
        await log.run(partial(write_note, {"the log may be corrupt from this offset on": offset}))
        found = await self.logs.scrubber.find_damage(log, offset, rate_bytes=-1)
        if found is None:
            await log.run(partial(write_note, {}))
            del self._suspects[log]
            return
        self._suspects[log] = _Scan(found, self.clock.monotonic(), pause_s)
        if last is None:
            log.owner.log_damaged(found.reason)


def _only_on_disk_from(log: PartitionLog) -> int:
    tier = log.owner.tier if isinstance(log.owner, Partition) else None
    if tier is not None and tier.has_copy(log.log_start_offset):
        return tier.pointer.end_offset
    return log.log_start_offset
