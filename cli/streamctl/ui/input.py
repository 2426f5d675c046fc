"""Reads stdin or a file as data arrives, in such a way that Ctrl-C interrupts the wait."""

from __future__ import annotations

import asyncio
import os
import stat
import threading
from collections.abc import AsyncIterator
from concurrent.futures import Future

from streamctl.errors import CommandError
from streamkeep_common.platforms import IS_UNIX

# The size of a read from a file. A pipe returns what it holds, by default at most 64 KiB.
CHUNK_BYTES = 1 << 20


def size_of(descriptor: int) -> int | None:
    """Return the size of the input in bytes, or None if it is unknown, as for a pipe."""
    status = os.fstat(descriptor)
    return status.st_size if stat.S_ISREG(status.st_mode) else None


async def read_chunks(descriptor: int) -> AsyncIterator[bytes]:
    """Yield chunks from an open descriptor until its end. Raises CommandError if a read fails."""
    while True:
        try:
            chunk = await _read(descriptor)
        except OSError as error:  # it has no filename, so it would be mistaken for a stdout error
            raise CommandError(f"the input cannot be read: {error.strerror}") from error
        if not chunk:
            return
        yield chunk


async def _read(descriptor: int) -> bytes:
    if size_of(descriptor) is not None:  # macOS never reports the end of a regular file as readable.
        await asyncio.sleep(0)
    elif IS_UNIX:
        await _readable(descriptor)
    else:
        return await _read_in_thread(descriptor)
    return os.read(descriptor, CHUNK_BYTES)


async def _read_in_thread(descriptor: int) -> bytes:
    """Read on Windows, whose event loop cannot watch a pipe. The thread does not delay the exit."""
    chunk: Future[bytes] = Future()
    chunk.set_running_or_notify_cancel()

    def read() -> None:
        try:
            chunk.set_result(os.read(descriptor, CHUNK_BYTES))
        except OSError as error:
            chunk.set_exception(error)

    threading.Thread(target=read, daemon=True).start()
    return await asyncio.wrap_future(chunk)


async def _readable(descriptor: int) -> None:
    """Wait until a pipe, terminal or socket has data to read.

    The event loop watches the descriptor only during this call. Otherwise unread input would wake the loop
    constantly while the command is waiting for the cluster.
    """
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_reader(descriptor, readable.set)
    except OSError:  # It cannot be watched, like /dev/null.
        await asyncio.sleep(0)
        return
    try:
        await readable.wait()
    finally:
        loop.remove_reader(descriptor)
