"""The console's pages for connectors and their tasks.

The console cannot create connectors, because that would let its users run any program on a worker.
"""

from __future__ import annotations

from streamctl.console.definitions import settings_of, topics_of
from streamctl.console.listing import Grid, Shown, url
from streamctl.console.routing import Done, Section, Values
from streamctl.console.visit import Visit
from streamctl.errors import CommandError, ExitCode, MissingTopicError
from streamctl.reports.connectors import (
    connector_status,
    connectors_table,
    find_connector,
    list_connectors,
    task_details,
    tasks_table,
    why_unserved,
)
from streamctl.reports.denials import warn_of_hidden
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.operations import change, dismiss
from streamkeep.connect.control.state import Wanted
from streamkeep.connect.control.topics import CONTROL_TOPIC, WORKERS_GROUP, members_of
from streamkeep.connect.errors import Refused

section = Section("Connectors", "/connectors", "M9 3v5M15 3v5M6 8h12v4a6 6 0 0 1-12 0zM12 18v3")

_OUTCOMES = {
    "pause": "Pausing",
    "resume": "Resuming",
    "restart": "Restarting",
    "dismiss": "Dismissed a notice of",
}


@section.page("/connectors", "connectors.html")
async def connectors(visit: Visit) -> Values:
    is_in_use = CONTROL_TOPIC in (await visit.snapshot()).topics
    if not is_in_use:
        await warn_of_hidden(visit.cluster, "Connectors", f"the topic {CONTROL_TOPIC}")
    found = await list_connectors(visit.cluster) if is_in_use else []
    workers = await members_of(visit.cluster.client, WORKERS_GROUP) if is_in_use else []
    table = connectors_table(found)
    rows = [
        (Shown(each.name, href=_url(each.name)), *row[1:])
        for each, row in zip(found, table.rows, strict=True)
    ]
    worker_rows = [(each.client_id, each.client_address) for each in workers]
    return {
        "failing": [
            (each, _url(each.name), next((task.status.error for task in each.tasks if task.status.error), ""))
            for each in found
            if not each.is_healthy
        ],
        "notices": [(each.name, _url(each.name), it.text) for each in found for it in each.notices.values()],
        "connectors": visit.listing(
            Grid(table.columns, rows, ("CONNECTOR", "WANTED", "REJECTED", "RECORDS THIS RUN"))
        ),
        "workers": visit.listing(Grid(("WORKER", "ADDRESS"), worker_rows), "workers"),
    }


@section.page("/connector", "connector.html")
async def connector(visit: Visit) -> Values:
    found, now_ms = await connector_status(visit.cluster, visit.required("name")), round(visit.now_s * 1_000)
    details = [(task, task_details(task, now_ms, with_traceback=False)) for task in found.tasks]
    definition, snapshot = found.entry.definition, await visit.snapshot()
    group = snapshot.groups.get(definition.group)
    uses = topics_of(definition, snapshot.topics, group.topics if group else ())
    topics = [(name if name in snapshot.topics else Shown(name), use) for name, use in uses.items()]
    return {
        "connector": found,
        "topics": visit.listing(Grid(("TOPIC", "USE"), topics), "topics"),
        "settings": visit.listing(Grid(("SETTING", "VALUE"), settings_of(definition)), "settings"),
        "tasks": visit.listing(tasks_table(found, now_ms)),
        "details": [each for each in details if each[1]],
    }


@section.action("/connector", shows=None)
async def control(visit: Visit) -> Done:
    name, verb = visit.required("name"), visit.required("verb")
    if verb not in _OUTCOMES:
        raise CommandError(f"the form field 'verb' must be one of {', '.join(_OUTCOMES)}", ExitCode.USAGE)
    async with open_control(visit.cluster.client) as log:
        if log.state.entry(name) is None and CONTROL_TOPIC not in (await visit.snapshot()).topics:
            raise MissingTopicError(f"there is no connector '{name}' that you may see", ExitCode.NOT_FOUND)
        entry = find_connector(log, name)
        wanted: Wanted = "paused" if verb == "pause" else "running"
        if verb == "restart" and entry.wanted != "running":
            raise CommandError(f"'{name}' is {entry.wanted}, so it cannot be restarted")
        unserved = await why_unserved(log, entry) if verb in ("restart", "resume") else ""
        if unserved and verb == "restart" and entry.runner:
            raise CommandError(f"nothing was restarted. {unserved}")
        try:
            if verb == "dismiss":
                await dismiss(log, entry, [visit.required("notice")])
            elif verb == "restart" or entry.wanted != wanted:
                await change(log, entry, wanted)
        except Refused as error:
            raise CommandError(str(error)) from error
    return Done(_outcome(name, verb, unserved), _url(name))


def _outcome(name: str, verb: str, unserved: str) -> str:
    return f"Asked {name} to {verb}. {unserved}" if unserved else f"{_OUTCOMES[verb]} {name}."


def _url(name: str) -> str:
    return url("/connector", name=name)
