"""Column types, and the text in which users and record headers declare them. No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import NamedTuple, NoReturn

MAX_DECIMAL_DIGITS = 38
MAX_DEPTH = 32
"""The deepest nesting of lists, structs and maps in a column type."""
TYPES_HEADER = "streamkeep.types"
"""The record header in which a writer publishes the types of the value's fields, as declarations."""
HINTS_HEADER = "streamkeep.type-hints"
"""Like TYPES_HEADER, for types that Streams has derived. Readers use them only where text would be wrong."""
SCALARS = (
    *("text", "integer", "double", "float", "boolean", "date", "time", "timestamp", "local_timestamp"),
    *("time_ns", "timestamp_ns", "local_timestamp_ns", "duration", "interval", "uuid", "binary", "json"),
)

_MAX_HEADER_BYTES = 256 * 1_024
_STRING = r'"(?:[^"\\]|\\.)*"'
_COLUMN = re.compile(rf"\s*(?:({_STRING})\s*|([^=,\n]+))=")
_MEMBER = re.compile(rf"\s*(?:({_STRING})\s*|([^:,<>]+)):")
_KIND = re.compile(r"\s*(\w+)(?:\( *(\d{1,2}) *, *(\d{1,2}) *\))?")
_SEPARATOR = re.compile(r"[ \t\r]*(?:[,\n]\s*|\Z)")
_PLAIN_NAME = re.compile(r"\w+")


class ColumnType(NamedTuple):
    """The type of a column, or of a part of a nested one.

    `kind` is one of SCALARS, "decimal", "list", "struct" or "map". Users cannot declare two further kinds:
    "null", of which no value has been seen, and "any", which a schema leaves to inference.
    """

    kind: str
    size: tuple[int, int] | None = None
    """A decimal's precision and scale. A schema may leave them to inference."""
    children: tuple[ColumnType, ...] = ()
    """The type of a list's items, of a map's keys and values, or of each member of a struct."""
    names: tuple[str, ...] = ()
    """The names of a struct's members."""

    @property
    def members(self) -> dict[str, ColumnType]:
        """The type of each member of a struct, by name. Other types have none."""
        return dict(zip(self.names, self.children, strict=False))

    def contains(self, *kinds: str) -> bool:
        """Return whether this type or any part of it is of one of these kinds."""
        return self.kind in kinds or any(each.contains(*kinds) for each in self.children)

    def __str__(self) -> str:
        if self.kind == "struct":
            return f"struct<{', '.join(f'{_name(name)}: {each}' for name, each in self.members.items())}>"
        if self.children:
            return f"{self.kind}<{', '.join(map(str, self.children))}>"
        return f"decimal({self.size[0]},{self.size[1]})" if self.size else self.kind


ANY, NULL, TEXT, JSON = map(ColumnType, ("any", "null", "text", "json"))
JSON_STRING = ColumnType("json")
"""JSON that a schema defines as a string, so that no string in it is odd. Only `is` tells it from JSON."""


def decimal_type(precision: int, scale: int) -> ColumnType:
    """Return a decimal type. Its size is left to inference if Arrow's 128-bit decimals cannot have it."""
    is_valid = scale >= 0 and max(1, scale) <= precision <= MAX_DECIMAL_DIGITS
    return ColumnType("decimal", (precision, scale) if is_valid else None)


def list_type(item: ColumnType) -> ColumnType:
    return ColumnType("list", children=(item,))


def map_type(key: ColumnType, value: ColumnType) -> ColumnType:
    return ColumnType("map", children=(key, value))


def struct_type(members: Mapping[str, ColumnType]) -> ColumnType:
    return ColumnType("struct", children=tuple(members.values()), names=tuple(members))


def parse_type(text: str, *, is_published: bool = False) -> ColumnType:
    """Parse a type such as `integer` or `list<decimal(10,2)>`. Raises ValueError."""
    if not isinstance(text, str):
        raise ValueError(f"columns: a type is given by its name, such as 'integer', not as {text!r}")
    parser = _Parser(text, is_published=is_published)
    column_type = parser.column_type()
    if text[parser.at :].strip():
        parser.refuse(0)
    return column_type


def parse_declarations(text: str) -> dict[str, str]:
    """Parse `name=type` pairs that commas or line breaks separate. Raises ValueError."""
    return {name: str(each) for name, each in _Parser(text.strip(), is_published=False).columns().items()}


def declarations_text(columns: Mapping[str, object]) -> str:
    """Format names and types as `parse_declarations` reads them."""
    return ",".join(f"{_name(name)}={each}" for name, each in columns.items())


def types_header(columns: Mapping[str, ColumnType], header: str = TYPES_HEADER) -> tuple[str, bytes]:
    """Return the record header that publishes the types of these fields."""
    return header, declarations_text(columns).encode()


def published_types(
    headers: Iterable[tuple[str, bytes | None]], header: str = TYPES_HEADER
) -> ColumnType | None:
    """Return the struct of the types that a record's headers publish, or None if they publish none."""
    for name, value in headers:
        if name == header and value and len(value) <= _MAX_HEADER_BYTES:
            return _published(value)
    return None


def hinted_types(headers: Iterable[tuple[str, bytes | None]]) -> dict[str, ColumnType]:
    """Return the type that a record's headers hint at for each field."""
    return hints.members if (hints := published_types(headers, HINTS_HEADER)) else {}


@lru_cache(maxsize=64)
def _published(value: bytes) -> ColumnType | None:
    # Anyone may write the header. If it cannot be read, the types are inferred, as they are without one.
    with suppress(ValueError):
        return struct_type(_Parser(value.decode(), is_published=True).columns())
    return None


def _name(name: str) -> str:
    return name if _PLAIN_NAME.fullmatch(name) else json.dumps(name, ensure_ascii=False)


class _Parser:
    """Reads types from text. Published types may leave parts to inference, and be of a later release."""

    def __init__(self, text: str, *, is_published: bool) -> None:
        self._text, self._is_published = text, is_published
        self.at = 0

    def columns(self) -> dict[str, ColumnType]:
        columns = {}
        while self.at < len(self._text):
            if (name := self._name(_COLUMN)) is None:
                raise ValueError(f"columns: expected NAME=TYPE, not {self._text[self.at :][:80]!r}")
            start = self.at
            columns[name] = self.column_type()
            if not self._take(_SEPARATOR):
                self.refuse(start)
        return columns

    def column_type(self, depth: int = 0) -> ColumnType:
        start = self.at
        if depth > MAX_DEPTH or not (found := self._take(_KIND)):
            self.refuse(start)
        kind = found[1]
        if found[2]:
            decimal = decimal_type(int(found[2]), int(found[3]))
            return decimal if kind == "decimal" and decimal.size else self.refuse(start)
        if kind in ("list", "map", "struct") and self._take("<"):
            return self._nested(kind, depth) or self.refuse(start)
        if kind in SCALARS or (self._is_published and kind == "decimal"):
            return ColumnType(kind)
        return ANY if self._is_published else self.refuse(start)

    def refuse(self, start: int) -> NoReturn:
        raise ValueError(
            f"columns: {self._text[start:].strip()[:80]!r} is not one of {', '.join(SCALARS)}, decimal(P,S), "
            "list<TYPE>, struct<NAME: TYPE, ...>, map<TYPE, TYPE>"
        )

    def _nested(self, kind: str, depth: int) -> ColumnType | None:
        names: list[str] = []
        children: list[ColumnType] = []
        while not children or self._take(r"\s*,"):
            if kind == "struct":
                if (name := self._name(_MEMBER)) is None:
                    return None
                names.append(name)
            children.append(self.column_type(depth + 1))
        expected = {"list": 1, "map": 2, "struct": len(set(names))}[kind]
        if not self._take(r"\s*>") or len(children) != expected or (kind == "map" and children[0].children):
            return None
        return ColumnType(kind, None, tuple(children), tuple(names))

    def _name(self, pattern: re.Pattern[str]) -> str | None:
        if not (found := self._take(pattern)):
            return None
        return str(json.loads(found[1])) if found[1] else found[2].strip()

    def _take(self, pattern: str | re.Pattern[str]) -> re.Match[str] | None:
        if found := re.compile(pattern).match(self._text, self.at):
            self.at = found.end()
        return found
