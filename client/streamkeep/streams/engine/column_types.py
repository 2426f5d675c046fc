"""Keeps, as hints, the published column types of the fields that steps have not changed. No I/O."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from decimal import Decimal
from functools import lru_cache
from inspect import ismemberdescriptor
from typing import Any

from msgspec.structs import replace

from streamkeep.datatypes.declarations import HINTS_HEADER, TYPES_HEADER, ColumnType, types_header
from streamkeep.datatypes.row_keys import KEY_HEADER, TABLE_KEY_HEADER
from streamkeep.streams.engine.columns import Columns, Headers, TypedFields
from streamkeep.streams.exact import identical
from streamkeep.streams.published_types import field_types

_MISSING = object()
ABOUT_THE_VALUE = (TYPES_HEADER, HINTS_HEADER, KEY_HEADER, TABLE_KEY_HEADER)
_SHOWN_BY_JSON = {("integer", int), ("boolean", bool)}
"""Readers infer these types from the values, so they need no header."""


def with_typed_fields(batch: Columns, values: Sequence[Any]) -> Columns:
    """Note the fields of `values` that have published types, before a user's function can change them."""
    if batch.headers is None or batch.typed is not None:
        return batch
    return replace(batch, typed=list(map(_typed_fields, batch.headers, values)))


def with_kept_types(batch: Columns) -> Columns:
    """Make the records hint at the types of only those fields that are as they were noted."""
    if batch.headers is None:
        return batch
    typed = batch.typed or [()] * len(batch)
    return replace(batch, headers=list(map(_headers, batch.headers, typed, batch.values)))


def _typed_fields(headers: Headers, value: Any) -> TypedFields:
    return [
        (name, column_type, field)
        for name, column_type in field_types(headers).items()
        if (field := _field(value, name)) is not _MISSING
        and (column_type.kind, type(field)) not in _SHOWN_BY_JSON
    ]


def _headers(headers: Headers, typed: TypedFields, value: Any) -> Headers:
    others = [each for each in headers if each[0] not in ABOUT_THE_VALUE]
    kept = [(name, column_type) for name, column_type, was in typed if _is_same(was, _field(value, name))]
    return [*others, cached_header(HINTS_HEADER, *kept)] if kept else others


def _field(value: Any, name: str) -> Any:
    if isinstance(value, (dict, Mapping)):
        return value.get(name, _MISSING)
    has_field = name in getattr(value, "__dict__", ()) or ismemberdescriptor(getattr(type(value), name, None))
    return getattr(value, name, _MISSING) if has_field else _MISSING


def _is_same(was: Any, now: Any) -> bool:
    if isinstance(now, Decimal) and isinstance(was, str):  # It is written as that text again.
        return str(now) == was
    try:
        return was is now or identical(was, now)
    except (TypeError, ValueError):  # Arrays do not compare to one truth value.
        return False


@lru_cache(maxsize=64)
def cached_header(name: str, *types: tuple[str, ColumnType]) -> tuple[str, bytes]:
    return types_header(dict(types), name)
