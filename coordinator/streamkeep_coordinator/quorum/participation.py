"""Whether this coordinator takes part in the quorum again after its start, as rolling restarts need to
know."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from streamkeep_common.errors import StreamkeepError
from streamkeep_common.seams import Clock
from streamkeep_coordinator.quorum.driver import Driver
from streamkeep_coordinator.quorum.local import LocalCoordinator

READ_TIMEOUT_S = 2.0
RETRY_S = 0.1


class Participation:
    """A linearizable read that succeeds proves it: there is a quorum, and this coordinator has all that was
    committed before. It is made once, when somebody first asks, and again until it succeeds."""

    def __init__(self, driver: Driver, local: LocalCoordinator) -> None:
        self._driver = driver
        self._local = local
        self._has_read = False
        self._reading: asyncio.Task[None] | None = None

    @property
    def is_proven(self) -> bool:
        """It has had a quorum since its start, and votes: with one more away there may still be one. A quorum
        that is lost later is no fault of this coordinator, which then goes on to serve what it knows."""
        return self.has_caught_up and self._is_voter()

    @property
    def has_caught_up(self) -> bool:
        """It has applied all that was committed before its start."""
        if not self._has_read and (self._reading is None or self._reading.done()):
            self._reading = asyncio.get_running_loop().create_task(self._read(), name="prove-participation")
        return self._has_read

    def keep_trying(self, clock: Clock) -> None:
        """Do not wait to be asked: by then the quorum may be gone, and access control would refuse all
        clients."""

        async def read_until_done() -> None:
            while not self._has_read:
                await self._read()
                await clock.sleep(RETRY_S)

        if self._reading is not None:
            self._reading.cancel()
        self._reading = asyncio.get_running_loop().create_task(read_until_done(), name="prove-participation")

    async def stop(self) -> None:
        if self._reading is not None:
            self._reading.cancel()
            await asyncio.gather(self._reading, return_exceptions=True)

    async def _read(self) -> None:
        with suppress(StreamkeepError):  # whoever asks next has it tried again
            await self._driver.read_barrier(READ_TIMEOUT_S)
            self._has_read = True

    def _is_voter(self) -> bool:
        """By its directory: an emptied disk has no vote yet. Below feature level 2 there is no other one."""
        quorum = self._driver.node.log.quorum
        if quorum is None:
            return True
        own = self._local.directory_id
        return any(each.voter and each.directory_id == own for each in quorum.members)
