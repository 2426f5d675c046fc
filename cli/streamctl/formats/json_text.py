"""Formats records as lines of JSON, keeping text readable and binary data exact. This module performs no I/O.

    {"topic": .., "partition": .., "offset": .., "timestamp_ms": .., "key": .., "value": .., "headers": [..]}

A null key or value is JSON null. Bytes that are not UTF-8 are base64-encoded, and the field name gets the
suffix `_base64`. `json_input` reads this format. It is stable: fields may only be added, at the end.

A key or value that is not shown as it is stored, such as decoded Avro, gets a further field: `stored_key` or
`stored_value`. It has the stored bytes, and a checksum of what is shown, so that an edit can be recognized.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Sequence
from itertools import repeat
from json.encoder import encode_basestring as quoted
from typing import Any
from zlib import crc32

from streamctl.escaping import escape_json
from streamctl.formats.format_string import Columns
from streamctl.formats.record_types import record_type_of, stored_bytes_of

JsonFields = dict[str, Any]

_LINE_BREAKS = str.maketrans("\r\n\t", "   ")


def bytes_fields(name: str, value: bytes | None) -> JsonFields:
    """Return `{name: text}`, or `{name_base64: ..}` if the value is not UTF-8."""
    if value is None:
        return {name: None}
    try:
        return {name: value.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(value).decode()}


def header_fields(headers: Sequence[tuple[str, bytes]]) -> list[JsonFields]:
    """Convert record headers to a list of JSON objects, keeping their order and any repeated names."""
    return [{"name": name, **bytes_fields("value", value)} for name, value in headers]


def json_lines(batch: Columns, *, parse: bool = False, has_type: bool = False) -> bytes:
    """Format all records of a batch. With `parse`, values are embedded as JSON instead of as strings.
    `has_type` adds the field `record_type`.
    """
    return _lines(batch, "", parse=parse, has_type=has_type).encode()


def yaml_items(batch: Columns, *, parse: bool = False, has_type: bool = False) -> bytes:
    """Like `json_lines`, but as the items of a YAML list."""
    return escape_json(_lines(batch, "- ", parse=parse, has_type=has_type)).encode()


def _lines(batch: Columns, before: str, *, parse: bool, has_type: bool) -> str:
    """Format each record of a batch as one line of JSON that starts with `before`.

    For speed, the fields that all records share are formatted once, and the others one column at a time.
    """
    topic = json.dumps(batch.topic, ensure_ascii=False).replace("%", "%%")
    head = f'{before}{{"topic": {topic}, "partition": {batch.partition}'
    template = head + ', "offset": %d, "timestamp_ms": %d, %s, %s, "headers": %s%s}\n'
    rows = zip(
        batch.offsets,
        batch.timestamps_ms,
        repeat('"key": null', len(batch.values)) if batch.keys is None else _texts("key", batch.keys),
        map(_embedded, batch.values) if parse else _texts("value", batch.values),
        map(_with_type, _headers(batch), batch.values) if has_type else _headers(batch),
        _stored_members(batch, parse=parse),
        strict=True,
    )
    return "".join(map(template.__mod__, rows))


def checksum_of(shown: bytes | None) -> int | None:
    return None if shown is None else crc32(shown)


def _stored_members(batch: Columns, *, parse: bool) -> Iterable[str]:
    keys = batch.keys or [None] * len(batch.values)
    if not parse and {bytes, type(None)}.issuperset(map(type, (*keys, *batch.values))):
        return repeat("", len(batch.values))
    return [
        _stored("key", key, key) + _stored("value", value, _as_parsed(value) if parse else value)
        for key, value in zip(keys, batch.values, strict=True)
    ]


def _stored(name: str, item: bytes | None, shown: bytes | None) -> str:
    """Return the member with an item's stored bytes, or nothing if they are the ones that are `shown`."""
    if item is None or (stored := stored_bytes_of(item)) == shown:
        return ""
    fields = {"base64": base64.b64encode(stored).decode(), "shown_crc32": checksum_of(shown)}
    return f', "stored_{name}": {json.dumps(fields)}'


def _as_parsed(value: bytes | None) -> bytes | None:
    """Return what `json_input` makes of an embedded value: it takes a string for text, and null for a
    tombstone. It refuses all other JSON.
    """
    if value is None or not value.lstrip().startswith((b'"', b"null")):
        return value
    try:
        text = json.loads(value.decode())
        return None if text is None else text.encode()
    except ValueError:
        return value


def _with_type(headers: str, value: bytes | None) -> str:
    return f'{headers}, "record_type": {json.dumps(record_type_of(value), ensure_ascii=False)}'


def _texts(name: str, column: Iterable[bytes | None]) -> list[str]:
    """Format each key or value as a JSON member: `"name": text`, or `"name_base64": ..` if not UTF-8."""
    start = f'"{name}": '
    return [_base64(name, item) if (text := _decoded(item)) is None else start + text for item in column]


def _embedded(value: bytes | None) -> str:
    """Return the `"value"` member with the value embedded as JSON, or `"value_base64"` if it is not JSON.

    The value's original text is used, so that numbers keep all their digits.
    """
    try:
        text = "null" if value is None else value.decode()
        json.loads(text, parse_int=str, parse_constant=_refuse_constant)
    except (ValueError, RecursionError):
        return '"value_base64": ' + quoted(base64.b64encode(value or b"").decode())
    return '"value": ' + text.translate(_LINE_BREAKS).strip()


def _refuse_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


def _decoded(item: bytes | None) -> str | None:
    """Return a key or value as a JSON string or `null`. Return None if the bytes are not valid UTF-8."""
    if item is None:
        return "null"
    try:
        return quoted(item.decode())
    except UnicodeDecodeError:
        return None


def _base64(name: str, item: bytes | None) -> str:
    return json.dumps(bytes_fields(name, item))[1:-1]


def _headers(batch: Columns) -> Iterable[str]:
    if not batch.headers:
        return repeat("[]", len(batch.values))
    return [
        json.dumps(header_fields(batch.headers.get(index, ())), ensure_ascii=False)
        for index in range(len(batch.values))
    ]
