"""The JSON form of the values in a row's contribution.

Integers, floats, text and booleans stand for themselves. Any other value is a pair of its type's name and its
JSON. All values with one name can be compared with each other, and decoded in bulk.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from math import isfinite
from types import GenericAlias, NoneType
from typing import Any
from uuid import UUID

import msgspec

from streamkeep._program.user_functions import UNRUN, unrun_error
from streamkeep.datatypes.branches import without_branch
from streamkeep.datatypes.intervals import Interval, as_length
from streamkeep.streams.json_types import without_numpy

_PLAIN = frozenset({int, float, str, bool})
_TYPES = {each.__name__: each for each in (*_PLAIN, bytes, Decimal, date, datetime, time, timedelta, UUID)}
INTERVAL = "Interval"
"""The name of an interval with months. It is stored as its length, by which it sorts, and its months."""
_MAX_EXPONENT = 1_000
"""An exact sum has a digit for every power of ten between those of its terms."""


def known_value(value: Any) -> Any:
    """Return a function's result as a plain Python value, or None if aggregates ignore it."""
    if type(value) not in _PLAIN:
        if isinstance(value, UNRUN):
            raise unrun_error(value)
        value = value.value if isinstance(value, Enum) else as_length(without_branch(without_numpy(value)))
    return value if value == value else None  # noqa: PLR0124 - NaN


def tagged(value: Any) -> Any:
    """Return a value's JSON form. Raises TypeError or ValueError if it has none."""
    if type(value) is Interval:
        return INTERVAL, (value.length, value.months)
    if isinstance(value, tuple):
        items = list(map(known_value, value))
        return "".join(f"{_type_name(each)}," for each in items) or ",", items
    name = _type_name(value)
    return value if type(value) in _PLAIN else (name, value)


def interval_with(length: timedelta, months: int) -> Interval | timedelta:
    """Return the interval that has this length, including these months."""
    return Interval(months, length - Interval(months, timedelta()).length) if months else length


def by_type(column: Sequence[Any]) -> dict[str, Sequence[Any]]:
    """Restore values from their JSON form, and return them by their types' names. None is left out."""
    kinds = set(map(type, column))
    if len(kinds) == 1 and kinds <= _PLAIN:
        return {kinds.pop().__name__: column}
    found: dict[str, list[Any]] = {}
    for each in column:
        if (kind := type(each)) is not NoneType:
            name, value = each if kind is list else (kind.__name__, each)
            found.setdefault(name, []).append(value)
    return {name: list_decoder(name).decode(msgspec.json.encode(values)) for name, values in found.items()}


@lru_cache(maxsize=1024)
def list_decoder(name: str) -> msgspec.json.Decoder[list[Any]]:
    name = "timedelta,int," if name == INTERVAL else name
    kinds = tuple(_TYPES[each.partition(" ")[0]] for each in name.split(",") if each)
    return msgspec.json.Decoder(GenericAlias(list, GenericAlias(tuple, kinds) if "," in name else kinds[0]))


def _type_name(value: Any) -> str:
    kind = type(value)
    if _TYPES.get(kind.__name__) is not kind:
        raise TypeError(
            f"a table's aggregate cannot take a {kind.__name__}; use a number, text, bytes, a date, a time, "
            "a timedelta, a UUID, or a flat tuple of those"
        )
    if (kind is float and not isfinite(value)) or (kind is Decimal and not value.is_finite()):
        raise ValueError(f"a table's aggregate cannot take {value}: JSON has no infinity for its result")
    if kind is Decimal:
        if abs(exponent := value.as_tuple().exponent) > _MAX_EXPONENT:
            raise ValueError(f"a table's aggregate cannot take a Decimal with the exponent {exponent}")
        return f"Decimal {exponent}"  # A sum loses its extra places together with the rows that have them.
    is_zoned = kind in (datetime, time) and value.utcoffset() is not None
    return f"{kind.__name__} zoned" if is_zoned else kind.__name__
