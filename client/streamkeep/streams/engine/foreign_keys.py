"""The operators of a foreign-key join of two tables, which follow the design of KIP-213.

A left row subscribes to the right row that it refers to, in the task that has that row. That task responds
once at first, and again whenever its row changes:

    left table → ForeignKeys → Requests ⇒ Subscriptions ← right table
                      ↓                        ⇓
                   Results ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐          (⇒ is a repartition topic)

Responses for different foreign keys come from different tasks and can overtake each other, so `Results` drops
those for a foreign key that its row no longer has. Those for one foreign key arrive in order.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from streamkeep._program.user_functions import NEEDS_AWAIT, UNRUN, unrun_error
from streamkeep.streams.codecs import Codec, codec_of, msgpack_codec
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.joins import Join
from streamkeep.streams.engine.operator import Operator, StatefulOperator, unreadable_keys
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.step import Step

_LENGTH_BYTES = 4


class Change(NamedTuple):
    """An update of a left row: its key, its previous and its new foreign key, and its new value."""

    key: bytes
    old: bytes | None
    new: bytes | None
    left: bytes | None


class Request(Struct, array_like=True):
    """Begins or ends the subscription of the left row `key`. The record's key is the foreign key."""

    key: bytes
    subscribes: bool


class Response(Struct, array_like=True):
    """The right row of a foreign key, or None if there is none. The record's key is the left row's."""

    foreign_key: bytes
    right: bytes | None


class JoinedRow(Struct, array_like=True, frozen=True):
    """The state of a left row. `left` and `right` are the values that its current result comes from."""

    foreign_key: bytes | None = None
    left: bytes | None = None
    right: bytes | None = None
    waiting: bytes | None = None
    """The row's newest value, if its foreign key has changed and the first response has yet to arrive."""
    failed: bool = False
    """Whether `merge` has failed for `left` and `right`, so that the row has no result."""


_decode_row = msgspec.msgpack.Decoder(JoinedRow).decode


@dataclass(frozen=True, slots=True)
class ForeignKeyJoin:
    """The configuration that the steps of one foreign-key join share."""

    join: Join
    on: Callable[[Any], Any]
    left_value: Codec
    right_key: Codec
    right_value: Codec

    def has_result(self, row: JoinedRow) -> bool:
        return not row.failed and self.join.has_result(row.left, row.right)

    def result(self, row: JoinedRow) -> Any:
        if row.left is None or not self.has_result(row):
            return None
        right = None if row.right is None else self.right_value.decode(row.right)
        result = self.join.merge(self.left_value.decode(row.left), right)
        if isinstance(result, NEEDS_AWAIT):
            raise unrun_error(result)
        return result

    def stored_result(self, data: bytes) -> Any:
        return self.result(_decode_row(data))


class ForeignKeys(StatefulOperator):
    """Stores the foreign key of each left row, and emits a `Change` for each update."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, codec_of(bytes))
        self._config: ForeignKeyJoin = step.config

    def resume(self) -> None:
        self.placement.check_references(
            self._config.right_key, (key for _, key in self.store.backend.items())
        )

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        raw = self.raw_values(batch, 0) or [None] * len(batch)
        changes = []
        for index, (key, value, data) in enumerate(zip(keys, batch.values, raw, strict=True)):
            try:
                changes.append(self._change(key, value, data))
            except Exception as error:
                self.fail(batch, index, error)
                changes.append(self._change(key, None, None))
        self.emit(batch.with_values(changes))

    def foreign_key_of(self, row: bytes) -> bytes | None:
        return self._foreign_key(self._config.left_value.decode(row))

    def _change(self, key: bytes, value: Any, raw: bytes | None) -> Change:
        new = left = None
        if value is not None:
            new = self._foreign_key(value)
            left = self._config.left_value.encode_state(value) if raw is None else raw
        old = self.store.get(key)
        if new != old:
            self.store.put(key, new)
        return Change(key, old, new, left)

    def _foreign_key(self, value: Any) -> bytes | None:
        codec, foreign_key = self._config.right_key, self._config.on(value)
        if foreign_key is None:
            return None
        if isinstance(foreign_key, UNRUN):
            raise unrun_error(foreign_key)
        try:
            data = codec.encode(foreign_key)
        except TypeError as error:
            raise TypeError(f"on= returned {foreign_key!r}, but the table's keys are {codec.name}") from error
        for wrong_type in unreadable_keys(codec, [data]).values():
            raise wrong_type
        return data


class Requests(Operator):
    """Turns each change of a foreign key into requests to the tasks of the old and the new right row."""

    def receive(self, batch: Columns, _side: int) -> None:
        indexes, foreign_keys, requests = [], [], []
        for index, (key, old, new, _) in enumerate(batch.values):
            for foreign_key, subscribes in ((old, False), (new, True)):
                if foreign_key is not None and old != new:
                    indexes.append(index)
                    foreign_keys.append(foreign_key)
                    requests.append(Request(key, subscribes))
        self.emit(batch.take(indexes).with_keys(foreign_keys).with_values(requests))


class Subscriptions(StatefulOperator):
    """Stores the right table's rows and the left rows that refer to each, and emits the responses. The table
    is side 0, and the requests are side 1.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, codec_of(bytes))
        self._subscribers: dict[bytes, dict[bytes, None]] = {}

    def resume(self) -> None:
        for stored in self.store.backend:
            if stored.startswith(RESERVED):
                start = len(RESERVED) + _LENGTH_BYTES
                end = start + int.from_bytes(stored[len(RESERVED) : start])
                self._subscribers.setdefault(stored[start:end], {})[stored[end:]] = None

    def receive(self, batch: Columns, side: int) -> None:
        batch, foreign_keys = self.encode_records(batch) if side == 0 else (batch, list(batch.keys))
        handle = self._update if side == 0 else self._subscribe
        indexes: list[int] = []
        keys: list[bytes] = []
        responses: list[Response] = []
        for index, (foreign_key, value) in enumerate(zip(foreign_keys, batch.values, strict=True)):
            if receivers := handle(foreign_key, value):
                keys += receivers
                indexes += [index] * len(receivers)
                responses += [Response(foreign_key, self.store.get(foreign_key))] * len(receivers)
        self.emit(batch.take(indexes).with_keys(keys).with_values(responses))

    def _update(self, foreign_key: bytes, right: bytes | None) -> Sequence[bytes]:
        if right is None and self.store.get(foreign_key) is None:
            return ()
        self.store.put(foreign_key, right)
        return list(self._subscribers.get(foreign_key, ()))

    def _subscribe(self, foreign_key: bytes, request: Request) -> Sequence[bytes]:
        stored = RESERVED + len(foreign_key).to_bytes(_LENGTH_BYTES) + foreign_key + request.key
        self.store.put(stored, b"" if request.subscribes else None)
        subscribers = self._subscribers.setdefault(foreign_key, {})
        if request.subscribes:
            subscribers[request.key] = None
            return [request.key]
        subscribers.pop(request.key, None)
        if not subscribers:
            del self._subscribers[foreign_key]
        return ()


class Results(StatefulOperator):
    """Joins each left row with the newest response for its foreign key. The changes are side 0, and the
    responses are side 1.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(JoinedRow))
        self._config: ForeignKeyJoin = step.config

    def receive(self, batch: Columns, side: int) -> None:
        keys = [each.key for each in batch.values] if side == 0 else batch.keys
        self.placement.check_records(keys, side)
        update = _changed if side == 0 else _answered
        indexes: list[int] = []
        values = []
        for index, (key, message) in enumerate(zip(keys, batch.values, strict=True)):
            before = self.store.get(key) or JoinedRow()
            if (row := update(before, message)) is before:
                continue
            if row.waiting is None:
                try:
                    value = self._config.result(row)
                except Exception as error:
                    self.fail(self._with_left_row(batch.take([index]), side, row), 0, error)
                    row, value = replace(row, failed=True), None
                if self._config.has_result(row) or self._config.has_result(before):
                    indexes.append(index)
                    values.append(value)
            self.store.put(key, None if row.left is None and row.waiting is None else row)
        batch = batch.take(indexes)
        if side == 1:
            batch = replace(batch, keys=list(map(self.step.key.decode, batch.keys)), origin=None)
        self.emit(batch.with_values(values))

    def left_row(self, key: bytes) -> bytes | None:
        row: JoinedRow = self.store.peek(key) or JoinedRow()
        return row.left if row.waiting is None else row.waiting

    def _with_left_row(self, record: Columns, side: int, row: JoinedRow) -> Columns:
        """Return the record for the dead letter of a failed result, which is the left row, not a response."""
        if side == 0:
            return record
        return replace(record, keys=[self.step.key.decode(record.keys[0])], values=[row.left], origin=None)


def _changed(row: JoinedRow, change: Change) -> JoinedRow:
    if change.new is None:
        return JoinedRow(None, change.left)
    if change.new != row.foreign_key or row.waiting is not None:
        return JoinedRow(change.new, row.left, row.right, waiting=change.left, failed=row.failed)
    return JoinedRow(change.new, change.left, row.right)


def _answered(row: JoinedRow, response: Response) -> JoinedRow:
    if response.foreign_key != row.foreign_key:
        return row
    return JoinedRow(row.foreign_key, row.left if row.waiting is None else row.waiting, response.right)
