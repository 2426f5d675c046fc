"""Repairs a damaged replica by moving its files aside and starting an empty log, to be replicated again.

`ReplicaTrouble` decides when that is safe.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import Key, PartitionLog
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, run_watched

RETRY_S = 5.0
"""The delay before retrying after a transient error, such as a full disk or too many open files."""

_logger = logging.getLogger(__name__)


class DamagedReplicaReset:
    """Replaces the logs of damaged replicas with empty ones, which are then replicated from the leader.

    The callbacks receive a topic id and partition number. `on_reset` is called when the log has been emptied.
    `on_end` is called after that, or alone if the log was deleted or its directory went offline. Errors such
    as a full disk are retried. No other code may use a log while `is_busy` is true for it.
    """

    def __init__(
        self,
        logs: LogManager,
        *,
        clock: Clock,
        on_reset: Callable[[Key], None],
        on_end: Callable[[Key], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._logs = logs
        self._clock = clock
        self._on_reset = on_reset
        self._on_end = on_end
        self._on_failure = on_failure
        self._in_progress: dict[Key, asyncio.Task[None]] = {}

    def is_busy(self, key: Key) -> bool:
        """Return whether this partition's damaged log is being moved aside and replaced by an empty one."""
        return key in self._in_progress

    def begin(self, log: PartitionLog) -> None:
        """Start moving the damaged log's files aside and replacing it with an empty log.

        The caller must have stopped all reads, writes and replication on the log.
        """
        key = log.key
        task = run_watched(self._reset(log), self._on_failure)
        self._in_progress[key] = task
        task.add_done_callback(partial(self._ended, key))

    async def stop(self) -> None:
        """Cancel the resets that are in progress. The broker's next start recovers the affected logs."""
        for task in list(self._in_progress.values()):
            await cancel_and_wait(task)

    async def _reset(self, log: PartitionLog) -> None:
        _logger.warning(
            "replica %s is damaged; quarantining it and replicating it again from the leader", log.name
        )
        while not self._is_gone(log):
            try:
                await self._logs.quarantine(log)
            except StreamkeepError as error:
                _logger.error("%s could not be quarantined: %s", log.name, error)
                await self._clock.sleep(RETRY_S)
            else:
                self._on_reset(log.key)
                return

    def _is_gone(self, log: PartitionLog) -> bool:
        """Return whether the log was deleted or set aside, or its directory went offline."""
        is_here = self._logs.get(*log.key) is log
        return not is_here or self._logs.directory_of(log).is_offline

    def _ended(self, key: Key, task: asyncio.Task[None]) -> None:
        del self._in_progress[key]
        if not task.cancelled() and task.exception() is None:
            self._on_end(key)
