"""The main program of the process that runs one console query; see `restricted.py`.

The query runs in a thread. The main thread reports progress, and ends the process if the parent has died.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Generator
from concurrent.futures import ThreadPoolExecutor
from itertools import chain
from typing import TYPE_CHECKING

import msgspec

from streamctl.contexts.schema_registry import json_view
from streamctl.errors import CommandError, ExitCode, as_command_error
from streamctl.sql.restricted import MAX_RESULT_BYTES, Failure, Progress, QueryResult, Request
from streamctl.text import size_text
from streamkeep.blocking import Admin, Client
from streamkeep.security import ClientSecurity
from streamkeep_common.limits import GIB
from streamkeep_common.platforms import forbid_core_files, limit_memory
from streamkeep_common.seams.real.child_process import ParentChannel

if TYPE_CHECKING:
    from streamctl.sql.session import Session

_POLL_S = 0.05
_REQUEST_TIMEOUT_MS = 10_000
_MAX_ERROR_CHARACTERS = 4_000
_OVERHEAD_BYTES = GIB
"""The extra memory for Python, thread stacks and large values, which DuckDB's limit does not cover.
"""


class Query:
    def __init__(self, request: Request) -> None:
        self._request = request
        self._session: Session | None = None

    def records_read(self) -> int:
        return 0 if self._session is None else self._session.stats().records_read

    def run(self) -> QueryResult | Failure:
        try:
            return self._run()
        except MemoryError:
            return Failure("the query ran out of memory", ExitCode.FAILED)
        except Exception as error:
            failure = error if isinstance(error, CommandError) else as_command_error(error)
            return Failure(failure.message[:_MAX_ERROR_CHARACTERS], failure.exit_code)

    def _open_session(self) -> Session:
        """Connect to the cluster. Nothing is closed, because the process exits as soon as it has replied."""
        from streamctl.sql.session import Options, Session

        request, security = self._request, ClientSecurity.from_options(self._request.security)
        client = Client(
            request.bootstrap,
            request_timeout_ms=_REQUEST_TIMEOUT_MS,
            tls=security.tls,
            credentials=security.credentials,
        )
        with Admin(client, request_timeout_ms=_REQUEST_TIMEOUT_MS) as admin:
            topics = [topic.name for topic in admin.list_topics()]
        view = json_view(request.registry) if request.registry else None
        table_options = {"on_error": request.on_error, "value_serializer": view, "columns": request.columns}
        options = Options(request.spill_folder, request.memory_bytes, table_options, is_restricted=True)
        return Session(client, topics, options)

    def _run(self) -> QueryResult:
        """Run the query and return its first rows."""
        request = self._request
        self._session = self._open_session()
        result = next(self._session.run(request.sql))
        rows: list[list[str | None]] = []
        size_bytes, notes = 0, []
        for row in chain.from_iterable(result.chunks):
            size_bytes += len(msgspec.json.encode(row))
            if len(rows) == request.max_rows or size_bytes > MAX_RESULT_BYTES:
                limit = (
                    f"{request.max_rows:,} rows"
                    if len(rows) == request.max_rows
                    else size_text(MAX_RESULT_BYTES)
                )
                notes.append(f"The result is cut off at {limit}. `streamctl sql` returns all of it.")
                break
            rows.append(list(row))
        is_truncated = bool(notes)
        if isinstance(result.chunks, Generator):
            result.chunks.close()  # A scan that is cut off reports its warnings only when it is closed.
        notes += self._session.warnings()
        columns = list(zip(result.names, result.types, strict=True))
        return QueryResult(columns, rows, is_truncated, self.records_read(), notes)


def main() -> None:
    parent = ParentChannel()
    if (message := parent.receive()) is None:
        return
    request = msgspec.json.decode(message, type=Request)
    limit_memory(request.memory_bytes + _OVERHEAD_BYTES)
    forbid_core_files()  # A core file would contain the user's credentials.
    query, reported = Query(request), None
    running = ThreadPoolExecutor(1).submit(query.run)
    while not running.done():
        if parent.poll(_POLL_S):  # The parent sends nothing more, so this is the end of file.
            shutil.rmtree(request.spill_folder, ignore_errors=True)
            os._exit(1)
        if (records_read := query.records_read()) != reported:
            parent.send(msgspec.json.encode(Progress(reported := records_read)))
    parent.send(msgspec.json.encode(running.result()))
    os._exit(0)


if __name__ == "__main__":
    main()
