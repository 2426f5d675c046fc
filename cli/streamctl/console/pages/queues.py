"""The console's pages for work queues: show jobs and workers, pause queues, and redeliver dead letters."""

from __future__ import annotations

from streamctl.console.listing import Grid, Shown, topic_url, url
from streamctl.console.routing import Done, Section, Values
from streamctl.console.summaries import queues_grid
from streamctl.console.visit import Visit
from streamctl.reports import queues as reports
from streamctl.reports.table import Table
from streamctl.text import counted
from streamkeep.errors import AuthorizationFailedError

MAX_LETTERS = 100

section = Section("Queues", "/queues", "M4 6h16M4 12h16M4 18h9M17 15l3 3-3 3")


@section.page("/queues", "queues.html")
async def queues(visit: Visit) -> Values:
    found = await reports.list_queues(visit.cluster)
    return {
        "dead": sum(each.dead for each in found),
        "queues": visit.listing(queues_grid(reports.summary_table(found))),
    }


@section.page("/queue", "queue.html")
async def queue(visit: Visit) -> Values:
    name = visit.required("name")
    view = await reports.describe_queue(visit.cluster, name)
    try:
        letters = await reports.dead_letters(visit.cluster, name, MAX_LETTERS) if view.info.dead else []
    except AuthorizationFailedError as error:
        visit.notes.append(f"the dead letters cannot be shown: {error.message}")
        letters = []
    return {
        "name": name,
        "info": view.info,
        "findings": list(reports.findings(view)),
        "summary": visit.listing(reports.summary_table([view.info]), "summary"),
        "definition": visit.listing(reports.definition_table(view.info), "definition"),
        "partitions": visit.listing(reports.partitions_table(view.info), "partitions"),
        "workers": visit.listing(reports.workers_table(view.info), "workers"),
        "jobs": visit.listing(reports.jobs_table(view), "jobs"),
        "letters": visit.listing(
            _linked(reports.letters_table(letters), view.info.definition.dead_letters), "letters"
        ),
    }


def _linked(letters: Table, topic: str) -> Grid:
    """Make each dead letter's offset, which is its first cell, a link to its record."""
    rows = [
        (Shown(str(at), int(str(at)), href=topic_url(topic, "record", partition=0, offset=at)), *rest)
        for at, *rest in letters.rows
    ]
    return Grid(letters.columns, rows, letters.optional)


@section.action("/queue/pause")
async def pause(visit: Visit) -> Done:
    name = visit.required("name")
    await visit.cluster.admin.pause_queue(name)
    return Done(f"Paused queue {name}.", url("/queue", name=name))


@section.action("/queue/resume")
async def resume(visit: Visit) -> Done:
    name = visit.required("name")
    await visit.cluster.admin.resume_queue(name)
    return Done(f"Resumed queue {name}.", url("/queue", name=name))


@section.action("/queue/redrive")
async def redrive(visit: Visit) -> Done:
    name = visit.required("name")
    count = await visit.cluster.admin.redrive_queue(name)
    return Done(f"Redriving {counted(count, 'dead letter')}.", url("/queue", name=name))
