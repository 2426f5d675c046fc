"""The console's overview page, its search box for pages, topics and groups, and its connection indicator."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from starlette.responses import HTMLResponse, Response

from streamctl.console.charts import Chart, history_chart
from streamctl.console.history import DISK, LAG, RATE
from streamctl.console.listing import Grid, group_url, rate_text, size, topic_url
from streamctl.console.retention import CHECK_S, check_retention, retention_findings
from streamctl.console.routing import Section, Values, sampler_outage
from streamctl.console.snapshot import Snapshot
from streamctl.console.summaries import (
    findings,
    furthest_behind,
    lag_cell,
    lag_total,
    missing_groups,
    missing_topics,
    progress_cell,
    rate_cell,
    workload_findings,
    worst_first,
)
from streamctl.console.visit import Visit
from streamctl.reports.problems import Problem
from streamctl.reports.unknown import total_text
from streamctl.reports.workloads import workload_problems
from streamctl.text import size_text

section = Section("Overview", "/", "M3 12h4l3-8 4 16 3-8h4")

_TOP_ROWS = 6
_TOP_LINES = 3
_MAX_MATCHES = 10


@section.page("/", "overview.html")
async def overview(visit: Visit) -> Values:
    snapshot, history = await visit.snapshot(), visit.console.sampler.history
    topics = [each for each in snapshot.topics.values() if not each.is_internal]
    busiest = sorted(topics, key=lambda each: (-(each.rate or 0), -(each.size_bytes or 0)))[:_TOP_ROWS]
    behind = furthest_behind(snapshot.groups.values())[:_TOP_ROWS]
    topic_rows = [(each.name, rate_cell(each, history), size(each.size_bytes)) for each in busiest]
    group_rows = [(each.name, progress_cell(each), lag_cell(each, history)) for each in behind]
    workloads, unchecked = await _workloads(visit, snapshot)
    found = [*findings(snapshot), *retention_findings(workloads), *workload_findings(workloads)]
    return {
        "findings": worst_first(found),
        "problem_count": sum(each.tone != "idle" for each in found),
        "warning_count": sum(each.is_warning for each in found),
        "notice_count": sum(each.tone == "idle" and not each.is_warning for each in found),
        "unchecked": [each for each in unchecked if each != snapshot.groups_error],
        "missing_topics": missing_topics(snapshot),
        "missing_groups": missing_groups(snapshot),
        "brokers": sum(not each.fenced for each in snapshot.brokers),
        "topic_count": len(topics),
        "group_count": len(snapshot.groups),
        "charts": _charts(visit, snapshot),
        "topics": visit.listing(Grid(("TOPIC", "RECORDS/S", "SIZE"), topic_rows), "topics"),
        "groups": visit.listing(Grid(("GROUP", "PROGRESS", "LAG"), group_rows), "groups"),
    }


async def _workloads(visit: Visit, snapshot: Snapshot) -> tuple[list[Problem], list[str]]:
    """Return the problems of the workloads, the notices about retention, and the checks that were left out.

    They are read with the user's own credentials, once for each snapshot.
    """
    session = visit.session
    if visit.console.sampler.error:  # The page already says that the cluster is unreachable.
        return [], []
    if session.workloads is None or session.workloads[0] != snapshot.time_s:
        unchecked: list[str] = []
        cluster = replace(
            visit.cluster, warn=unchecked.append, on_gap=lambda it: unchecked.append(it.message)
        )
        found, retention = await asyncio.gather(
            workload_problems(cluster, snapshot.topics, snapshot.held_back, timeout_s=CHECK_S),
            check_retention(cluster, snapshot.topics),
        )
        session.workloads = snapshot.time_s, [*found, *retention], list(dict.fromkeys(unchecked))
    return session.workloads[1:]


def _charts(visit: Visit, snapshot: Snapshot) -> list[Chart]:
    history, span = visit.console.sampler.history, visit.text("span")
    topics, groups = snapshot.topics.values(), furthest_behind(snapshot.groups.values())
    is_whole = bool(topics) or not snapshot.lacks_topics
    rate = total_text((each.rate for each in topics if not each.is_internal), rate_text, is_whole=is_whole)
    used = total_text((each.disk_bytes for each in topics), size_text, is_whole=is_whole)
    produced = {"all topics": [(RATE, each.name) for each in topics if not each.is_internal]}
    # The lines are in the order of their names, so that their colors do not change with the ranking.
    charted = [each.name for each in groups if not each.is_partial][:_TOP_LINES]
    lags = {name: [(LAG, name)] for name in sorted(charted)}
    disk = {"all replicas": [(DISK, each.name) for each in topics]}
    return [
        history_chart(history, span, "Records in per second", rate, produced),
        history_chart(history, span, "Consumer lag", lag_total(groups, snapshot), lags),
        history_chart(history, span, "Disk used", used, disk, unit="bytes"),
    ]


@section.route("GET", "/status")
async def status(visit: Visit) -> Response:
    """Render the indicator that shows whether the cluster is reachable.

    Pages that do not refresh their own content poll this route, so that they still show an outage.
    """
    return HTMLResponse(visit.render("parts/status.html", outage=sampler_outage(visit)))


@section.route("GET", "/find")
async def find(visit: Visit) -> Response:
    snapshot, wanted = await visit.snapshot(), visit.text("q").strip().casefold()
    places = [
        *((each.title, "page", each.path) for each in visit.console.navigation),
        *((name, "topic", topic_url(name)) for name in snapshot.topics),
        *((name, "group", group_url(name)) for name in snapshot.groups),
    ]
    matches = [each for each in places if wanted in each[0].casefold()]
    if wanted:
        matches.sort(key=lambda each: (each[0].casefold().index(wanted), len(each[0])))
    return HTMLResponse(visit.render("parts/matches.html", matches=matches[:_MAX_MATCHES]))
