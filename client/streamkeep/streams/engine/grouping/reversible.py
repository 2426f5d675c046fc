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
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct

from streamkeep._program.user_functions import UNRUN, unrun_error
from streamkeep.datatypes.intervals import Interval, as_length
from streamkeep.datatypes.python_values import extreme
from streamkeep.serializers import SchemaRegistryError
from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.codecs import Codec, json_codec
from streamkeep.streams.distinct import EXACT, value_hash
from streamkeep.streams.engine.grouping.members import MAX_LISTED, Member, Place, update_members
from streamkeep.streams.engine.grouping.multiset import Tree
from streamkeep.streams.engine.grouping.positions import inverted
from streamkeep.streams.engine.grouping.values import (
    INTERVAL,
    interval_with,
    known_value,
    list_decoder,
    tagged,
)
from streamkeep.streams.engine.reducers import check_aggregates, compared_by
from streamkeep_common.limits import KIB, MIB

_NUMBERS = (int, float, Decimal)
_MICROSECOND = timedelta(microseconds=1)
_ROUNDING = Context(prec=60)
_ZERO = Decimal(0)
_DURATIONS = frozenset({"timedelta", INTERVAL})
_MAX_COLLECTED_BYTES = 2 * MIB
"""What the lists of one group may take together. Its state has them twice, and must fit into a record."""
_MAX_POSITION_BYTES = 8 * KIB


class Tally(Struct, array_like=True, gc=False):
    """What one aggregate of one group knows about its values of one type."""

    count: int = 0
    total: Decimal = _ZERO
    tree: Tree | None = None
    extreme: bytes = b"[]"
    """A JSON array with the least or the greatest value, or with the collected ones, so that a query needs no
    other record. For a total of intervals, it has the sum of their months.
    """


Tallies = Mapping[str, Tally]
"""An aggregate's tallies, by the names of their types."""


class UnreadableValueError(ValueError):
    """Raised for a collected value that another version of the program has stored with another type."""


class Count:
    """Implements `count`, and is the base class of the other aggregates."""

    ready_types: frozenset[type] = frozenset({bool, NoneType})
    """The types that need no `prepare`."""
    compared: Sequence[Callable[[Any], Any] | None] = ()
    """As in `Reducer`."""

    def __init__(self, aggregate: Aggregate[Any]) -> None:
        self.kind = aggregate.kind
        self.of = aggregate.of
        self.definition: tuple[object, ...] = (aggregate.of, aggregate.input_type)
        """The functions, types and settings on which a row's contribution depends."""

    def prepare(self, value: Any) -> Any:
        """Return what a row's contribution stores for the result of `of`, or raise why it cannot."""
        value = value if type(value) is Interval else known_value(value)
        return None if value is None else self._stored(value)

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], _place: Place, /) -> None:
        """Bring a tally up to date, whose `count` already is."""

    def result(self, tallies: Tallies) -> Any:
        return sum(each.count for each in tallies.values())

    def _stored(self, _value: Any, /) -> Any:
        return True


class Total(Count):
    ready_types = frozenset({int, bool, NoneType})

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], place: Place) -> None:
        if place.kind == INTERVAL:
            months = _months(tally) + sum(it for _, it in added) - sum(it for _, it in removed)
            tally.extreme = msgspec.json.encode([months])
            added, removed = [length for length, _ in added], [length for length, _ in removed]
        tally.total = EXACT.subtract(EXACT.add(tally.total, _exact_sum(added)), _exact_sum(removed))

    def result(self, tallies: Tallies) -> Any:
        if not tallies:
            return None
        total = _sum_of(tallies)
        if tallies.keys() & _DURATIONS:
            if tallies.keys() - _DURATIONS:
                raise TypeError(f"{self.kind}() cannot add the group's timedeltas to its numbers")
            return interval_with(int(total) * _MICROSECOND, sum(map(_months, tallies.values())))
        if "float" in tallies:
            return float(total)
        return int(total) if tallies.keys() <= {"int", "bool"} else total

    def _stored(self, value: Any) -> Any:
        if not isinstance(value, (*_NUMBERS, timedelta, Interval)):
            raise TypeError(f"{self.kind}() takes numbers, not a {type(value).__name__}")
        return tagged(value)


class Mean(Total):
    def result(self, tallies: Tallies) -> Any:
        count = sum(each.count for each in tallies.values())
        if tallies.keys() & _DURATIONS:
            return as_length(super().result(tallies)) / count
        return float(_ROUNDING.divide(_sum_of(tallies), count)) if count else None


class Extreme(Count):
    """Implements `least` and `most`."""

    def __init__(self, aggregate: Aggregate[Any]) -> None:
        super().__init__(aggregate)
        self._choose = min if self.kind == "least" else max
        self.compared = compared_by([aggregate])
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
        return tagged(value if type(value) is Interval else known)

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], place: Place) -> None:
        tally.tree = tally.tree or Tree()
        values = place.multiset(tally.tree)
        chosen = self._choose([*values.decode(tally.extreme), *added])
        values.update(added, removed)
        if chosen in removed:
            tally.extreme = msgspec.json.encode(values.first() if self.kind == "least" else values.last())
        else:
            tally.extreme = msgspec.json.encode([chosen])

    def result(self, tallies: Tallies) -> Any:
        stored = ((name, list_decoder(name).decode(tallies[name].extreme)[0]) for name in sorted(tallies))
        extremes = [interval_with(*value) if name == INTERVAL else value for name, value in stored]
        try:
            return extreme(self._choose, extremes) if extremes else None
        except TypeError:
            raise TypeError(
                f"{self.kind}() cannot compare the group's values {extremes!r:.200}; pass their type as "
                "value=, so that only the rows with another type fail"
            ) from None


class Distinct(Count):
    ready_types = frozenset({NoneType})

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], place: Place) -> None:
        tally.tree = tally.tree or Tree()
        values = place.multiset(tally.tree)
        values.update(added, removed)
        values.flush()

    def result(self, tallies: Tallies) -> int:
        return sum(each.tree.distinct for each in tallies.values() if each.tree)

    def _stored(self, value: Any) -> str:
        return value_hash(value).hex()


class Rules(NamedTuple):
    """The version of the program that makes a step's members, and how that step orders values."""

    version: str
    position_of: Callable[[Any], bytes]


class Listing(Count):
    """The base class of `collect` and `top`, which list the values of a group's first `limit` members."""

    by: Callable[[Any], Any] | None = None
    """Returns the value that orders the members before their keys do."""

    def __init__(self, kind: str, of: Callable[[Any], Any] | None, limit: int, codec: Codec) -> None:
        self.kind = kind
        self.of = of
        self.limit = limit
        self.codec = codec
        self.definition = (of, limit)

    def member(self, row: Any, _ranked: Any, _key_position: bytes, _rules: Rules, /) -> Member | None:
        """Return what a row contributes, or None if it is left out. `_ranked` is the result of `by`."""
        raise NotImplementedError

    def _value(self, row: Any) -> Any:
        value = row if self.of is None else self.of(row)
        if isinstance(value, UNRUN):
            raise unrun_error(value)
        return value


class Collect(Listing):
    def __init__(self, aggregate: Aggregate[Any], rows: Codec, max_bytes: int) -> None:
        is_row = aggregate.of is None and aggregate.input_type is None
        codec = rows if is_row else json_codec(aggregate.input_type or Any)
        super().__init__("collect", aggregate.of, aggregate.length, codec)
        self._max_bytes = max_bytes

    def member(self, row: Any, _ranked: Any, key_position: bytes, _rules: Rules) -> Member | None:
        value = self._value(row)
        if known_value(value) is None:
            return None
        if len(data := self.codec.encode_state(value)) > self._max_bytes:
            raise ValueError(
                f"the collected value takes {len(data)} bytes, but a group's full lists fit into a record "
                f"only with up to {self._max_bytes}; collect fewer fields, or lower the limit"
            )
        return key_position, self.limit, data

    def update(self, tally: Tally, added: Sequence[Any], removed: Sequence[Any], place: Place) -> None:
        if (values := update_members(place, added, removed)) is not None:
            tally.extreme = msgspec.json.encode(values)

    def result(self, tallies: Tallies) -> list[Any]:
        stored = [data for each in tallies.values() for data in list_decoder("bytes").decode(each.extreme)]
        try:
            return list(map(self.codec.decode, stored))
        except SchemaRegistryError:
            raise
        except Exception as error:  # A serializer may raise anything.
            raise UnreadableValueError(f"a collected value does not have today's type: {error}") from error


class Top(Listing):
    """What a row contributes to a ranking. Its value begins with the version of the program that made it."""

    def __init__(
        self,
        limit: int,
        by: Callable[[Any], Any],
        of: Callable[[Any], Any] | None,
        codec: Codec,
        *,
        ascending: bool,
    ) -> None:
        super().__init__("top", of, limit, codec)
        self.by = by
        self.compared = [by]
        self._ascending = ascending
        self.definition += (by, ascending)

    def member(self, row: Any, ranked: Any, key_position: bytes, rules: Rules) -> Member | None:
        if (value := self._value(row)) is None:
            return None
        position = rules.position_of(ranked)
        position = (position if self._ascending else inverted(position)) + key_position
        if len(position) > _MAX_POSITION_BYTES:
            raise ValueError(
                f"the row's key and its value of by= take {len(position)} bytes; the limit is "
                f"{_MAX_POSITION_BYTES}"
            )
        return position, self.limit, b"%b %b" % (rules.version.encode(), self.codec.encode_state(value))

    @staticmethod
    def split_version(data: bytes) -> tuple[str, bytes]:
        version, _, value = data.partition(b" ")
        return version.decode(), value


_SCALAR_AGGREGATES = {
    "count": Count,
    "count_distinct": Distinct,
    "total": Total,
    "mean": Mean,
    "least": Extreme,
    "most": Extreme,
}


def reversible(aggregates: Mapping[str, Aggregate[Any]], rows: Codec) -> dict[str, Count]:
    """Return the implementations of the arguments of `agg`. `rows` is the codec of the table's values."""
    check_aggregates(aggregates)
    listed = sum(each.length for each in aggregates.values())
    if listed > MAX_LISTED:
        raise ValueError(
            f"the limits of collect add up to {listed}, but a table's group can list only {MAX_LISTED} values"
        )
    found: dict[str, Count] = {}
    for column, each in aggregates.items():
        if each.kind == "collect":
            found[column] = Collect(each, rows, _MAX_COLLECTED_BYTES // listed)
        elif each.kind in _SCALAR_AGGREGATES:
            found[column] = _SCALAR_AGGREGATES[each.kind](each)
        else:
            raise TypeError(
                f"the aggregate '{column}' is {each.kind}(), which is only for streams and windows; a "
                f"table's groups take {', '.join(_SCALAR_AGGREGATES)}, collect"
            )
    return found


def _months(tally: Tally) -> int:
    return sum(msgspec.json.decode(tally.extreme, type=list[int]))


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
