"""The aggregates of tables, which can remove a value without a trace. Their results depend only on the
present rows, because sums are exact until a result is rounded.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from decimal import Context, Decimal
from functools import reduce
from math import fsum
from types import NoneType
from typing import Any

import msgspec
from msgspec import Struct

from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.distinct import EXACT, value_hash
from streamkeep.streams.engine.grouping.multiset import Multiset, Tree
from streamkeep.streams.engine.grouping.values import known_value, list_decoder, tagged

_NUMBERS = (int, float, Decimal)
_MICROSECOND = timedelta(microseconds=1)
_ROUNDING = Context(prec=60)
_ZERO = Decimal(0)


class Tally(Struct, array_like=True, gc=False):
    """What one aggregate of one group knows about its values of one type."""

    count: int = 0
    total: Decimal = _ZERO
    tree: Tree | None = None
    extreme: bytes = b"[]"
    """A JSON array with the least or the greatest value, so that a query needs no page of the tree."""


Tallies = Mapping[str, Tally]
"""An aggregate's tallies, by the names of their types."""
OpenTree = Callable[[Tree], Multiset]


class Count:
    """Implements `count`, and is the base class of the other aggregates."""

    ready_types: frozenset[type] = frozenset({bool, NoneType})
    """The types that need no `prepare`."""

    def __init__(self, aggregate: Aggregate[Any]) -> None:
        self.kind = aggregate.kind
        self.of = aggregate.of

    def prepare(self, value: Any) -> Any:
        """Return what a row's contribution stores for the result of `of`, or raise why it cannot."""
        value = known_value(value)
        return None if value is None else self._stored(value)

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], _open: OpenTree, /) -> None:
        """Bring a tally up to date, whose `count` already is."""

    def result(self, tallies: Tallies) -> Any:
        return sum(each.count for each in tallies.values())

    def _stored(self, _value: Any, /) -> Any:
        return True


class Total(Count):
    ready_types = frozenset({int, bool, NoneType})

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], _open: OpenTree) -> None:
        tally.total = EXACT.subtract(EXACT.add(tally.total, _exact_sum(added)), _exact_sum(removed))

    def result(self, tallies: Tallies) -> Any:
        total = _sum_of(tallies)
        if "timedelta" in tallies:
            if len(tallies) > 1:
                raise TypeError("total() cannot add the group's timedeltas to its numbers")
            return int(total) * _MICROSECOND
        if "float" in tallies:
            return float(total)
        return int(total) if tallies.keys() <= {"int", "bool"} else total

    def _stored(self, value: Any) -> Any:
        if not isinstance(value, _NUMBERS) and not (self.kind == "total" and isinstance(value, timedelta)):
            raise TypeError(f"{self.kind}() takes numbers, not a {type(value).__name__}")
        return tagged(value)


class Mean(Total):
    def result(self, tallies: Tallies) -> float | None:
        count = sum(each.count for each in tallies.values())
        return float(_ROUNDING.divide(_sum_of(tallies), count)) if count else None


class Extreme(Count):
    """Implements `least` and `most`."""

    def __init__(self, aggregate: Aggregate[Any]) -> None:
        super().__init__(aggregate)
        self._choose = min if self.kind == "least" else max
        declared = aggregate.input_type
        self._accepted = _NUMBERS if declared in _NUMBERS else declared if type(declared) is type else object
        self.ready_types = frozenset({NoneType, *(it for it in (int, str) if issubclass(it, self._accepted))})

    def prepare(self, value: Any) -> Any:
        if (known := known_value(value)) is None:
            return None
        if not isinstance(known, self._accepted) and not isinstance(value, self._accepted):
            raise TypeError(
                f"{self.kind}() got a {type(known).__name__}, which is not the type of its value="
            )
        return tagged(known)

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], open_tree: OpenTree) -> None:
        tally.tree = tally.tree or Tree()
        values = open_tree(tally.tree)
        extreme = self._choose([*values.decode(tally.extreme), *added])
        values.update(added, removed)
        if extreme in removed:
            tally.extreme = msgspec.json.encode(values.first() if self.kind == "least" else values.last())
        else:
            tally.extreme = msgspec.json.encode([extreme])

    def result(self, tallies: Tallies) -> Any:
        extremes = [list_decoder(name).decode(tallies[name].extreme)[0] for name in sorted(tallies)]
        try:
            return self._choose(extremes, default=None)
        except TypeError:
            raise TypeError(
                f"{self.kind}() cannot compare the group's values {extremes!r:.200}; pass their type as "
                "value=, so that only the rows with another type fail"
            ) from None


class Distinct(Count):
    ready_types = frozenset({NoneType})

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], open_tree: OpenTree) -> None:
        tally.tree = tally.tree or Tree()
        values = open_tree(tally.tree)
        values.update(added, removed)
        values.flush()

    def result(self, tallies: Tallies) -> int:
        return sum(each.tree.distinct for each in tallies.values() if each.tree)

    def _stored(self, value: Any) -> str:
        return value_hash(value).hex()


REVERSIBLE = {
    "count": Count,
    "count_distinct": Distinct,
    "total": Total,
    "mean": Mean,
    "least": Extreme,
    "most": Extreme,
}


def _sum_of(tallies: Tallies) -> Decimal:
    return reduce(EXACT.add, [each.total for each in tallies.values()], _ZERO)


def _exact_sum(values: Sequence[Any]) -> Decimal:
    """Return the sum of values of one type, without rounding."""
    if not values or isinstance(values[0], int):
        return Decimal(sum(values))
    if isinstance(values[0], timedelta):
        return Decimal(sum(each // _MICROSECOND for each in values))
    if isinstance(values[0], float):
        with suppress(OverflowError):
            values = _fewest_terms(values)
    return reduce(EXACT.add, map(Decimal, values), _ZERO)


def _fewest_terms(values: Sequence[float]) -> list[float]:
    """Return a few floats with exactly the same sum, because converting each to a Decimal is slow."""
    terms, rest = [], list(values)
    while term := fsum(rest):
        terms.append(term)
        rest.append(-term)
    return terms
