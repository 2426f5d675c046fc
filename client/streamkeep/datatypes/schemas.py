"""The column types of Avro schemas and JSON Schemas. No I/O."""

from __future__ import annotations

import json
from collections.abc import Mapping
from itertools import count
from typing import Any

from streamkeep.datatypes.declarations import (
    ANY,
    JSON,
    MAX_DEPTH,
    TEXT,
    ColumnType,
    decimal_type,
    list_type,
    map_type,
    struct_type,
)

MAX_PARTS = 20_000
"""The most parts of one schema that get a type. Types that refer to each other can expand exponentially."""

_AVRO = {
    **dict.fromkeys(("int", "long"), "integer"),
    **dict.fromkeys(("string", "enum"), "text"),
    **dict.fromkeys(("bytes", "fixed"), "binary"),
    **{"float": "float", "double": "double", "boolean": "boolean", "null": "any"},
    **{"int-date": "date", "int-time-millis": "time", "long-time-micros": "time"},
    **dict.fromkeys(("long-timestamp-millis", "long-timestamp-micros"), "timestamp"),
    **dict.fromkeys(("long-local-timestamp-millis", "long-local-timestamp-micros"), "local_timestamp"),
    **{"long-timestamp-nanos": "timestamp_ns", "long-local-timestamp-nanos": "local_timestamp_ns"},
    **dict.fromkeys(("string-uuid", "fixed-uuid"), "uuid"),
    "fixed-duration": "interval",
}
_STRING_FORMATS = {"date-time": "timestamp", "date": "date", "time": "time", "uuid": "uuid"}


def avro_type(schema: Any, named: Mapping[str, Any]) -> ColumnType:
    """Return the type of a schema that fastavro has parsed. `named` has the types that it refers to.

    A union of several types is left to inference, and a record within itself is JSON.
    """
    parts = count()

    def visit(schema: Any, within: tuple[str, ...]) -> ColumnType:
        if next(parts) > MAX_PARTS or len(within) >= MAX_DEPTH:
            return JSON
        if isinstance(schema, list):
            branches = [each for each in schema if each not in ("null", {"type": "null"})]
            return visit(branches[0], within) if len(branches) == 1 else ANY
        if isinstance(schema, str):
            return JSON if schema in within else visit(named.get(schema, {"type": schema}), within)
        kind, inside = schema["type"], (*within, schema.get("name", ""))
        if kind in ("record", "error"):
            return struct_type({each["name"]: visit(each["type"], inside) for each in schema["fields"]})
        if kind == "map":
            return map_type(TEXT, visit(schema["values"], inside))
        return list_type(visit(schema["items"], inside)) if kind == "array" else _avro_scalar(schema)

    return visit(schema, ())


def _avro_scalar(schema: Mapping[str, Any]) -> ColumnType:
    logical = f"{schema['type']}-{schema.get('logicalType')}"
    if logical in ("bytes-decimal", "fixed-decimal"):
        return decimal_type(schema.get("precision", 0), schema.get("scale", 0))
    return ColumnType(_AVRO.get(logical) or _AVRO.get(schema["type"], "any"))


def json_schema_type(text: str) -> ColumnType:
    """Return the type of a JSON Schema. What the schema leaves open or imports is left to inference."""
    parts = count()

    def visit(schema: Any, within: tuple[str, ...]) -> ColumnType:
        if not isinstance(schema, dict) or next(parts) > MAX_PARTS or len(within) >= MAX_DEPTH:
            return ANY
        if isinstance(reference := schema.get("$ref"), str):
            return JSON if reference in within else visit(_resolve(root, reference), (*within, reference))
        inside = (*within, "")
        if branches := schema.get("oneOf") or schema.get("anyOf") or schema.get("allOf"):
            branches = [each for each in branches if _json_kind(each) != "null"]
            return visit(branches[0], inside) if len(branches) == 1 else ANY
        kind, others = _json_kind(schema), schema.get("additionalProperties")
        if kind == "object" and (members := schema.get("properties")):
            return struct_type({name: visit(each, inside) for name, each in members.items()})
        if kind == "object" and within and isinstance(others, dict):
            return map_type(TEXT, visit(others, inside))
        return list_type(visit(schema.get("items"), inside)) if kind == "array" else _json_scalar(schema)

    try:
        return visit(root := json.loads(text), ())
    except (ValueError, TypeError, AttributeError, RecursionError):
        return ANY  # The values are JSON, and can be read whatever their schema says.


def _json_scalar(schema: Mapping[str, Any]) -> ColumnType:
    kind = _json_kind(schema)
    if kind == "string" and schema.get("contentEncoding") == "base64":
        return ColumnType("binary")
    if kind == "string":
        return ColumnType(_STRING_FORMATS.get(schema.get("format", ""), "text"))
    return ColumnType({"integer": "integer", "boolean": "boolean", "number": "double"}.get(kind, "any"))


def _json_kind(schema: Any) -> str:
    """Return the one JSON type that a schema allows besides null, or "" if there are several."""
    kind = schema.get("type", "object" if "properties" in schema else "") if isinstance(schema, dict) else ""
    kinds = [kind] if isinstance(kind, str) else [each for each in kind if each != "null"] or ["null"]
    return kinds[0] if len(kinds) == 1 else ""


def _resolve(root: Any, reference: str) -> Any:
    """Return the part of a schema that a reference such as `#/$defs/Money` names, or None."""
    document, *steps = reference.split("/")
    for step in steps:
        root = root.get(step.replace("~1", "/").replace("~0", "~")) if isinstance(root, dict) else None
    return root if document == "#" else None
