"""The console's pages for browsing, searching, tailing, producing and downloading a topic's records."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import replace

from starlette.responses import HTMLResponse, Response

from streamctl.console.listing import topic_url
from streamctl.console.records import scanning, search
from streamctl.console.records.histogram import records_over_time
from streamctl.console.records.scanning import Found, Query
from streamctl.console.records.text import formats_of, formatted, preview
from streamctl.console.rendering import command
from streamctl.console.routing import Done, Section, Update, Values
from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import json_view
from streamctl.errors import CommandError, ExitCode
from streamctl.selection.partition_offsets import find_offsets, known_offsets
from streamctl.stalls import next_batch
from streamkeep import Consumer, Producer, Record, TopicPartition

section = Section("Records", "/topics")

_FILTERS = ("partition", "offsets", "key", "value", "header")
_BEFORE = re.compile(r"([0-9]{1,9})-([0-9]{1,19})")
_MAX_FILTER_LENGTH = 1_000
_MAX_HEADERS = 200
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
        async with aclosing(_run(visit, query)) as progress:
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


@section.page("/topics/{topic}/record", "record.html")
async def record_details(visit: Visit) -> Values:
    record = await _record(visit)
    key, value, stored = record.key, record.value or b"", record.value or b""
    if visit.console.options.registry:
        decode = json_view(visit.console.options.registry).decode
        key, value = key and await asyncio.to_thread(decode, key), await asyncio.to_thread(decode, stored)
    formats = formats_of(value)
    form = visit.text("as") if visit.text("as") in formats else formats[0]
    tokens, shown_bytes = formatted(stored if form == "hex" else value, form)
    return {
        "place": {"partition": record.partition, "offset": record.offset},
        "timestamp_ms": record.timestamp_ms,
        "key": preview(key),
        "headers": [(preview(name.encode()), preview(each)) for name, each in record.headers[:_MAX_HEADERS]],
        "more_headers": max(0, len(record.headers) - _MAX_HEADERS),
        "size_bytes": None if record.value is None else len(stored),
        "shown_bytes": shown_bytes,
        "tokens": tokens,
        "form": form,
        "formats": [each for each in ("json", "text", "hex") if each in formats],
    }


@section.route("GET", "/topics/{topic}/download")
async def download(visit: Visit) -> Response:
    record = await _record(visit)
    disposition = f'attachment; filename="{record.topic}-{record.partition}-{record.offset}.bin"'
    return Response(
        record.value, headers={"Content-Disposition": disposition}, media_type="application/octet-stream"
    )


@section.action("/topics/{topic}/produce")
async def produce(visit: Visit) -> Done:
    key, value = visit.form.get("key", "").encode() or None, visit.form.get("value", "").encode()
    if visit.form.get("tombstone") and (value or key is None):
        raise CommandError("a tombstone needs a key, and its value must be left empty", ExitCode.USAGE)
    headers = [(name, text.encode()) for name, text in visit.pairs("headers")]
    sent = None if visit.form.get("tombstone") else value
    return await _send(visit, visit.topic, key, sent, headers, partition=visit.number("partition"))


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
    offsets, key, value, header = (visit.text(name) for name in _FILTERS[1:])
    if max(map(len, (offsets, key, value, header))) > _MAX_FILTER_LENGTH:
        raise CommandError(f"a filter can have at most {_MAX_FILTER_LENGTH:,} characters", ExitCode.USAGE)
    before = {int(partition): int(offset) for partition, offset in _BEFORE.findall(visit.text("before"))}
    partition, registry = visit.number("partition"), dict(visit.console.options.registry)
    return Query(
        visit.topic, partition, offsets.strip(), key, value, header, before or None, follow, registry
    )


def _run(visit: Visit, query: Query) -> AsyncGenerator[Found, None]:
    if query.is_search:
        return search.run_isolated(query, visit.console.options.bootstrap, visit.session.security)
    return scanning.run(visit.cluster, query)


def _results(visit: Visit, query: Query, found: Found) -> Values:
    filters = {name: visit.text(name) for name in _FILTERS}
    before = "_".join(f"{partition}-{offset}" for partition, offset in (found.older or {}).items())
    older_url = topic_url(query.topic, **filters, before=before) if before else ""
    return {"query": query, "found": found, "filters": filters, "older_url": older_url}


def _command_line(query: Query) -> str:
    start = (
        "end"
        if query.follow
        else query.offsets or ("start" if query.is_search else f"-{scanning.PAGE_RECORDS}")
    )
    partition = "" if query.partition is None else str(query.partition)
    options = {
        "-p": partition,
        "-O": start,
        "--grep-key": query.key,
        "--grep": query.value,
        "--grep-header": query.header,
    }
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
                if batch := await next_batch(consumer, batches, _TIMEOUT_S):
                    return batch.records()[0]
    raise CommandError(
        f"{missing}; it may have been deleted, compacted away, or not committed",
        ExitCode.NOT_FOUND,
    )
