"""The aggregate functions that `agg` takes. All of them ignore None and NaN, as SQL and pandas do.

JSON has no infinity, so an infinite value that would become part of a result counts as a processing error.
The application's `errors` option decides what happens to the record that has it.
"""

from __future__ import annotations

import importlib.util
import operator
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from decimal import Context, Decimal
from functools import reduce
from types import GenericAlias
from typing import Any, Generic, TypeVar

from streamkeep._program.user_values import whole_number
from streamkeep.datatypes.intervals import Interval, as_length
from streamkeep.datatypes.python_values import extreme
from streamkeep.streams import distinct
from streamkeep_local.extras import install_command

V = TypeVar("V")
V_contra = TypeVar("V_contra", contravariant=True)

_time = operator.itemgetter(0)
_DECIMALS = Context(prec=2_000)
"""Python's default would round a sum to 28 digits. PostgreSQL lets a column declare 1,000."""


@dataclass(frozen=True, slots=True)
class Aggregate(Generic[V_contra]):
    """An aggregate function, such as a sum or a mean, that computes one column of the result of `agg`.

    `of` extracts the value to aggregate from a record's value, or is None to aggregate the whole value.
    `summarize` builds a state from a non-empty list of values and their timestamps. `merge` combines two
    states into one, without modifying either. `result` turns a state into the column's value, and is passed
    None if there has been no input.
    """

    kind: str
    of: Callable[[V_contra], Any] | None
    summarize: Callable[[Sequence[Any], Sequence[int]], Any]
    merge: Callable[[Any, Any], Any]
    result: Callable[[Any], Any]
    state_type: Callable[[Any], Any]
    """A function that returns the type of the aggregate's state, given the type of the aggregated values."""
    input_type: Any = None
    limit: int = 0
    """The most distinct values that the state keeps, if it keeps any."""
    length: int = 0
    """The most values that the result lists, if it is a list."""


def count(of: Callable[[V], object] | None = None) -> Aggregate[V]:
    """Count the records, or only those for which `of` returns a value other than None or NaN."""
    of = of or (lambda _: True)
    return Aggregate("count", of, lambda inputs, _: len(inputs), operator.add, _or_zero, lambda _: int)


def count_distinct(of: Callable[[V], object] | None = None, *, limit: int = 100_000) -> Aggregate[V]:
    """Count the distinct values exactly.

    In a stream or a window, each value adds 16 bytes to its key's state. A record that would give its key
    more than `limit` values fails. The limits of one `agg` can add up to 300,000. The groups of a table have
    no limit.
    """
    if whole_number(limit) is None or not 1 <= limit <= distinct.MAX_DISTINCT:
        raise ValueError(f"limit must be a whole number from 1 to {distinct.MAX_DISTINCT}, not {limit!r}")
    return Aggregate(
        "count_distinct",
        of,
        lambda inputs, _: distinct.set_of(inputs, limit),
        lambda one, other: distinct.union(one, other, limit),
        distinct.size_of,
        lambda _: bytes,
        limit=limit,
    )


def total(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Sum the values that the function `of` extracts from the records. As in SQL, the result is None if no
    record has a value.

    Pass the values' type as `value` if it is not a plain JSON type, for example Decimal.
    """
    return Aggregate("total", of, lambda inputs, _: _sum(inputs), _add, _same, _same, value)


def mean(of: Callable[[V], float | Decimal | timedelta | None] | None = None) -> Aggregate[V]:
    """Compute the arithmetic mean of numbers or timedeltas, or None if no record has a value."""
    return Aggregate(
        "mean",
        of,
        lambda inputs, _: (_divisible(_sum(inputs)), len(inputs)),
        lambda one, other: (one[0] + other[0], one[1] + other[1]),
        lambda state: state and state[0] / state[1],
        lambda _: tuple[float | timedelta, int],
    )


def percentile(percent: float, of: Callable[[V], Any] | None = None) -> Aggregate[V]:
    """Estimate the least value that `percent` of the values do not exceed, like SQL's `percentile_disc`.
    `percent` is from 1 to 100, so the median is `percentile(50, ...)`.

    The result is a float within 1 % of that value, or None if no record has a value. It is exact unless
    another value is within 2 %, and does not depend on the order of the records.
    """
    if isinstance(percent, bool) or not isinstance(percent, int | float) or not 1 <= percent <= 100:
        raise ValueError(
            f"the first argument of percentile must be from 1 to 100, such as 95 or 99.9, not {percent!r}"
        )
    if importlib.util.find_spec("ddsketch") is None:
        raise ModuleNotFoundError(f"percentile needs: {install_command('streams')}", name="ddsketch")
    from streamkeep.streams import sketches

    return Aggregate(
        "percentile",
        of,
        lambda inputs, _: sketches.bins_of(inputs),
        sketches.merge_bins,
        lambda state: state and sketches.estimate(state, percent),
        lambda _: sketches.Bins,
    )


def least(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Find the minimum value. Pass the values' type as `value` if it is not a plain JSON type."""
    return _extreme("least", min, of, value)


def most(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Find the maximum of the values that the function `of` extracts from the records.

    Pass the values' type as `value` if it is not a plain JSON type.
    """
    return _extreme("most", max, of, value)


def first(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Keep the value with the earliest timestamp. On a tie, the one that arrived first wins.

    `of` extracts the value from a record. Pass its type as `value` if it is not a plain JSON type.
    """
    return Aggregate(
        "first",
        of,
        lambda inputs, times: min(zip(times, inputs, strict=True), key=_time),
        lambda one, other: min(one, other, key=_time),
        lambda state: state and state[1],
        timed_type,
        value,
    )


def last(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Keep the value with the latest timestamp. On a tie, the one that arrived last wins.

    `of` extracts the value from a record. Pass its type as `value` if it is not a plain JSON type.
    """
    return Aggregate(
        "last",
        of,
        lambda inputs, times: max(zip(reversed(times), reversed(inputs), strict=True), key=_time),
        lambda one, other: max(other, one, key=_time),
        lambda state: state and state[1],
        timed_type,
        value,
    )


def collect(limit: int, of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Collect a list of the earliest `limit` values, in the order of their timestamps. In a table's group,
    it has the values of the first `limit` rows in the order of their keys.

    `of` extracts the value from a record. Pass its type as `value` if it is not a plain JSON type.
    """
    if not isinstance(limit, int) or limit < 1:
        raise ValueError(f"the first argument of collect must be a limit of at least 1, not {limit!r}")
    return Aggregate(
        "collect",
        of,
        lambda inputs, times: sorted(zip(times, inputs, strict=True), key=_time)[:limit],
        lambda one, other: sorted(one + other, key=_time)[:limit],
        lambda state: [each for _, each in state or ()],
        lambda kind: GenericAlias(list, timed_type(kind)),
        value,
        length=limit,
    )


def timed_type(kind: Any) -> Any:
    """Return the type `tuple[int, kind]`, which pairs a timestamp with a value."""
    return GenericAlias(tuple, (int, kind))


def _extreme(kind: str, choose: Any, of: Callable[[V], Any] | None, value: Any) -> Aggregate[V]:
    def merge(*both: Any) -> Any:
        return extreme(choose, both)

    return Aggregate(kind, of, lambda inputs, _: extreme(choose, inputs), merge, _same, _same, value)


def _sum(values: Sequence[Any]) -> Any:
    if type(values[0]) in (int, float):
        with suppress(TypeError):
            if type(found := sum(values)) is not Decimal:
                return found
    return reduce(_add, values, timedelta() if type(values[0]) in (timedelta, Interval) else 0)


def _divisible(amount: Any) -> Any:
    return as_length(amount) if type(amount) in (timedelta, Interval) else float(amount)


def _add(one: Any, other: Any) -> Any:
    if type(one) is not Decimal and type(other) is not Decimal:
        return one + other
    if type(one) is float or type(other) is float:  # A column's type has changed.
        return float(one) + other if type(one) is Decimal else one + float(other)
    return _DECIMALS.add(one, other)


def _same(state: Any) -> Any:
    return state


def _or_zero(state: Any) -> Any:
    return 0 if state is None else state
