"""A client's channels to brokers and coordinators.

Produce, fetch and control calls use separate connections, so that flow control on one does not block the
others.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from enum import Enum, auto

from streamkeep_common.errors import ClosedError
from streamkeep_common.frozen_clocks import keep_ticking
from streamkeep_common.seams.network import Channel, Network


class Purpose(Enum):
    """The kind of traffic that a connection carries. Each kind has its own connection to a broker."""

    CONTROL = auto()
    PRODUCE = auto()
    FETCH = auto()


class OwnLoop:
    """Remembers the event loop on which an SDK object, such as a producer, was first used, in order to reject
    use on another loop.

    Futures and connections of one loop do not work on another. `owner` names the object in the error message.
    `check_first_use` may refuse the first use too.
    """

    def __init__(self, owner: str, check_first_use: Callable[[], None] | None = None) -> None:
        self._check_first_use = check_first_use
        self.owner = owner
        self._loop: asyncio.AbstractEventLoop | None = None

    def check(self) -> None:
        """Raise RuntimeError if the running event loop is not the one on which `check` was first called."""
        running = asyncio.get_running_loop()
        if self._loop is None:
            if self._check_first_use is not None:
                self._check_first_use()
            self._loop = running
            if "freezegun" in sys.modules:  # It would stop the timers of the program's loop.
                keep_ticking(running)
        elif self._loop is not running:
            raise RuntimeError(
                f"this {self.owner} belongs to another event loop, which may have ended or be in the process "
                f"from which this one was forked: each asyncio.run() needs its own {self.owner}, or use "
                "streamkeep.blocking"
            )


class Connections:
    """One channel for each address and purpose, opened on first use."""

    def __init__(self, network: Network, loop: OwnLoop) -> None:
        self._network = network
        self.loop = loop
        self._channels: dict[tuple[str, Purpose], Channel] = {}
        self._closed = False

    def channel(self, address: str, purpose: Purpose) -> Channel:
        self.loop.check()
        channel = self._channels.get((address, purpose))
        if self._closed:
            raise ClosedError("the client is closed")
        if channel is None:
            channel = self._channels[address, purpose] = self._network.dial(address)
        return channel

    async def close(self) -> None:
        self._closed = True
        channels, self._channels = list(self._channels.values()), {}
        for channel in channels:
            await channel.close()
