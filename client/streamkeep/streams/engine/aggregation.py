"""The operator that implements `count`, `agg` and `fold` without windows. Its `step.config` is an
`Aggregation`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from streamkeep.streams.codecs import Codec
from streamkeep.streams.engine.added_aggregates import reducer_codec
from streamkeep.streams.engine.columns import Columns, columns_of, group_indexes, picker
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.messages import Partial
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.reducers import MismatchError, Reducer, with_error_policy
from streamkeep.streams.engine.state.expiry import Expiry
from streamkeep.streams.engine.state.store import split_timed_key, timed_key
from streamkeep.streams.engine.step import Step

_TIMESTAMPED = b"\x01"
"""The marker byte that starts a stored aggregate if it includes the time of its key's latest record.

Steps with `expire_after` store their state in that form.
"""


class TimestampedState(NamedTuple):
    """An aggregate's state, together with the event time of its key's latest record (`active`)."""

    active: int
    state: Any


def aggregate_codec(reducer: Reducer) -> Codec:
    """Return a codec for an aggregate's state, stored either alone or with the time of its last update
    (`TimestampedState`). Decoding accepts both forms and returns just the state, so that `expire_after` can
    be added to or removed from an existing step.
    """
    plain = reducer_codec(reducer, reducer.state_type)

    def encode_state(value: Any) -> bytes:
        if type(value) is TimestampedState:
            return _TIMESTAMPED + timed_key(value.active, plain.encode_state(value.state))
        return plain.encode_state(value)

    return replace(plain, encode_state=encode_state, decode=lambda data: plain.decode(_split(data)[1]))


def _split(data: bytes) -> tuple[int | None, bytes]:
    return split_timed_key(data[1:]) if data.startswith(_TIMESTAMPED) else (None, data)


class AggregateTable(StatefulOperator):
    """Maintains one aggregate for each key. Emits one update for each key that a batch has changed, and a
    deletion for each key that expires."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, aggregate_codec(step.config.reducer))
        self._reducer = with_error_policy(step.config.reducer, context.environment.options)
        self._expires = step.config.expire_after_ms is not None
        self._expiry = Expiry(step.config.expire_after_ms)

    def resume(self) -> None:
        if self._expires:
            for key, data in self.store.backend.items():
                self._expiry.restore(key, _split(data)[0])

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        start = 0
        if self._expires:
            # Split the batch wherever a key may expire, so that results do not depend on batch boundaries.
            for index, watermark in enumerate(self.watermarks(batch)):
                if self._expiry.may_be_due(watermark):
                    self._add(batch.take(range(start, index)), keys[start:index])
                    self.on_time(watermark)
                    start = index
                self._expiry.touch(keys[index], max(watermark, batch.times[index]))
        self._add(batch.take(range(start, len(batch))) if start else batch, keys[start:])

    def receive_partials(self, partials: Iterable[Partial]) -> None:
        merge, decode = self._reducer.merge, self.step.key.decode
        updates = []
        for _, key, records, newest, partial in self.canonical_partials(partials):
            try:
                state = merge(self._state(key), partial)
            except MismatchError as error:
                self.fail_partial(key, self._reducer.result(partial), newest, records, error)
                continue
            self._expiry.touch(key, newest)
            updates.append((decode(key), self._update(key, state), newest))
        self.emit(columns_of(updates))

    def on_time(self, time: int) -> None:
        for key in self._expiry.start_undated(time):
            self._update(key, self._state(key))
        deletions = []
        for deadline, key in self._expiry.pop_due(time):
            self.store.put(key, None)
            deletions.append((self.step.key.decode(key), None, deadline))
        self.emit(columns_of(deletions))

    def holds_results(self) -> bool:
        return bool(self._expiry)

    def _add(self, batch: Columns, keys: Sequence[bytes]) -> None:
        every_update = self.step.config.emits_every_update
        singly = ((key, [index]) for index, key in enumerate(keys))
        watermarks = self.watermarks(batch)
        updates = []
        for key, indexes in singly if every_update else group_indexes(keys).items():
            before = self._state(key)
            state = self._reducer.add(before, batch, indexes, self.fail)
            if state is not None or before is not None:
                value, last = self._update(key, state), indexes[-1]
                updates.append((batch.keys[last], value, max(picker(indexes)(batch.times)), watermarks[last]))
        if self._expires:
            for key in set(keys):
                if self._state(key) is None:
                    self._expiry.forget(key)
        self.emit(columns_of(updates))

    def _state(self, key: bytes) -> Any:
        stored = self.store.get(key)
        return stored.state if type(stored) is TimestampedState else stored

    def _update(self, key: bytes, state: Any) -> Any:
        active = self._expiry.active(key)
        self.store.put(key, state if state is None or active is None else TimestampedState(active, state))
        return None if state is None else self._reducer.result(state)
