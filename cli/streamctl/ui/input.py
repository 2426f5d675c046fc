"""Reads stdin or a file as data arrives, without a thread that Ctrl-C could not interrupt."""

from __future__ import annotations

import asyncio
import os
import stat
from collections.abc import AsyncIterator

from streamctl.errors import CommandError

# The size of a read from a file. A pipe returns what it holds, by default at most 64 KiB.
CHUNK_BYTES = 1 << 20


def size_of(descriptor: int) -> int | None:
    """Return the size of the input in bytes, or None if it is unknown, as for a pipe."""
    status = os.fstat(descriptor)
    return status.st_size if stat.S_ISREG(status.st_mode) else None


async def read_chunks(descriptor: int) -> AsyncIterator[bytes]:
    """Yield chunks from an open descriptor until its end. Raises CommandError if a read fails."""
    while True:
        await _readable(descriptor)
        try:
            chunk = os.read(descriptor, CHUNK_BYTES)
        except OSError as error:  # it has no filename, so it would be mistaken for a stdout error
            raise CommandError(f"the input cannot be read: {error.strerror}") from error
        if not chunk:
            return
        yield chunk


async def _readable(descriptor: int) -> None:
    """Wait until a pipe, terminal or socket has data to read. For a regular file, return immediately.

    The event loop watches the descriptor only during this call. Otherwise unread input would wake the loop
    constantly while the command is waiting for the cluster.
    """
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    try:
        loop.add_reader(descriptor, readable.set)
    except PermissionError:
        await asyncio.sleep(0)
        return
    try:
        await readable.wait()
    finally:
        loop.remove_reader(descriptor)
