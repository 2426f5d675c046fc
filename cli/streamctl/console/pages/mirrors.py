"""The console's read-only pages for the mirror links that copy topics into this cluster.

Switchover and failover are available only on the command line.
"""

from __future__ import annotations

from collections.abc import Sequence

from streamctl.console.listing import MISSING, Grid, Shown, url
from streamctl.console.routing import Section, Values
from streamctl.console.summaries import Finding
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.links import list_links
from streamctl.reports.mirrors import findings, status_tables, summary_table
from streamctl.reports.table import Alarming, Cell, Table
from streamctl.reports.workloads import link_problem
from streamkeep.mirror.config import check_link_name
from streamkeep.mirror.status import MirrorStatus, MirrorTopicStatus

section = Section("Mirrors", "/mirrors", "M9 9h11v11H9zM15 9V4H4v11h5")

_MAX_FINDINGS = 20


@section.page("/mirrors", "mirrors.html")
async def mirrors(visit: Visit) -> Values:
    links = await list_links(visit.cluster_with_gaps)
    problems = [
        Finding("bad", f"{each.name}: {problem}", _url(each.name), "Topics")
        for each in links
        if (problem := link_problem(each))
    ]
    return {"problems": problems, "links": visit.listing(_grid(summary_table(links), links))}


@section.page("/mirror", "mirror.html")
async def mirror(visit: Visit) -> Values:
    name = visit.required("name")
    try:
        check_link_name(name)
    except ValueError as error:
        raise CommandError(str(error), ExitCode.USAGE) from error
    link = await visit.cluster.admin.describe_mirror(name)
    summary, topics, *_ = status_tables(link)
    notes = [
        Finding(
            "bad" if each in link.errors else "warn", each, "/mirror", "", is_warning=each not in link.errors
        )
        for each in findings(link)
    ]
    return {
        "link": link,
        "state": _state(summary.rows[0][summary.columns.index("STATE")]),
        "notes": notes[:_MAX_FINDINGS],
        "more_notes": len(notes[_MAX_FINDINGS:]),
        "topics": visit.listing(_grid(topics, link.topics)),
    }


def _grid(table: Table, statuses: Sequence[MirrorStatus | MirrorTopicStatus]) -> Grid:
    """Add links, colors and sort keys to a table that has one row for each of `statuses`."""

    def shown(column: str, cell: Cell, status: MirrorStatus | MirrorTopicStatus) -> Cell | Shown:
        if column == "STATE":
            return _state(cell)
        if column == "LAG":
            return MISSING if cell is None else Shown(str(cell), status.lag_s)
        if column == "LINK":
            return Shown(str(cell), href=_url(str(cell)))
        has_no_page = column == "TOPIC" and isinstance(status, MirrorTopicStatus) and not status.partitions
        return Shown(str(cell)) if has_no_page else cell

    rows = [
        [shown(column, cell, status) for column, cell in zip(table.columns, row, strict=True)]
        for row, status in zip(table.rows, statuses, strict=True)
    ]
    return Grid(table.columns, rows, (*table.optional, "PROCESSES", "TOPICS", "RECORDS BEHIND"))


def _state(cell: Cell) -> Shown:
    calm = "good" if cell in ("running", "copying") else "idle"
    return Shown(str(cell), tone="bad" if isinstance(cell, Alarming) else calm)


def _url(name: str) -> str:
    return url("/mirror", name=name)
