"""One server of a test as a process of its own: started, stopped, killed, paused and started again.

Knows how a server says that it is ready, and nothing of the cluster around it.
"""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Self

from tests.support.ports import reserve_address
from tests.support.processes.fork_server import Fork, ForkServer
from tests.support.waiting import DEADLINE_S, until

ROOT = Path(__file__).parents[3]
READY_TIMEOUT_S = 90.0
LOG_TAIL = 4_000
_FORKS = ForkServer(
    ("streamkeep_broker.broker", "streamkeep_coordinator.coordinator", "streamkeep_common.server.main")
)


class _ForkedProcess:
    """A fork with as much of asyncio's `Process` as a server needs."""

    def __init__(self, fork: Fork, stdout: asyncio.StreamReader) -> None:
        self._fork, self.stdout = fork, stdout
        self.pid, self.send_signal = fork.pid, fork.send_signal

    @classmethod
    async def start(cls, module: str, words: Sequence[str], environment: Mapping[str, str], log: int) -> Self:
        ours, theirs = socket.socketpair()
        with theirs:
            fork = await asyncio.to_thread(
                _FORKS.start,
                module,
                words,
                cwd=ROOT,
                environment=environment,
                stdout=theirs.fileno(),
                stderr=log,
            )
        stdout = asyncio.StreamReader()
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(stdout), ours)
        return cls(fork, stdout)

    @property
    def returncode(self) -> int | None:
        return self._fork.wait()

    async def communicate(self) -> None:
        await self.stdout.read()
        await until(lambda: self.returncode is not None)


class ServerProcess:
    """It keeps its address over restarts. `program` is what comes after the interpreter, before the flags.

    With `is_forked`, a start without `variables` forks a process that has imported the servers, which takes a
    fraction of the time.
    """

    def __init__(
        self,
        program: Sequence[str],
        name: str,
        folder: Path,
        flags: Mapping[str, str],
        *,
        is_forked: bool = False,
    ) -> None:
        self._is_forked = is_forked
        self.name = name
        self.folder = folder
        self.flags = dict(flags)
        self.variables: Mapping[str, str] = {}
        """What the next start adds to the environment."""
        self.address = reserve_address()
        self.ready: dict[str, Any] = {}
        self._program = program
        self._process: asyncio.subprocess.Process | _ForkedProcess | None = None

    @property
    def log_path(self) -> Path:
        return self.folder / f"{self.name}.log"

    @property
    def pid(self) -> int:
        assert self._process is not None, f"{self.name} was not started"
        return self._process.pid

    async def start(self) -> None:
        """Start it and wait for its ready line; later starts listen where the first one did."""
        flags = {"metrics-listen": "", **self.flags, "listen": self.address, "log-level": "info"}
        arguments = [item for name, value in flags.items() for item in (f"--{name}", value)]
        with self.log_path.open("ab") as log:
            self._process = await self._launch([*self._program, *arguments], log.fileno())
        assert self._process.stdout is not None
        try:
            async with asyncio.timeout(READY_TIMEOUT_S):
                line = await self._process.stdout.readline()
        except TimeoutError:
            line = b""
        if not line:
            raise AssertionError(f"{self.name} is not ready:\n{self.log_path.read_text()[-LOG_TAIL:]}")
        self.ready = json.loads(line)

    async def _launch(self, words: Sequence[str], log: int) -> asyncio.subprocess.Process | _ForkedProcess:
        environment = {**os.environ, **self.variables}
        if self._is_forked and not self.variables:
            _, module, *rest = words
            return await _ForkedProcess.start(module, rest, environment, log)
        return await asyncio.create_subprocess_exec(
            sys.executable, *words, stdout=subprocess.PIPE, stderr=log, cwd=ROOT, env=environment
        )

    async def stop(self) -> int:
        """SIGTERM; returns the exit code."""
        return await self._end(signal.SIGTERM)

    async def kill(self) -> None:
        """SIGKILL: nothing is flushed, nobody is told."""
        await self._end(signal.SIGKILL)

    def pause(self) -> None:
        """SIGSTOP: its connections stay open and nobody answers."""
        self._signal(signal.SIGSTOP)

    def resume(self) -> None:
        self._signal(signal.SIGCONT)

    async def restart(self) -> None:
        """Start again after `stop` or `kill`."""
        await self.start()

    def is_running(self) -> bool:
        return self._process is not None and self._process.returncode is None

    def _signal(self, number: signal.Signals) -> None:
        assert self._process is not None, f"{self.name} was not started"
        self._process.send_signal(number)

    async def _end(self, number: signal.Signals) -> int:
        assert self._process is not None, f"{self.name} was not started"
        if self.is_running():
            self._signal(number)
        async with asyncio.timeout(DEADLINE_S):
            await self._process.communicate()
        assert self._process.returncode is not None
        return self._process.returncode
