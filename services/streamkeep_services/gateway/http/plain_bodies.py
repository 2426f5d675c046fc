"""Makes records of a body that has only their values. The query gives the rest. Performs no I/O."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import islice, takewhile

import msgspec
from msgspec import UNSET, Raw, UnsetType

from streamkeep.datatypes.values import decode, key_of
from streamkeep_services.gateway.errors import CallError, json_problem
from streamkeep_services.gateway.http import shapes
from streamkeep_services.gateway.http.exchange import TOO_MANY_RECORDS, counted_items, json_text, parse
from streamkeep_services.gateway.options import (
    MAX_HTTP_RECORDS,
    MAX_REQUEST_BYTES,
    MAX_REQUEST_HEADERS,
    TOO_MANY_HEADERS,
)
from streamkeep_services.gateway.relay import NewRecords

Headers = Sequence[tuple[str, bytes]]

_LINE_WITH_TEXT = re.compile(rb"[^ \t\r\n][^\n]*")
_FIELDS = msgspec.json.Decoder(dict[str, Raw])
_INVALID = (ValueError, msgspec.DecodeError, RecursionError)
_MAX_NESTED_KEY_BYTES = 1_024
"""A decoded array or object can take fifty times the memory of its text."""


def whole_record(body: bytes, query: shapes.RecordQuery, headers: Headers) -> NewRecords:
    """Return one record whose value is the body."""
    try:
        key = _key(body, query)
    except _INVALID as error:
        raise ValueError(f"the body is invalid: {json_problem(error)}") from None
    return _records([json_text(body) if query.value_format == "registry" else body], [key], query, headers)


def split_records(body: bytes, query: shapes.BatchQuery, headers: Headers) -> NewRecords:
    """Return a record for each JSON line, or each item of a JSON array. A ValueError names the bad one."""
    parts = list(islice(_lines(body) if query.split == "lines" else _items(body), MAX_HTTP_RECORDS + 1))
    if len(parts) > MAX_HTTP_RECORDS:
        raise ValueError(TOO_MANY_RECORDS)
    if len(parts) * len(headers) > MAX_REQUEST_HEADERS:
        raise ValueError(TOO_MANY_HEADERS)
    if len(parts) * repeated_bytes(query, headers) > MAX_REQUEST_BYTES:
        raise CallError(
            413, f"the key and headers of {len(parts)} records exceed {MAX_REQUEST_BYTES} bytes; send fewer"
        )
    values, keys = [], []
    for place, text in parts:
        try:
            values.append(msgspec.json.format(text.decode(), indent=-1).encode())
            keys.append(_key(text, query))
        except _INVALID as error:
            raise ValueError(f"{place} is invalid, so nothing was stored: {json_problem(error)}") from None
    return _records(values, keys, query, headers)


def repeated_bytes(query: shapes.RecordQuery, headers: Headers) -> int:
    """Return the size of what the request has once, and each of its records gets."""
    key = b"" if query.key is UNSET else query.key.encode()
    return len(key) + sum(len(name) + len(value) for name, value in headers)


def _lines(body: bytes) -> Iterator[tuple[str, bytes]]:
    text, number, previous_end = json_text(body), 1, 0
    for line in _LINE_WITH_TEXT.finditer(text):
        number += text.count(b"\n", previous_end, line.start())
        previous_end = line.end()
        yield f"line {number}", line[0]


def _items(body: bytes) -> Iterator[tuple[str, bytes]]:
    items = msgspec.structs.astuple(parse(body, counted_items()))
    for number, item in enumerate(takewhile(len, items), 1):
        yield f"item {number} of the array", bytes(item)


def _key(value: bytes, query: shapes.RecordQuery) -> bytes | None:
    if not (names := query.key_field):
        return None if query.key is UNSET else query.key.encode()
    fields = _FIELDS.decode(json_text(value))
    key = key_of(fields | {name: _key_part(name, fields[name]) for name in names if name in fields}, names)
    if key is not None and len(names) == 1 and query.key_format == "registry":
        return bytes(fields[names[0]])  # A schema is applied to JSON, so a string keeps its quotes.
    return key


def _key_part(name: str, field: Raw) -> object:
    text = bytes(field)
    if len(text) > _MAX_NESTED_KEY_BYTES and text.startswith((b"[", b"{")):
        raise ValueError(
            f"the key field {name!r} is an array or object of more than {_MAX_NESTED_KEY_BYTES} bytes; "
            "name a smaller field in `key_field`"
        )
    try:
        return decode(text)
    except ValueError:  # Its syntax has been checked.
        raise ValueError(
            f"the key field {name!r} has a number that is out of range, or invalid text"
        ) from None


def _records(
    values: list[bytes], keys: list[bytes | None], query: shapes.RecordQuery, headers: Headers
) -> NewRecords:
    def column(number: int | UnsetType) -> list[int]:
        return [] if number is UNSET else [number] * len(values)

    return NewRecords(
        values,
        keys,
        [headers] * len(values) if headers else (),
        column(query.partition),
        due_ms=column(query.due_ms),
        due_after_ms=column(query.due_after_ms),
    )
