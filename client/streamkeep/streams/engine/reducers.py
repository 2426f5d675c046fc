"""The reducers that add records to the state of `count`, `agg` and `fold`. A state of None is empty."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import reduce
from math import inf, isfinite
from types import GenericAlias
from typing import Any, get_origin

from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.codecs import check_storable, json_codec
from streamkeep.streams.engine.columns import Columns, picker
from streamkeep.streams.engine.state.snapshots import snapshot
from streamkeep.streams.errors import ProcessingError
from streamkeep.streams.exact import UnstorableValueError
from streamkeep.streams.options import Options
from streamkeep.streams.windows import WindowSpec

Fail = Callable[[Columns, int, Exception], None]

_PLAIN = (int, float, str, bool, list, dict)

_REJECTED_INFINITIES = {"least": (-inf,), "most": (inf,)}
"""The infinite input that each of `least` and `most` rejects, because it would become the result.

The opposite infinity is allowed, because any finite value replaces it.
"""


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
        self._start, self._add, self._merge = start, add, merge
        self.can_merge = merge is not None
        # `start=int` only means "start at zero". It does not fix the type, since floats may be added.
        names_type = isinstance(get_origin(start) or start, type) and start not in _PLAIN
        self.state_type = self.result_type = state_type or (start if names_type else Any)

    def add(self, state: Any, batch: Columns, indexes: Sequence[int], fail: Fail) -> Any:
        for index in indexes:
            try:
                state = self._add(self._start() if state is None else state, batch.values[index])
            except Exception as error:
                fail(batch, index, error)
        return state

    def merge(self, state: Any, other: Any) -> Any:
        assert self._merge is not None, "the planner must not merge states of a fold without merge="
        try:
            return self._merge(self._start() if state is None else state, other)
        except Exception as error:
            raise _merge_failure(error) from error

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
        if not aggregates or not all(isinstance(each, Aggregate) for each in aggregates.values()):
            raise TypeError("agg takes one or more aggregates by name, such as agg(flights=count())")
        names = sorted(aggregates)
        self._aggregates = [aggregates[name] for name in names]
        self._results = [(name, each.result, names.index(name)) for name, each in aggregates.items()]
        types = (
            each.state_type(each.input_type or (Any if each.of else value_type)) for each in self._aggregates
        )
        self.state_type = GenericAlias(tuple, tuple(each if each is Any else each | None for each in types))
        self.traits = ("aggregates " + ", ".join(f"{name}={aggregates[name].kind}" for name in names),)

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
        except TypeError as error:
            raise _merge_failure(error) from error

    def result(self, state: Any) -> dict[str, Any]:
        return {name: result(state[position]) for name, result, position in self._results}


class CheckedReducer(Reducer):
    """Wraps a reducer to report and skip any record that makes the aggregate's state impossible to serialize.
    Otherwise the problem would surface only at the commit, too late to identify or undo the record.
    """

    def __init__(self, reducer: Reducer) -> None:
        self._reducer = reducer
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


def with_error_policy(reducer: Reducer, options: Options) -> Reducer:
    """Return the reducer, wrapped in a `CheckedReducer` if the error policy skips bad records. The wrapper
    finds the record that makes a state unserializable. With errors="stop" that cost is unnecessary, because
    the commit fails anyway.
    """
    return (
        reducer if options.errors == "stop" or isinstance(reducer, CountReducer) else CheckedReducer(reducer)
    )


def _merge_failure(error: Exception) -> ProcessingError:
    return ProcessingError(
        f"two partial aggregates of one key cannot be merged: {type(error).__name__}: {error}",
        advice="This error cannot be skipped, because a partial aggregate covers many records. Fix the "
        "program, or reset the step.",
    )


def _summarize(aggregate: Aggregate[Any], values: Sequence[Any], times: Sequence[int]) -> Any:
    inputs = values if aggregate.of is None else [aggregate.of(value) for value in values]
    known = [index for index, each in enumerate(inputs) if each is not None and each == each]  # noqa: PLR0124 - NaN
    if len(known) < len(inputs):
        pick = picker(known)
        inputs, times = pick(inputs), pick(times)
    summary = aggregate.summarize(inputs, times) if known else None
    if type(summary) is not int and not (type(summary) is float and isfinite(summary)):
        _check_finite(aggregate.kind, inputs)
    return summary


def _check_finite(kind: str, inputs: Sequence[Any]) -> None:
    if float in map(type, inputs):
        for infinity in _REJECTED_INFINITIES.get(kind, (inf, -inf)):
            if infinity in inputs:
                raise ValueError(f"{kind}() cannot take {infinity}: JSON has no infinity for its result")
