"""Hands a loaded schema's types to fastavro, which reads and writes the bytes. No I/O."""

from __future__ import annotations

import json
import struct
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import partial
from io import BytesIO
from typing import Any

import fastavro
from fastavro.read import LOGICAL_READERS
from fastavro.write import LOGICAL_WRITERS

from streamkeep._schema_formats.avro.types import Type
from streamkeep.datatypes.ticks import DAY_NS, Ticks, interval_of, interval_text, nanoseconds_in

_TIMES = {
    "int-date": ("date", DAY_NS),
    "long-timestamp-millis": ("timestamp", 10**6),
    "long-timestamp-micros": ("timestamp", 10**3),
    "long-timestamp-nanos": ("timestamp", 1),
    "long-local-timestamp-millis": ("local_timestamp", 10**6),
    "long-local-timestamp-micros": ("local_timestamp", 10**3),
    "long-local-timestamp-nanos": ("local_timestamp", 1),
}
"""The kind and the unit, in nanoseconds, of the logical types whose values Python's types may not hold."""
_OWN = "-streamkeep"
"""The suffix of the logical types that this module converts itself. fastavro's tables are global, and other
users of fastavro must not be affected.
"""


def _read_time(logical_type: str, count: int, *schemas: Any) -> Any:
    kind, unit_ns = _TIMES[logical_type]
    if unit_ns > 1:
        with suppress(OverflowError, ValueError):
            return LOGICAL_READERS[logical_type](count, *schemas)
    return Ticks.of(count, kind, unit_ns)


def _read_duration(data: bytes, *_schemas: Any) -> timedelta | str:
    """Return a duration. One with months, which have no fixed length, is returned in ISO 8601."""
    months, days, milliseconds = struct.unpack("<III", data)
    if months or days > timedelta.max.days:
        return interval_text((months, days, milliseconds * 10**6))
    return timedelta(days, milliseconds=milliseconds)


def duration_bytes(value: Any, *_schemas: Any) -> Any:
    """Return a timedelta or ISO 8601 text as Avro's 12 bytes, or unchanged if they cannot hold it."""
    parts = (
        (0, *divmod(nanoseconds_in(value), DAY_NS)) if isinstance(value, timedelta) else interval_of(value)
    )
    if parts and not parts[2] % 10**6:
        with suppress(struct.error):
            return struct.pack("<III", parts[0], parts[1], parts[2] // 10**6)
    return value


def _write_date(value: Any, schema: Any) -> Any:
    """fastavro raises for text that is no date, even if another branch of the union would take it."""
    with suppress(ValueError):
        return LOGICAL_WRITERS["int-date"](value, schema)
    return value


_READERS: dict[str, Any] = {name: partial(_read_time, name) for name in _TIMES}
_READERS["fixed-duration"] = _read_duration
LOGICAL_READERS.update({name + _OWN: read for name, read in _READERS.items()})
_WRITERS: dict[str, Any] = {"fixed-duration": duration_bytes, "int-date": _write_date}
LOGICAL_WRITERS.update({name + _OWN: write for name, write in _WRITERS.items()})


def logical_value(stored: Any, kind: Type) -> Any:
    """Apply a scalar's logical type. A value that is invalid for it, such as "" for a UUID, is unchanged."""
    name = f"{kind.kind}-{kind.logical_type}"
    if convert := _READERS.get(name) or LOGICAL_READERS.get(name):
        with suppress(ValueError, TypeError, OverflowError):
            return convert(stored, kind.attributes, None)
    return stored


def logical_conversions(kind: Type) -> tuple[Callable[[Any], Any], Callable[[Any], Any]]:
    """Return what is done to a scalar of a logical type when it is written, and when it is read."""
    name, schema = f"{kind.kind}-{kind.logical_type}", kind.attributes
    write = _WRITERS.get(name) or LOGICAL_WRITERS.get(name) or (lambda it, _schema: it)
    read = _READERS.get(name) or LOGICAL_READERS.get(name) or (lambda it, *_schemas: it)
    return lambda it: write(it, schema), lambda it: read(it, schema, None)


def is_mixed(kind: Type) -> bool:
    """Return whether a type is a union of several types besides null."""
    return kind.kind == "union" and sum(each.kind != "null" for each in kind.members) > 1


class Definition:
    """A type as self-contained JSON with full names. `named` has the definition of each name.

    With `is_anonymous`, the names are made up, which makes them valid and distinct whatever the schema's are.
    """

    def __init__(self, root: Type, *, is_anonymous: bool = False) -> None:
        self.named: dict[str, Any] = {}
        self._is_anonymous = is_anonymous
        self._names: dict[Type, str] = {}
        self.schema = self._define(root)

    def _define(self, kind: Type) -> Any:
        if kind.kind == "union":
            return self._union(kind)
        if kind.members:
            return {
                "type": kind.kind,
                "items" if kind.kind == "array" else "values": self._define(*kind.members),
            }
        logical = self._logical(kind)
        if not kind.name:
            return {"type": kind.kind, **logical} if logical else kind.kind
        name = self._names.setdefault(kind, f"T{len(self._names)}") if self._is_anonymous else kind.name
        if name in self.named:
            return name
        own = {key: kind.attributes[key] for key in ("symbols", "size") if key in kind.attributes}
        defined = self.named[name] = {"type": kind.kind, "name": name, "namespace": "", **own, **logical}
        if kind.kind == "record":
            defined["fields"] = [
                {"name": each.name, "type": self._define(each.type)}
                | (
                    {"default": json.loads(json.dumps(each.attributes["default"]))}
                    if each.has_valid_default
                    else {}
                )
                for each in kind.fields.values()
            ]
        return defined

    def _union(self, union: Type) -> list[Any]:
        return list(map(self._define, union.members))

    def _logical(self, kind: Type) -> dict[str, Any]:
        if not kind.logical_type:
            return {}
        sizes: dict[str, Any] = {
            key: kind.attributes[key] for key in ("precision", "scale") if key in kind.attributes
        }
        return {"logicalType": kind.logical_type, **(sizes if kind.logical_type == "decimal" else {})}


class ForReading(Definition):
    """Makes fastavro return a value of a mixed union as `{INDEX: value}`, and null as None. A record with one
    field has the same encoding as that field.
    """

    def __init__(self, root: Type) -> None:
        self._wrappers = 0
        super().__init__(root, is_anonymous=True)

    def _union(self, union: Type) -> list[Any]:
        branches = super()._union(union)
        for index, each in enumerate(branches) if is_mixed(union) else ():
            if each != "null":
                self._wrappers += 1
                branches[index] = _wrapped(f"B{self._wrappers}", str(index), each)
        return branches

    def _logical(self, kind: Type) -> dict[str, Any]:
        is_own = f"{kind.kind}-{kind.logical_type}" in _READERS
        return {"logicalType": kind.logical_type + _OWN} if is_own else super()._logical(kind)


class ForWriting(Definition):
    def _logical(self, kind: Type) -> dict[str, Any]:
        is_own = f"{kind.kind}-{kind.logical_type}" in _WRITERS
        return {"logicalType": kind.logical_type + _OWN} if is_own else super()._logical(kind)


class WithoutLogicalTypes(Definition):
    def _logical(self, _kind: Type) -> dict[str, Any]:
        return {}


class Codec:
    """Reads, writes and validates the values of one definition."""

    def __init__(self, definition: Definition) -> None:
        # fastavro would parse a schema that is no record again for each value.
        schema = definition.schema
        self._is_wrapped = not (isinstance(schema, dict) and schema["type"] == "record")
        named: dict[str, Any] = {}
        self._schema = fastavro.parse_schema(
            _unobjectionable(_wrapped("StreamkeepValue", "value", schema) if self._is_wrapped else schema),
            named,
        )
        for name, given in definition.named.items():
            if given["type"] == "enum":
                named[name]["symbols"] = given["symbols"]
            for field, parsed in zip(given.get("fields", ()), named[name].get("fields", ()), strict=True):
                parsed.update({"default": field["default"]} if "default" in field else {})
        self._wrap: Callable[[Any], Any] = (lambda it: {"value": it}) if self._is_wrapped else lambda it: it

    def read(self, source: BytesIO) -> Any:
        value: Any = fastavro.schemaless_reader(source, self._schema, None)
        return value["value"] if self._is_wrapped else value

    def write(self, value: Any) -> bytes:
        fastavro.schemaless_writer(
            out := BytesIO(), self._schema, self._wrap(value), strict_allow_default=True
        )
        return out.getvalue()

    def validate(self, value: Any) -> None:
        try:
            fastavro.validate(self._wrap(value), self._schema)
        except fastavro.validation.ValidationError as error:
            raise ValueError("; ".join(map(str, error.errors)).replace("StreamkeepValue.", "")) from None

    def fits(self, value: Any) -> bool:
        return fastavro.validate(self._wrap(value), self._schema, raise_errors=False)


def _wrapped(name: str, field: str, schema: Any) -> dict[str, Any]:
    return {"type": "record", "name": name, "fields": [{"name": field, "type": schema}]}


def _unobjectionable(schema: Any) -> Any:
    """Return a definition without its defaults and symbols, for which fastavro has rules of its own."""
    if isinstance(schema, list):
        return list(map(_unobjectionable, schema))
    if not isinstance(schema, dict):
        return schema
    kept = {key: _unobjectionable(each) for key, each in schema.items() if key != "default"}
    return kept | {"symbols": []} if "symbols" in kept else kept
