"""Keeps track of this process's running producers, so that a process that ends can first deliver what code
in it has sent.
"""

from __future__ import annotations

import asyncio
from typing import Protocol
from weakref import WeakKeyDictionary

from streamkeep_common.forks import Process, this_process


class Buffer(Protocol):
    """A part of a producer that holds records."""

    async def flush(self) -> None: ...


_loops: WeakKeyDictionary[Buffer, tuple[asyncio.AbstractEventLoop, Process]] = WeakKeyDictionary()


def note_started(buffer: Buffer) -> None:
    _loops[buffer] = asyncio.get_running_loop(), this_process()


def note_closed(buffer: Buffer) -> None:
    _loops.pop(buffer, None)


async def flush_all() -> None:
    """Wait until every buffered record is acknowledged or has failed, each on its producer's event loop."""
    for reference in _loops.keyrefs():
        if (buffer := reference()) is not None and (home := _loops.get(buffer)):
            loop, process = home
            if process.is_current and loop.is_running():
                await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(buffer.flush(), loop))
