"""How `count`, `agg` and `fold` add records to a state. A state of None means that nothing was added."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import GenericAlias
from typing import Any, get_origin

from streamkeep.streams.aggregates import Aggregate
from streamkeep.streams.engine.columns import Columns, picker
from streamkeep.streams.engine.snapshots import snapshot
from streamkeep.streams.errors import ProcessingError
from streamkeep.streams.windows import WindowSpec

Fail = Callable[[Columns, int, Exception], None]

_PLAIN = (int, float, str, bool, list, dict)


class Reducer(ABC):
    """`traits` describe the layout of the state."""

    action: str
    state_type: Any
    result_type: Any
    traits: tuple[str, ...] = ()
    can_merge = True

    @abstractmethod
    def add(self, state: Any, batch: Columns, indexes: Sequence[int], fail: Fail, /) -> Any:
        """The state with these records in it, except those that are reported to `fail`."""

    @abstractmethod
    def merge(self, state: Any, other: Any, /) -> Any:
        """One state from two. `state` may be None and may be changed; `other` is neither."""

    def result(self, state: Any) -> Any:
        return state


@dataclass(frozen=True, slots=True)
class Aggregation:
    """The configuration of an aggregating step."""

    reducer: Reducer
    window: WindowSpec | None = None
    emits_every_update: bool = False
    """A stream is joined to the table, and needs its value as of every record."""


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
        # `int` as a start says no more than "zero": floats may be added to it.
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
        assert self._merge is not None, "the planner merges only what can be merged"
        try:
            return self._merge(self._start() if state is None else state, other)
        except Exception as error:
            raise _merge_failure(error) from error

    def result(self, state: Any) -> Any:
        return snapshot(state)


class AggReducer(Reducer):
    """The state is a tuple of the aggregates' states, sorted by name so that arguments may be reordered."""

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


def _merge_failure(error: Exception) -> ProcessingError:
    return ProcessingError(
        f"two states cannot be merged: {type(error).__name__}: {error}",
        advice="A state stands for many records and is never skipped. Fix the program, or reset the step.",
    )


def _summarize(aggregate: Aggregate[Any], values: Sequence[Any], times: Sequence[int]) -> Any:
    inputs = values if aggregate.of is None else [aggregate.of(value) for value in values]
    known = [index for index, each in enumerate(inputs) if each is not None and each == each]  # noqa: PLR0124 - NaN
    if len(known) < len(inputs):
        pick = picker(known)
        inputs, times = pick(inputs), pick(times)
    return aggregate.summarize(inputs, times) if known else None
