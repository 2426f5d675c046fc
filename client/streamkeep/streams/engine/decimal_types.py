"""Hints at which fields of JSON results are decimals, because they are written as strings. No I/O."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Sequence
from decimal import Decimal
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.structs import replace

from streamkeep.datatypes.branches import without_branch
from streamkeep.datatypes.declarations import (
    HINTS_HEADER,
    MAX_DEPTH,
    TEXT,
    ColumnType,
    list_type,
    published_types,
    struct_type,
    types_header,
)
from streamkeep.streams.engine.columns import Columns, Headers
from streamkeep.streams.json_types import JSON_ERRORS, is_model

_DECIMAL = ColumnType("decimal")
_QUOTED_NUMBER = re.compile(rb'"-?\d+(?:\.\d+)?(?:[eE][-+]\d+)?"')
_MAY_HOLD_DECIMALS = frozenset({Decimal, dict, list, tuple})
_MAX_FIELDS = 1_000
"""The names of a larger object are data, and would make the header as large as the value."""


def with_decimal_types(batch: Columns, encoded: Sequence[bytes | None]) -> Columns:
    """Add the types of the decimal fields to the headers. `encoded` has the JSON of each value."""
    data = b"".join(filter(None, encoded))
    # A quoted number is an empty string without its characters, and that is much faster to rule out.
    if b'""' not in data.translate(None, b"0123456789.eE+-") or not _QUOTED_NUMBER.search(data):
        return batch
    types = list(map(_decimal_fields, batch.values))
    if not any(types):
        return batch
    return replace(batch, headers=list(map(_headers, batch.headers or [()] * len(batch), types)))


def _decimal_fields(value: Any) -> ColumnType | None:
    try:
        plain = msgspec.to_builtins(value, builtin_types=(Decimal, bytes), str_keys=True, enc_hook=_plain)
    except JSON_ERRORS:  # The value itself has been encoded. Readers infer its types.
        return None
    return _decimal_parts([plain], 0) if type(plain) is dict else None


def _plain(value: Any) -> Any:
    if is_model(type(value)):
        return value.model_dump(by_alias=True, warnings=False)
    if isinstance(value, deque):
        return list(value)
    return plain if (plain := without_branch(value)) is not value else None


def _decimal_parts(values: list[Any], depth: int) -> ColumnType | None:
    """Return a type that names only the decimals within these values, or None if they have none."""
    if depth > MAX_DEPTH:
        return None
    fields: dict[str, list[Any]] = {}
    items: list[Any] = []
    for value in values:
        if type(value) is Decimal:
            return _DECIMAL
        if type(value) is dict:
            for name, field in value.items():
                if type(field) in _MAY_HOLD_DECIMALS:
                    fields.setdefault(str(name), []).append(field)
        elif type(value) in (list, tuple):
            items += value
    if items:
        return (item := _decimal_parts(items, depth + 1)) and list_type(item)
    members = {name: found for name, each in fields.items() if (found := _decimal_parts(each, depth + 1))}
    return struct_type(members) if 0 < len(members) <= _MAX_FIELDS else None


def _headers(headers: Headers, found: ColumnType | None) -> Headers:
    if (
        found is None
        or (header := _header(published_types(headers), published_types(headers, HINTS_HEADER), found))
        is None
    ):
        return headers
    return [*(each for each in headers if each[0] != HINTS_HEADER), header]


@lru_cache(maxsize=64)
def _header(
    published: ColumnType | None, hinted: ColumnType | None, found: ColumnType
) -> tuple[str, bytes] | None:
    """Return the header with all hints, or None if `found` adds nothing. Only text gives way."""
    hints = hinted.members if hinted else {}
    known = (published.members if published else {}) | hints
    added = {name: each for name, each in found.members.items() if known.get(name, TEXT) == TEXT}
    return types_header(hints | added, HINTS_HEADER) if added else None
