"""The console's pages for browsing, searching, exporting, tailing and producing a topic's records."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace

import msgspec
from starlette.responses import HTMLResponse, Response

from streamctl.console.codecs import AUTO, TITLES
from streamctl.console.listing import Shown, topic_url, url
from streamctl.console.records import exports, scanning, search
from streamctl.console.records.decoding import Decoder
from streamctl.console.records.encoding import encoded
from streamctl.console.records.histogram import records_over_time
from streamctl.console.records.scanning import Found, Query
from streamctl.console.records.text import formats_of, formatted, whole_text
from streamctl.console.rendering import command
from streamctl.console.routing import Done, Section, Update, Values
from streamctl.console.sessions import new_token
from streamctl.console.subjects import may_read_id
from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import json_writer
from streamctl.errors import CommandError, ExitCode
from streamctl.formats.text_search import TextPattern
from streamctl.selection.partition_offsets import find_offsets, known_offsets
from streamctl.stalls import next_batch
from streamkeep import Consumer, Producer, Record, TopicPartition
from streamkeep.serializers import SchemaRegistryError

section = Section("Records", "/topics")

_FILTERS = ("partition", "offsets", "key", "value", "header", "field")
_BEFORE = re.compile(r"([0-9]{1,9})-([0-9]{1,19})")
_MAX_FILTER_LENGTH = 10_000
_MAX_HEADERS = 10_000
_HISTOGRAM_MAX_AGE_S = 30.0
_TIMEOUT_S = 10.0


@section.page("/topics/{topic}", "records.html")
async def records(visit: Visit) -> Values:
    """Show a topic's newest records. The results of a search or a live view are streamed in later."""
    info, query = await visit.cluster.topic(visit.topic), _query(visit, follow=bool(visit.text("live")))
    found, failure = Found([]), ""
    if not query.is_search and not query.follow:
        try:
            found = [each async for each in scanning.run(visit.cluster, query)][-1]
        except ValueError as error:
            failure = str(error)
    summary = (await visit.snapshot()).topics.get(visit.topic)
    if summary is not None and (summary.records or 0) < len(found.rows):
        summary = replace(summary, records=None)  # The sample is older than these records.
    return {
        **_results(visit, query, found),
        "summary": summary,
        "partition_count": len(info.partitions),
        "failure": failure,
        "is_starting": True,
        "command_line": _command_line(query),
    }


@section.stream("POST", "/search")
async def search_records(visit: Visit) -> AsyncGenerator[Update, None]:
    query = _query(visit, follow=False)
    with visit.console.queries.taken():
        async with aclosing(_run(visit, query)) as progress:
            async for found in progress:
                values = _results(visit, query, found)
                yield Update("rows", visit.render("parts/rows.html", **values))
                yield Update("progress", visit.render("parts/progress.html", **values))


@section.stream("GET", "/topics/{topic}/tail")
async def tail(visit: Visit) -> AsyncGenerator[Update, None]:
    query = _query(visit, follow=True)
    with visit.console.tails.taken():
        async with visit.outlasting_token(), aclosing(_run(visit, query)) as progress:
            async for found in progress:
                values = _results(visit, query, found)
                if found.rows:
                    yield Update("rows", visit.render("parts/rows.html", **values), "afterbegin")
                yield Update("progress", visit.render("parts/progress.html", **values))


@section.route("GET", "/topics/{topic}/histogram")
async def histogram(visit: Visit) -> Response:
    info = await visit.cluster.topic(visit.topic)  # This also checks that the user may see a cached chart.
    key = (info.topic_id, visit.text("offsets"))
    time_s, chart = visit.console.histograms.get(key) or (0.0, None)
    if visit.now_s - time_s > _HISTOGRAM_MAX_AGE_S and (
        chart := await records_over_time(visit.cluster, info, key[1])
    ):
        visit.console.histograms.put(key, (visit.now_s, chart))
    return HTMLResponse(visit.render("parts/histogram.html", chart=chart))


@section.route("GET", "/topics/{topic}/export")
async def export(visit: Visit) -> Response:
    """Collect all matches of a search in a file, and show a link to it that says whether it is complete."""
    if (form := visit.text("as")) not in exports.MEDIA_TYPES:
        raise CommandError(f"an export is one of {', '.join(exports.MEDIA_TYPES)}", ExitCode.USAGE)
    query = msgspec.structs.replace(_query(visit, follow=False), export=form, before=None)
    pieces, found, failure = [exports.HEADS[form]], Found([]), list[str]()
    with visit.console.queries.taken():
        try:
            async with aclosing(_run(visit, query)) as progress:
                async for found in progress:
                    pieces.append(found.text)
        except CommandError as error:
            if not found.exported:
                raise
            failure = [error.message]
    notes, export_id = found.notes + failure, new_token()
    name = f"{query.topic}{'-partial' if notes else ''}.{form}"
    visit.console.exports.put((visit.session.id, export_id), (name, "".join(pieces).encode()))
    values = {"name": name, "export_id": export_id, "count": found.exported, "notes": notes}
    return HTMLResponse(visit.render("parts/export.html", **values))


@section.route("GET", "/exported")
async def exported(visit: Visit) -> Response:
    if (stored := visit.console.exports.get((visit.session.id, visit.required("id")))) is None:
        raise CommandError("this export is no longer kept; export the records again", ExitCode.NOT_FOUND)
    name, data = stored
    headers = {"Content-Disposition": f'attachment; filename="{name}"'}
    return Response(data, headers=headers, media_type=exports.MEDIA_TYPES[name.rpartition(".")[2]])


@section.page("/topics/{topic}/record", "record.html")
async def record_details(visit: Visit) -> Values:
    record, decoder = (
        await _record(visit),
        Decoder(visit.console.options.registry, visit.cluster.client.clock),
    )
    (key,) = await decoder.decoded([record.key], "key", _format(visit, "key"))
    (value,) = await decoder.decoded([record.value], "value", _format(visit, "value"))
    value, stored = value or b"", record.value or b""
    formats = formats_of(value)
    form = visit.text("as") if visit.text("as") in formats else formats[0]
    tokens, shown_bytes = formatted(stored if form == "hex" else value, form)
    return {
        "place": {"partition": record.partition, "offset": record.offset},
        "chosen": _chosen_formats(visit),
        "timestamp_ms": record.timestamp_ms,
        "key": whole_text(key),
        "headers": [(name, whole_text(each)) for name, each in record.headers[:_MAX_HEADERS]],
        "more_headers": max(0, len(record.headers) - _MAX_HEADERS),
        "schemas": {
            "Key schema": await _schema(visit, "key", record.key, key),
            "Schema": await _schema(visit, "value", stored, value),
        },
        "notes": decoder.notes(),
        "size_bytes": None if record.value is None else len(stored),
        "shown_bytes": shown_bytes,
        "is_cut": shown_bytes < len(stored if form == "hex" else value),
        "tokens": tokens,
        "form": form,
        "formats": [each for each in ("json", "text", "hex") if each in formats],
    }


async def _schema(visit: Visit, part: str, stored: bytes | None, shown: bytes | None) -> Shown | None:
    """Describe the registered schema with which a key or value was decoded, if one was used."""
    if not stored or stored == shown or _format(visit, part) != AUTO:
        return None
    schema_id = int.from_bytes(stored[:5])
    try:
        if not await may_read_id(visit, schema_id):
            return Shown(f"id {schema_id}")
        text = await asyncio.to_thread(json_writer(visit.console.options.registry).describe, stored)
    except (SchemaRegistryError, CommandError) as error:
        return Shown(f"id {schema_id}; its name is unknown, because {error.message}")
    return Shown(text, href=url("/schema", id=schema_id, subject=f"{visit.topic}-{part}"))


@section.route("GET", "/topics/{topic}/download")
async def download(visit: Visit) -> Response:
    record = await _record(visit)
    disposition = f'attachment; filename="{record.topic}-{record.partition}-{record.offset}.bin"'
    return Response(
        record.value, headers={"Content-Disposition": disposition}, media_type="application/octet-stream"
    )


@section.action("/topics/{topic}/produce")
async def produce(visit: Visit) -> Done:
    typed = {part: visit.form.get(part, "") for part in ("key", "value")}
    is_tombstone = bool(visit.form.get("tombstone"))
    if is_tombstone and (typed["value"] or not typed["key"]):
        raise CommandError("a tombstone needs a key, and its value must be left empty", ExitCode.USAGE)
    headers = [(name, text.encode()) for name, text in visit.pairs("headers")]

    async def bytes_of(part: str) -> bytes:
        return await encoded(visit, part=part, form=_format(visit, part), text=typed[part])

    key = await bytes_of("key") if typed["key"] else None
    value = None if is_tombstone else await bytes_of("value")
    return await _send(visit, visit.topic, key, value, headers, partition=visit.number("partition"))


@section.action("/topics/{topic}/resend")
async def resend(visit: Visit) -> Done:
    """Produce a copy of a record to the topic that the user chose.

    If that is the record's own topic, the copy goes to the same partition.
    """
    record, target = await _record(visit), visit.required("destination")
    partition = record.partition if target == record.topic else None
    return await _send(visit, target, record.key, record.value, list(record.headers), partition=partition)


async def _send(
    visit: Visit,
    topic: str,
    key: bytes | None,
    value: bytes | None,
    headers: list[tuple[str, bytes]],
    *,
    partition: int | None,
) -> Done:
    await visit.cluster.topic(topic)
    async with Producer(visit.cluster.client, delivery_timeout_ms=round(_TIMEOUT_S * 1_000)) as producer:
        stored = await (await producer.send(topic, value, key=key, headers=headers, partition=partition))
    return Done(
        f"Sent a record to partition {stored.partition}, at offset {stored.offset}.", topic_url(topic)
    )


def _query(visit: Visit, *, follow: bool) -> Query:
    offsets, key, value, header, field = (visit.text(name) for name in _FILTERS[1:])
    if max(map(len, (offsets, key, value, header, field))) > _MAX_FILTER_LENGTH:
        raise CommandError(f"a filter can have at most {_MAX_FILTER_LENGTH:,} characters", ExitCode.USAGE)
    if visit.text("mode") not in ("", "text", "regex"):
        raise CommandError("the mode of a search is text or regex", ExitCode.USAGE)
    before = {int(partition): int(offset) for partition, offset in _BEFORE.findall(visit.text("before"))}
    partition, registry = visit.number("partition"), dict(visit.console.options.registry)
    return Query(
        *(visit.topic, partition, offsets.strip(), key, value, header, before or None, follow, registry),
        is_plain=visit.text("mode") == "text",
        field=field.strip(),
        key_format=_format(visit, "key"),
        value_format=_format(visit, "value"),
    )


def _format(visit: Visit, part: str) -> str:
    if (form := visit.text(f"{part}_format") or AUTO) not in TITLES:
        raise CommandError(f"the {part} format must be one of {', '.join(TITLES)}", ExitCode.USAGE)
    return form


def _chosen_formats(visit: Visit) -> dict[str, str]:
    """Return the URL parameters of the formats that the user has chosen."""
    return {f"{part}_format": form for part in ("key", "value") if (form := _format(visit, part)) != AUTO}


def _run(visit: Visit, query: Query) -> AsyncGenerator[Found, None]:
    if query.is_search or query.export:
        session = visit.session
        return search.run_isolated(
            query, visit.console.options.bootstrap, session.security, lambda: session.token
        )
    return scanning.run(visit.cluster, query)


def _results(visit: Visit, query: Query, found: Found) -> Values:
    filters, chosen = {name: visit.text(name) for name in _FILTERS}, _chosen_formats(visit)
    parameters = {**filters, "mode": visit.text("mode"), **chosen}
    before = "_".join(f"{partition}-{offset}" for partition, offset in (found.older or {}).items())
    return {
        "query": query,
        "found": found,
        "filters": filters,
        "chosen": chosen,
        "parameters": parameters,
        "older_url": topic_url(query.topic, **parameters, before=before) if before else "",
    }


def _command_line(query: Query) -> str:
    """Return the `consume` command for a query, or "" if it has a filter or format that `consume` lacks."""
    if query.field or {query.key_format, query.value_format} != {AUTO}:
        return ""
    start = (
        "end"
        if query.follow
        else query.offsets or ("start" if query.is_search else f"-{scanning.PAGE_RECORDS}")
    )
    patterns = {"--grep-key": query.key, "--grep": query.value, "--grep-header": query.header}
    if query.is_plain:
        patterns = {
            flag: text and TextPattern(text, is_plain=True).expression for flag, text in patterns.items()
        }
    options = {"-p": "" if query.partition is None else str(query.partition), "-O": start, **patterns}
    words = [word for flag, text in options.items() if text for word in (flag, text)]
    return command("consume", query.topic, *words, *([] if query.follow else ["--exit-at-end"]))


async def _record(visit: Visit) -> Record:
    """Read the record that the URL names. Raises CommandError if there is none at that offset."""
    count = len((await visit.cluster.topic(visit.topic)).partitions)
    name, offset = (
        TopicPartition(visit.topic, visit.required_number("partition")),
        visit.required_number("offset"),
    )
    if name.partition >= count:
        raise CommandError(f"topic '{name.topic}' has no partition {name.partition}", ExitCode.NOT_FOUND)
    span = known_offsets(await find_offsets(visit.cluster, [name], isolation="read_committed"))[name]
    missing = f"partition {name.partition} of '{name.topic}' has no record at offset {offset}"
    if offset >= span.latest:
        raise CommandError(
            f"{missing}; its committed records end before offset {span.latest}", ExitCode.NOT_FOUND
        )
    if offset >= span.earliest:
        async with Consumer(visit.cluster.client, fetch_buffer_bytes=scanning.FETCH_BUFFER_BYTES) as consumer:
            await consumer.assign({name: offset})
            async with aclosing(consumer.batches(until={name: offset + 1})) as batches:
                if batch := await next_batch(consumer, batches, _TIMEOUT_S, option=None):
                    return batch.records()[0]
    raise CommandError(
        f"{missing}; it may have been deleted, compacted away, or not committed",
        ExitCode.NOT_FOUND,
    )
