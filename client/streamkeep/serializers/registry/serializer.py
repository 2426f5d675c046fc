"""`RegistrySerializer`, and the cache of the schemas that it has fetched."""

from __future__ import annotations

import asyncio
import json
import threading
import time
from base64 import b64encode
from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import nullcontext, suppress
from functools import partial
from os import PathLike
from typing import Any, Final, Literal, NamedTuple, Self

from google.protobuf.message import Message

from streamkeep.datatypes.branches import with_branch_fields, with_names, without_branches
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges
from streamkeep.datatypes.messages import message_json
from streamkeep.datatypes.schemas import json_schema_type
from streamkeep.datatypes.values import compact, decode, decode_leniently, encode_decoded
from streamkeep.serializers import JSON, SchemaRegistryError, SchemaRegistryUnavailableError
from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.client import NotRegisteredError, Reference, RegistryClient, Schema
from streamkeep.serializers.registry.formats import (
    BUILT_IN_FILE,
    DescriptorFormat,
    JsonFormat,
    MessageFormat,
    parse_descriptor,
)
from streamkeep.serializers.registry.history import ENUM_FORMATS, History, Reader, own_reader
from streamkeep_common.seams.real.clock import RealClock

PREFIX_BYTES: Final = 5
"""The length of the prefix of each key or value: a zero byte, and the schema id in four big-endian bytes."""
MAX_LOOKUPS: Final = 16
MAX_IMPORTS: Final = 200
MAX_MISSING_IDS: Final = 100_000
MISSING_ID_S: Final = 60.0
"""After the registry has reported a schema id as unknown, that id is not requested again for this long."""
RECHECK_S: Final = 0.25
"""The delay before a schema id that was not found is requested a second time, in case the registry's replica
was lagging.
"""
PREPARE_WAIT_S: Final = 0.5
POLL_S: Final = 0.01

_WRITER: Final = 0
"""A placeholder schema id, used as the key of the pending lookup of the writer's schema."""
_MAX_FALSE_IDS: Final = 8
"""A view stops asking for new schemas for data of one length while this many ids of such data are unknown."""


class _Writer(NamedTuple):
    prefix: bytes
    encode: Callable[[Any], bytes]


class _Lookup(threading.Thread):
    """Runs blocking registry calls for asyncio code. The calls continue if the waiting task is cancelled."""

    def __init__(self, work: Callable[[], object]) -> None:
        super().__init__(name="streamkeep-schema-lookup", daemon=True)
        self._work = work
        self.error: Exception | None = None

    def run(self) -> None:
        try:
            self._work()
        except Exception as error:  # The waiting task raises it.
            self.error = error


class RegistrySerializer:
    """Avro, Protobuf or JSON Schema values in Confluent's wire format: a zero byte, a schema id and data.

    url          the registry's address, such as `http://localhost:8081`; separate several with commas
    subject      the subject to write with, by convention `TOPIC-value` or `TOPIC-key`; not needed for reading
    schema       an Avro schema or a JSON Schema, as JSON text or as a dict, or a generated Protobuf class.
                 Without it, values are written with the subject's latest Avro schema or JSON Schema
    schema_type  "JSON" if `schema` is a JSON Schema
    register     whether to add `schema` to the subject. If False, the subject must already have it
    user, password, token
                 credentials for HTTP basic authentication, or a bearer token
    ca_file      the certificates to trust for an https:// address, instead of the system's
    timeout_ms   how long a producer's start, `encode` and `decode` retry an unavailable registry. Consumers
                 retry until it is back
    plain_unions whether values from Avro unions have the exact built-in types, and so forget their branch

    Each record is decoded with the schema that its id names: Avro and JSON to dicts and other plain values,
    and Protobuf to messages. An Avro `schema` is also the reader's schema, and a Protobuf class the result's
    class. A failure of the registry raises SchemaRegistryError and never skips a record. Instances are
    thread-safe, and clients may share them.

    A value that was read from an Avro union remembers its branch, and is written to that branch again. So a
    tuple in a union means `(branch, value)`, and an array there must be a list. Avro fields of bytes and
    decimals must be given even if they have defaults, and a Decimal's trailing zeros count towards its scale.
    The writer's schema decides logical types: a `string` that was written as a `uuid` is read as a UUID.
    """

    name = "a registered schema"

    def __init__(
        self,
        url: str,
        subject: str | None = None,
        schema: str | Mapping[str, Any] | list[Any] | type[Message] | None = None,
        *,
        schema_type: Literal["AVRO", "JSON"] = "AVRO",
        register: bool = True,
        user: str | None = None,
        password: str | None = None,
        token: str | None = None,
        ca_file: str | PathLike[str] | None = None,
        timeout_ms: int = 30_000,
        plain_unions: bool = False,
    ) -> None:
        access: dict[str, Any] = {
            "user": user,
            "password": password,
            "token": token,
            "ca_file": ca_file,
            "timeout_ms": timeout_ms,
        }
        self._client = RegistryClient(url, **access)
        options = {"schema_type": schema_type, "register": register, "plain_unions": plain_unions}
        self._arguments = (url, subject, schema), options | access
        self._has_plain_unions = plain_unions
        self._subject, self._registers, self._schema_type = subject, register, schema_type
        self._given = schema if isinstance(schema, str | type | None) else json.dumps(schema)
        self._format = _given_format(self._given, schema_type)
        self._writer: _Writer | None = None
        self._decoders: dict[int, Reader] = {}
        self._history: History | None = None
        self._history_lock = threading.Lock()
        self._missing_since_s: dict[int, float] = {}
        self._lookups: dict[int, _Lookup] = {}
        self._lookups_lock = threading.Lock()
        self._awaited_ids: set[int] = set()
        self._now_s = RealClock().monotonic

    def __reduce__(self) -> tuple[Any, ...]:
        """Give a child process a new serializer with the same arguments."""
        return partial(type(self), **self._arguments[1]), self._arguments[0]

    def __repr__(self) -> str:
        return f"RegistrySerializer({self._client.url!r}, {self._subject!r})"

    def encode(self, value: Any) -> bytes:
        """Serialize a value. Raises TypeError or ValueError if the value does not match the schema."""
        writer = self._writer or self._load_writer()
        return writer.prefix + writer.encode(value)

    def decode(self, data: bytes) -> Any:
        """Deserialize a value, and block to fetch its schema unless `prepare` has done so.

        Raises ValueError if the bytes are invalid or name a schema that the registry does not have.
        """
        return self._as_wanted(self._reader(data).decode(data[PREFIX_BYTES:]))

    def decode_typed(self, data: bytes) -> tuple[ColumnType, Any]:
        """Return a value's column type and the value, with all its digits. Tables read values this way."""
        column_type, value = self._reader(data).typed(data[PREFIX_BYTES:])
        return column_type, with_branch_fields(self._as_wanted(value))

    def record_type(self, data: bytes) -> str | None:
        """Return the name of the type that a value was written as: the full name of its Avro type, union
        branch or Protobuf message, or its JSON Schema's `title`, if any. Blocks and raises like `decode`.
        """
        return self._registered_reader(data).type_name(data[PREFIX_BYTES:]) or None

    def _as_wanted(self, value: Any) -> Any:
        return without_branches(value) if self._has_plain_unions else value

    def _field_changes(self, data: bytes) -> FieldChanges:
        """Return what decoding has done to the fields of this valid data."""
        reader = self._decoders.get(_schema_id(data))
        return reader.changes(data[PREFIX_BYTES:]) if reader else NO_CHANGES

    def _following(
        self,
        topic: str,
        part: str,
        warn: Callable[[str], None],
        version: int | None = None,
        *,
        keeps_symbols: Container[str] = ENUM_FORMATS,
        pinned: Mapping[str, int] | None = None,
    ) -> Self:
        """Return a serializer that reads a topic's keys or values, as `part` says, with the names and the
        defaults of their subject's newest version, or of `version`. One with a reader's schema keeps to that.
        """
        if self._format is not None:
            return self
        follower = object.__new__(type(self))  # `copy` would use `__reduce__`, which calls the constructor.
        vars(follower).update(vars(self))
        follower._decoders, follower._lookups, follower._awaited_ids = {}, {}, set()
        follower._history = History(
            self._client, topic, part, warn, version, keeps_symbols=keeps_symbols, pinned=pinned
        )
        return follower

    def _reader(self, data: bytes) -> Reader:
        if isinstance(self._format, MessageFormat) and _schema_id(data):
            return own_reader(self._format)
        return self._registered_reader(data)

    def _registered_reader(self, data: bytes) -> Reader:
        if not (schema_id := _schema_id(data)):
            raise ValueError("the data does not start with a zero byte and a schema id")
        if reader := self._decoders.get(schema_id):
            return reader
        if self._is_missing(schema_id, within_s=2 * MISSING_ID_S) or not (
            reader := self._load_decoder(schema_id)
        ):
            raise ValueError(f"the registry has no schema with id {schema_id}")
        return reader

    def can_decode(self, values: Iterable[bytes | None]) -> bool:
        """Return whether `decode` can handle these values without calling the registry."""
        return not self._unknown_ids(values)

    async def prepare(self, values: Iterable[bytes | None]) -> None:
        """Start fetching the schemas of these values, and wait briefly. Repeat until `can_decode` is true."""
        ids = sorted(self._unknown_ids(values))[:MAX_LOOKUPS]
        self._awaited_ids.update(ids)
        with suppress(SchemaRegistryUnavailableError):  # The next call starts over.
            await self._look_up({each: partial(self._load_awaited, each) for each in ids})

    def _load_awaited(self, schema_id: int) -> None:
        self._load_decoder(schema_id)
        self._awaited_ids.discard(schema_id)

    async def prepare_to_encode(self) -> None:
        """Register or fetch the schema that `encode` writes with, unless that has been done."""
        while self._writer is None:
            await self._look_up({_WRITER: self._load_writer})

    async def _look_up(self, work: Mapping[int, Callable[[], object]]) -> None:
        """Run each registry call in `work` on its own thread, unless a call with the same key is already
        running. Wait briefly for the calls, and raise the error of one that has failed.
        """
        with self._lookups_lock:
            for key in work.keys() - self._lookups.keys():
                self._lookups[key] = _Lookup(work[key])
                self._lookups[key].start()
            lookups = {key: self._lookups[key] for key in work}
        for _ in range(round(PREPARE_WAIT_S / POLL_S)):
            if not any(each.is_alive() for each in lookups.values()):
                break
            await asyncio.sleep(POLL_S)
        with self._lookups_lock:
            ended = {key: each for key, each in self._lookups.items() if not each.is_alive()}
            self._lookups = {key: each for key, each in self._lookups.items() if key not in ended}
        for key in ended.keys() & work.keys():
            if (error := ended[key].error) is not None:
                raise error

    # --- reading ---

    def _unknown_ids(self, values: Iterable[bytes | None]) -> set[int]:
        if isinstance(self._format, MessageFormat):
            return set()
        ids = {_schema_id(prefix) for prefix in {each[:PREFIX_BYTES] for each in values if each}}
        return {
            it for it in ids - {0} - self._decoders.keys() if not self._is_missing(it, within_s=MISSING_ID_S)
        }

    def _is_missing(self, schema_id: int, *, within_s: float) -> bool:
        since_s = self._missing_since_s.get(schema_id)
        return since_s is not None and self._now_s() - since_s < within_s

    def _load_decoder(self, schema_id: int) -> Reader | None:
        """Fetch a schema and cache its decoder, or record that the registry does not have the schema."""
        fetch = partial(self._client.by_id, schema_id)
        for wait_s in (0, RECHECK_S):
            time.sleep(wait_s)
            with suppress(NotRegisteredError):
                schema = _readable(fetch)
                break
        else:
            if len(self._missing_since_s) >= MAX_MISSING_IDS:
                self._missing_since_s.clear()
            self._missing_since_s[schema_id] = self._now_s()
            return None
        with self._history_lock if self._history and schema.type != "JSON" else nullcontext():
            reader = self._reader_of(schema_id, schema)
            self._decoders[schema_id] = reader
        return reader

    def _reader_of(self, schema_id: int, schema: Schema) -> Reader:
        if schema.type == "JSON":
            column_type, title = json_schema_type(schema.text), _title(schema)
            return Reader(
                JSON.decode,
                lambda payload: (column_type, decode_leniently(payload)),
                column_type,
                type_name=lambda _payload: title,
            )
        if self._history is None:
            return own_reader(self._compile_for_reading(schema_id, schema))
        return self._follow(self._history, schema_id, schema)

    def _follow(self, history: History, schema_id: int, schema: Schema) -> Reader:
        own, known, newest = self._compile_for_reading(schema_id, schema), dict(history.newest), None
        try:
            if (version := history.newer_than(schema_id)) and version.schema.type == schema.type:
                own, newest = self._paired_formats(own, version.id, history.between(schema_id, version))
        except SchemaRegistryUnavailableError:
            raise
        except SchemaRegistryError as error:
            history.warn(schema_id, error.message)
        finally:
            if any(history.newest[subject].id != each.id for subject, each in known.items()):
                self._decoders = {}  # They lead to a version that is no longer the newest.
        return history.reader(schema_id, own, newest)

    def _paired_formats(self, own: Any, newest_id: int, ids_between: Iterable[int]) -> tuple[Any, Any]:
        """Return a format and the newest, so that each field is read as the one that it has become."""

        def fetch(schema_id: int) -> Schema:
            return _readable(partial(self._client.by_id, schema_id))

        newest = self._compile_for_reading(newest_id, last := fetch(newest_id))
        schemas = ((each, fetch(each)) for each in ids_between)
        between = (self._compile_for_reading(*each) for each in schemas if each[1].type == last.type)
        if isinstance(newest, DescriptorFormat):
            return own, newest.for_data_of(own, between)
        return own.renamed_by([*between, newest]), newest

    def _compile_for_reading(self, schema_id: int, schema: Schema) -> Any:
        reader = self._format if isinstance(self._format, AvroFormat) else None
        make: dict[str, Any] = {"AVRO": partial(AvroFormat, reader=reader), "PROTOBUF": DescriptorFormat}
        return self._compile(schema_id, schema, make)

    def _compile(self, schema_id: int, schema: Schema, formats: Mapping[str, Callable[..., Any]]) -> Any:
        """Fetch the schemas that a registered schema imports, and return an object that encodes or decodes
        its values. `formats` maps each supported schema type, such as AVRO, to the class of that object.
        """
        if schema.type not in formats:
            raise SchemaRegistryError(
                f"schema {schema_id} has the type {schema.type[:20]!r}, which this serializer cannot use",
                advice="To write Protobuf, pass the generated message class as `schema`.",
            )
        imports: dict[str, str] = {}
        self._fetch_imports(schema, imports, set())
        try:
            return formats[schema.type](schema.text, imports)
        except Exception as error:  # Each library has its own errors, and none is the fault of a record.
            raise SchemaRegistryError(
                f"schema {schema_id} cannot be used: {error}", advice="Check the schema in the registry."
            ) from error

    def _fetch_imports(self, schema: Schema, imports: dict[str, str], seen: set[str]) -> None:
        for each in schema.references:
            if each.name not in seen:
                seen.add(each.name)
                if len(seen) > MAX_IMPORTS:
                    raise SchemaRegistryError(f"a schema refers to more than {MAX_IMPORTS} other schemas")
                imported = _readable(partial(self._client.by_reference, each))
                self._fetch_imports(imported, imports, seen)
                imports[each.name] = imported.text

    # --- writing ---

    def _load_writer(self) -> _Writer:
        if not self._subject:
            raise SchemaRegistryError(
                "a RegistrySerializer without a subject can only read",
                advice="Pass a subject and a schema. Streams also writes with an input's serializer, when it "
                "repartitions or stores its records.",
            )
        if self._format is None:
            schema_id, schema = self._client.latest(self._subject)
            encode = self._compile(schema_id, schema, {"AVRO": AvroFormat, "JSON": JsonFormat}).encode
        else:
            given: Any = self._given
            is_text = isinstance(given, str)
            schema = Schema(self._schema_type, given) if is_text else self._file_schema(given.DESCRIPTOR.file)
            schema_id, encode = self._id_of(self._subject, schema), self._format.encode
        self._writer = _Writer(schema_id.to_bytes(PREFIX_BYTES), encode)
        return self._writer

    def _id_of(self, subject: str, schema: Schema) -> int:
        if self._registers:
            return self._client.register(subject, schema)
        return self._client.look_up(subject, schema)[0]

    def _file_schema(self, file: Any) -> Schema:
        """Convert a Protobuf file descriptor to a registry schema. Each import is registered under its file
        name, as Confluent's serializers do.
        """
        references = []
        for each in file.dependencies:
            if not BUILT_IN_FILE.fullmatch(each.name):
                imported = self._file_schema(each)
                self._id_of(each.name, imported)
                references.append(
                    Reference(each.name, each.name, self._client.look_up(each.name, imported)[1])
                )
        return Schema("PROTOBUF", b64encode(file.serialized_pb).decode(), tuple(references))


class JsonView:
    """A serializer for tools that show any topic. It turns the values that `registry` can decode into JSON.

    All other bytes pass through unchanged. Binary fields become base64, and times become RFC 3339 strings.
    A record that another branch of its Avro union could be taken for becomes `{"NAME": {...}}`.

    Other data may start like a schema id, as Java's 8-byte integers do. So once the registry has reported
    several ids of data of one length as unknown, such data is for a minute decoded only with known schemas.
    """

    name = "JSON"

    def __init__(self, registry: RegistrySerializer) -> None:
        self._registry = registry
        self._shown = with_names
        self._false_ids: dict[int, set[int]] = {}
        """The ids that the registry does not have, by the length of the data that seemed to name them."""

    @property
    def outage(self) -> str:
        """Why a schema that `prepare` has asked for is still missing, or "" if none is."""
        registry = self._registry
        if registry.can_decode(each.to_bytes(PREFIX_BYTES) for each in list(registry._awaited_ids)):
            return ""
        client = registry._client
        return client.last_outage or f"the schema registry at {client.url} does not respond"

    def for_keys(self) -> JsonView:
        """Return a view with the same schemas, so that keys that name no schema do not hold back values."""
        return JsonView(self._registry)

    def _following(self, topic: str, part: str, warn: Callable[[str], None]) -> JsonView:
        """Return the view from which a table takes its fields."""
        view = JsonView(self._registry._following(topic, part, warn))
        view._shown = with_branch_fields
        return view

    def _field_changes(self, data: bytes) -> FieldChanges:
        return self._registry._field_changes(data)

    def can_decode(self, values: Iterable[bytes | None]) -> bool:
        """Return whether `decode` can handle these values without calling the registry."""
        return self._registry.can_decode(self._plausible(values))

    async def prepare(self, values: Iterable[bytes | None]) -> None:
        """Start fetching the schemas of these values, and wait briefly. Repeat until `can_decode` is true."""
        await self._registry.prepare(self._plausible(values))

    def encode(self, value: bytes) -> bytes:
        """Return the bytes unchanged."""
        return value

    async def prepare_to_encode(self) -> None:
        """Do nothing, because `encode` needs no schema."""

    def decode(self, data: bytes) -> bytes:
        """Return the value as UTF-8 JSON, or unchanged if it was not written with a registered schema."""
        if not self._is_plausible(data, within_s=2 * MISSING_ID_S):
            return data
        try:
            reader, payload = self._registry._reader(data), data[PREFIX_BYTES:]
            if reader.json_type is not None:
                return compact(payload)
            value = self._registry._as_wanted(reader.decode(payload))
            return encode_decoded(message_json(value) if isinstance(value, Message) else self._shown(value))
        except (ValueError, TypeError):
            self._note_if_false(data)
            return data

    def decode_typed(self, data: bytes) -> tuple[ColumnType, Any] | None:
        """Return the value's column type and the value, or None if it has no registered schema."""
        if not self._is_plausible(data, within_s=2 * MISSING_ID_S):
            return None
        try:
            return self._registry.decode_typed(data)
        except ValueError:
            self._note_if_false(data)
            return None

    def record_type(self, data: bytes) -> str | None:
        """Return the name of the type that a value was written as, or None if no schema names it."""
        if not self._is_plausible(data, within_s=2 * MISSING_ID_S):
            return None
        try:
            return self._registry.record_type(data)
        except ValueError:
            self._note_if_false(data)
            return None

    def _plausible(self, values: Iterable[bytes | None]) -> list[bytes]:
        distinct = {(each[:PREFIX_BYTES], len(each)): each for each in values if each and not each[0]}
        for each in distinct.values():
            self._note_if_false(each)
        return [each for each in distinct.values() if self._is_plausible(each, within_s=MISSING_ID_S)]

    def _is_plausible(self, data: bytes, *, within_s: float) -> bool:
        """Return whether the data names a known schema, or one that is worth asking for."""
        if not (schema_id := _schema_id(data)) or schema_id in self._registry._decoders:
            return bool(schema_id)
        false_ids = list(self._false_ids.get(len(data), ()))
        return sum(self._registry._is_missing(each, within_s=within_s) for each in false_ids) < _MAX_FALSE_IDS

    def _note_if_false(self, data: bytes) -> None:
        is_missing = partial(self._registry._is_missing, within_s=MISSING_ID_S)
        if is_missing(schema_id := _schema_id(data)):
            recent = [each for each in self._false_ids.get(len(data), ()) if is_missing(each)]
            self._false_ids[len(data)] = {*recent[:_MAX_FALSE_IDS], schema_id}


def _schema_id(data: bytes) -> int:
    """Return the schema id that the bytes start with, or 0 if they are not in the registry's wire format."""
    number = int.from_bytes(data[:PREFIX_BYTES])
    return number if len(data) >= PREFIX_BYTES and number < 2**31 else 0


def _title(schema: Schema) -> str:
    """Return a JSON Schema's `title`, which Confluent's serializers take for the record name, or nothing."""
    with suppress(ValueError):
        document = decode(schema.text.encode())
        if isinstance(document, dict) and isinstance(title := document.get("title"), str):
            return title
    return ""


def _readable(fetch: Callable[..., Schema]) -> Schema:
    """Fetch a schema for decoding. A Protobuf schema is returned as a compiled descriptor, not as .proto
    text.
    """
    # Try the plain request first: Apicurio Registry fails a request for the compiled form if the schema was
    # registered already compiled.
    schema = fetch()
    if schema.type == "PROTOBUF" and parse_descriptor(schema.text) is None:
        return schema._replace(text=fetch(serialized=True).text)
    return schema


def _given_format(
    schema: str | type[Message] | None, kind: str
) -> AvroFormat | JsonFormat | MessageFormat | None:
    """Return the object that encodes values with the `schema` that was passed to `RegistrySerializer`, or
    None if none was passed. Raises ValueError or TypeError if the schema is invalid.
    """
    if kind not in ("AVRO", "JSON"):
        raise ValueError(f'schema_type must be "AVRO" or "JSON", not {kind!r}; for Protobuf, pass the class')
    if schema is None:
        return None
    if not isinstance(schema, str):
        if not issubclass(schema, Message):
            raise TypeError(f"{schema.__name__} is not a generated Protobuf message class")
        return MessageFormat(schema)
    try:
        return AvroFormat(schema, {}) if kind == "AVRO" else JsonFormat(schema, {}, is_new=True)
    except Exception as error:  # Each library has its own errors.
        hint = '; pass schema_type="JSON" for a JSON Schema' if kind == "AVRO" else ""
        reason = (str(error) or type(error).__name__).splitlines()[0]
        raise ValueError(f"the schema is not a valid {kind} schema ({reason}){hint}") from error
