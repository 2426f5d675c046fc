"""Writes bytes to stdout without blocking, so that Ctrl-C works even if the reader has stopped reading."""

from __future__ import annotations

import asyncio
import os
import select
import sys

from streamkeep_common.platforms import IS_UNIX

# A pipe that polls as writable accepts this many bytes without blocking.
PIECE_BYTES = getattr(select, "PIPE_BUF", 512)


async def write_out(data: bytes) -> None:
    """Write to stdout unbuffered, so that output appears immediately and a closed pipe is detected.

    If stdout is full, this waits without blocking the event loop. Cancelling it may leave `data` partly
    written.
    """
    try:
        descriptor = sys.stdout.fileno()
    except OSError:  # an in-memory stream, which never blocks
        sys.stdout.buffer.write(data)
        return
    await write_to(descriptor, data)


async def write_to(descriptor: int, data: bytes) -> None:
    """Like `write_out`, for an open descriptor."""
    rest = memoryview(data)
    while rest:
        if IS_UNIX and not select.select([], [descriptor], [], 0)[1]:  # On Windows, the write blocks.
            await _writable(descriptor)
        rest = rest[os.write(descriptor, rest[:PIECE_BYTES]) :]


async def _writable(descriptor: int) -> None:
    """Wait until a pipe, terminal or socket is writable. A regular file always is, and cannot be polled."""
    loop, writable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_writer(descriptor, writable.set)
    try:
        await writable.wait()
    finally:
        loop.remove_writer(descriptor)
