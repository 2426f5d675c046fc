"""Finds the fields of JSON values by paths such as `items[0].sku`. This module performs no I/O."""

from __future__ import annotations

import csv
import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from difflib import get_close_matches
from itertools import islice

import msgspec

from streamctl.console.records.text import MAX_JSON_BYTES, preview

MAX_COLUMNS = 20
MAX_PATH_CHARACTERS = 200
NOT_JSON = object()
_MAX_NAMES = 60
_MAX_DEPTH = 4
_STEP = re.compile(r"[.\[]")
_INDEX = re.compile(r"\[(-?[0-9]{1,9}|\*?)\](?:\.|(?=\[)|\Z)")
_decode = msgspec.json.Decoder(float_hook=Decimal).decode
_encode = msgspec.json.Encoder(decimal_format="number").encode


def document_of(data: bytes | None) -> object:
    """Return a decoded value, whose numbers keep their digits, or NOT_JSON."""
    try:
        return _decode(data or b"")
    except (ValueError, ArithmeticError, RecursionError):
        return NOT_JSON


def values_at(document: object, path: str) -> Iterator[object]:
    """Yield the values at a path. A name may contain dots, and a list without an index means all items."""
    pending = [(document, path)]
    while pending:
        value, rest = pending.pop()
        if not rest:
            yield value
        elif isinstance(value, dict):
            if rest in value:
                yield value[rest]
            if "." not in rest and "[" not in rest:
                continue
            pending += [
                (value[name], rest[step.start() :].removeprefix("."))
                for step in _STEP.finditer(rest)
                if (name := rest[: step.start()]) in value
            ]
        elif isinstance(value, list):
            if index := _INDEX.match(rest):
                value, rest = _items(value, index[1]), rest[index.end() :]
            pending += [(item, rest) for item in reversed(value)]


def _items(items: list[object], index: str) -> list[object]:
    if index in ("", "*"):
        return items
    return [items[int(index)]] if -len(items) <= int(index) < len(items) else []


def parse_columns(text: str) -> tuple[str, ...]:
    """Parse paths that are separated by commas. Raises ValueError."""
    try:
        names = next(csv.reader([text], skipinitialspace=True, strict=True))
    except csv.Error:
        raise ValueError("the columns must look like status, address.city, items[0].sku") from None
    paths = tuple(dict.fromkeys(filter(None, map(str.strip, names))))
    if len(paths) > MAX_COLUMNS or any(len(each) > MAX_PATH_CHARACTERS for each in paths):
        raise ValueError(f"choose at most {MAX_COLUMNS} columns, of {MAX_PATH_CHARACTERS} characters each")
    return paths


def columns_text(paths: Iterable[str]) -> str:
    """The inverse of `parse_columns`."""
    return ",".join('"' + it.replace('"', '""') + '"' if re.search('[,"]', it) else it for it in paths)


def cells(data: bytes | None, paths: Sequence[str]) -> list[str | None]:
    """Return the text of each field, or None if it is missing. Only objects and lists have cells."""
    document = document_of(data) if paths else None
    if not isinstance(document, dict | list):
        return []
    return [_cell(list(values_at(document, path))) for path in paths]


def _cell(values: Sequence[object]) -> str | None:
    texts = (each.encode() if isinstance(each, str) else _encode(each) for each in values)
    try:
        return preview(b", ".join(texts)) if values else None
    except RecursionError:
        return "(nested too deeply to show)"


class FieldNames:
    """The paths in a sample of values, which the page offers as columns, and in place of a mistyped one."""

    def __init__(self) -> None:
        self.paths: list[str] = []
        self._budget_bytes = 2 * MAX_JSON_BYTES

    def add(self, values: Iterable[bytes | None]) -> None:
        for data in values:
            if data and len(data) <= self._budget_bytes:
                self._budget_bytes -= max(len(data), 1 << 10)
                found = islice(_paths(document_of(data), "", _MAX_DEPTH), _MAX_NAMES)
                self.paths = list(dict.fromkeys([*self.paths, *found]))[:_MAX_NAMES]

    def suggestion(self, path: str) -> str:
        """Return a question to append to a message about a missing field, or "" if none is like it."""
        folded = {each.casefold(): each for each in self.paths if each != path}
        wanted = path[:MAX_PATH_CHARACTERS].casefold()
        similar = [each for each in folded if each.rpartition(".")[2] == wanted.rpartition(".")[2]]
        similar += get_close_matches(wanted, folded, n=1)
        return f"; did you mean '{folded[similar[0]]}'?" if similar else ""


def _paths(value: object, path: str, depth: int) -> Iterator[str]:
    if depth and isinstance(value, dict):
        for name, each in value.items():
            yield from _paths(each, f"{path}.{name}" if path else name, depth - 1)
    elif depth and isinstance(value, list):
        for each in value[:1]:
            yield from _paths(each, path, depth - 1)
    elif 0 < len(path) <= MAX_PATH_CHARACTERS and path.isprintable():
        yield path
