"""The console's filter on a field of JSON values. This module performs no I/O."""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterator
from decimal import Decimal
from typing import Any

import msgspec

from streamkeep.datatypes.ticks import moment_of

_CONDITION = re.compile(r"\s*(.+?)\s*(!=|<>|<=|>=|==?|<|>)\s*(.*?)\s*", re.DOTALL)
_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]{1,4})?")
_COMPARISONS: dict[str, Callable[[Any, Any], bool]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}
_decode_json = msgspec.json.Decoder(float_hook=Decimal).decode


class FieldCondition:
    """A condition on a field of JSON values, such as `address.city = Bonn` or `total > 100`.

    Numbers are compared as numbers, even in quotes, and ISO 8601 times as times, unless the condition's value
    has quotes. Any item of a list may match. `unreadable` counts the values that were not JSON. Raises
    ValueError.
    """

    def __init__(self, text: str) -> None:
        if (found := _CONDITION.fullmatch(text)) is None:
            raise ValueError("the field filter must look like status=paid, address.city!=Bonn or total>100")
        self._path, self._sign, self._text = found.groups()
        self._is_quoted = len(self._text) > 1 and self._text[0] == self._text[-1] in "\"'"
        self._number = Decimal(self._text) if _NUMBER.fullmatch(self._text) else None
        self._moment = moment_of(self._text)
        self._text = self._text[1:-1] if self._is_quoted else self._text
        self.unreadable = 0

    def search(self, data: bytes) -> bool:
        try:
            return any(map(self._holds, _fields(_decode_json(data), self._path)))
        except (ValueError, ArithmeticError, RecursionError):
            self.unreadable += 1
            return False

    def _holds(self, value: object) -> bool:
        pair: tuple[object, object] | None = None
        if isinstance(value, bool | None):
            pair = None if self._is_quoted or self._sign in _COMPARISONS else (json.dumps(value), self._text)
        elif self._moment is not None:
            moment = moment_of(value)
            if moment is not None and (moment.kind == "time") == (self._moment.kind == "time"):
                pair = moment.nanoseconds, self._moment.nanoseconds
        elif self._number is None:
            pair = (value, self._text) if isinstance(value, str) else None
        elif isinstance(value, int | Decimal) or (isinstance(value, str) and _NUMBER.fullmatch(value)):
            pair = Decimal(value), self._number
        if self._sign in _COMPARISONS:
            return pair is not None and _COMPARISONS[self._sign](*pair)
        return (pair is not None and pair[0] == pair[1]) != (self._sign in ("!=", "<>"))


def _fields(value: object, path: str | None) -> Iterator[object]:
    """Yield the values at a path of names that are joined by dots. A name may itself contain dots."""
    if isinstance(value, list):
        for item in value:
            yield from _fields(item, path)
    elif path is None:
        yield value
    elif isinstance(value, dict):
        if path in value:
            yield from _fields(value[path], None)
        for dot in re.finditer(r"\.", path):
            if (name := path[: dot.start()]) in value:
                yield from _fields(value[name], path[dot.end() :])
