"""The reducers that add records to the state of `count`, `agg` and `fold`. A state of None is empty."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from functools import reduce
from math import inf, isfinite
from types import CoroutineType, GenericAlias
from typing import Any, get_origin

from streamkeep._program.user_functions import UNRUN, check_function, unrun_error
from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.codecs import check_storable, json_codec
from streamkeep.streams.distinct import MAX_DISTINCT
from streamkeep.streams.engine.columns import Columns, picker
from streamkeep.streams.engine.state.snapshots import snapshot
from streamkeep.streams.errors import ProcessingError
from streamkeep.streams.exact import UnstorableValueError
from streamkeep.streams.json_types import widened, without_numpy
from streamkeep.streams.options import Options
from streamkeep.streams.windows import WindowSpec

Fail = Callable[[Columns, int, Exception], None]

_PLAIN = (int, float, str, bool, list, dict)

_REJECTED_INFINITIES = {"least": (-inf,), "most": (inf,), "count_distinct": ()}
"""The infinite input that each of `least` and `most` rejects, because it would become the result.

The opposite infinity is allowed, because any finite value replaces it.
"""

_COMPARING = ("total", "least", "most")
"""The aggregates that add or compare their inputs, and so cannot mix all types."""
_NUMBERS = (int, float)
_ALWAYS_KNOWN = frozenset({int, bool, str})
_SCALARS = _ALWAYS_KNOWN | {float, type(None)}


class MismatchError(TypeError):
    """Raised when two states of an `agg` cannot be merged, as when one has a number and the other text."""


class Reducer(ABC):
    """Adds records to the state of a `count`, `agg` or `fold`.

    `traits` are labels that describe the structure of that state. At startup they are compared with the
    stored labels, to detect an incompatible change to the program.
    """

    action: str
    state_type: Any
    result_type: Any
    traits: tuple[str, ...] = ()
    can_merge = True
    can_mismatch = False
    """Whether `merge` can raise MismatchError."""
    empty_state: Any = None
    """A state whose result is that of no records, if the reducer has one."""
    compared: Sequence[Callable[[Any], Any] | None] = ()
    """As `compared_by` returns."""

    @abstractmethod
    def add(self, state: Any, batch: Columns, indexes: Sequence[int], fail: Fail, /) -> Any:
        """Add the records at `indexes` to the state and return it. Records that fail are passed to `fail`
        instead."""

    @abstractmethod
    def merge(self, state: Any, other: Any, /) -> Any:
        """Merge two aggregate states and return the result. `state` may be None and may be modified. `other`
        is never None and must not be modified.
        """

    def result(self, state: Any) -> Any:
        return state

    def is_regular(self, _state: Any, /) -> bool:
        """Return whether a state has the expected types, so that it merges with every other regular state."""
        return True

    def copy(self, state: Any) -> Any:
        """Return a copy of the state that later calls to `add` on the original do not affect."""
        return state

    def reporting_deletes(self, _on_delete: Callable[[], None], /) -> Reducer:
        """Return an equivalent reducer that calls the given function whenever a record deletes the state,
        which happens when a fold's `add` function returns None.
        """
        return self


@dataclass(frozen=True, slots=True)
class Aggregation:
    """The configuration of an aggregating step."""

    reducer: Reducer
    window: WindowSpec | None = None
    emits_every_update: bool = False
    """Whether to emit an update for every record instead of once per batch.

    A stream that is joined with the resulting table needs every update.
    """
    expire_after_ms: int | None = None


class CountReducer(Reducer):
    action = "count"
    state_type = result_type = int
    empty_state = 0

    def add(self, state: int | None, _batch: Columns, indexes: Sequence[int], _fail: Fail) -> int:
        return (state or 0) + len(indexes)

    def merge(self, state: int | None, other: int) -> int:
        return (state or 0) + other


class FoldReducer(Reducer):
    action = "fold"

    def __init__(
        self,
        start: Callable[[], Any],
        add: Callable[[Any, Any], Any],
        merge: Callable[[Any, Any], Any] | None,
        state_type: Any,
    ) -> None:
        check_function(start, "start")
        check_function(add, "add")
        if merge is not None:
            check_function(merge, "merge=")
        self._start, self._add, self._merge = start, add, merge
        self.can_merge = merge is not None
        # `start=int` only means "start at zero". It does not fix the type, since floats may be added.
        names_type = isinstance(get_origin(start) or start, type) and start not in _PLAIN
        self.state_type = self.result_type = state_type or (start if names_type else Any)

    def add(self, state: Any, batch: Columns, indexes: Sequence[int], fail: Fail) -> Any:
        for index in indexes:
            try:
                added = self._add(self._started() if state is None else state, widened(batch.values[index]))
                if type(added) is CoroutineType:
                    raise unrun_error(added)
                state = added
            except Exception as error:
                fail(batch, index, error)
        return state

    def _started(self) -> Any:
        if isinstance(state := self._start(), UNRUN):
            raise unrun_error(state)
        return state

    def merge(self, state: Any, other: Any) -> Any:
        assert self._merge is not None, "the planner must not merge states of a fold without merge="
        try:
            return self._merge(self._started() if state is None else state, other)
        except Exception as error:
            raise ProcessingError(
                f"two partial aggregates of one key cannot be merged: {type(error).__name__}: {error}",
                advice="This error cannot be skipped, because a partial aggregate covers many records. Fix "
                "the program, or reset the step.",
            ) from error

    def result(self, state: Any) -> Any:
        return snapshot(state)

    def copy(self, state: Any) -> Any:
        return snapshot(state)

    def reporting_deletes(self, on_delete: Callable[[], None]) -> Reducer:
        def add(state: Any, value: Any) -> Any:
            if (state := self._add(state, value)) is None:
                on_delete()
            return state

        return FoldReducer(self._start, add, self._merge, self.state_type)


class AggReducer(Reducer):
    """Implements `agg`. Its state is a tuple of the aggregates' states, sorted by name so that the arguments
    can be reordered without invalidating stored state."""

    action = "agg"
    result_type = dict[str, Any]

    def __init__(self, aggregates: Mapping[str, Aggregate[Any]], value_type: Any) -> None:
        check_aggregates(aggregates)
        limits = {name: each.limit for name, each in aggregates.items() if each.limit}
        if sum(limits.values()) > MAX_DISTINCT:
            raise ValueError(
                f"the limits of {', '.join(limits)} add up to more than the {MAX_DISTINCT} values that "
                "a key's state can hold; pass a lower limit= to count_distinct"
            )
        self.empty_state = (None,) * len(aggregates)
        names = self.names = tuple(sorted(aggregates))
        self.kinds = {name: aggregates[name].kind for name in names}
        self.earlier_names: Sequence[tuple[str, ...]] = ()
        """The aggregates that stored states may have instead. It is set when the application is deployed."""
        self.is_inherited = False
        self._aggregates = [aggregates[name] for name in names]
        self._results = [(name, each.result, names.index(name)) for name, each in aggregates.items()]
        inputs = [each.input_type or (Any if each.of else value_type) for each in self._aggregates]
        self._expected = [
            (position, _expected_classes(kind))
            for position, (each, kind) in enumerate(zip(self._aggregates, inputs, strict=True))
            if each.kind in _COMPARING
        ]
        self.can_mismatch = bool(self._expected)
        self.compared = compared_by(self._aggregates)
        types = (each.state_type(kind) for each, kind in zip(self._aggregates, inputs, strict=True))
        self.state_type = GenericAlias(tuple, tuple(each if each is Any else each | None for each in types))
        self.traits = (aggregates_trait(self.kinds),)

    def add(self, state: Any, batch: Columns, indexes: Sequence[int], fail: Fail) -> Any:
        pick = picker(indexes)
        values, times = pick(batch.values), pick(batch.times)
        try:
            return self.merge(state, tuple([_summarize(each, values, times) for each in self._aggregates]))
        except Exception as error:
            if len(indexes) == 1:
                fail(batch, indexes[0], error)
                return state
        for index in indexes:  # States are immutable, so the failed attempt has left no trace.
            state = self.add(state, batch, [index], fail)
        return state

    def merge(self, state: Any, other: Any) -> Any:
        if state is None:
            return other
        try:
            return tuple(
                right if left is None else left if right is None else each.merge(left, right)
                for each, left, right in zip(self._aggregates, state, other, strict=True)
            )
        except Exception as error:
            raise MismatchError(f"the value does not fit the key's earlier values: {error}") from error

    def is_regular(self, state: Any) -> bool:
        return state is None or all(
            state[position] is None or isinstance(state[position], kinds)
            for position, kinds in self._expected
        )

    def result(self, state: Any) -> dict[str, Any]:
        row = {name: result(state[position]) for name, result, position in self._results}
        return with_zero_totals(row, self.kinds) if self.is_inherited else row


def compared_by(aggregates: Sequence[Aggregate[Any]]) -> list[Callable[[Any], Any] | None]:
    """Return the `of` of each aggregate that orders its values, and does not say that they are text."""
    ordering = (each for each in aggregates if each.kind in ("least", "most"))
    return [each.of for each in ordering if each.input_type not in (str, str | None)]


def with_zero_totals(row: dict[str, Any], kinds: Mapping[str, str]) -> dict[str, Any]:
    """Give a total of no values the 0 that the results of an inherited step have always had."""
    return row | {name: 0 for name, kind in kinds.items() if kind == "total" and row[name] is None}


class CheckedReducer(Reducer):
    """Wraps a reducer to report and skip any record that makes the aggregate's state impossible to serialize.
    Otherwise the problem would surface only at the commit, too late to identify or undo the record.
    """

    def __init__(self, reducer: Reducer) -> None:
        self._reducer = reducer
        self.can_mismatch = reducer.can_mismatch
        self._encode_state = json_codec(reducer.state_type).encode_state

    def add(self, state: Any, batch: Columns, indexes: Sequence[int], fail: Fail) -> Any:
        before = self._reducer.copy(state)
        failures: list[tuple[Columns, int, Exception]] = []
        state = self._reducer.add(state, batch, indexes, lambda *failure: failures.append(failure))
        try:
            check_storable(state, self._encode_state)
        except UnstorableValueError as error:
            if len(indexes) == 1:
                fail(batch, indexes[0], error)
                return before
            return reduce(lambda state, index: self.add(state, batch, [index], fail), indexes, before)
        for failure in failures:
            fail(*failure)
        return state

    def merge(self, state: Any, other: Any) -> Any:
        return self._reducer.merge(state, other)

    def result(self, state: Any) -> Any:
        return self._reducer.result(state)


def check_aggregates(aggregates: Mapping[str, Aggregate[Any]]) -> None:
    """Raise TypeError unless these are valid arguments of `agg`."""
    if not aggregates or not all(isinstance(each, Aggregate) for each in aggregates.values()):
        raise TypeError("agg takes one or more aggregates by name, such as agg(flights=count())")
    for name, each in aggregates.items():
        if each.of is not None:
            check_function(each.of, f"the aggregate '{name}'")


def aggregates_trait(kinds: Mapping[str, str]) -> str:
    return "aggregates " + ", ".join(f"{name}={kind}" for name, kind in kinds.items())


def with_error_policy(reducer: Reducer, options: Options) -> Reducer:
    """Return the reducer, wrapped in a `CheckedReducer` if the error policy skips bad records. The wrapper
    finds the record that makes a state unserializable. With errors="stop" that cost is unnecessary, because
    the commit fails anyway.
    """
    return (
        reducer if options.errors == "stop" or isinstance(reducer, CountReducer) else CheckedReducer(reducer)
    )


def _expected_classes(kind: Any) -> tuple[type, ...]:
    """Return the classes that the inputs of an aggregate should have, given their declared type."""
    return (kind,) if kind in (str, bytes, Decimal, timedelta) else _NUMBERS


def _summarize(aggregate: Aggregate[Any], values: Sequence[Any], times: Sequence[int]) -> Any:
    inputs = values if aggregate.of is None else [aggregate.of(value) for value in values]
    kinds = set(map(type, inputs))
    if kinds <= _ALWAYS_KNOWN:
        return aggregate.summarize(inputs, times)
    if not kinds <= _SCALARS:
        inputs = list(map(_usable_input, inputs))
    known = [index for index, each in enumerate(inputs) if each is not None and each == each]  # noqa: PLR0124 - NaN
    if len(known) < len(inputs):
        pick = picker(known)
        inputs, times = pick(inputs), pick(times)
    summary = aggregate.summarize(inputs, times) if known else None
    if type(summary) is not int and not (type(summary) is float and isfinite(summary)):
        _check_finite(aggregate.kind, inputs)
    return summary


def _usable_input(value: Any) -> Any:
    if isinstance(value, UNRUN):
        raise unrun_error(value)
    return without_numpy(value)  # A sum of NumPy's integers would wrap around.


def _check_finite(kind: str, inputs: Sequence[Any]) -> None:
    if float in map(type, inputs):
        for infinity in _REJECTED_INFINITIES.get(kind, (inf, -inf)):
            if infinity in inputs:
                raise ValueError(f"{kind}() cannot take {infinity}: JSON has no infinity for its result")
