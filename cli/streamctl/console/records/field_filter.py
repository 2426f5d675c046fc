"""The console's filter on the fields of JSON values. This module performs no I/O."""

from __future__ import annotations

import json
import operator
import re
from collections.abc import Callable, Iterable, Iterator
from decimal import Decimal
from typing import Any

from streamctl.console.records.fields import NOT_JSON, FieldNames, document_of, values_at
from streamctl.console.records.filter_grammar import Comparison, Junction, parse_filter, single_comparison
from streamkeep.datatypes.ticks import Ticks, moment_of

TIMESTAMP = "_timestamp"
"""The record's timestamp, as in SQL, unless its value has a field of this name."""
_NUMBER = re.compile(r"-?[0-9]+(\.[0-9]+)?([eE][-+]?[0-9]{1,4})?")
_UNEQUAL = ("!=", "<>")
_ORDERS: dict[str, Callable[[Any, Any], bool]] = {
    "<": operator.lt,
    "<=": operator.le,
    ">": operator.gt,
    ">=": operator.ge,
}


class FieldCondition:
    """Conditions on fields of JSON values, such as `address.city = Bonn and total > 100`.

    Numbers are compared as numbers, even in quotes, and ISO 8601 times as times, unless the condition's value
    has quotes. Any item of a list may match. `unreadable` counts the values that were not JSON.

    Raises ValueError for a text outside the grammar, unless it could be one comparison that lacks its
    quotes. In that case `error` has the message, until a record matches it.
    """

    def __init__(self, text: str) -> None:
        self.unreadable = 0
        self.error = ""
        try:
            condition = parse_filter(text)
        except ValueError as error:
            if (comparison := single_comparison(text)) is None:
                raise
            condition, self.error = comparison, str(error)
        self._unproven: list[_Test] = []
        self._holds = self._compile(condition)
        self._needs_json = any(each.path != TIMESTAMP for each in self._unproven)

    def search(self, data: bytes | None, timestamp_ms: int = 0) -> bool:
        document = document_of(data)
        if self._holds(document, timestamp_ms):
            self.error = ""
            return True
        if document is NOT_JSON and data and self._needs_json:
            self.unreadable += 1
        return False

    def observe(self, values: Iterable[bytes | None]) -> None:
        """Learn which of the fields exist, from all records, including those that other filters reject."""
        for data in values:
            if not self._unproven:
                return
            if any(each.may_be_in(data or b"") for each in self._unproven):
                document = document_of(data)
                self._unproven = [each for each in self._unproven if not each.observe(document)]

    def doubts(self, names: FieldNames) -> list[str]:
        """Return a sentence for each comparison that could not hold for any of the observed records."""
        if self.error:
            return [self.error]
        return list(dict.fromkeys(each.doubt(names) for each in self._unproven))

    def _compile(self, condition: Comparison | Junction) -> Callable[[object, int], bool]:
        if isinstance(condition, Comparison):
            self._unproven.append(test := _Test(condition))
            return test.holds
        parts, join = list(map(self._compile, condition.parts)), all if condition.word == "and" else any
        return lambda document, timestamp_ms: join(each(document, timestamp_ms) for each in parts)


class _Test:
    """One comparison, and whether any record had its field."""

    def __init__(self, comparison: Comparison) -> None:
        self.path, self._sign, self._text, self._is_quoted = comparison
        self._number = Decimal(self._text) if _NUMBER.fullmatch(self._text) and not self._is_quoted else None
        self._moment = moment_of(self._text)
        self._last_name = self.path.rpartition(".")[2].partition("[")[0].encode()
        self._exists = False

    def holds(self, document: object, timestamp_ms: int) -> bool:
        return any(map(self._holds_for, _flattened(self._values(document, timestamp_ms))))

    def may_be_in(self, data: bytes) -> bool:
        """Return False if the field is surely missing, which is much quicker than decoding."""
        return self._last_name in data or b"\\" in data or self.path == TIMESTAMP

    def observe(self, document: object) -> bool:
        """Return whether the document has the field, with a type for which the comparison can hold."""
        if not (values := self._values(document, 0)):
            return False
        self._exists = True
        fits_any_type = self._sign in _UNEQUAL or self._text.lower() == "null"
        return fits_any_type or any(each is not None and self._pair(each) for each in _flattened(values))

    def doubt(self, names: FieldNames) -> str:
        if not self._exists:
            return f"no record that was searched has the field '{self.path}'{names.suggestion(self.path)}"
        kind = "number" if self._number is not None else "time" if self._moment else "text"
        return f"no value of '{self.path}' can be compared with the {kind} '{self._text}'"

    def _values(self, document: object, timestamp_ms: int) -> list[object]:
        values = list(values_at(document, self.path))
        return values if values or self.path != TIMESTAMP else [Ticks.of(timestamp_ms, "timestamp", 10**6)]

    def _holds_for(self, value: object) -> bool:
        pair = self._pair(value)
        if self._sign in _ORDERS:
            return pair is not None and _ORDERS[self._sign](*pair)
        return (pair is not None and pair[0] == pair[1]) != (self._sign in _UNEQUAL)

    def _pair(self, value: object) -> tuple[object, object] | None:
        """Return the field's value and the condition's in one type, or None if they cannot be compared."""
        if isinstance(value, bool | None):
            is_literal = self._text.lower() in ("true", "false", "null") and not self._is_quoted
            return (
                (json.dumps(value), self._text.lower()) if is_literal and self._sign not in _ORDERS else None
            )
        if self._moment is not None and (not self._is_quoted or isinstance(value, Ticks)):
            moment = moment_of(value)
            if moment is not None and (moment.kind == "time") == (self._moment.kind == "time"):
                return moment.nanoseconds, self._moment.nanoseconds
        elif self._number is None:
            return (value, self._text) if isinstance(value, str) else None
        elif isinstance(value, int | Decimal) or (isinstance(value, str) and _NUMBER.fullmatch(value)):
            return Decimal(value), self._number
        return None


def _flattened(values: list[object]) -> Iterator[object]:
    """Yield the values, and the items of those that are lists, in any order. This consumes `values`."""
    while values:
        if isinstance(value := values.pop(), list):
            values += value
        else:
            yield value
