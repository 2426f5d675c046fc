"""Runs several servers as child processes: starts them together, restarts them singly, and stops them all.

A child stops when its standard input ends, so it also stops if the supervisor is killed. The supervisor sends
no signal to ask for that, because a second signal makes a server exit immediately, and a service manager may
have sent the first. Each child has its own session, so Ctrl-C reaches only the supervisor.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, NoReturn

from streamkeep_common.server.process import SUPERVISED_VARIABLE

FIRST_DELAY_S: Final = 0.5
LONGEST_DELAY_S: Final = 30.0
"""The wait before a restart doubles up to this. It starts over for a child that ran for twice as long."""

_logger = logging.getLogger(__name__)


def supervise(commands: Mapping[str, Sequence[str]]) -> NoReturn:
    """Run the commands, which are keyed by their servers' names, until SIGTERM or SIGINT, and then exit.

    The servers' ready lines are printed in order once all are ready. If one exits before it was ever ready,
    all are stopped. The exit code is 0 if all shut down cleanly. A second signal kills them.
    """
    sys.exit(asyncio.run(_Supervisor(commands).run()))


class _Supervisor:
    def __init__(self, commands: Mapping[str, Sequence[str]]) -> None:
        self._commands = commands
        self._children: dict[str, Process] = {}
        self._ready_lines: dict[str, bytes] = {}
        self._stopping = asyncio.Event()
        self._signals = 0

    async def run(self) -> int:
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, self._on_signal)
        return max(await asyncio.gather(*map(self._keep_running, self._commands)))

    async def _keep_running(self, name: str) -> int:
        """Run one server again and again until all are to stop, and return the exit code that it earns."""
        loop, delay_s = asyncio.get_running_loop(), FIRST_DELAY_S
        while True:
            began_s = loop.time()
            status = await self._run_once(name)
            if self._stopping.is_set():
                return 1 if status < 0 else status
            ending = f"was killed by signal {-status}" if status < 0 else f"exited with code {status}"
            if name not in self._ready_lines:
                _logger.error("%s %s before it was ready; stopping the others", name, ending)
                self._stop()
                return max(status, 1)
            if loop.time() - began_s >= 2 * LONGEST_DELAY_S:
                delay_s = FIRST_DELAY_S
            _logger.error("%s %s; restarting it in %.1f s", name, ending, delay_s)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._stopping.wait(), delay_s)
                return 1 if status else 0
            delay_s = min(2 * delay_s, LONGEST_DELAY_S)

    async def _run_once(self, name: str) -> int:
        try:
            child = self._children[name] = await asyncio.create_subprocess_exec(
                *self._commands[name],
                stdin=PIPE,
                stdout=PIPE,
                env={**os.environ, SUPERVISED_VARIABLE: "1"},
                start_new_session=True,
            )
        except OSError as error:
            _logger.error("cannot start %s: %s", name, error)
            return 1
        _logger.info("started %s as process %d", name, child.pid)
        if self._stopping.is_set():
            self._stop()
        assert child.stdout is not None
        if line := await child.stdout.readline():
            self._relay(name, line)
        return await child.wait()

    def _relay(self, name: str, line: bytes) -> None:
        is_restart = len(self._ready_lines) == len(self._commands)
        self._ready_lines[name] = line
        if len(self._ready_lines) == len(self._commands) and not self._stopping.is_set():
            lines = [line] if is_restart else [self._ready_lines[each] for each in self._commands]
            try:
                os.write(sys.stdout.fileno(), b"".join(lines))
            except OSError as error:  # Its reader may have left after the first lines.
                _logger.warning("cannot print that %s is ready: %s", name, error)

    def _stop(self) -> None:
        self._stopping.set()
        for child in self._children.values():
            assert child.stdin is not None
            child.stdin.close()

    def _on_signal(self) -> None:
        self._signals += 1
        self._stop()
        for child in self._children.values() if self._signals > 1 else ():
            with suppress(ProcessLookupError):
                child.kill()
