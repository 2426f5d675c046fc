"""The console's page of one record, and the actions that produce a record: new, copied, edited or null."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from urllib.parse import parse_qsl, urlencode, urlsplit

import msgspec
from starlette.responses import HTMLResponse, Response

from streamctl.console.codecs import AUTO
from streamctl.console.listing import Shown, topic_url, url
from streamctl.console.previews import shown_field
from streamctl.console.records.decoding import Decoder
from streamctl.console.records.drafts import (
    RETURN_SIGN,
    Draft,
    bytes_of,
    draft_of,
    has_returns,
    headers_text,
    is_still_encoded,
    parse_headers,
)
from streamctl.console.records.encoding import check_copy, encoded, encoded_like
from streamctl.console.records.fields import document_of
from streamctl.console.records.parameters import chosen_formats, format_of
from streamctl.console.records.reading import batches_in, consumer_of
from streamctl.console.records.text import formats_of, formatted, key_text, whole_text
from streamctl.console.routing import Done, Section, Values
from streamctl.console.subjects import may_read_id
from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import json_writer
from streamctl.errors import CommandError, DeniedError, ExitCode
from streamctl.previews import Facts
from streamctl.reports.facts import identity_of
from streamctl.selection.partition_offsets import find_offsets, known_offsets
from streamctl.text import size_text
from streamkeep import Producer, Record, TopicPartition
from streamkeep.errors import AuthorizationFailedError
from streamkeep.serializers import SchemaRegistryError
from streamkeep_common.partitioning import KeyHashes

section = Section("Record", "/topics")

_PARTS = ("key", "value")
_MAX_HEADERS = 10_000
_MAX_DRAFT_BYTES = 1 << 20
"""A browser's encoding can triple this, and the form must stay below `guard.MAX_FORM_BYTES`."""
_TIMEOUT_S = 10.0


@section.page("/topics/{topic}/record", "record.html")
async def record_details(visit: Visit) -> Values:
    record, facts = await _record_and_facts(visit)
    decoder = Decoder(visit.console.options.registry, visit.cluster.client.clock)
    (key,) = await decoder.decoded([record.key], "key", format_of(visit, "key"))
    (value,) = await decoder.decoded([record.value], "value", format_of(visit, "value"))
    value, stored = value or b"", record.value or b""
    formats = formats_of(value)
    form = visit.text("as") if visit.text("as") in formats else formats[0]
    tokens, shown_bytes = formatted(stored if form == "hex" else value, form)
    return {
        "place": {"partition": record.partition, "offset": record.offset},
        "shown": shown_field(facts),
        "chosen": chosen_formats(visit),
        "timestamp_ms": record.timestamp_ms,
        "key": whole_text(key),
        "exact_key": key_text(key),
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
    if not stored or stored == shown or format_of(visit, part) != AUTO:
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


@section.action("/topics/{topic}/produce", shows=None)
async def produce(visit: Visit) -> Done:
    typed = {part: visit.form.get(part, "") for part in ("key", "value")}
    is_tombstone = bool(visit.form.get("tombstone"))
    if is_tombstone and (typed["value"] or not typed["key"]):
        raise CommandError("a tombstone needs a key, and its value must be left empty", ExitCode.USAGE)
    headers = [(name, text.encode()) for name, text in visit.pairs("headers")]

    async def encode(part: str) -> bytes:
        return await encoded(visit, part=part, form=format_of(visit, part), text=typed[part])

    key = await encode("key") if typed["key"] else None
    value = None if is_tombstone else await encode("value")
    partition, count = visit.number("partition"), len((await visit.cluster.topic(visit.topic)).partitions)
    if key and is_tombstone and partition is None:
        _check_one_partition(key, count)
    schema = await _schema(visit, "value", value, typed["value"].encode())
    message, _ = await _send(visit, visit.topic, key, value, headers, partition=partition)
    if schema:
        message += f" Its schema is {schema.text}."
    return Done(message, topic_url(visit.topic))  # A filter might hide the new record.


def _check_one_partition(key: bytes, count: int) -> None:
    """A tombstone deletes its key only in its own partition. It is not sent to both, because Streams would
    take the second for a misplaced key.
    """
    murmur2, crc32 = KeyHashes("murmur2")[key] % count, KeyHashes("crc32")[key] % count
    if murmur2 != crc32:
        raise CommandError(
            f"the SDK and Java put this key in partition {murmur2}, and confluent-kafka in partition "
            f"{crc32}; give the partition, or open the record and use its Tombstone button",
            ExitCode.USAGE,
        )


async def _record_facts(visit: Visit) -> Facts:
    return (await _record_and_facts(visit))[1]


@section.action("/topics/{topic}/resend", shows=_record_facts)
async def resend(visit: Visit) -> Done:
    """Produce a copy of a record to the topic that the user chose.

    If that is the record's own topic, the copy goes to the same partition.
    """
    record, target = await _record(visit), visit.required("destination")
    partition = record.partition if target == record.topic else None
    await _check_schemas(visit, target, record, record.key, record.value)
    return await _send(visit, target, record.key, record.value, list(record.headers), partition=partition)


@section.action("/topics/{topic}/tombstone", shows=_record_facts)
async def tombstone(visit: Visit) -> Done:
    """Produce a null value for a record's key, in that record's partition, whichever partitioner chose it."""
    record = await _record(visit)
    if record.key is None:
        raise CommandError("a tombstone needs a key, and this record has none", ExitCode.USAGE)
    return await _send(visit, record.topic, record.key, None, [], partition=record.partition)


@section.route("GET", "/topics/{topic}/edit")
async def editor(visit: Visit) -> Response:
    record, facts = await _record_and_facts(visit)
    (drafts, notes), headers = await _drafts(visit, record), headers_text(record.headers)
    if sum(len(text.encode()) for text in (headers, *(it.text for it in drafts.values()))) > _MAX_DRAFT_BYTES:
        raise CommandError(
            f"this record is too large to edit: its text exceeds {size_text(_MAX_DRAFT_BYTES)}"
        )
    schemas = {
        part: await _schema(visit, part, getattr(record, part), each.text.encode())
        for part, each in drafts.items()
        if each.form == AUTO
    }
    if any(RETURN_SIGN in each.text and has_returns(getattr(record, part)) for part, each in drafts.items()):
        notes.append(f"the sign {RETURN_SIGN} stands for a carriage return")
    values = {
        "drafts": drafts,
        "headers": headers,
        "schemas": schemas,
        "notes": notes,
        "shown": shown_field(facts),
    }
    return HTMLResponse(visit.render("parts/editor.html", partition=record.partition, **values))


@section.action("/topics/{topic}/edit", shows=_record_facts)
async def resend_edited(visit: Visit) -> Done:
    """Produce an edited copy of a record. A key or value that the user has left alone keeps its bytes."""
    record, target = await _record(visit), visit.required("destination")
    drafts, _ = await _drafts(visit, record)
    key, value = [await _edited(visit, part, getattr(record, part), drafts[part]) for part in _PARTS]
    headers, partition = parse_headers(_typed(visit, "headers")), visit.number("to_partition")
    if partition is None and (target, key) == (record.topic, record.key):
        partition = record.partition
    await _check_schemas(visit, target, record, key, value)
    return await _send(visit, target, key, value, headers, partition=partition)


async def _check_schemas(
    visit: Visit, target: str, original: Record, key: bytes | None, value: bytes | None
) -> None:
    await visit.cluster.topic(target)
    await check_copy(visit, target, "key", key, original.key)
    await check_copy(visit, target, "value", value, original.value)


async def _drafts(visit: Visit, record: Record) -> tuple[dict[str, Draft], list[str]]:
    """Return the drafts of the key and the value, and the reasons why they could not be decoded."""
    decoder, drafts = Decoder(visit.console.options.registry, visit.cluster.client.clock), {}
    for part in _PARTS:
        stored, form = getattr(record, part), format_of(visit, part)
        (decoded,) = await decoder.decoded([stored], part, form)
        drafts[part] = draft_of(stored, decoded, form)
    return drafts, decoder.notes()


async def _edited(visit: Visit, part: str, stored: bytes | None, original: Draft) -> bytes | None:
    text, form = _typed(visit, part), format_of(visit, f"edited_{part}")
    if (draft := Draft(text, form)) == original:
        return stored
    if is_still_encoded(draft, original):
        raise CommandError(
            f"nothing was sent, because the {part} is still written in {original.form}; choosing Text "
            "does not convert it. Keep its format, or use Produce to send these very characters",
            ExitCode.USAGE,
        )
    if part == "key" and not text:
        return None
    if form == AUTO:
        return await encoded_like(visit, stored, part=part, text=text)
    if form == "text" and isinstance(document_of(stored), dict | list):
        try:
            msgspec.json.decode(bytes_of(draft, stored, part), type=msgspec.Raw)
        except msgspec.DecodeError as error:
            raise CommandError(
                f"nothing was sent, because the {part} is no longer JSON ({error}); correct it, or use "
                "Produce to send it as it is",
                ExitCode.USAGE,
            ) from None
    return bytes_of(draft, stored, part)


def _typed(visit: Visit, name: str) -> str:
    """Return the content of a text area, whose line breaks a browser may send as CR LF."""
    return visit.form.get(name, "").replace("\r\n", "\n")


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
    try:
        async with Producer(visit.cluster.client, delivery_timeout_ms=round(_TIMEOUT_S * 1_000)) as producer:
            stored = await (await producer.send(topic, value, key=key, headers=headers, partition=partition))
    except AuthorizationFailedError as error:  # Its message need not name the topic.
        raise DeniedError(f"sending to topic '{topic}' needs `write` on it: {error.message}") from error
    search = _search_url(visit)
    elsewhere = f" of {topic}" if search and topic != visit.topic else ""
    message = f"Sent a record to partition {stored.partition}{elsewhere}, at offset {stored.offset}."
    return Done(message, search or topic_url(topic))


def _search_url(visit: Visit) -> str:
    """Return the search of this topic from which the user has sent the form, or "" if there is none."""
    page, records = urlsplit(visit.request.headers.get("hx-current-url", "")), topic_url(visit.topic)
    is_search = page.query and page.path == visit.console.options.root + records
    return f"{records}?{urlencode(parse_qsl(page.query))}" if is_search else ""


async def _record_and_facts(visit: Visit) -> tuple[Record, Facts]:
    """After an unclean election, even the same topic can have another record at an offset."""
    topic, record = await visit.cluster.topic(visit.topic), await _record(visit)
    content = (record.key, record.value, list(record.headers), record.timestamp_ms)
    return record, {**identity_of(topic), f"record {record.partition}:{record.offset}": content}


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
        window = {name.partition: range(offset, offset + 1)}
        async with (
            consumer_of(visit.cluster) as consumer,
            aclosing(batches_in(consumer, name.topic, window)) as batches,
        ):
            async for batch in batches:
                return batch.records()[0]
    raise CommandError(
        f"{missing}; it may have been deleted, compacted away, or not committed",
        ExitCode.NOT_FOUND,
    )
