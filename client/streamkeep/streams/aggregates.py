"""The aggregate functions that `Stream.agg` and `Windows.agg` take. All of them ignore None and NaN, as SQL
and pandas do.

JSON has no infinity, so an infinite value that would become part of a result counts as a processing error.
The application's `errors` option decides what happens to the record that has it.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from types import GenericAlias
from typing import Any, Generic, TypeVar

V = TypeVar("V")
V_contra = TypeVar("V_contra", contravariant=True)

_time = operator.itemgetter(0)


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


def count(of: Callable[[V], object] | None = None) -> Aggregate[V]:
    """Count the records, or only those for which `of` returns a value other than None or NaN."""
    of = of or (lambda _: True)
    return Aggregate("count", of, lambda inputs, _: len(inputs), operator.add, _or_zero, lambda _: int)


def total(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Sum the values that the function `of` extracts from the records. The sum of no values is 0.

    Pass the values' type as `value` if it is not a plain JSON type, for example Decimal.
    """
    return Aggregate("total", of, lambda inputs, _: sum(inputs), operator.add, _or_zero, _same, value)


def mean(of: Callable[[V], float | None] | None = None) -> Aggregate[V]:
    """Compute the arithmetic mean of the values, or None if no record has a value."""
    return Aggregate(
        "mean",
        of,
        lambda inputs, _: (float(sum(inputs)), len(inputs)),
        lambda one, other: (one[0] + other[0], one[1] + other[1]),
        lambda state: state and state[0] / state[1],
        lambda _: tuple[float, int],
    )


def least(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Find the minimum value. Pass the values' type as `value` if it is not a plain JSON type."""
    return Aggregate("least", of, lambda inputs, _: min(inputs), min, _same, _same, value)


def most(of: Callable[[V], Any] | None = None, *, value: Any = None) -> Aggregate[V]:
    """Find the maximum of the values that the function `of` extracts from the records.

    Pass the values' type as `value` if it is not a plain JSON type.
    """
    return Aggregate("most", of, lambda inputs, _: max(inputs), max, _same, _same, value)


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
    """Collect a list of the earliest `limit` values, in the order of their timestamps.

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
    )


def timed_type(kind: Any) -> Any:
    """Return the type `tuple[int, kind]`, which pairs a timestamp with a value."""
    return GenericAlias(tuple, (int, kind))


def _same(state: Any) -> Any:
    return state


def _or_zero(state: Any) -> Any:
    return 0 if state is None else state
