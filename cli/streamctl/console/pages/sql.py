"""The console's SQL page. Each query runs in a restricted child process with the user's credentials."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator
from typing import Literal

from starlette.responses import HTMLResponse, Response

from streamctl.console.listing import Grid, Shown, listing
from streamctl.console.routing import Section, Update, Values
from streamctl.console.sessions import new_token
from streamctl.console.summaries import missing_topics
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.escaping import escape_line
from streamctl.sql.restricted import MAX_QUERY_CHARACTERS, QueryResult, run_query
from streamctl.sql.results import BYTE_ORDER_MARK, csv_text
from streamkeep.datatypes.declarations import parse_declarations

section = Section("SQL", "/sql", "M4 6c0-4 16-4 16 0s-16 4-16 0v12c0 4 16 4 16 0V6M4 12c0 4 16 4 16 0")

_PROGRESS_INTERVAL_S = 0.5
_MAX_TOPICS = 100
_CELL_CHARACTERS = 300
_NUMERIC_TYPE = re.compile(r"U?(TINY|SMALL|BIG|HUGE)INT|U?INTEGER|FLOAT|DOUBLE|DECIMAL\(\d+, ?\d+\)")


@section.page("/sql", "sql.html")
async def editor(visit: Visit) -> Values:
    _require_sql(visit)
    snapshot = await visit.snapshot()
    topics = [each for each in snapshot.topics.values() if not each.is_internal]
    names = [each.name for each in sorted(topics, key=lambda each: (-(each.size_bytes or 0), each.name))]
    chosen = visit.text("topic") or next(iter(names), "")
    example = f"select *\nfrom {_identifier(chosen)}\nlimit 100" if chosen else ""
    return {
        "text": visit.text("q").replace("\r\n", "\n") or example,
        "declared": visit.text("columns"),
        "reads_nulls": visit.text("on_error") == "null",
        "topics": sorted(names[:_MAX_TOPICS]),
        "missing": missing_topics(snapshot),
        "more_topics": max(0, len(names) - _MAX_TOPICS),
    }


@section.route("GET", "/sql/columns")
async def columns(visit: Visit) -> Response:
    await visit.cluster.topic(visit.topic)
    async with visit.console.column_lookups.taken(visit.session.principal):
        described = await _start(visit, f"describe {_identifier(visit.topic)}", [])
    return HTMLResponse(visit.render("parts/columns.html", columns=[row[:2] for row in described.rows]))


@section.stream("POST", "/sql")
async def run(visit: Visit) -> AsyncGenerator[Update, None]:
    clock, counts = visit.cluster.client.clock, [0]
    began_s = clock.monotonic()

    def progress(*, is_done: bool) -> Update:
        values = {"records_read": counts[-1], "seconds": clock.monotonic() - began_s, "is_done": is_done}
        return Update("progress", visit.render("parts/query_progress.html", **values))

    yield Update("result", "")
    with visit.console.queries.taken(visit.session.principal):
        query = _start(visit, visit.required("q"), counts)
        try:
            while not query.done():
                yield progress(is_done=False)
                await asyncio.wait([query], timeout=_PROGRESS_INTERVAL_S)
        finally:
            query.cancel()
            await asyncio.wait([query])
    result, result_id = query.result(), new_token()
    counts.append(result.records_read)
    visit.console.sql_results.put(visit.session.principal, (visit.session.id, result_id), result)
    yield Update("result", _rendered(visit, result, {"id": result_id}))
    yield progress(is_done=True)


@section.route("GET", "/sql/result")
async def result_page(visit: Visit) -> Response:
    return HTMLResponse(_rendered(visit, _stored(visit), dict(visit.query)))


@section.route("GET", "/sql/result.csv")
async def result_csv(visit: Visit) -> Response:
    result = _stored(visit)
    text = csv_text([[name for name, _ in result.columns], *result.rows], spreadsheet=True)
    disposition = f'attachment; filename="result{"-partial" if result.is_truncated else ""}.csv"'
    return Response(
        BYTE_ORDER_MARK + text, headers={"Content-Disposition": disposition}, media_type="text/csv"
    )


def _require_sql(visit: Visit) -> None:
    if not visit.console.options.sql:
        reason = (
            "start it with --sql"
            if visit.console.options.login
            else "install the extra 'tables', and omit --no-sql"
        )
        raise CommandError(f"SQL is turned off in this console; to turn it on, {reason}", ExitCode.NOT_FOUND)


def _start(visit: Visit, sql: str, counts: list[int]) -> asyncio.Task[QueryResult]:
    """Start a query, which appends the number of records read to `counts` as it progresses."""
    _require_sql(visit)
    bootstrap, security = visit.console.options.bootstrap, visit.session.security.options()
    on_error: Literal["raise", "null"] = "null" if visit.text("on_error") == "null" else "raise"
    return asyncio.create_task(
        run_query(
            sql,
            bootstrap,
            security,
            on_error=on_error,
            on_progress=counts.append,
            registry=visit.console.options.registry,
            columns=_declared(visit),
        )
    )


def _declared(visit: Visit) -> dict[str, str]:
    if len(text := visit.text("columns")) > MAX_QUERY_CHARACTERS:
        raise CommandError(
            f"the column types have more than {MAX_QUERY_CHARACTERS:,} characters", ExitCode.USAGE
        )
    return parse_declarations(text)


def _stored(visit: Visit) -> QueryResult:
    result = visit.console.sql_results.get((visit.session.id, visit.required("id")))
    if result is None:
        raise CommandError("this result is no longer kept; run the query again", ExitCode.NOT_FOUND)
    return result


def _rendered(visit: Visit, result: QueryResult, query: dict[str, str]) -> str:
    are_numeric = [bool(_NUMERIC_TYPE.fullmatch(kind)) for _, kind in result.columns]

    def cell(text: str | None, is_numeric: bool) -> Shown:  # noqa: FBT001 - called by map
        if text is None:
            return Shown("NULL", is_null=True)
        shown = escape_line(text[:_CELL_CHARACTERS]) + ("…" if len(text) > _CELL_CHARACTERS else "")
        return Shown(shown, 0 if is_numeric else None)

    grid = Grid([name for name, _ in result.columns], result.rows)
    page = listing(grid, "/sql/result", query, show=lambda row: list(map(cell, row, are_numeric)))
    return visit.render("parts/result.html", result=result, result_id=query["id"], rows=page)


def _identifier(topic: str) -> str:
    return '"' + topic.replace('"', '""') + '"'
