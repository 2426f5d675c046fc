"""Turns the results of tables and windows into flat rows, and their record keys back into keys. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from typing import Any, NamedTuple, get_origin

import msgspec

from streamkeep.datatypes.declarations import TEXT, ColumnType
from streamkeep.datatypes.python_values import scalar_type
from streamkeep.datatypes.row_keys import key_values, plain_value, row_key
from streamkeep.streams.codecs import Codec
from streamkeep.streams.json_types import JSON_ERRORS, encode_json
from streamkeep.streams.shapes import fields_of, is_record
from streamkeep.streams.windows import Window

WINDOW_START, WINDOW_END = "window_start", "window_end"

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_OTHER_STRINGS: Mapping[type, ColumnType] = {str: TEXT, bytes: ColumnType("binary")}
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class FlatRow(NamedTuple):
    """A serialized row. `value` is None for a deletion. `fields` has the columns before serialization."""

    key: bytes
    key_columns: tuple[str, ...]
    value: bytes | None
    fields: dict[str, Any]


@dataclass(frozen=True, slots=True)
class RowForm:
    """How one output writes its results as rows."""

    key_names: tuple[str, ...]
    """The names of the key's columns. Empty if the key has named fields, which are then used."""
    value_name: str
    """The column for a result that has no fields, such as a count."""
    has_windows: bool = False

    def row(self, key: Any, result: Any) -> FlatRow:
        """Return the row that a key's new result writes or deletes. None is the result of a deleted key."""
        identity = self._key_columns(key)
        return self._window_row(identity, result) if self.has_windows else self._row(identity, result)

    def _key_columns(self, key: Any) -> dict[str, Any]:
        if not self.key_names:
            if (fields := _fields(key)) is None:
                raise TypeError(f"the key {key!r} has no named fields; name its columns with to_rows(key=)")
            return fields
        if key is None and len(self.key_names) > 1:
            raise ValueError(
                f"a group of the columns {self.key_names} cannot be None as a whole, because it would share "
                "its row with the group whose parts are all None; return a tuple with None in it instead"
            )
        if len(parts := list(_parts(key))) != len(self.key_names):
            raise ValueError(
                f"the key {key!r} has {len(parts)} part(s), but to_rows names the columns {self.key_names}"
            )
        return dict(zip(self.key_names, parts, strict=True))

    def _window_row(self, identity: dict[str, Any], window: Window[Any]) -> FlatRow:
        # No two windows of a key have the same start, so the end is an ordinary column.
        start, end = (_EPOCH + timedelta(milliseconds=each) for each in (window.start_ms, window.end_ms))
        return self._row(identity | {WINDOW_START: start}, window.value, {WINDOW_END: end})

    def _row(self, identity: dict[str, Any], result: Any, bounds: dict[str, Any] | None = None) -> FlatRow:
        key = row_key({name: encode_json(value) for name, value in identity.items()})
        if result is None:
            return FlatRow(key, tuple(identity), None, {})
        if (fields := _fields(result)) is None:
            result = fields = {self.value_name: result}
        added = identity | (bounds or {})
        # The result is serialized as a whole, so that its class decides about names and formats. Only a
        # class that is written as an array, such as a NamedTuple, needs the names of its fields.
        document = encode_json(result)
        written = _decode_fields(document if document.startswith(b"{") else encode_json(fields))
        for name in added.keys() & written.keys():
            _check_same(name, added[name], bytes(written[name]))
        return FlatRow(key, tuple(identity), encode_json(added | written), added | fields)


def column_types(fields: Mapping[str, Any], inherited: Mapping[str, ColumnType]) -> dict[str, ColumnType]:
    """Return the types to publish for a row: those that its JSON does not show.

    `inherited` has the types that a source published for fields that no step has changed. They tell, for
    example, that a string is a date.
    """
    types = {}
    for name, value in fields.items():
        if name in inherited:
            types[name] = inherited[name]
        elif found := scalar_type(value) or _OTHER_STRINGS.get(type(value)):
            types[name] = found
    return types


def declared_key(codec: Codec, key: bytes, columns: Sequence[str]) -> bytes:
    """Return the bytes that `codec` writes for the key of a row, or `key` itself if it has no such type.

    A reader may declare the one column's type, a tuple of the columns, or a class with their names.
    """
    values = key_values(key, columns)
    if values == [b"null"] and codec.null_key is not None and not _has_parts(codec.type):
        return codec.null_key
    if codec.name == "str":
        is_text = values is not None and len(values) == 1 and values[0].startswith(b'"')
        return plain_value(values[0]) if values and is_text else key
    if codec.name == "json":
        for document in _readings(key, values, columns):
            with suppress(*JSON_ERRORS):
                return codec.encode(codec.read(document))
    return key


def read_row_key(codec: Codec, key: bytes, columns: Sequence[str]) -> Any:
    """Decode a record's key. `columns` are those that its header names, if it is the key of a row."""
    if not columns:
        return codec.read(key)
    is_null = key_values(key, columns) == [b"null"] and not _has_parts(codec.type)
    if is_null and codec.allows_none:
        return None
    if is_null and (codec.name == "str" or (codec.canonical and codec.serializer is None)):
        raise ValueError(f"the key column {columns[0]!r} is NULL; allow that, as in key=str | None")
    return codec.read(declared_key(codec, key, columns))


def _has_parts(kind: Any) -> bool:
    kind = get_origin(kind) or kind
    return isinstance(kind, type) and (issubclass(kind, tuple) or is_record(kind))


def _readings(key: bytes, values: list[bytes] | None, columns: Sequence[str]) -> Iterator[bytes]:
    """Yield the JSON documents that the key of a row stands for."""
    if values is not None:
        yield from (key, b"[%b]" % b",".join(values), *(values if len(values) == 1 else ()))
    elif len(columns) == 1:
        # A plain key does not show whether its column is text.
        for value in (encode_json(key.decode(errors="replace")), key):
            yield from (value, b"[%b]" % value, b"{%b:%b}" % (encode_json(columns[0]), value))


def _fields(value: Any) -> dict[str, Any] | None:
    """Return the fields of a dict or a record by their names in JSON, or None for any other value."""
    if type(value) is dict:
        return value
    if isinstance(value, Mapping):
        return dict(value)
    kind: type = type(value)
    if not is_record(kind):
        return None
    return {stored: getattr(value, name, None) for name, stored in _stored_names(kind)}


@lru_cache(maxsize=256)
def _stored_names(kind: type) -> list[tuple[str, str]]:
    return [(each.name, each.stored_name) for each in fields_of(kind)]


def _parts(key: Any) -> Iterator[Any]:
    if isinstance(key, tuple | list):
        for each in key:
            yield from _parts(each)
    elif (fields := _fields(key)) is not None:
        yield from _parts(list(fields.values()))
    else:
        yield key


def _check_same(name: str, added: Any, written: bytes) -> None:
    """Raise ValueError unless a result's field repeats the key column of its name, as a table's id does."""
    if plain_value(encode_json(added)) == plain_value(written):
        return
    with suppress(*JSON_ERRORS):  # Equal decimals and times can be written differently.
        if msgspec.json.decode(written, type=type(added)) == added:
            return
    raise ValueError(
        f"the result's field {name!r} is {written[:100].decode(errors='replace')}, but the row's column "
        f"of that name must be {added!r}; rename the field, or the column in to_rows(key=)"
    )
