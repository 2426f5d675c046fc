"""The console's pages for Streams applications, which show each one's topology and the lag on its inputs."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import replace

from streamctl.console.history import History
from streamctl.console.listing import Grid, Shown, links, topic_url, url
from streamctl.console.rendering import number_text
from streamctl.console.routing import Section, Values
from streamctl.console.snapshot import GroupSummary, Snapshot
from streamctl.console.summaries import lag_cell, progress_cell
from streamctl.console.topology import NODE_HEIGHT, NODE_WIDTH, draw
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.denials import may_be_readable, warn_of_hidden
from streamctl.reports.groups import describe_group, members_table
from streamctl.reports.unknown import UNKNOWN, total_text
from streamkeep._topics.hidden_topics import hides_topics
from streamkeep.errors import AuthorizationFailedError, StreamkeepError, UnknownGroupError
from streamkeep.streams.errors import TopologyError
from streamkeep.streams.runtime.registry import Registry
from streamkeep_common.topics import about_topic, application_names

section = Section(
    "Streams", "/streams", "M3 12h6c4 0 3-6 7-6h5M9 12c4 0 3 6 7 6h5M18 3l3 3-3 3M18 15l3 3-3 3"
)

_ABOUT_S = 3.0
"""How long the list waits for a topology, whose topic may have no leader."""


@section.page("/streams", "streams.html")
async def applications(visit: Visit) -> Values:
    snapshot, history = await visit.snapshot(), visit.console.sampler.history
    await warn_of_hidden(visit.cluster, "Applications", "their topics APP.about")
    names = application_names(each.name for each in snapshot.topics.values() if each.is_internal)
    # A group that is not listed is either absent or hidden, and only a request for it tells which.
    unlisted = [each for each in names if each not in snapshot.groups]
    failed = (await visit.cluster.admin.describe_groups(unlisted)).failed if unlisted else {}
    groups = {**snapshot.groups, **await _stopped(visit, names, snapshot)}
    rows, running = [], 0
    for name in names:
        link, group = Shown(name, href=url("/application", name=name)), groups.get(name)
        if group is None or group.state == UNKNOWN:
            is_absent = isinstance(failed.get(name), UnknownGroupError)
            rows.append(
                [link, *(("stopped", 0) if is_absent else (UNKNOWN, UNKNOWN)), None, UNKNOWN, UNKNOWN]
            )
            continue
        running += bool(group.members)
        rows.append([link, *_cells(group, history)])
    grid = Grid(
        ("APPLICATION", "STATE", "PROCESSES", "INPUTS", "LAG", "PROGRESS"),
        rows,
        ("PROCESSES", "INPUTS", "PROGRESS"),
    )
    unknown = sum(row[1] is UNKNOWN for row in rows)
    return {"running": running, "unknown": unknown, "applications": visit.listing(grid)}


def _cells(group: GroupSummary, history: History) -> list[object]:
    inputs = links([each for each in group.topics if not each.startswith(f"{group.name}.")], topic_url)
    state = "running" if group.members else "stopped"
    return [state, group.members, inputs, lag_cell(group, history), progress_cell(group)]


async def _stopped(visit: Visit, names: Sequence[str], snapshot: Snapshot) -> dict[str, GroupSummary]:
    """Return the groups of the stopped applications. Those of running ones show their inputs themselves."""
    groups = [snapshot.groups[each] for each in names if each in snapshot.groups]
    stopped = [each for each in groups if not each.members and each.state != UNKNOWN]
    found = await asyncio.gather(*(_with_inputs(visit, each, snapshot) for each in stopped))
    return {each.name: each for each in found}


async def _with_inputs(visit: Visit, group: GroupSummary, snapshot: Snapshot) -> GroupSummary:
    """Add the inputs of an application's topology in which it has never committed an offset."""
    if not await may_be_readable(visit.cluster, about_topic(group.name)):
        return group if group.topics else replace(group, lag=None)
    try:
        about = await asyncio.wait_for(Registry(visit.cluster.client, group.name).about(), _ABOUT_S)
    except AuthorizationFailedError:
        return group if group.topics else replace(group, lag=None)
    except (StreamkeepError, TopologyError, TimeoutError):
        return replace(group, lag=None)
    unread = {*(about.sources if about else ())}.difference(group.topics)
    is_empty = all(each in snapshot.topics and snapshot.topics[each].records == 0 for each in unread)
    return replace(group, topics=sorted({*group.topics, *unread}), lag=group.lag if is_empty else None)


@section.page("/application", "application.html")
async def application(visit: Visit) -> Values:
    name = visit.required("name")
    try:
        about = await Registry(visit.cluster.client, name).about()
    except TopologyError as error:
        raise CommandError(str(error)) from error
    if about is None:
        hidden = ", or ACLs hide its topics" if await hides_topics(visit.cluster.admin) else ""
        raise CommandError(f"no application '{name}' has run on this cluster{hidden}", ExitCode.NOT_FOUND)
    group = (await visit.cluster.admin.describe_groups([name]))[name]
    view = None if isinstance(group, StreamkeepError) else await describe_group(visit.cluster, name)
    lags: defaultdict[str, list[int | None]] = defaultdict(list)
    for each in view.partitions if view else ():
        lags[each.topic].append(each.lag)
    return {
        "name": name,
        "about": about,
        "drawing": draw(about.mermaid),
        "node_size": (NODE_WIDTH, NODE_HEIGHT),
        "lags": dict.fromkeys(about.sources, UNKNOWN)
        | {it: total_text(lags[it], number_text) for it in lags},
        "is_unknown": view is None and not isinstance(group, UnknownGroupError),
        "has_group": view is not None,
        "members": visit.listing(members_table(view.info.members if view else [])),
    }
