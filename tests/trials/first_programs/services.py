"""A web server or a worker under a supervisor, which kills and deploys it."""

import asyncio
import os
import signal
from contextlib import suppress

from tests.support.waiting import DEADLINE_S


class Service:
    """`problems` lists each time that it has ended by itself, or has failed to stop cleanly."""

    def __init__(self, name, words, home, environment):
        self.name, self.problems = name, []
        self._words, self._home, self._environment = words, home, environment
        self._process = None

    async def start(self):
        with (self._home / f"{self.name}.log").open("ab") as log:
            options = {"cwd": self._home, "env": self._environment, "stdout": log, "stderr": log}
            self._process = await asyncio.create_subprocess_exec(
                *self._words, start_new_session=True, **options
            )

    async def stop(self):
        if self._is_running():
            self._process.terminate()
            # uvicorn raises the signal again after its shutdown, and a starting program has no handler.
            if (code := await asyncio.wait_for(self._process.wait(), DEADLINE_S)) not in (0, -signal.SIGTERM):
                self.problems.append(f"{self.name} stopped with the status {code}")
        await self._clear()

    async def kill(self):
        self._is_running()
        await self._clear()

    def _is_running(self):
        if self._process is not None and self._process.returncode is not None:
            self.problems.append(f"{self.name} ended by itself with the status {self._process.returncode}")
        return self._process is not None and self._process.returncode is None

    async def _clear(self):
        """Kill whatever is left of it, with its children."""
        if (process := self._process) is not None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()
        self._process = None
