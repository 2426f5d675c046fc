"""Encodes and decodes the Avro value that follows the schema id in a record. No I/O."""

from __future__ import annotations

import json
import math
import re
import struct
from array import array
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import partial
from io import BytesIO
from numbers import Integral
from typing import Any

import fastavro
from fastavro.read import LOGICAL_READERS

from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.schemas import avro_type
from streamkeep.datatypes.ticks import DAY_NS, Ticks, interval_text

_CONVERTING_TYPE = re.compile(r'"(float|double|logicalType)"')
"""Matches the Avro types for which fastavro may silently change a value when it writes it, for example by
rounding. Values of a schema with such a type are read back and compared.
"""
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
_NESTING = frozenset({"type", "items", "values", "fields"})
_OWN = "-streamkeep"
"""The suffix of the logical types that this module reads itself. fastavro's table of readers is global, and
other users of fastavro must not be affected.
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


_READERS: dict[str, Any] = {name: partial(_read_time, name) for name in _TIMES}
_READERS["fixed-duration"] = _read_duration
LOGICAL_READERS.update({name + _OWN: read for name, read in _READERS.items()})


class AvroFormat:
    """Encodes and decodes values in Avro's binary encoding, with the schema `text`. `imports` holds the
    schemas that it refers to, in dependency order.

    With a `reader`, decoded values are converted to that schema by Avro's resolution rules.
    """

    def __init__(self, text: str, imports: Mapping[str, str], reader: AvroFormat | None = None) -> None:
        named: dict[str, Any] = {}
        for each in imports.values():
            fastavro.parse_schema(json.loads(each), named)
        self.schema: Any = fastavro.parse_schema(json.loads(text), named)
        self._inlined = _inline_types(self.schema, named, set())
        if imports:  # fastavro keeps the imported types only with a top-level record.
            self.schema = fastavro.parse_schema(self._inlined)
        self._may_convert = any(_CONVERTING_TYPE.search(each) for each in (text, *imports.values()))
        self.column_type: ColumnType = reader.column_type if reader else avro_type(self.schema, named)
        tolerant = _with_own_times(self._inlined)
        self._tolerant = fastavro.parse_schema(tolerant)
        self._resolution: tuple[Any, Any] | None = None
        """The parsed (writer, reader) schemas for Avro schema resolution, or None if they are the same."""
        if reader is not None and reader.schema != self.schema:
            shared = sorted(named.keys() & _namesakes(reader._inlined))
            names = {name: f"{name}__{number}" for number, name in enumerate(shared)}
            written, read = (_renamed(each, names) for each in (tolerant, reader._inlined))
            self._resolution = _parse_wrapped(written), _parse_wrapped(read)
        self._is_raw = self.schema in ("bytes", {"type": "bytes"})
        """Whether the schema is plain `bytes`. Such a value is written without a length, as Confluent's
        serializers do.
        """

    def encode(self, value: Any) -> bytes:
        """Encode a value. Raises ValueError if it does not match the schema or cannot be stored exactly."""
        out = BytesIO()
        try:
            fastavro.validate(value, self.schema)  # The writer alone would accept an int of 40 bits.
            if self._is_raw:
                return bytes(value)
            fastavro.schemaless_writer(out, self.schema, value, strict_allow_default=True)
            if self._may_convert:  # Reading back also detects an invalid string in a UUID field.
                stored = fastavro.schemaless_reader(BytesIO(out.getvalue()), self._tolerant, None)
                _check_unchanged(value, stored, "value")
        except fastavro.validation.ValidationError as error:
            raise ValueError("; ".join(map(str, error.errors))) from None
        except OverflowError as error:
            raise ValueError(str(error)) from None
        return out.getvalue()

    def decode(self, payload: bytes) -> Any:
        """Decode a value. A time that `datetime` cannot hold is returned as the stored integer."""
        if self._is_raw:
            return payload
        source = BytesIO(payload)
        try:
            value: Any = fastavro.schemaless_reader(source, *(self._resolution or (self._tolerant, None)))
        except Exception as error:  # fastavro raises many kinds of errors for damaged input.
            raise ValueError(f"invalid Avro data: {str(error) or type(error).__name__}") from error
        if source.tell() < len(payload):
            raise ValueError(f"{len(payload) - source.tell()} bytes follow the Avro value")
        return value if self._resolution is None else value["value"]


def _with_own_times(schema: Any) -> Any:
    """Return a copy of a schema in which the logical types of times are read by this module."""
    if isinstance(schema, list):
        return list(map(_with_own_times, schema))
    if not isinstance(schema, dict):
        return schema
    if f"{schema.get('type')}-{schema.get('logicalType')}" in _READERS:
        return schema | {"logicalType": schema["logicalType"] + _OWN}
    return schema | {key: _with_own_times(schema[key]) for key in schema.keys() & _NESTING}


def _namesakes(schema: Any) -> set[str]:
    """Return the full names of the types that share their short name with another branch of a union.

    fastavro would read them all as the first of those branches, so they are renamed for it.
    """
    if isinstance(schema, dict):
        return set().union(*(_namesakes(schema[key]) for key in schema.keys() & _NESTING))
    if not isinstance(schema, list):
        return set()
    names = [each if isinstance(each, str) else each.get("name", "") for each in schema]
    counts = Counter(name.rpartition(".")[2] for name in names)
    return {name for name in names if counts[name.rpartition(".")[2]] > 1}.union(*map(_namesakes, schema))


def _renamed(schema: Any, names: Mapping[str, str]) -> Any:
    """Return a copy of a self-contained schema in which some types have other full names."""
    if isinstance(schema, list):
        return [_renamed(each, names) for each in schema]
    if isinstance(schema, str):
        return names.get(schema, schema)
    result = schema | {key: _renamed(schema[key], names) for key in schema.keys() & _NESTING}
    if schema["type"] in ("record", "error", "enum", "fixed"):
        result["name"] = names.get(schema["name"], schema["name"])
    return result


def _check_unchanged(given: Any, stored: Any, path: str) -> None:
    """Raise ValueError unless `stored`, the result of encoding and decoding `given`, is the same value."""
    if _names_union_branch(given, stored):
        given = given[1]
    if isinstance(stored, dict):
        for key, item in stored.items():
            if key in given:
                _check_unchanged(given[key], item, f"{path}.{key}")
    elif isinstance(stored, list):
        for index, (given_item, item) in enumerate(zip(given, stored, strict=True)):
            _check_unchanged(given_item, item, f"{path}[{index}]")
    elif not _is_same(given, stored):
        raise ValueError(
            f"{path} is {given}, which would be stored as {stored}; convert it to fit the schema"
        )


def _names_union_branch(given: Any, stored: Any) -> bool:
    """Return whether `given` is fastavro's `(type name, value)` notation, rather than an array."""
    is_pair = isinstance(given, tuple) and len(given) == 2 and isinstance(given[0], str)
    is_array = is_pair and isinstance(stored, list) and len(stored) == 2 and str(stored[0]) == given[0]
    return is_pair and not is_array


def _is_same(given: Any, stored: Any) -> bool:
    """Return whether a scalar was stored exactly, apart from the rounding of a Python float to 32 bits."""
    if isinstance(stored, float):
        if isinstance(given, Integral):  # NumPy would round its integers before comparing them.
            return int(given) == stored
        is_rounded = isinstance(given, float) and stored == array("f", [given])[0]
        return given == stored or math.isnan(stored) or (is_rounded and 0 < abs(stored) < math.inf)
    if isinstance(given, datetime) and given.utcoffset() is not None:
        given = given.astimezone(UTC)  # An ambiguous local time is never equal to a time in another zone.
    # A logical type may also be given as its underlying type, which is written as it is.
    return isinstance(given, Integral | str | bytes | bytearray) or bool(given == stored)


def _parse_wrapped(schema: Any) -> Any:
    """Wrap a schema in a record with the single field `value`, and parse it for fastavro. The wrapper does
    not change the encoding.
    """
    # fastavro parses a non-record schema again for each value, and would then reject the defaults that are
    # converted below.
    named: dict[str, Any] = {}
    wrapper = {"type": "record", "name": "StreamkeepValue", "fields": [{"name": "value", "type": schema}]}
    parsed = fastavro.parse_schema(wrapper, named)
    for each in named.values():
        for field in each.get("fields", ()):
            if "default" in field:
                field["default"] = _convert_default(field["default"], field["type"], named)
    return parsed


def _convert_default(default: Any, schema: Any, named: Mapping[str, Any]) -> Any:
    """Return a field's JSON default with its logical types applied, which fastavro omits for defaults."""
    if isinstance(schema, list):
        schema = next((each for each in schema if each != "null"), "null")
    if isinstance(schema, str):
        schema = named.get(schema, {"type": schema})
    if isinstance(default, list) and "items" in schema:
        return [_convert_default(each, schema["items"], named) for each in default]
    if isinstance(default, dict):
        types = {each["name"]: each["type"] for each in schema.get("fields", ())}
        other = schema.get("values", "null")
        return {key: _convert_default(each, types.get(key, other), named) for key, each in default.items()}
    if isinstance(default, str) and schema["type"] in ("bytes", "fixed"):
        default = default.encode("latin-1")
    convert = LOGICAL_READERS.get(f"{schema['type']}-{schema.get('logicalType')}")
    if convert is not None and default is not None:
        # A default that is not valid for the logical type, such as "" for a UUID, is left unchanged.
        with suppress(ValueError, TypeError, OverflowError):
            return convert(default, schema, None)
    return default


def _inline_types(schema: Any, named: Mapping[str, Any], defined: set[str]) -> Any:
    """Make an Avro schema self-contained: replace the first use of each type name with its definition from
    `named`. `defined` collects the names that are already defined.
    """
    if isinstance(schema, list):
        return [_inline_types(each, named, defined) for each in schema]
    if isinstance(schema, str):
        is_new = schema in named and schema not in defined
        return _inline_types(named[schema], named, defined) if is_new else schema
    result = {key: value for key, value in schema.items() if not key.startswith("__")}
    if schema["type"] in ("record", "error", "enum", "fixed"):
        if schema["name"] in defined:
            return schema["name"]
        defined.add(schema["name"])
        result["namespace"] = ""  # Parsed names are already qualified.
    for key in result.keys() & {"items", "values"}:
        result[key] = _inline_types(result[key], named, defined)
    if "fields" in result:
        result["fields"] = [
            each | {"type": _inline_types(each["type"], named, defined)} for each in result["fields"]
        ]
    return result
