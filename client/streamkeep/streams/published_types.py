"""Gives the fields of untyped values the types that their records publish, and stores those types. No I/O.

A stored row has no headers, so its types precede its JSON. They are stored whatever class the program reads
the row into, because a later version of the program may read it as a dict.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from typing import Any, get_args, get_origin

import msgspec

from streamkeep.datatypes.declarations import (
    HINTS_HEADER,
    TYPES_HEADER,
    ColumnType,
    declarations_text,
    hinted_types,
    published_types,
    struct_type,
)
from streamkeep.datatypes.python_values import converter, needing_conversion, typed_parts
from streamkeep.streams.json_types import encode_json

_PREFIX = b"\x00types "
_END = b"\n"


def is_untyped(kind: Any) -> bool:
    """Return whether a declared type leaves the types of an object's fields open."""
    if get_origin(kind) is dict:
        return all(each in (Any, object) for each in get_args(kind)[1:])
    is_optional = type(None) in get_args(kind) and get_origin(kind) not in (list, tuple)
    return kind in (dict, Any, object) or (is_optional and any(map(is_untyped, get_args(kind))))


def field_types(headers: Sequence[tuple[str, bytes | None]]) -> dict[str, ColumnType]:
    """Return the type that a record's headers publish or hint at for each field."""
    published = published_types(headers)
    return (published.members if published else {}) | hinted_types(headers)


def with_types(data: bytes | None, headers: Iterable[tuple[str, bytes | None]]) -> bytes | None:
    """Return the stored form of a record's value."""
    if data is None or not data.lstrip().startswith(b"{"):
        return data
    return _mark(tuple([each for each in headers if each[0] in (TYPES_HEADER, HINTS_HEADER)])) + data


def without_types(data: bytes) -> bytes:
    """Return the value that a stored form has, as its producer wrote it."""
    return data.partition(_END)[2] if data.startswith(_PREFIX) else data


def encode_with_types(value: Any) -> bytes:
    """Return the stored form of an untyped value that has been decoded."""
    data = encode_json(value)
    is_plain = type(value) is not dict or msgspec.to_builtins(value, enc_hook=str) == value
    if is_plain or not (types := typed_parts([value], most_fields=sys.maxsize)):
        return data
    return _PREFIX + declarations_text(types.members).encode() + _END + data


def reading_types(decode: Callable[[bytes], Any], *, converts: bool) -> Callable[[bytes], Any]:
    """Return a function that decodes the stored form. It ignores the types unless it `converts`."""

    def read(data: bytes) -> Any:
        if not data.startswith(_PREFIX):
            return decode(data)
        mark, _, document = data.partition(_END)
        return _converter(mark)(decode(document)) if converts else decode(document)

    return read


@lru_cache(maxsize=256)
def _mark(headers: tuple[tuple[str, bytes | None], ...]) -> bytes:
    types = needing_conversion(field_types(headers))
    return _PREFIX + declarations_text(types).encode() + _END if types else b""


@lru_cache(maxsize=256)
def _converter(mark: bytes) -> Callable[[Any], Any]:
    return converter(published_types([(TYPES_HEADER, mark.removeprefix(_PREFIX))]) or struct_type({}))
