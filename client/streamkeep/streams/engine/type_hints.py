"""Hints at which strings in JSON results are decimals, times, intervals or UUIDs. No I/O."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.structs import replace

from streamkeep.datatypes.declarations import (
    HINTS_HEADER,
    TEXT,
    ColumnType,
    published_types,
    types_header,
)
from streamkeep.datatypes.python_values import TYPED_CLASSES, typed_parts
from streamkeep.streams.engine.columns import Columns, Headers
from streamkeep.streams.json_types import JSON_ERRORS, plain_form

_CHARACTERS = b"0123456789.eE+-:TZPMDSabcdf"
_TYPED_STRING = re.compile(
    rb'"(?:-?\d+(?:\.\d+)?(?:[eE][-+]\d+)?"|\d{4}-\d\d-\d\d|\d\d:\d\d:|-?PT?-?\d|[\da-f]{8}-[\da-f]{4}-)'
)
_MAX_FIELDS = 1_000
"""The names of a larger object are data, and would make the header as large as the value."""


def with_type_hints(batch: Columns, encoded: Sequence[bytes | None]) -> Columns:
    """Add the types of such fields to the headers. `encoded` has the JSON of each value."""
    data = b"".join(filter(None, encoded))
    # Such a string is empty without its characters, and that is much faster to rule out.
    if b'""' not in data.translate(None, _CHARACTERS) or not _TYPED_STRING.search(data):
        return batch
    types = list(map(_typed_fields, batch.values))
    if not any(types):
        return batch
    return replace(batch, headers=list(map(_headers, batch.headers or [()] * len(batch), types)))


def _typed_fields(value: Any) -> ColumnType | None:
    try:
        plain = msgspec.to_builtins(value, builtin_types=TYPED_CLASSES, str_keys=True, enc_hook=plain_form)
    except JSON_ERRORS:  # The value itself has been encoded. Readers infer its types.
        return None
    return typed_parts([plain], _MAX_FIELDS) if type(plain) is dict else None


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
