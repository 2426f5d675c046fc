"""`streamctl sql`: query topics with DuckDB.

Queries run in a worker thread, so that the event loop can show progress and react to Ctrl-C.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from importlib.util import find_spec
from itertools import chain, islice
from typing import TYPE_CHECKING, Any

import click

from streamctl.contexts.registry_flags import optional_registry, registry_flags
from streamctl.errors import CommandError
from streamctl.escaping import escape_line, escape_text
from streamctl.invocation import Invocation, pass_invocation, rows_options, usage_errors
from streamctl.reports.table import Table
from streamctl.ui.output import is_colourful, note, terminal_width
from streamkeep_local.extras import install_command

if TYPE_CHECKING:
    from streamctl.sql.results import Result
    from streamctl.sql.session import Session
    from streamkeep.connect.connectors.files.reading.csv_options import TotalRow
    from streamkeep.tables import ScanStats

_PROGRESS_INTERVAL_S = 0.1


@click.command()
@click.argument("query")
@click.option("--since", metavar="TIME", help="Read records from this time on, such as 1h or 2013-01-31.")
@click.option("--until", metavar="TIME", help="Read records from before this time.")
@click.option(
    "--columns",
    multiple=True,
    metavar="NAME=TYPE,...",
    help="Declare the types of fields, such as text, integer, double, boolean, date, timestamp, uuid, json, "
    "decimal(P,S) or list<TYPE>. Applies to every topic in the query.",
)
@click.option(
    "--on-error",
    type=click.Choice(["fail", "null"]),
    default="fail",
    show_default=True,
    help="What to do with a value that does not fit its column.",
)
@click.option(
    "--total-row",
    type=click.Choice(["skip", "keep"]),
    help="Leave out or read a CSV file's last row that looks like a total. Without this, the query fails.",
)
@click.option(
    "--memory",
    default="1GiB",
    show_default=True,
    metavar="SIZE",
    help="Spill to disk beyond this much memory.",
)
@click.option(
    "--max-rows",
    type=click.IntRange(min=1, max=10_000_000),
    default=1_000,
    show_default=True,
    metavar="N",
    help="The most rows in a table. The other formats always have all rows.",
)
@registry_flags
@rows_options
@pass_invocation
def sql(
    invocation: Invocation, /, *, query: str, memory: str, max_rows: int, total_row: TotalRow, **reading: Any
) -> None:
    """Query topics with SQL.

    The dialect is DuckDB's. A QUERY of - is read from stdin.

    A topic is a table whose columns are the fields of its values, and _partition, _offset, _timestamp,
    _key, _value and _headers. Conditions on the first three limit what is read. A compacted topic has the
    latest record of each key; log.NAME and latest.NAME select either form of any topic.

    \b
    streamctl sql "describe flights"
    streamctl sql "select carrier, avg(arr_delay) from flights group by all"
    streamctl sql "from flights where _timestamp > now() - interval 1 hour" -o json
    streamctl sql "copy flights to 'flights.parquet'"
    """
    if not all(map(find_spec, ("duckdb", "msgspec", "pyarrow"))):
        raise CommandError(f"`streamctl sql` needs the extra 'tables': {install_command('tables')}")
    table_options = _table_options(**reading)
    table_options["request_timeout_ms"] = round(invocation.stall_timeout_s * 1_000)
    _query(
        invocation,
        _read_query(query),
        _memory_bytes(memory),
        table_options,
        max_rows=max_rows,
        total_row=total_row,
    )


def _query(
    invocation: Invocation,
    query: str,
    memory_bytes: int,
    table_options: dict[str, Any],
    *,
    max_rows: int,
    total_row: TotalRow,
) -> None:
    import tempfile

    from streamctl.connection import ask
    from streamctl.contexts.schema_registry import json_view
    from streamctl.contexts.security import security_of
    from streamctl.contexts.target import find_target
    from streamctl.ui.interrupts import run
    from streamctl.ui.sdk_log import showing_sdk_warnings
    from streamkeep.blocking import Client

    topics = [topic.name for topic in ask(invocation, lambda cluster: cluster.admin.list_topics())]

    from streamctl.sql.session import HELD_BYTES, Options, Session

    held_bytes = 0 if invocation.output == "table" else HELD_BYTES  # A table shows only the first rows.
    security = security_of(invocation)
    if registry := optional_registry(invocation):
        table_options["value_serializer"] = json_view(registry)
    with (
        showing_sdk_warnings(is_debug=invocation.debug),
        tempfile.TemporaryDirectory(prefix="streamctl-sql-") as folder,
        Client(
            find_target(invocation).bootstrap,
            request_timeout_ms=round(invocation.request_timeout_s * 1_000),
            tls=security.tls,
            credentials=security.credentials,
        ) as client,
        Session(
            client,
            topics,
            Options(folder, memory_bytes, table_options, held_bytes=held_bytes, total_row=total_row),
        ) as session,
    ):
        results = session.run(query, as_json=invocation.output in ("json", "yaml"))
        pieces = chain.from_iterable(_formatted(each, invocation.output, max_rows) for each in results)
        run(_write_all(pieces, session, abort=client.close), for_reader=True)
        stats = session.stats()
        for warning in session.warnings():
            note(f"Warning: {warning}")
    if stats.records_read or stats.records_sampled:
        note(_summary(stats))


def _read_query(query: str) -> str:
    if query != "-":
        return query
    try:
        return sys.stdin.buffer.read().decode("utf-8-sig")
    except UnicodeDecodeError:
        raise click.UsageError("the query on stdin is not UTF-8") from None


def _memory_bytes(text: str) -> int:
    from streamkeep_common.limits import GIB, MIB
    from streamkeep_common.settings.types import size

    try:
        return size(32 * MIB, 1_048_576 * GIB).parse(text)
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--memory") from None


def _table_options(
    since: str | None, until: str | None, columns: tuple[str, ...], on_error: str
) -> dict[str, Any]:
    since_ms, until_ms = _time_ms(since, "--since"), _time_ms(until, "--until")
    if since_ms is not None and until_ms is not None and since_ms > until_ms:
        raise click.UsageError("--since is later than --until")
    from streamkeep.datatypes.declarations import parse_declarations
    from streamkeep.tables.columns import Sample

    with usage_errors():
        declared = parse_declarations(",".join(columns))
        Sample(declared)
    policy = "raise" if on_error == "fail" else on_error
    return {"since": since_ms, "until": until_ms, "columns": declared, "on_error": policy}


def _time_ms(text: str | None, option: str) -> int | None:
    from streamctl.selection import offset_grammar as grammar
    from streamctl.ui.positions import parse_position

    if text is None:
        return None
    try:
        return parse_position(grammar.since(text), option).value
    except grammar.OffsetSyntaxError as error:
        raise click.BadParameter(str(error), param_hint=option) from None


def _formatted(result: Result, output: str, max_rows: int) -> Iterator[str]:
    """Yield a query result as pieces of formatted text. Rows are computed only as they are needed."""
    from streamctl.sql.results import csv_text, json_lines

    if output == "table" and result.names == ["explain_key", "explain_value"]:
        yield from (escape_text(f"{plan}\n") for _, plan in chain.from_iterable(result.chunks))
    elif output == "table":
        yield from _table(result, max_rows)
    elif output == "csv":
        first = next(result.chunks, ())  # A query that fails immediately prints no header.
        pieces = map(csv_text, chain([[result.names, *first]], result.chunks))
        yield from map(escape_text, pieces) if sys.stdout.isatty() else pieces
    else:
        for rows in result.chunks:
            yield json_lines(result.names, rows, prefix="- " if output == "yaml" else "")


def _table(result: Result, max_rows: int) -> Iterator[str]:
    from streamctl.ui.table import render

    rows = list(islice(chain.from_iterable(result.chunks), max_rows + 1))
    lines = [result.names, *(["NULL" if cell is None else cell for cell in row] for row in rows[:max_rows])]
    columns = [
        _right_aligned(column) if is_numeric else column
        for column, is_numeric in zip(zip(*lines, strict=True), result.is_numeric, strict=True)
    ]
    headings, *cells = zip(*columns, strict=True)
    table = Table(list(map(escape_line, headings)), cells)
    yield render(table, bold=is_colourful(sys.stdout), width=terminal_width(sys.stdout)) + "\n"
    if len(rows) > max_rows:
        note(f"Only the first {max_rows:,} rows are shown; use --max-rows, -o csv or -o json for more.")


def _right_aligned(cells: Sequence[str]) -> Sequence[str]:
    width = max(map(len, cells))
    return [cell.rjust(width) for cell in cells]


async def _write_all(pieces: Iterator[str], session: Session, abort: Callable[[], None]) -> None:
    """Write a query's output to stdout piece by piece, and show its progress. Ctrl-C stops the query.

    `abort` is called if interrupting the session does not stop the query promptly.
    """
    import asyncio

    from streamctl.ui.progress import status_line
    from streamctl.ui.raw_output import write_out

    with status_line() as show:
        while True:
            computing = asyncio.get_running_loop().run_in_executor(None, next, pieces, None)
            try:
                while not (await asyncio.wait([computing], timeout=_PROGRESS_INTERVAL_S))[0]:
                    show(_progress(session.stats()))
            except asyncio.CancelledError:
                while not computing.done():  # DuckDB ignores an interrupt that comes between two statements.
                    session.interrupt()
                    if not (await asyncio.wait([computing], timeout=_PROGRESS_INTERVAL_S))[0]:
                        abort()
                computing.exception()  # The interrupt caused it.
                raise
            if (piece := computing.result()) is None:
                return
            show("")
            await write_out(piece.encode())


def _progress(stats: ScanStats) -> str:
    if not stats.offsets_planned:
        return "Running the query; Ctrl-C cancels it"
    percent = 100 * stats.records_read // stats.offsets_planned
    return f"Read {stats.records_read:,} of about {stats.offsets_planned:,} records ({percent}%)"


def _summary(stats: ScanStats) -> str:
    records = "record" if stats.records_read == 1 else "records"
    sampled = f", {stats.records_sampled:,} sampled for column types" if stats.records_sampled else ""
    return f"{stats.records_read:,} {records} read, {stats.offsets_skipped:,} skipped{sampled}"
