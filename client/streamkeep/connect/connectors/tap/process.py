"""Runs a tap (a Singer or Airbyte extractor program) as a child process: writes its input files, reads its
output, and stops it."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import tempfile
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from streamkeep.connect import Refused, Unavailable
from streamkeep.connect.connectors.tap.protocol import MALFORMED
from streamkeep_common.limits import KIB, MIB
from streamkeep_common.platforms import require_unix
from streamkeep_common.tasks import start_task

MAX_LINE_BYTES = 64 * MIB
_STOP_TIMEOUT_S = 2
_FAILURES_SHOWN = 3
_INHERITED = ("PATH", "HOME", "LANG", "LC_ALL", "TZ", "TMPDIR", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")
"""The only environment variables that a tap inherits, apart from proxy settings. The worker's environment may
hold other connectors' secrets."""


@dataclass(frozen=True)
class Program:
    """The command, environment and timeout with which to run a tap (a Singer or Airbyte extractor
    program)."""

    command: Sequence[str]
    environment: Mapping[str, str]
    idle_timeout_s: float
    connector_id: str
    failure: Callable[[bytes], str | None]

    async def lines(self, arguments: Sequence[str], files: Mapping[str, bytes]) -> AsyncGenerator[bytes]:
        """Run the extractor program and yield the lines of its standard output. Raises Unavailable at the end
        if it failed. Each entry of `files` is written to a temporary file and passed as `--KEY PATH`."""
        failures: dict[str, None] = {}
        with tempfile.TemporaryDirectory(prefix=self._prefix) as folder:
            async with self._running([*arguments, *_write(Path(folder), files)]) as (process, stderr):
                while line := await self._next_line(process):
                    with suppress(*MALFORMED):  # the caller reports malformed lines
                        if len(failures) < _FAILURES_SHOWN and (failure := self.failure(line)):
                            failures[failure] = None
                    yield line
        if failures or process.returncode:
            cause = "; ".join(failures) or "\n".join(stderr.decode(errors="replace").splitlines()[-10:])
            raise Unavailable(f"{self.command[0]} failed (exit status {process.returncode}): {cause}")

    def remove_leftovers(self) -> None:
        """Delete the temporary config, catalog and state files that a killed task of this connector left
        behind, because they may hold secrets.
        """
        for folder in Path(tempfile.gettempdir()).glob(self._prefix + "*"):
            shutil.rmtree(folder, ignore_errors=True)

    @property
    def _prefix(self) -> str:
        return f"streamkeep-tap-{self.connector_id}-"

    async def _next_line(self, process: Process) -> bytes:
        assert process.stdout is not None
        try:
            async with asyncio.timeout(self.idle_timeout_s):
                if not (line := await process.stdout.readline()):
                    await process.wait()
                return line
        except TimeoutError:
            raise Unavailable(
                f"the tap wrote nothing for idle_timeout_seconds ({self.idle_timeout_s:g})"
            ) from None
        except ValueError:
            raise Refused(f"the tap wrote a line of more than {MAX_LINE_BYTES // MIB} MiB") from None

    @asynccontextmanager
    async def _running(self, arguments: Sequence[str]) -> AsyncIterator[tuple[Process, bytearray]]:
        process, stderr = await self._start(arguments), bytearray()
        reading = start_task(_keep_tail(process.stderr, stderr))
        try:
            yield process, stderr
        finally:
            await _stop(process, reading)

    async def _start(self, arguments: Sequence[str]) -> Process:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if name in _INHERITED or name.upper().endswith("_PROXY")
        }
        require_unix("the tap source")
        try:
            return await asyncio.create_subprocess_exec(
                *self.command,
                *arguments,
                stdin=DEVNULL,
                stdout=PIPE,
                stderr=PIPE,
                env={**inherited, "PYTHONUTF8": "1", **self.environment},
                limit=MAX_LINE_BYTES,
                start_new_session=True,
            )
        except (FileNotFoundError, PermissionError) as error:
            raise Refused(f"command: cannot run {self.command[0]!r}: {error.strerror}") from None


def _write(folder: Path, files: Mapping[str, bytes]) -> list[str]:
    arguments = []
    for name, data in files.items():
        (path := folder / f"{name}.json").write_bytes(data)
        arguments += [f"--{name}", str(path)]
    return arguments


async def _keep_tail(stream: asyncio.StreamReader | None, tail: bytearray) -> None:
    while stream and (data := await stream.read(64 * KIB)):
        tail[:] = (tail + data)[-16 * KIB :]


async def _stop(process: Process, reading_stderr: asyncio.Task[None]) -> None:
    """Terminate the tap and its child processes. Any remaining output is read and discarded, because the
    pipes do not close while they hold unread data.
    """
    ending = [reading_stderr, start_task(_keep_tail(process.stdout, bytearray())), start_task(process.wait())]
    try:
        _signal(process, signal.SIGTERM)
        await asyncio.wait(ending, timeout=_STOP_TIMEOUT_S)
    finally:
        _signal(process, signal.SIGKILL)
        for task in (await asyncio.wait(ending, timeout=_STOP_TIMEOUT_S))[1]:
            task.cancel()


def _signal(process: Process, number: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, number)
