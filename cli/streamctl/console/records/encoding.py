"""Turns the key and value that a user typed into bytes that the topic's consumers can read."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from streamctl.cluster import Cluster
from streamctl.console.codecs import AUTO, parsed
from streamctl.console.records.scanning import newest_records
from streamctl.console.subjects import may_read_id, require_read, subject_access
from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import json_writer
from streamctl.contexts.topic_schemas import SCHEMA_PREFIX, TopicSchemas, best_sample
from streamctl.errors import CommandError, ExitCode
from streamkeep.errors import AuthorizationFailedError
from streamkeep.serializers import SchemaRegistryError

if TYPE_CHECKING:
    from streamkeep.serializers.registry.json_writer import JsonWriter

_AS_TYPED = "to send it as it is typed, choose the format Text"


async def encoded(visit: Visit, *, part: str, form: str, text: str) -> bytes:
    """Return the bytes for a "key" or "value", as `part` says. Raises CommandError or ValueError.

    In the automatic format, the text is JSON for the subject that the user has named, or else for the topic's
    schema if it has one. If that cannot be known, the text is refused. In another format, the bytes must fit
    that schema already.
    """
    registry = visit.console.options.registry
    subject, message = (visit.text(f"{part}_{name}").strip() for name in ("subject", "message"))
    if (subject or message) and (form != AUTO or not registry):
        raise _refusal(f"a schema for the {part} needs a schema registry, and the automatic format")
    if form != AUTO:
        data = parsed(text, form, part)
        if registry and not await _fits(
            registry, f"{visit.topic}-{part}", data, await _samples(visit.cluster, visit.topic, part)
        ):
            raise _misfit(visit.topic, part, "choose the format Automatic")
        return data
    sample = (
        best_sample(await _samples(visit.cluster, visit.topic, part)) if registry or part == "value" else None
    )
    if not registry:
        _refuse_if_it_has_a_schema(sample)
        return text.encode()
    if subject:
        require_read(visit, await subject_access(visit), subject)
    writer = json_writer(registry)
    try:
        schema_id = await _schema_id(writer, f"{visit.topic}-{part}", subject, message, sample)
        if schema_id is None:
            return text.encode()
        return await _with_schema(visit, schema_id, message, sample, (part, text))
    except SchemaRegistryError as error:
        raise CommandError(f"nothing was sent, because {error.message}") from error


def _refuse_if_it_has_a_schema(sample: bytes | None) -> None:
    """Without a registry only text can be sent, which the consumers of such a topic could not read."""
    if _framed_id(sample):
        problem = (
            "this topic's values look as if they had a registered schema, but the context has no registry"
        )
        raise _refusal(f"{problem}; {_AS_TYPED}")


def _framed_id(data: bytes | None) -> int | None:
    """Return the schema id with which a key or value seems to start."""
    is_framed = data is not None and len(data) > 5 and data.startswith(SCHEMA_PREFIX)
    return int.from_bytes(data[:5]) or None if data and is_framed else None


async def check_copy(
    visit: Visit, destination: str, part: str, data: bytes | None, stored: bytes | None
) -> None:
    """Raise CommandError if a topic has a schema for its keys or values, and `data` has none of that topic's.

    `data` is a copy, perhaps edited, of the key or value `stored` in the topic that the user is looking at.
    """
    registry, is_same_topic = visit.console.options.registry, destination == visit.topic
    if data is None or not (registry or part == "value"):
        return
    if is_same_topic and data == stored and (part == "key" or _framed_id(data)):
        return
    samples = await _samples(visit.cluster, destination, part) + ([stored or b""] if is_same_topic else [])
    if registry:
        fits = await _fits(registry, f"{destination}-{part}", data, samples)
    else:
        used = set(map(_framed_id, samples)) - {None}
        fits = not used or _framed_id(data) in used
    if not fits:
        raise _misfit(destination, part, "use that topic's Produce")


async def _fits(registry: Mapping[str, str], subject: str, data: bytes, samples: Sequence[bytes]) -> bool:
    try:
        return await asyncio.to_thread(lambda: TopicSchemas(registry, subject, samples).accept(data))
    except SchemaRegistryError as error:
        raise CommandError(f"nothing was sent, because {error.message}") from error


def _misfit(topic: str, part: str, remedy: str) -> CommandError:
    return _refusal(
        f"topic '{topic}' has a schema for its {part}s, and this {part} was not written with it; "
        f"{remedy}, which encodes JSON with its schema"
    )


async def _schema_id(
    writer: JsonWriter, usual_subject: str, subject: str, message: str, sample: bytes | None
) -> int | None:
    """Return the schema of the subject that the user has named, or else the topic's, if it has one."""
    named = subject or usual_subject
    schema_id = await asyncio.to_thread(writer.schema_for, named, None if subject else sample)
    if schema_id is None and (subject or message):  # The user expects a schema, so text would be a surprise.
        raise _refusal(f"subject '{named}' does not exist")
    return schema_id


async def encoded_like(visit: Visit, stored: bytes | None, *, part: str, text: str) -> bytes:
    """Encode JSON with the very schema of `stored`, which need not be the topic's. Raises CommandError."""
    if not (visit.console.options.registry and stored and stored.startswith(b"\0")):
        raise _refusal(f"this record's {part} has no schema; {_AS_TYPED}")
    try:
        return await _with_schema(visit, int.from_bytes(stored[:5]), "", stored, (part, text))
    except SchemaRegistryError as error:
        raise CommandError(f"nothing was sent, because {error.message}") from error


async def _with_schema(
    visit: Visit, schema_id: int, message: str, sample: bytes | None, typed: tuple[str, str]
) -> bytes:
    writer = json_writer(visit.console.options.registry)
    try:
        return await asyncio.to_thread(_encode, writer, schema_id, message, sample, typed)
    except ValueError as error:  # Its message describes the schema.
        hidden = f"the {typed[0]} does not fit schema {schema_id}, which you may not read"
        raise _refusal(str(error) if await may_read_id(visit, schema_id) else hidden) from None


def _encode(
    writer: JsonWriter, schema_id: int, message: str, sample: bytes | None, typed: tuple[str, str]
) -> bytes:
    """Of a Protobuf schema's types, use the one that the user has named, or else that of `sample`."""
    (part, text), encoder = typed, None
    if not message and (sampled := writer.message_of(sample)):
        with suppress(ValueError):  # The sample may have another schema.
            encoder = writer.encoder(schema_id, sampled)
    encoder = encoder or writer.encoder(schema_id, message or None)
    try:
        return encoder(text)
    except ValueError as error:
        raise ValueError(f"the {part} {error}") from None


def _refusal(reason: str) -> CommandError:
    return CommandError(f"nothing was sent: {reason}", ExitCode.USAGE)


async def _samples(cluster: Cluster, topic: str, part: str) -> list[bytes]:
    """Return some recent keys or values. A user who may only write gets none."""
    with suppress(AuthorizationFailedError):
        return [getattr(each, part) or b"" for each in await newest_records(cluster, topic)]
    return []
