"""Serializers for keys, values and state: bytes unchanged, text as UTF-8, and everything else as JSON."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import date, datetime, time
from functools import partial
from typing import Any, TypeAlias, TypeVar, get_args, get_origin
from uuid import UUID

import msgspec
import msgspec.inspect

from streamkeep._program.user_functions import check_methods
from streamkeep.datatypes.branches import has_branches
from streamkeep.serializers import BYTES, STR, SchemaRegistryUnavailableError, Serializer
from streamkeep.streams.errors import StateError
from streamkeep.streams.exact import PREFIX, ExactForm, identical
from streamkeep.streams.json_types import (
    JSON_ERRORS,
    encode_json,
    is_model,
    is_supported,
    json_decoder,
    non_finite_errors,
)
from streamkeep.streams.keys import KeyDefaults, KeyVariants, canonical_json, encode_sorted
from streamkeep.streams.published_types import encode_with_types, is_untyped, reading_types
from streamkeep.streams.shapes import classes_in, fields_of, runs_user_code

T = TypeVar("T")

Format: TypeAlias = type[T] | Serializer[T]
"""A type that msgspec can decode from JSON, a pydantic model, `str`, `bytes`, or any `Serializer`."""


@dataclass(frozen=True, slots=True)
class Codec:
    """Serializes and deserializes one type of key, value or state, like a Serde in Kafka Streams.

    `encode` writes output for other programs. `encode_state` writes data that only this application reads
    back, and raises StateError if `decode` would not return the same value.
    """

    encode: Callable[[Any], bytes]
    encode_state: Callable[[Any], bytes]
    decode: Callable[[bytes], Any]
    type: Any
    name: str
    """The name of the format, such as "json". It does not include the name of the class being encoded, so
    that stored state stays valid when the user renames that class."""
    fields: tuple[str, ...] = ()
    canonical: Callable[[bytes], bytes] | None = None
    """A function that converts any serialization of a key to the bytes that `encode` gives.

    None if the key type has only one serialization.
    """
    decode_json: Callable[[bytes], Any] | None = None
    variants: KeyVariants | None = None
    """Handles keys that are equal but can serialize differently, such as Decimal 1.0 and 1.00.

    None if the type has no such keys.
    """
    serializer: Serializer[Any] | None = None
    """The user's serializer, if the codec was made from one."""
    stored: StoredJson | None = None
    """What implements `encode_state`, if the format is JSON."""
    defaults: KeyDefaults | None = None
    """Set for JSON keys that can contain a dataclass."""
    null_key: bytes | None = None
    """The bytes of the key None, if that is a key, as in a group's result. Otherwise None means no key."""

    @property
    def read(self) -> Callable[[bytes], Any]:
        """The decoding function to use for records that other programs wrote.

        Unlike `decode`, it rejects the type-tagged JSON that state stores use (see `exact.py`), because that
        format is decoded without validation and is therefore unsafe for outside data.
        """
        return self.decode_json or self.decode

    @property
    def is_untyped(self) -> bool:
        """Whether the fields of values get the types that their records publish."""
        return self.name == "json" and is_untyped(self.type)

    def row_reader(self, *, uses_types: bool = True) -> Callable[[bytes], Any]:
        """Return a function like `read`, for a topic's values that were stored with their published types."""
        return reading_types(self.read, converts=uses_types and self.is_untyped)

    @property
    def allows_none(self) -> bool:
        return type(None) in get_args(self.type)


def codec_of(given: Any) -> Codec:
    """Return the codec for a key or value type that the user declared, or for the user's serializer. None and
    Any both mean plain JSON of an unknown type.
    """
    if given is None or given is Any:
        return replace(json_codec(Any), encode=encode_by_type)
    if given in (str, str | None, STR):
        return Codec(str.encode, STR.encode, bytes.decode, str if given is STR else given, "str")
    if given in (bytes, bytes | None, BYTES):
        return Codec(BYTES.encode, BYTES.encode, bytes, bytes if given is BYTES else given, "bytes")
    if not isinstance(given, type) and hasattr(given, "encode") and hasattr(given, "decode"):
        check_methods([given], "encode", "decode")
        return Codec(
            given.encode, given.encode, given.decode, Any, f"serializer {given.name}", serializer=given
        )
    return json_codec(given)


def source_codec(given: Any) -> Codec:
    """Return the codec for a source topic's values, whose type or format is `given`. Its stored values keep
    their published types.
    """
    codec = _input_codec(given)
    if codec.name != "json":
        return codec
    encode_state = encode_with_types if codec.is_untyped else codec.encode_state
    return replace(
        codec, encode_state=encode_state, decode=reading_types(codec.decode, converts=codec.is_untyped)
    )


def _input_codec(given: Any) -> Codec:
    # A value that was decoded from a topic can be encoded again, so skip the round-trip check on state
    # writes, unless a model, an initializer or a default can give a field a value that JSON would change.
    codec = json_codec(Any) if given is Any else codec_of(given)
    if codec.name != "json":
        return replace(codec, encode_state=codec.encode)
    if _can_change(codec.type) or _has_unreadable_defaults(codec.type):
        return codec
    return replace(codec, encode_state=codec.encode, decode=codec.read)


def key_codec(given: Any) -> Codec:
    """Return a codec for the key type or format `given`. Equal keys are encoded as equal bytes."""
    codec = _input_codec(given)
    if codec.name == "bytes":
        return replace(codec, encode=bytes.__bytes__)  # Rejects other types, and is implemented in C.
    if codec.name == "str":
        return replace(codec, encode=_encode_text_key)
    if codec.encode is encode_by_type:
        return codec
    if codec.name != "json":
        return replace(codec, canonical=partial(_reserialized, codec))
    if given in (UUID, date, datetime, time):
        codec = replace(codec, decode_json=partial(_read_text_key, codec.read))
    variants = KeyVariants(given, codec.read) if KeyVariants.are_needed(given) else None
    canonical = canonical_json(codec.read) if variants is None else variants.serialize
    write: Callable[[Any], bytes]
    write = partial(_encode_checked_key, codec.read) if _can_change(given) else encode_sorted
    if any(each is float for _, each in classes_in(given)):
        write = partial(_encode_finite_key, write)
    if _has_one_serialization(given):
        return replace(codec, encode=write, canonical=canonical)
    defaults = KeyDefaults(given, codec.read)
    whole = defaults.before(canonical)
    return replace(
        codec, encode=lambda key: whole(write(key)), canonical=whole, variants=variants, defaults=defaults
    )


def _encode_text_key(key: Any) -> bytes:
    """A date or a UUID has only one text, so it can stand for that. Equal decimals and times have several."""
    return str.encode(str(key) if type(key) in (date, UUID) else key)


def _read_text_key(read: Callable[[bytes], Any], data: bytes) -> Any:
    """Decode a key that is a string in JSON, also without its quotes, as the PostgreSQL source writes it."""
    return read(data if b'"' in data else b'"%b"' % data)


def _can_change(kind: Any) -> bool:
    """Return whether an initializer or a model's options can change a value that is encoded and decoded."""
    return runs_user_code(kind) or any(is_model(each) for _, each in classes_in(kind))


def _has_unreadable_defaults(kind: Any) -> bool:
    """Return whether a field has a default that JSON would not restore, as in `limit: int = None`."""
    for _, each in classes_in(kind):
        types = {field.name: field.type for field in fields_of(each)}
        for name, default in _defaults(each):
            try:
                if not identical(default, json_decoder(types[name])(encode_json(default))):
                    return True
            except JSON_ERRORS:
                return True
    return False


def _defaults(kind: type) -> list[tuple[str, Any]]:
    fields: Any = ()
    if issubclass(kind, msgspec.Struct):
        fields = msgspec.structs.fields(kind)
    elif dataclasses.is_dataclass(kind):
        fields = dataclasses.fields(kind)
    absent = (dataclasses.MISSING, msgspec.NODEFAULT, msgspec.UNSET)
    return [(each.name, each.default) for each in fields if all(each.default is not mark for mark in absent)]


def _has_one_serialization(kind: Any) -> bool:
    """Return whether a key type is so simple that equal keys always encode to the same JSON.

    That is true of int and bool, and of tuples that contain only int, bool and str.
    """
    if get_origin(kind) is tuple and get_args(kind):
        return all(each in (str, ...) or _has_one_serialization(each) for each in get_args(kind))
    return kind in (int, bool)


def _encode_checked_key(read: Callable[[bytes], Any], key: Any) -> bytes:
    """Encode a key, raising ValueError if it would read back changed. Excluded fields, validators or
    initializers could otherwise turn different keys into the same one."""
    data = encode_sorted(key)
    if type(back := read(data)) is type(key) and back != key:
        raise ValueError(
            f"the key does not survive serialization: decoding it would give a different key, {back!r}"
        )
    return data


def _encode_finite_key(write: Callable[[Any], bytes], key: Any) -> bytes:
    """An infinity or NaN would be written as null, and so be taken for None."""
    if b"null" in (data := write(key)) and (errors := non_finite_errors([key], [data])):
        raise errors[0]
    return data


def canonical_key(codec: Codec, data: bytes) -> bytes:
    """Return the bytes that `codec` writes for the key in `data`, however its producer serialized it. Bytes
    that do not decode are returned unchanged."""
    return data if codec.canonical is None else codec.canonical(data)


def _reserialized(codec: Codec, data: bytes) -> bytes:
    try:
        return codec.encode(codec.decode(data))
    except SchemaRegistryUnavailableError:
        raise
    except Exception:  # A Serializer may raise anything. The error is reported when the key is decoded.
        return data


def json_codec(kind: Any) -> Codec:
    """Return a codec that serializes values of the type `kind` as JSON, even if `kind` is `str` or `bytes`.
    Raises TypeError if the type cannot be decoded from JSON.
    """
    shape = msgspec.inspect.type_info(kind)
    if isinstance(shape, msgspec.inspect.CustomType) and kind is not object and not is_supported(kind):
        raise TypeError(
            f"{kind!r} cannot be read from JSON: use a Struct, a dataclass, a pydantic model or a Serializer"
        )
    # A value is stored as plain JSON if it decodes to an equal value, so that earlier releases can read it.
    runs_code = runs_user_code(kind)
    is_extended = runs_code or any(is_supported(each) for _, each in classes_in(kind))
    stored = StoredJson(kind, identical if is_extended else partial(_equal, kind), runs_code=runs_code)
    fields = tuple(field.encode_name for field in getattr(shape, "fields", ()))
    return Codec(
        encode_json,
        stored.encode_state,
        stored.decode,
        kind,
        "json",
        fields,
        decode_json=stored.decode_json,
        stored=stored,
    )


def state_codec(kind: Any) -> Codec:
    """Return a JSON codec for values of the type `kind` in a state store.

    It is stricter than `json_codec`: a stored value must decode to the same Python types, not merely to an
    equal value. Decoding raises ValueError if the data has a field that `kind` no longer declares.
    """
    codec = replace(json_codec(kind), encode_state=StoredJson(kind, identical).encode_state, stored=None)
    has_fields = any(fields_of(each) for _, each in classes_in(kind))
    return replace(codec, decode=partial(_decode_all_fields, codec.decode)) if has_fields else codec


def _equal(kind: Any, value: Any, back: Any) -> bool:
    return bool(back == value) and (kind is not Any or type(back) is type(value)) and not has_branches(value)


def check_storable(value: Any, encode_state: Callable[[Any], bytes]) -> None:
    """Raise StateError if the value cannot be written to a state store.

    For speed, a value that encodes as plain JSON passes immediately. The slower `encode_state` is tried
    only for other values.
    """
    try:
        encode_json(value)
    except JSON_ERRORS:
        encode_state(value)


class StoredJson:
    """Encodes values for a state store. It writes plain JSON if that decodes to the same value, and otherwise
    JSON with type tags (`ExactForm`). With `runs_code` it prefers the tags, because decoding plain JSON runs
    the user's initializers again.
    """

    def __init__(self, kind: Any, is_same: Callable[[Any, Any], bool], *, runs_code: bool = False) -> None:
        self.decode_json = json_decoder(kind)
        self.prefers_plain = False
        """Set in an application that an earlier release created, whose processes may still be running."""
        self._is_same = is_same
        self._runs_code = runs_code
        self._exact = ExactForm(kind)

    def encode_state(self, value: Any) -> bytes:
        if self._runs_code and not self.prefers_plain:
            with suppress(StateError):  # Plain JSON has more types, such as pydantic's URLs.
                return self._exact.encode(value)
        try:
            data = encode_json(value)
            is_plain = self._is_same(value, self.decode_json(data))
        except Exception:  # An initializer may raise anything. `ExactForm` stores the value or says why not.
            is_plain = False
        return data if is_plain else self._exact.encode(value)

    def decode(self, data: bytes) -> Any:
        return self._exact.decode(data) if data.startswith(PREFIX) else self.decode_json(data)


def _decode_all_fields(decode: Callable[[bytes], Any], data: bytes) -> Any:
    value = decode(data)
    if data.startswith(PREFIX) or (again := encode_json(value)) == data:
        return value
    if lost := set(_paths(msgspec.json.decode(data))) - set(_paths(msgspec.json.decode(again))):
        raise ValueError(
            f"the type declared in the program no longer has the field '{'.'.join(min(lost))}', which "
            "the stored data has"
        )
    return value


def _paths(plain: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    if isinstance(plain, dict):
        for name, each in plain.items():
            yield (*path, name)
            yield from _paths(each, (*path, name))
    elif isinstance(plain, list):
        for each in plain:
            yield from _paths(each, path)


def msgpack_codec(kind: Any) -> Codec:
    """Return a MessagePack codec for internal structures, which hold the user's keys and values as bytes."""
    encode = msgspec.msgpack.encode
    return Codec(encode, encode, msgspec.msgpack.Decoder(kind).decode, kind, "msgpack")


def encode_by_type(value: Any) -> bytes:
    """Encode a value of undeclared type: bytes as they are, text as UTF-8, and anything else as JSON."""
    if isinstance(value, bytes):
        return value
    return value.encode() if isinstance(value, str) else encode_json(value)


def skipping_none(convert: Callable[[Any], T]) -> Callable[[Any], T | None]:
    """Wrap `convert` so that None, which is a missing key or a tombstone, passes through unchanged."""
    return lambda value: None if value is None else convert(value)


UNTYPED = codec_of(None)
STORED_BYTES = replace(codec_of(bytes), encode_state=bytes.__bytes__, decode=bytes.__bytes__)
"""The codec of a state store whose values are already serialized. It calls no Python function."""
