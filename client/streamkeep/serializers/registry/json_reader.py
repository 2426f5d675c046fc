"""Reads keys and values that must have a registered schema, for Connect's sinks and `schema verify`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple

import msgspec
from google.protobuf.message import Message

from streamkeep.datatypes.branches import Branch, with_names
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.field_changes import FieldChanges
from streamkeep.datatypes.ticks import Moment, Ticks, moment_text
from streamkeep.datatypes.values import compact, with_quoted_floats
from streamkeep.serializers import SchemaRegistryError, SchemaRegistryUnavailableError
from streamkeep.serializers.registry.checking import AvroChecker, check_message
from streamkeep.serializers.registry.client import Schema
from streamkeep.serializers.registry.formats import JsonFormat
from streamkeep.serializers.registry.former_names import tracing, tracing_all
from streamkeep.serializers.registry.history import History, Reader
from streamkeep.serializers.registry.serializer import (
    MAX_LOOKUPS,
    PREFIX_BYTES,
    RegistrySerializer,
    _readable,
    _schema_id,
)

log = logging.getLogger(__name__)

_MAX_NAME = 500
"""The longest record name that a sink stores."""


class DecodedJson(NamedTuple):
    """A value's column type, and the value as JSON from which that type loses nothing."""

    column_type: ColumnType
    text: bytes
    changes: FieldChanges


class JsonReader(RegistrySerializer):
    """Unlike `JsonView`, it raises ValueError for data that it cannot decode, and never waits out an outage.

    A failure of the registry raises SchemaRegistryError. Each of `traced_names` is reported as an alias of
    the field that has had it in any version of the subject. With `traces_all`, every name is, also of
    nested fields, and so is the name of each record's type.
    """

    def __init__(
        self,
        url: str,
        *,
        traced_names: Collection[str] = (),
        traces_all: bool = False,
        **access: Any,
    ) -> None:
        super().__init__(url, **access)
        self._validators: dict[int, JsonFormat | AvroChecker] = {}
        self._traced_names = traced_names
        self._traces_all = traces_all
        self._versions: dict[tuple[str, int], Any] = {}

    schema_id = staticmethod(_schema_id)

    async def check_access(self) -> None:
        """Raise SchemaRegistryError unless the registry answers, and accepts the credentials."""
        await asyncio.to_thread(self._client.ping)

    async def fetch_schemas(self, values: Sequence[bytes | None]) -> None:
        """Fetch the schemas that these keys or values name, without blocking the event loop."""
        while ids := sorted(self._unknown_ids(values))[:MAX_LOOKUPS]:
            await self._look_up({each: partial(self._load_decoder, each) for each in ids})

    def followed_versions(self) -> list[int]:
        """Return the versions that may once have been the newest for the data that it has read. It blocks."""
        return self._history.versions() if self._history else []

    def newest_versions(self) -> dict[str, int]:
        """Return the version that counts as the newest in each subject of the data that it has read."""
        newest = dict(self._history.newest) if self._history else {}
        return {subject: newest[subject].version for subject in sorted(newest)}

    def record_name(self, data: bytes) -> str:
        """Return the name of the type of data that it has decoded, or nothing if that has no schema."""
        return self._reader(data).type_name(data[PREFIX_BYTES:])[:_MAX_NAME] if _schema_id(data) else ""

    def _follow(self, history: History, schema_id: int, schema: Schema) -> Reader:
        reader = super()._follow(history, schema_id, schema)
        if not (self._traced_names or self._traces_all):
            return reader
        own = self._compile_for_reading(schema_id, schema)
        versions = self._versions_like(own, history.newest)
        if self._traces_all:
            is_usual = history.newest.keys() <= {history.usual_subject}
            usual = versions if is_usual else self._versions_like(own, [history.usual_subject])
            reader = tracing_all(reader, own, versions, usual)
        return tracing(reader, own, versions, self._traced_names) if self._traced_names else reader

    def _versions_like(self, own: Any, subjects: Collection[str]) -> list[Any]:
        """Return all versions of these subjects that have the format of `own`. It blocks."""
        forms = []
        for subject in subjects:
            with _warning_of_refusal(subject):
                for number in self._client.version_numbers(subject, deleted=True):
                    with _warning_of_refusal(subject):
                        forms.append(self._format_of(subject, number))
        return [each for each in forms if type(each) is type(own)]

    def _format_of(self, subject: str, number: int) -> Any:
        """Return the format of an Avro or a Protobuf version, or None for a JSON Schema. It blocks."""
        if (subject, number) not in self._versions:
            schema_id = self._client.version(subject, number, deleted=True).id
            schema = _readable(partial(self._client.by_id, schema_id))
            form = None if schema.type == "JSON" else self._compile_for_reading(schema_id, schema)
            self._versions[subject, number] = form
        return self._versions[subject, number]

    def to_json(self, data: bytes) -> DecodedJson:
        reader, payload = self._reader(data), data[PREFIX_BYTES:]
        name = reader.type_name(payload)[:_MAX_NAME] if self._traces_all else ""
        if reader.json_type is not None:
            return DecodedJson(reader.json_type, compact(payload), FieldChanges(record_type=name))
        column_type, value = reader.typed(payload)
        value, changes = self._as_wanted(value), reader.changes(payload)
        if name:
            changes = changes._replace(record_type=name)
        if isinstance(value, Branch) and value.has_lookalike:
            changes = changes._replace(wrapper=value.avro_branch)
        text = _encode(value := with_names(value))
        return DecodedJson(
            column_type, _encode(with_quoted_floats(value)) if b"null" in text else text, changes
        )

    def validate(self, data: bytes) -> None:
        """Raise ValueError unless the data fits its schema. It blocks to fetch a schema's references."""
        value = self.decode(data)
        if isinstance(value, Message):
            check_message(value)
            return
        if (schema_id := _schema_id(data)) not in self._validators:
            schema, kinds = self._client.by_id(schema_id), {"JSON": JsonFormat, "AVRO": AvroChecker}
            self._validators[schema_id] = self._compile(schema_id, schema, kinds)
        if isinstance(validator := self._validators[schema_id], AvroChecker):
            validator.check(data[PREFIX_BYTES:])
        else:
            validator.encode(value)


@contextmanager
def _warning_of_refusal(subject: str) -> Iterator[None]:
    """Keep an old version that cannot be used from stopping records that do not need it."""
    try:
        yield
    except SchemaRegistryUnavailableError:
        raise
    except SchemaRegistryError as error:
        log.warning("fields may have had other names in the subject %r: %s", subject, error.message)


def _time_text(value: object) -> str:
    if not isinstance(value, Ticks):
        raise ValueError(f"a {type(value).__name__} cannot be written as JSON")
    return moment_text(Moment(value.kind, value * value.unit_ns))


_encode = msgspec.json.Encoder(decimal_format="number", enc_hook=_time_text).encode
