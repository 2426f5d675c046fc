"""Parsing and comparing Avro, Protobuf and JSON schemas.

These functions take as long as a schema demands, so a server calls them through a `Checker`. Each format's
libraries are imported when it is first used.
"""

from __future__ import annotations

import importlib
from typing import Protocol, cast

from streamkeep._schema_formats.meanings import Meanings, changed_meanings
from streamkeep._schema_formats.model import (
    MAX_PROBLEMS,
    MAX_REFERENCES,
    MAX_SCHEMA_BYTES,
    MAX_TOTAL_BYTES,
    SCHEMA_TYPES,
    Comparison,
    InvalidSchemaError,
    Parsed,
    Problem,
    Schema,
)

__all__ = [
    "MAX_REFERENCES",
    "MAX_SCHEMA_BYTES",
    "SCHEMA_TYPES",
    "Comparison",
    "InvalidSchemaError",
    "Meanings",
    "Parsed",
    "Problem",
    "Schema",
    "changed_meanings",
    "check_limits",
    "compare",
    "meanings_of",
    "parse",
    "problems",
]

_MODULES = {"AVRO": "avro", "JSON": "json_schema", "PROTOBUF": "protobuf"}
_MAX_TEXT_LENGTH = 1000


class _Format(Protocol):
    def parse(self, schema: Schema) -> Parsed: ...

    def compare(self, reader: Schema, writer: Schema) -> Comparison: ...

    def meanings_of(self, schema: Schema) -> Meanings: ...


def parse(schema: Schema) -> Parsed:
    """Validate a schema. Raises `InvalidSchemaError`."""
    check_limits(schema)
    try:
        return _format_of(schema).parse(schema)
    except RecursionError:
        raise InvalidSchemaError("the schema's types are nested too deeply") from None


def compare(reader: Schema, writer: Schema) -> Comparison:
    """Find out whether `reader` can read all that `writer` may write. Raises `InvalidSchemaError`."""
    check_limits(reader)
    check_limits(writer)
    if reader.schema_type != writer.schema_type:
        reason = f"the reader's schema is {reader.schema_type}, but the writer's is {writer.schema_type}"
        return Comparison([Problem("/", reason)], [])
    try:
        found = _format_of(reader).compare(reader, writer)
    except RecursionError:
        raise InvalidSchemaError("the schemas' types are nested too deeply to compare") from None
    return Comparison(_bounded(found.problems), _bounded(found.warnings))


def meanings_of(schema: Schema) -> Meanings:
    """List what a schema's data means, for `changed_meanings`. Raises `InvalidSchemaError`."""
    check_limits(schema)
    try:
        return _format_of(schema).meanings_of(schema)
    except RecursionError:
        raise InvalidSchemaError("the schema's types are nested too deeply") from None


def problems(reader: Schema, writer: Schema) -> list[Problem]:
    """The reasons why `reader` cannot read all that `writer` may write. Raises `InvalidSchemaError`."""
    return compare(reader, writer).problems


def check_limits(schema: Schema) -> None:
    """Raise `InvalidSchemaError` for an unknown type, or for too much text. This is always quick."""
    if schema.schema_type not in SCHEMA_TYPES:
        raise InvalidSchemaError(
            f"the schema type {schema.schema_type[:100]!r} is not one of {', '.join(SCHEMA_TYPES)}"
        )
    if (count := len(schema.references)) > MAX_REFERENCES:
        raise InvalidSchemaError(
            f"the schema has {count} direct and indirect references, and the limit is {MAX_REFERENCES}"
        )
    if (size := _size_of(schema.text)) > MAX_SCHEMA_BYTES:
        raise InvalidSchemaError(f"the schema has {size:,} bytes, and the limit is {MAX_SCHEMA_BYTES:,}")
    if (size := size + sum(_size_of(name + text) for name, text in schema.references)) > MAX_TOTAL_BYTES:
        raise InvalidSchemaError(
            f"the schema and its references have {size:,} bytes, and the limit is {MAX_TOTAL_BYTES:,}"
        )


def _bounded(found: list[Problem]) -> list[Problem]:
    """Names in a schema may be of any length."""
    distinct = list(dict.fromkeys(found))[:MAX_PROBLEMS]
    return [Problem(path[:_MAX_TEXT_LENGTH], reason[:_MAX_TEXT_LENGTH]) for path, reason in distinct]


def _size_of(text: str) -> int:
    try:
        return len(text.encode())
    except UnicodeEncodeError:
        raise InvalidSchemaError("the schema is not valid Unicode: it has an unpaired surrogate") from None


def _format_of(schema: Schema) -> _Format:
    return cast("_Format", importlib.import_module(f"{__name__}.{_MODULES[schema.schema_type]}"))
