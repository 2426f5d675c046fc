"""A Python child process and its parent, which exchange JSON messages.

Messages travel one per line over a socket pair, which keeps secrets off the command line and leaves standard
output to the child. Callers encode and decode the JSON themselves, because some of them must work without
msgspec. The child reads end of file when its parent dies, so it can exit too.
"""

from __future__ import annotations

import asyncio
import os
import select
import signal
import socket
import sys
from asyncio.subprocess import DEVNULL, Process
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from typing import Any

from streamkeep_common.limits import KIB, MIB
from streamkeep_common.platforms import require_unix

MAX_MESSAGE_BYTES = 64 * MIB
"""The largest message that a parent accepts from its child."""


class ChildProcess:
    """A child process and the parent's connection to it. Call `close` even if the child has exited."""

    def __init__(
        self, process: Process, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, *, isolated: bool
    ) -> None:
        self.pid = process.pid
        self._process = process
        self._reader = reader
        self._writer = writer
        self._is_isolated = isolated

    @classmethod
    async def start(
        cls, module: str, *arguments: str, env: Mapping[str, str] | None = None, isolated: bool = False
    ) -> ChildProcess:
        """Run `python -m module`, which must create a `ParentChannel`. Its arguments start at `sys.argv[2]`.

        An `isolated` child writes its standard output to standard error, and leads a new process group: the
        terminal's Ctrl-C does not reach it, and `kill` also ends the processes that it has started.
        """
        require_unix("running this in a child process")
        # The servers run on uvloop, which rejects `process_group` even if it is None.
        group_options: dict[str, Any] = {"process_group": 0} if isolated else {}
        parent_end, child_end = socket.socketpair()
        with child_end, ExitStack() as on_failure:
            reader, writer = await asyncio.open_unix_connection(sock=parent_end, limit=MAX_MESSAGE_BYTES)
            on_failure.callback(writer.close)
            process = await asyncio.create_subprocess_exec(
                # -P keeps the working directory off the import path.
                *(sys.executable, "-P", "-m", module, str(child_end.fileno()), *arguments),
                env=env,
                stdin=DEVNULL,
                stdout=2 if isolated else None,
                pass_fds=[child_end.fileno()],
                **group_options,
            )
            on_failure.pop_all()
        return cls(process, reader, writer, isolated=isolated)

    def send(self, message: bytes) -> None:
        """Queue a message for the child. If the child has exited, the message is silently dropped."""
        if not self._writer.is_closing():
            self._writer.write(message + b"\n")

    def send_eof(self) -> None:
        """Stop sending, so that the child reads end of file. The child can still send messages.

        This is safe to call from a signal handler.
        """
        with suppress(OSError):  # The channel is closed already.
            self._writer.get_extra_info("socket").shutdown(socket.SHUT_WR)

    async def receive(self) -> bytes | None:
        """Return the next message, or None if the child has exited.

        Raises ValueError if the message is too large.
        """
        try:
            line = await self._reader.readline()
        except ConnectionError:
            return None
        return line[:-1] if line.endswith(b"\n") else None

    async def wait(self) -> int:
        """Wait for the child to exit, and return its exit code."""
        return await self._process.wait()

    def kill(self) -> None:
        """Send SIGKILL to the child, or to its whole process group if it was started in its own group."""
        with suppress(ProcessLookupError):
            if self._is_isolated:
                os.killpg(self.pid, signal.SIGKILL)
            elif self._process.returncode is None:
                self._process.kill()

    async def close(self) -> None:
        """Kill the child if it is still running, and wait for it to exit."""
        self.kill()
        self._writer.close()
        await self.wait()


class ParentChannel:
    """A child process's connection to its parent. Its methods block."""

    def __init__(self) -> None:
        self._socket = socket.socket(fileno=int(sys.argv[1]))
        self._socket.set_inheritable(False)  # Otherwise a grandchild would hide this process's exit.
        self._received = bytearray()

    def send(self, message: bytes) -> None:
        """Send a message to the parent. If the parent has died, the message is silently dropped."""
        with suppress(ConnectionError):
            self._socket.sendall(message + b"\n")

    def poll(self, timeout_s: float) -> bool:
        """Wait up to `timeout_s`, and return whether any data or end of file has arrived from the parent."""
        return bool(self._received or select.select([self._socket], [], [], timeout_s)[0])

    def receive(self) -> bytes | None:
        """Return the next message, or None at end of file."""
        while (end := self._received.find(b"\n")) < 0:
            try:
                data = self._socket.recv(256 * KIB)
            except ConnectionError:
                return None
            if not data:
                return None
            self._received += data
        message = bytes(self._received[:end])
        del self._received[: end + 1]
        return message
