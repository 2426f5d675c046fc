"""Tracks whether this coordinator has rejoined the quorum since startup, which rolling restarts wait for."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_coordinator.quorum.driver import Driver
from streamkeep_coordinator.quorum.local import LocalCoordinator

READ_TIMEOUT_S = 2.0
RETRY_S = 0.1


class Participation:
    """Checks that this coordinator has rejoined the quorum after a restart, by making a linearizable read.

    A successful read shows that there is a quorum and that this coordinator has all previously committed
    entries. The read starts when the result is first needed, and is retried until it succeeds.
    """

    def __init__(self, driver: Driver, local: LocalCoordinator) -> None:
        self._driver = driver
        self._local = local
        self._has_read = False
        self._reading: asyncio.Task[None] | None = None

    @property
    def is_proven(self) -> bool:
        """Whether this coordinator is a voter that has caught up with the log at least once.

        A rolling restart waits for this before stopping the next coordinator.
        """
        # This stays true if the quorum is lost later. The coordinator then serves its last known state.
        return self.has_caught_up and self._is_voter()

    @property
    def has_caught_up(self) -> bool:
        """Whether this coordinator has applied everything that was committed before it started."""
        if not self._has_read and (self._reading is None or self._reading.done()):
            self._reading = asyncio.get_running_loop().create_task(self._read(), name="prove-participation")
        return self._has_read

    def retry_in_background(self, clock: Clock) -> None:
        """Start checking in the background whether this coordinator has caught up, retrying until it has.

        A secured coordinator rejects clients until the check has succeeded once, because its users and ACLs
        may be outdated. The check needs a working quorum, so running it early lets this coordinator serve
        clients even if the quorum is lost before the first client arrives.
        """

        async def read_until_done() -> None:
            while not self._has_read:
                await self._read()
                await clock.sleep(RETRY_S)

        if self._reading is not None:
            self._reading.cancel()
        self._reading = asyncio.get_running_loop().create_task(read_until_done(), name="prove-participation")

    async def stop(self) -> None:
        await cancel_and_wait(self._reading)

    async def _read(self) -> None:
        with suppress(StreamkeepError):  # the next check retries
            await self._driver.read_barrier(READ_TIMEOUT_S)
            self._has_read = True

    def _is_voter(self) -> bool:
        """Return whether this coordinator, with its current data directory, is a voter."""
        quorum = self._driver.node.log.quorum
        if quorum is None:
            return False
        own = self._local.directory_id
        return any(each.voter and each.directory_id == own for each in quorum.members)
