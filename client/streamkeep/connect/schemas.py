"""Lets a sink read keys and values that were written through a schema registry."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import product
from typing import TYPE_CHECKING, ClassVar, NamedTuple

from streamkeep.connect.connector import PlannedSink, Secret
from streamkeep.connect.context import Context
from streamkeep.connect.errors import Refused, Rejected
from streamkeep.connect.records import DecodedRecord, JsonKey, Record
from streamkeep.datatypes.declarations import ANY, TYPES_HEADER, ColumnType, types_header
from streamkeep.datatypes.field_changes import NO_CHANGES

if TYPE_CHECKING:
    from streamkeep.serializers.registry.json_reader import DecodedJson, JsonReader

log = logging.getLogger(__name__)

TIMEOUT_MS = 3_000
"""How long a request is retried. The task's own retries then take over, and show in its status."""

_PLAIN_KEYS = "; if the keys have no schema, set schema_registry_keys = false"


@dataclass(kw_only=True)
class RegistrySettings:
    """The settings of a sink that can decode records through a schema registry."""

    schema_registry: str | None = None
    """The URL of a schema registry. Avro, Protobuf and JSON Schema records are then decoded before the
    transforms. Records without a schema id are read as JSON."""
    schema_registry_keys: bool = True
    """Also decode the keys that start with a schema id. Turn it off for binary keys, such as Java's longs."""
    schema_registry_plain_unions: bool = False
    """Never wrap a record of an Avro union in its type's name, even if another branch has the same fields."""
    schema_registry_user: str | None = None
    """Log in to the registry as this user."""
    schema_registry_password: Secret | None = None
    """That user's password."""
    schema_registry_token: Secret | None = None
    """A bearer token for the registry, instead of a user."""
    schema_registry_ca_file: str | None = None
    """CA certificates to trust for the registry instead of the system's."""

    traces_schemas: ClassVar[bool] = False
    """Whether the sink needs each record's type, and all the names that its fields have had."""


SchemaVersions = Mapping[str, Mapping[str, int]]
"""For "key" and "value", the version of each subject as which a topic's records are read."""


class Decoding(NamedTuple):
    """How an interrupted write decoded its records. Another form could put them into other folders."""

    versions: SchemaVersions
    may_keep_symbols: bool = True


AS_NEWEST = Decoding({})


class SchemaDecoder:
    """A transform that turns registry values into JSON, and publishes their types in the record's header.

    It raises Rejected only if the record is at fault, and SchemaRegistryError if the registry is.
    """

    def __init__(
        self,
        reader: JsonReader,
        *,
        decodes_keys: bool,
        keeps_symbols: Collection[str],
        pinned: SchemaVersions,
    ) -> None:
        self._pinned = pinned
        self._keeps_symbols = keeps_symbols
        self._reader = reader
        self._decodes_keys = decodes_keys
        self._followers: dict[tuple[str, str, int | None], JsonReader] = {}
        self._headers: dict[int, tuple[ColumnType, tuple[str, bytes]]] = {}
        """The header of each type, by the type's identity, because hashing a nested type is slow."""
        self._strings: dict[str, str] = {}
        """Whether each string field was last declared as "text" or as "binary", by its path."""

    async def check(self) -> None:
        await self._reader.check_access()

    async def fetch_schemas(self, records: Sequence[Record]) -> None:
        for topic in {each.topic for each in records}:
            own = [each for each in records if each.topic == topic]
            if self._decodes_keys:
                await self._follower(topic, "key").fetch_schemas([each.key for each in own])
            await self._follower(topic, "value").fetch_schemas([each.value for each in own])

    def versions(self, topic: str) -> SchemaVersions:
        """Return the versions that count as the newest for the topic's records so far."""
        found = {part: self._follower(topic, part).newest_versions() for part in ("key", "value")}
        return {part: each for part, each in found.items() if each}

    def _follower(self, topic: str, part: str, version: int | None = None) -> JsonReader:
        """Return the reader that gives a topic's keys or values the form of a version, or of the newest."""
        if (topic, part, version) not in self._followers:
            warn = partial(log.warning if version is None else log.debug, "%s")
            self._followers[topic, part, version] = self._reader._following(
                topic, part, warn, version, keeps_symbols=self._keeps_symbols, pinned=self._pinned.get(part)
            )
        return self._followers[topic, part, version]

    def __call__(self, record: Record) -> Record:
        return self._decoded(record, partial(self._follower, record.topic))

    def record_name(self, record: Record) -> str:
        """Return what the schema calls the value of a stored record that it has decoded."""
        return self._follower(record.topic, "value").record_name(record.value or b"")

    def older_forms(self, record: Record) -> list[Record]:
        """Return the other forms that a record has had while other versions were the newest. It blocks."""
        try:
            newest = self(record.copy())
        except Rejected:
            return []
        forms = {(newest.key, newest.value): newest}
        keys, values = (self._past_readers(record.topic, part) for part in ("key", "value"))
        for key, value in product(keys, values):
            with suppress(Rejected):
                form = self._decoded(record.copy(), {"key": key, "value": value}.__getitem__)
                forms.setdefault((form.key, form.value), form)
        return list(forms.values())[1:]

    def _past_readers(self, topic: str, part: str) -> list[JsonReader]:
        versions = self._follower(topic, part).followed_versions()
        return [self._reader, *(self._follower(topic, part, each) for each in versions[1:])]

    def _decoded(self, record: Record, reader_of: Callable[[str], JsonReader]) -> Record:
        key_changes = value_changes = NO_CHANGES
        if self._decodes_keys and record.key and self._reader.schema_id(record.key):
            _, key, key_changes = self._decode(reader_of("key"), record.key, "key", _PLAIN_KEYS)
            record.key = JsonKey(key)
        if record.value and self._reader.schema_id(record.value):
            column_type, record.value, value_changes = self._decode(
                reader_of("value"), record.value, "value", ""
            )
            if column_type.members:
                others = [each for each in record.headers if each[0] != TYPES_HEADER]
                record.headers = [*others, self._header(column_type)]
        is_plain = key_changes == value_changes == NO_CHANGES
        return record if is_plain else DecodedRecord.of(record, key_changes, value_changes)

    def _decode(self, reader: JsonReader, data: bytes, part: str, hint: str) -> DecodedJson:
        try:
            return reader.to_json(data)
        except ValueError as error:
            raise Rejected(f"the {part} cannot be decoded: {error}{hint}") from None

    def _header(self, column_type: ColumnType) -> tuple[str, bytes]:
        if id(column_type) not in self._headers:
            self._headers[id(column_type)] = column_type, types_header(_declarable(column_type).members)
            self._warn_of_base64(column_type)
        return self._headers[id(column_type)][1]

    def _warn_of_base64(self, column_type: ColumnType) -> None:
        for path, kind in _string_fields(column_type, ""):
            if self._strings.get(path, kind) != kind:
                log.warning(
                    "the field %r is a string in one schema and bytes in another; "
                    "where both share a text column, the bytes are written in base64",
                    path,
                )
            self._strings[path] = kind


def schema_decoder(
    sink: object,
    context: Context,
    hidden: Collection[str] = (),
    *,
    decoding: Decoding = AS_NEWEST,
) -> SchemaDecoder | None:
    """Return the decoder that a sink's settings ask for, if any, without connecting. Raises Refused.

    The names in `hidden` stay aliases of their fields through every later version of a schema.
    """
    if not isinstance(sink, RegistrySettings):
        return None
    access = {
        "user": sink.schema_registry_user,
        "password": sink.schema_registry_password,
        "token": sink.schema_registry_token,
        "ca_file": sink.schema_registry_ca_file and context.policy.checked_file(sink.schema_registry_ca_file),
    }
    if sink.schema_registry is None:
        if given := [name for name, value in access.items() if value is not None]:
            raise Refused(f"setting 'schema_registry_{given[0]}' needs 'schema_registry'")
        return None
    try:
        from streamkeep.serializers.registry.json_reader import JsonReader

        reader = JsonReader(
            sink.schema_registry,
            traced_names=hidden,
            traces_all=sink.traces_schemas,
            **access,
            timeout_ms=TIMEOUT_MS,
            plain_unions=sink.schema_registry_plain_unions,
        )
    except (ModuleNotFoundError, ValueError) as error:
        raise Refused(f"setting 'schema_registry': {error}") from None
    # A file holds any symbol, but a database's column may accept only those of the newest version. Only Avro
    # has a default to write there instead.
    formats = ("AVRO", "PROTOBUF") if isinstance(sink, PlannedSink) else ("PROTOBUF",)
    return SchemaDecoder(
        reader,
        decodes_keys=sink.schema_registry_keys,
        keeps_symbols=formats if decoding.may_keep_symbols else (),
        pinned=decoding.versions,
    )


async def check_registry(sink: RegistrySettings, context: Context) -> None:
    """Raise if the sink has a registry that it cannot use."""
    if decoder := schema_decoder(sink, context):
        await decoder.check()


def registry_hint(value: bytes | None) -> str:
    """Return advice to append to the error about a value that is not JSON, if it seems to have a schema."""
    has_id = value is not None and len(value) >= 5 and value.startswith(b"\0\0") and any(value[:5])
    return "; it starts with a schema id, so set schema_registry" if has_id else ""


def _string_fields(column_type: ColumnType, path: str) -> Iterator[tuple[str, str]]:
    """Yield the path and the kind of each text or binary part. Items have the path of their list or map."""
    if column_type.kind in ("text", "binary"):
        yield path, column_type.kind
    elif column_type.kind in ("list", "map"):
        yield from _string_fields(column_type.children[-1], path)
    for name, member in column_type.members.items():
        yield from _string_fields(member, f"{path}.{name}" if path else name)


def _declarable(column_type: ColumnType) -> ColumnType:
    """Leave structs without members to inference, because a header cannot declare them."""
    if column_type.kind == "struct" and not column_type.children:
        return ANY
    return column_type._replace(children=tuple(map(_declarable, column_type.children)))
