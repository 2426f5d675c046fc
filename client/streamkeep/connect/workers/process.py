"""Runs a task in a child process. This is the worker's side, and `child.py` is the child's.

The worker sends a `Launch` message and then regular pings, and the child answers each with a `Reply`. The
worker kills a child that stops answering, and the child exits if the pings stop.
"""

from __future__ import annotations

import asyncio
import logging
import os
import sys
from contextlib import suppress

import msgspec

from streamkeep.connect.control.state import Status
from streamkeep.connect.errors import Unavailable
from streamkeep.connect.tasks.progress import Progress
from streamkeep.connect.tasks.runtime import STOP_S, Job, Runtime
from streamkeep.connect.workers.connection import Connection
from streamkeep.security import VARIABLES
from streamkeep_common.seams.real.child_process import ChildProcess

PING, STOP = b'"ping"', b'"stop"'
_PING_INTERVAL_S = 0.25
_START_S = 60.0
_SILENT_LEASES = 3
"""The worker kills a task's process after this many heartbeat timeouts (`lease_s`) without a reply."""
# One timeout is too short, because a library may hold that process's GIL for seconds.


class Launch(msgspec.Struct, frozen=True):
    job: Job
    connection: Connection
    lease_s: float
    """How long the child process keeps running without a ping from its worker.

    It then stops, because its task may have moved to another worker.
    """
    import_path: list[str]
    log_level: int


class Reply(msgspec.Struct, frozen=True):
    statuses: list[Status]
    is_done: bool


class TaskProcess:
    """Runs a task in a child process, with the interface of `Task`. A child that dies or hangs is restarted
    with exponential backoff."""

    def __init__(self, runtime: Runtime, connection: Connection, lease_s: float) -> None:
        self.pid: int | None = None
        self._runtime = runtime
        self._launch = Launch(runtime.job, connection, lease_s, sys.path, logging.getLogger().level)
        self._progress = Progress(runtime.context())
        self._statuses: list[Status] = []
        self._offsets: list[object] | None = None

    async def run(self) -> None:
        await self._runtime.retry(self._progress, self._attempt)

    def statuses(self) -> list[Status]:
        """Return the statuses that the child process last reported. After a crash, return a status that
        describes the crash, until the replacement process has started its task.
        """
        own = self._progress.status()
        is_starting = all(each.state == "starting" for each in self._statuses)
        return [own] if not self._statuses or (is_starting and own.state == "retrying") else self._statuses

    async def _attempt(self) -> None:
        # Programs that the connector starts must not inherit the worker's login.
        environment = {name: value for name, value in os.environ.items() if name not in VARIABLES.values()}
        name = self._runtime.definition.name
        child = await ChildProcess.start(f"{__package__}.child", name, env=environment, isolated=True)
        self.pid, fate = child.pid, ""
        try:
            if await self._watch(child):
                return
        except TimeoutError:
            child.kill()
            fate = "stopped responding and was killed"
        finally:
            await _end(child)
            self.pid = None
        self._statuses = []
        fate = fate or f"ended with status {await child.wait()}"
        raise Unavailable(f"process {child.pid} {fate}")

    async def _watch(self, child: ChildProcess) -> bool:
        """Ping the child and collect its statuses. Return True when its task is done, or False if it has
        died."""
        message, timeout_s = msgspec.json.encode(self._launch), _START_S
        while True:
            child.send(message)
            async with asyncio.timeout(timeout_s):
                line = await child.receive()
            if line is None:
                return False
            reply = msgspec.json.decode(line, type=Reply)
            self._statuses = reply.statuses
            if message != PING:
                self._progress.opened()
            if reply.is_done:
                return True
            self._note_progress(reply.statuses)
            await self._runtime.client.clock.sleep(_PING_INTERVAL_S)
            message, timeout_s = PING, _SILENT_LEASES * self._launch.lease_s

    def _note_progress(self, statuses: list[Status]) -> None:
        """Reset the restart backoff if the task's process has written records and reached new offsets."""
        offsets = [each.offset for each in statuses]
        if any(each.records for each in statuses) and offsets != self._offsets:
            self._offsets = offsets
            self._progress.succeeded()


async def _end(child: ChildProcess) -> None:
    """Ask the child to stop, and kill it if it has not exited after `STOP_S`."""
    try:
        child.send(STOP)
        with suppress(TimeoutError):
            await asyncio.wait_for(child.wait(), STOP_S)
    finally:
        await child.close()
