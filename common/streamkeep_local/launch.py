"""Starts one process of a cluster and waits until it is ready.

A `ProcessRecord` says what to start. This module knows nothing about the rest of the cluster.
"""

from __future__ import annotations

import asyncio
import json
import os
from dataclasses import dataclass, replace
from pathlib import Path

from streamkeep_local import processes, system
from streamkeep_local.cluster_file import ProcessRecord
from streamkeep_local.failures import LOG, LocalClusterError

_TAIL_BYTES = 4096


@dataclass(frozen=True, slots=True)
class Launched:
    """A server process that has been started but has not yet reported that it is ready.

    `ready_fd` is the pipe on which it will report that, and `log_start` is the byte position at which its
    output begins in its log file.
    """

    record: ProcessRecord
    ready_fd: int
    log_start: int


def launch(record: ProcessRecord) -> Launched:
    """Start the process that the record describes, without waiting for it to be ready."""
    log = Path(record.log)
    log_start = log.stat().st_size if log.exists() else 0
    child = processes.spawn_python(record.arguments, log)
    started = replace(record, pid=child.pid, start_ticks=child.start_ticks, boot_id=system.boot_id())
    return Launched(started, child.ready_fd, log_start)


async def readiness(launched: Launched) -> None:
    """Wait until the process is ready. Raises LocalClusterError with its last log line if it exits."""
    record = launched.record
    try:
        await _read_ready_line(launched.ready_fd, Path(record.log), launched.log_start)
    except NotReadyError as error:
        reason = str(error).removeprefix(f"streamkeep {record.name}: ").rstrip(".")
        raise LocalClusterError(f"{record.name} did not start: {reason}{LOG} is {record.log}") from error


class NotReadyError(Exception):
    """A server exited, or printed something other than its ready line.

    The message is the last line of its log.
    """


async def _read_ready_line(ready_fd: int, log: Path, log_start: int) -> None:
    """Wait until the server prints its readiness line on `ready_fd`, which this function closes.

    If the server exits or prints anything else, raises NotReadyError with the last line that it wrote to
    `log` after byte `log_start`.
    """
    reader = asyncio.StreamReader()
    transport, _ = await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(ready_fd, "rb", buffering=0)
    )
    try:
        line = await reader.readline()
    finally:
        transport.close()
    try:
        is_ready = line.startswith(b"http://") or "ready" in json.loads(line)  # A service prints its URL.
    except (ValueError, TypeError):
        is_ready = False
    if not is_ready:
        raise NotReadyError(last_log_line(log, log_start) or "it exited without any output")


def last_log_line(log: Path, log_start: int) -> str:
    """Return the last line logged after byte `log_start`, in a form for an error message, or ""."""
    try:
        with log.open("rb") as file:
            end = file.seek(0, os.SEEK_END)
            file.seek(max(log_start, end - _TAIL_BYTES))
            lines = file.read(_TAIL_BYTES).decode(errors="replace").strip().splitlines()
    except OSError as error:
        return str(error)
    return _readable(lines[-1]) if lines else ""


def _readable(line: str) -> str:
    try:
        fields = json.loads(line)
        words = [fields["event"], *(str(fields[name]) for name in ("error", "reason") if name in fields)]
    except (ValueError, KeyError, TypeError):
        return line.strip()
    return ": ".join(words)
