"""Runs one SQL query for the web console in a restricted child process, whose main program is `child.py`.

The parent sends a `Request`. The child sends `Progress` messages, and finally a `QueryResult` or a `Failure`.
Each query gets its own process and temporary directory, which are removed however the query ends. DuckDB's
settings deny the query access to files and the network, but there is no operating system sandbox.
"""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import Callable, Mapping
from typing import Literal

import msgspec

from streamctl.errors import CommandError, ExitCode
from streamkeep_common.limits import MIB
from streamkeep_common.seams.real.child_process import ChildProcess

MAX_RESULT_BYTES = 16 * MIB
MAX_QUERY_CHARACTERS = 100_000

_INHERITED = ("PYTHONPATH", "LD_LIBRARY_PATH", "SSL_CERT_FILE", "SSL_CERT_DIR")
"""The only environment variables that the child process inherits.

It needs them to start and to verify certificates.
"""
_SMALL_FOOTPRINT = {"ARROW_DEFAULT_MEMORY_POOL": "system", "OMP_NUM_THREADS": "1", "MALLOC_ARENA_MAX": "2"}
"""Environment variables that stop libraries from reserving memory that would count against the child's limit.
"""


class Request(msgspec.Struct, frozen=True):
    sql: str
    bootstrap: str
    security: dict[str, str]
    spill_folder: str
    max_rows: int
    memory_bytes: int
    on_error: Literal["raise", "null"] = "raise"
    registry: dict[str, str] = {}
    columns: dict[str, str] = {}


class Progress(msgspec.Struct, frozen=True, tag=True):
    records_read: int


class Failure(msgspec.Struct, frozen=True, tag=True):
    message: str
    exit_code: ExitCode


class QueryResult(msgspec.Struct, frozen=True, tag=True):
    """The first rows of a SQL query's result. Cells are text, so that numbers keep all their digits."""

    columns: list[tuple[str, str]]
    """The name and DuckDB type of each column."""
    rows: list[list[str | None]]
    is_truncated: bool
    records_read: int
    notes: list[str]
    """Sentences for the user, such as why the result is truncated."""


def child_environment() -> dict[str, str]:
    """Return a minimal environment, free of this process's secrets, for running a user's query or search."""
    return {name: os.environ[name] for name in _INHERITED if name in os.environ} | _SMALL_FOOTPRINT


async def run_query(
    sql: str,
    bootstrap: str,
    security: Mapping[str, str],
    *,
    max_rows: int = 10_000,
    timeout_s: float = 60,
    memory_bytes: int = 512 * MIB,
    on_error: Literal["raise", "null"] = "raise",
    on_progress: Callable[[int], None] | None = None,
    registry: Mapping[str, str] | None = None,
    columns: Mapping[str, str] | None = None,
) -> QueryResult:
    """Run one statement that only reads in a child process, killed on cancellation. Raises CommandError.

    `security` has the options of `ClientSecurity.from_options`. DuckDB spills to disk beyond `memory_bytes`.
    `on_error` applies to values that do not fit their column. `on_progress` receives the number of records
    read so far. `registry` has the options of a schema registry that decodes values. `columns` declares the
    types of fields.
    """
    if len(sql) > MAX_QUERY_CHARACTERS:
        raise CommandError(f"the query has more than {MAX_QUERY_CHARACTERS:,} characters", ExitCode.USAGE)
    with tempfile.TemporaryDirectory(prefix="streamctl-sql-") as folder:
        limits = max_rows, memory_bytes
        reading = dict(registry or {}), dict(columns or {})
        request = Request(sql, bootstrap, dict(security), folder, *limits, on_error, *reading)
        return await _run_child(request, timeout_s, on_progress)


async def _run_child(
    request: Request, timeout_s: float, on_progress: Callable[[int], None] | None
) -> QueryResult:
    try:
        message = msgspec.json.encode(request)
    except UnicodeEncodeError:
        raise CommandError("the query is not valid Unicode", ExitCode.USAGE) from None
    child = await ChildProcess.start(f"{__package__}.child", env=child_environment(), isolated=True)
    try:
        child.send(message)
        async with asyncio.timeout(timeout_s):
            return await _result_of(child, on_progress)
    except TimeoutError:
        raise CommandError(
            f"the query was stopped after {timeout_s:g} s; narrow it with a condition on _timestamp, or "
            "run it with `streamctl sql`",
            ExitCode.UNAVAILABLE,
        ) from None
    finally:
        await child.close()


async def _result_of(child: ChildProcess, on_progress: Callable[[int], None] | None) -> QueryResult:
    while (line := await child.receive()) is not None:
        reply: Progress | Failure | QueryResult = msgspec.json.decode(
            line, type=Progress | Failure | QueryResult
        )
        if isinstance(reply, QueryResult):
            return reply
        if isinstance(reply, Failure):
            raise CommandError(reply.message, reply.exit_code)
        if on_progress is not None:
            on_progress(reply.records_read)
    raise CommandError(
        f"the query's process ended with status {await child.wait()}; it may have run out of memory"
    )
