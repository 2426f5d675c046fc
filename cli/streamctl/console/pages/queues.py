"""The console's pages for work queues: show jobs, workers and dead letters, pause, redrive and discard."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from starlette.responses import HTMLResponse, Response

from streamctl.console.charts import Chart, history_chart
from streamctl.console.codecs import AUTO
from streamctl.console.listing import Grid, Shown, rate_text, url
from streamctl.console.previews import shown_field
from streamctl.console.queue_series import OUTCOMES, STATES, series_key
from streamctl.console.records.decoding import Decoder
from streamctl.console.records.text import formats_of, formatted, preview, whole_text
from streamctl.console.rendering import number_text
from streamctl.console.retention import reader_findings
from streamctl.console.routing import Done, Section, Values
from streamctl.console.summaries import queues_grid
from streamctl.console.visit import Visit
from streamctl.previews import Facts
from streamctl.reports import queues as reports
from streamctl.reports.affected_jobs import letters_to_discard
from streamctl.reports.facts import letter_facts, letters_end
from streamctl.reports.schedules import readable_schedules, schedules_table, visible_topics
from streamctl.reports.table import Table
from streamctl.reports.unknown import total_text
from streamctl.text import counted
from streamkeep import Record
from streamkeep.errors import AuthorizationFailedError, StreamkeepError, UnknownTopicError
from streamkeep_proto.v1.queues_pb2 import QueueInfo

SCHEDULES_S = 3.0
MAX_LETTERS = 100
MAX_SHOWN_BYTES = 16 << 10
"""How much of a letter's key, value or traceback the queue's page shows. Its record's page has the rest."""

section = Section("Queues", "/queues", "M4 6h16M4 12h16M4 18h9M17 15l3 3-3 3")


@section.page("/queues", "queues.html")
async def queues(visit: Visit) -> Values:
    found = await reports.list_queues(visit.cluster_with_gaps)
    return {
        "dead": sum(each.dead for each in found),
        "may_lack_letters": bool(visit.notes) or any(each.is_incomplete for each in found),
        "queues": visit.listing(queues_grid(reports.summary_table(found))),
    }


@section.page("/queue", "queue.html")
async def queue(visit: Visit) -> Values:
    name = visit.required("name")
    view = await reports.describe_queue(visit.cluster, name)
    letters: list[reports.DeadLetter] = []
    try:
        letters, letter = await _listed_letters(visit, view.info), await _chosen_letter(visit, view.info)
    except (AuthorizationFailedError, UnknownTopicError) as error:
        visit.notes.append(f"the dead letters cannot be shown: {error.message}")
        letter = None
    reader = view.info.definition.share_group or name
    definition, totals = _split(reports.definition_table(view.info), "EXPIRED")
    return {
        "name": name,
        "info": view.info,
        "retention": await reader_findings(visit.cluster, reader, [view.info.definition.topic]),
        "findings": list(reports.findings(view)),
        "charts": _charts(visit, view.info),
        "summary": visit.listing(reports.summary_table([view.info]), "summary"),
        "totals": visit.listing(totals, "totals"),
        "definition": visit.listing(definition, "definition"),
        "partitions": visit.listing(reports.partitions_table(view.info), "partitions"),
        "schedules": visit.listing(await _schedules(visit, name), "schedules"),
        "workers": visit.listing(reports.workers_table(view.info), "workers"),
        "jobs": visit.listing(reports.jobs_table(view), "jobs"),
        "letters": visit.listing(_linked(visit, letters[:MAX_LETTERS]), "letters"),
        "later_letters": visit.here(start=letters[-1].offset) if len(letters) > MAX_LETTERS else "",
        "letter": letter,
        "shown": shown_field(await letter_facts(visit.cluster, view.info)),
    }


async def _schedules(visit: Visit, name: str) -> Table:
    found = []
    try:
        async with asyncio.timeout(SCHEDULES_S):
            found = await readable_schedules(visit.cluster, [name], await visible_topics(visit.cluster))
    except (StreamkeepError, TimeoutError) as error:
        visit.notes.append(f"the schedules cannot be shown: {str(error) or 'reading them timed out'}")
    return _split(schedules_table(found), "SCHEDULE")[1]


def _split(table: Table, column: str) -> tuple[Table, Table]:
    """Return the part of a table that is to the left of `column`, and the rest."""
    at = table.columns.index(column)
    return (
        Table(table.columns[:at], [row[:at] for row in table.rows]),
        Table(table.columns[at:], [row[at:] for row in table.rows]),
    )


def _charts(visit: Visit, info: QueueInfo) -> list[Chart]:
    history = visit.console.sampler.history

    def chart(title: str, figure: str, lines: Iterable[str]) -> Chart:
        keys = {line: [series_key(line, info.queue)] for line in lines}
        return history_chart(history, visit.text("span"), title, figure, keys)

    unfinished = sum(getattr(info, state) for states in STATES.values() for state in states)
    rate = history.latest(series_key(line, info.queue) for line in OUTCOMES)
    return [
        chart(
            "Unfinished jobs", total_text([unfinished], number_text, is_whole=not info.is_incomplete), STATES
        ),
        chart("Outcomes per second", rate_text(rate), OUTCOMES),
    ]


async def _listed_letters(visit: Visit, info: QueueInfo) -> list[reports.DeadLetter]:
    """Return one page of letters, and the first of the next page."""
    if not info.dead:
        return []
    start = visit.number("start") or 0
    return await reports.read_letters(
        visit.cluster, info, reports.dead_letter_of, limit=MAX_LETTERS + 1, start=start
    )


def _linked(visit: Visit, letters: list[reports.DeadLetter]) -> Grid:
    """Make each dead letter's offset, which is its first cell, a link that shows the letter."""
    table = reports.letters_table(letters)
    rows = [
        (Shown(str(each.offset), each.offset, href=f"{visit.here(letter=each.offset)}#letter"), *row[1:])
        for each, row in zip(letters, table.rows, strict=True)
    ]
    return Grid(table.columns, rows, table.optional)


async def _chosen_letter(visit: Visit, info: QueueInfo) -> Values | None:
    if (offset := visit.number("letter")) is None:
        return None
    found = await reports.read_letters(visit.cluster, info, lambda record: record, limit=1, start=offset)
    if found and found[0].offset == offset:
        return await _letter_values(visit, found[0])
    visit.notes.append(f"there is no dead letter at offset {offset}; it may have been redriven or discarded")
    return None


async def _letter_values(visit: Visit, record: Record) -> Values:
    decoder = Decoder(visit.console.options.registry, visit.cluster.client.clock)
    (key,) = await decoder.decoded([record.key], "key", AUTO)
    (value,) = await decoder.decoded([record.value], "value", AUTO)
    visit.notes.extend(decoder.notes())
    headers, data = dict(record.headers), value or b""
    form = next(each for each in formats_of(data) if each != "json" or len(data) <= MAX_SHOWN_BYTES)
    return {
        "facts": reports.dead_letter_of(record),
        "id": preview(headers.get("error.id")),
        "key": preview(key),
        "tokens": formatted(data[:MAX_SHOWN_BYTES], form)[0] if data else [],
        "is_cut": len(data) > MAX_SHOWN_BYTES,
        "traceback": whole_text(headers.get("error.traceback", b"")[-MAX_SHOWN_BYTES:]),
    }


@section.action("/queue/pause", shows=None)
async def pause(visit: Visit) -> Done:
    name = visit.required("name")
    await visit.cluster.admin.pause_queue(name)
    return Done(f"Paused queue {name}.", url("/queue", name=name))


@section.action("/queue/resume", shows=None)
async def resume(visit: Visit) -> Done:
    name = visit.required("name")
    await visit.cluster.admin.resume_queue(name)
    return Done(f"Resumed queue {name}.", url("/queue", name=name))


async def _letter_facts(visit: Visit) -> Facts:
    return await letter_facts(visit.cluster, await visit.cluster.admin.describe_queue(visit.required("name")))


@section.action("/queue/redrive", shows=_letter_facts)
async def redrive(visit: Visit) -> Done:
    name = visit.required("name")
    count = await visit.cluster.admin.redrive_queue(name, until=visit.number("until"))
    return Done(f"Redriving {counted(count, 'dead letter')}.", url("/queue", name=name))


@section.route("GET", "/queue/losses")
async def losses(visit: Visit) -> Response:
    """Count the dead letters that would be discarded or, with `redrive`, redriven."""
    name, until = visit.required("name"), visit.number("until")
    if until is None:  # The form passes this on, so that letters which arrive later stay.
        until = await letters_end(visit.cluster, name)
    letters = await letters_to_discard(visit.cluster, name, until)
    warnings = [f"This {'redrives' if visit.text('redrive') else 'discards'} {letters}."]
    return HTMLResponse(visit.render("parts/losses.html", warnings=warnings, until=until))


@section.action("/queue/discard", shows=_letter_facts)
async def discard(visit: Visit) -> Done:
    name = visit.required("name")
    count = await visit.cluster.admin.discard_dead_letters(name, until=visit.required_number("until"))
    return Done(f"Discarded {counted(count, 'dead letter')}.", url("/queue", name=name))
