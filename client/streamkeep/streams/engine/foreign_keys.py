"""The operators of a foreign-key join of two tables, which follow the design of KIP-213.

A left row subscribes to the right row that it refers to, in the task that has that row. That task responds
once at first, and again whenever its row changes:

    left table → ForeignKeys → Requests ⇒ Subscriptions ← right table
                      ↓                        ⇓
                   Results ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐ ⇐          (⇒ is a repartition topic)

Responses for different foreign keys come from different tasks and can overtake each other, so `Results` drops
those for a foreign key that its row no longer has. Those for one foreign key arrive in order.

After a change of the program, recomputed rows take the same paths as corrections. The two sides may run
different versions then, so each response says which version has computed its row.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.structs import replace

from streamkeep._program.user_functions import NEEDS_AWAIT, UNRUN, unrun_error
from streamkeep.streams.codecs import STORED_BYTES, Codec, msgpack_codec
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.corrections import UNKNOWN, Recomputed, Rewrite, earlier_result, pass_on
from streamkeep.streams.engine.joined_rows import (
    OLD_VERSION,
    Change,
    Event,
    JoinedRow,
    Pending,
    Request,
    Response,
    State,
    answered,
    changed,
    is_transition,
)
from streamkeep.streams.engine.joins import Join
from streamkeep.streams.engine.operator import Operator, StatefulOperator, unreadable_key_error
from streamkeep.streams.engine.reach import has_foreign_key_join
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.step import Step
from streamkeep.streams.null_keys import has_null

_LENGTH_BYTES = 4
_decode_row = msgspec.msgpack.Decoder(JoinedRow).decode
_is_subclass: Callable[[Any, Any], bool] = lru_cache(maxsize=256)(issubclass)
"""Each row is checked against abstract classes, for which `isinstance` is slow."""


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
        if _is_subclass(type(result), NEEDS_AWAIT):
            raise unrun_error(result)
        return result

    def stored_result(self, data: bytes) -> Any:
        return self.result(_decode_row(data))


class ForeignKeys(StatefulOperator):
    """Stores the foreign key of each left row, and emits a `Change` for each update."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, STORED_BYTES)
        self._config: ForeignKeyJoin = step.config

    def resume(self) -> None:
        self.placement.check_references(
            self._config.right_key, (key for _, key in self.store.backend.items())
        )

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        raw = self.raw_values(batch, 0) or [None] * len(batch)
        changes: list[Change | None] = []
        for index, (key, value, data) in enumerate(zip(keys, batch.values, raw, strict=True)):
            try:
                changes.append(self._change(key, value, data))
            except Exception as error:
                self.fail(batch, index, error)
                changes.append(None if batch.postpones_failures else self._change(key, None, None))
        batch = batch.with_values(changes)
        if batch.postpones_failures:
            batch = batch.take([index for index, change in enumerate(changes) if change is not None])
        self.emit(batch)

    def try_row(self, key: bytes, value: Any, _side: int) -> None:
        left = self._config.left_value.encode_state(value)
        self.try_result(key, Change(key, self.store.peek(key), self._foreign_key(value), left))

    def has_moved(self, key: bytes, row: bytes | None) -> bool:
        """Return whether `on` now gives a stored row another foreign key, or fails for it."""
        return row is not None and earlier_result(self.foreign_key_of, row) != self.store.peek(key)

    def foreign_key_of(self, row: bytes) -> bytes | None:
        return self._foreign_key(self._config.left_value.decode(row))

    def _change(self, key: bytes, value: Any, raw: bytes | None) -> Change:
        new = left = None
        if value is not None:
            new = self._foreign_key(value)
            left = self._config.left_value.encode_state(value) if raw is None else raw
        old = self.store.peek(key)
        if new != old:
            self.store.put(key, new)
        return Change(key, old, new, left)

    def _foreign_key(self, value: Any) -> bytes | None:
        codec, foreign_key = self._config.right_key, self._config.on(value)
        if foreign_key is None:
            return None
        if _is_subclass(type(foreign_key), UNRUN):
            raise unrun_error(foreign_key)
        try:
            data = codec.encode(foreign_key)
        except TypeError as error:
            raise TypeError(f"on= returned {foreign_key!r}, but the table's keys are {codec.name}") from error
        try:
            codec.decode(data)
        except Exception as error:
            raise unreadable_key_error(data, error) from error
        return None if has_null(codec, data) and not self.step.is_inherited else data


class Requests(Operator):
    """Turns each change of a foreign key into requests to the tasks of the old and the new right row."""

    def receive(self, batch: Columns, _side: int) -> None:
        indexes, foreign_keys, requests = [], [], []
        for index, change in enumerate(batch.values):
            for foreign_key, subscribes in ((change.old, False), (change.new, True)):
                if foreign_key is not None and change.old != change.new:
                    indexes.append(index)
                    foreign_keys.append(foreign_key)
                    requests.append(Request(change.key, subscribes))
        self.emit(batch.take(indexes).with_keys(foreign_keys).with_values(requests))


class Subscriptions(StatefulOperator):
    """Stores the right table's rows and the left rows that refer to each, and emits the responses. The table
    is side 0, and the requests are side 1.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, STORED_BYTES)
        self._subscribers: dict[bytes, dict[bytes, None]] = {}
        self._version = context.environment.right_versions.get(step.topic, "")
        self._follows_join = has_foreign_key_join(step.inputs[0])
        self._outdated: set[bytes] = set()
        """The rows that filling could not compute, and that are therefore still of an earlier version."""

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
                corrects = (batch.correction if side == 0 else value.refreshes) is not None
                responses += [self._response(foreign_key, corrects=corrects)] * len(receivers)
        self.emit(batch.take(indexes).with_keys(keys).with_values(responses))

    def replace_rows(self, rows: Mapping[bytes, bytes | None], outdated: Iterable[bytes]) -> None:
        """Store recomputed rows without a response. The caller must `resend` them."""
        self.placement.check_records(rows)
        for foreign_key, right in rows.items():
            self.store.put(foreign_key, right)
        self._outdated.update(outdated)

    def subscriptions(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the foreign key and the left row's key of each subscription."""
        return ((foreign_key, key) for foreign_key, keys in self._subscribers.items() for key in keys)

    def resend(self, subscriptions: Sequence[tuple[bytes, bytes]], time: int) -> list[Response]:
        responses = [self._response(foreign_key, corrects=True) for foreign_key, _ in subscriptions]
        self.emit(Columns([key for _, key in subscriptions], responses, [time] * len(responses)))
        return responses

    def _response(self, foreign_key: bytes, *, corrects: bool) -> Response:
        right = self.store.get(foreign_key)
        is_old = foreign_key in self._outdated or (self._follows_join and self.awaits_correction(foreign_key))
        version = OLD_VERSION if is_old else self._version
        if corrects:
            return Response(RESERVED, right, version, corrects=foreign_key)
        return Response(foreign_key, right, version)

    def _update(self, foreign_key: bytes, right: bytes | None) -> Sequence[bytes]:
        self._outdated.discard(foreign_key)
        if right is None and self.store.get(foreign_key) is None:
            return ()
        self.store.put(foreign_key, right)
        return list(self._subscribers.get(foreign_key, ()))

    def _subscribe(self, foreign_key: bytes, request: Request) -> Sequence[bytes]:
        if request.refreshes is not None:
            return [request.refreshes]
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

    A row is *mixed* if another version of the program has computed its right value. If it fails, it keeps its
    result, and its new values are *pending* until the next message for it or the task's next start.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(JoinedRow))
        self._config: ForeignKeyJoin = step.config
        self._own_versions = {context.environment.right_versions.get(step.topic, ""), ""}
        requests = (each for each in context.operators.values() if isinstance(each, Requests))
        self._requests = next(each for each in requests if each.step.inputs[0] is step.inputs[0])

    def receive(self, batch: Columns, side: int) -> None:
        keys = [each.key for each in batch.values] if side == 0 else batch.keys
        self.placement.check_records(keys, side)
        update, event = (changed, Event.UPDATE) if side == 0 else (answered, Event.RESPONSE)
        results: dict[int, Any] = {}
        corrected: dict[bytes, int] = {}
        for index, (key, message) in enumerate(zip(keys, batch.values, strict=True)):
            before = self.store.peek(key) or JoinedRow()
            if (row := update(before, message)) is before:
                continue
            if batch.correction is not None or (side == 1 and _is_correction(before, message)):
                row, corrected[key] = _corrected(before, row), batch.times[index]
            elif row.waiting is None:
                try:
                    value = self._result(key, row)
                except Exception as error:
                    if self._may_be_mixed(key, row):
                        self._postpone(key, event, before.holding(row, is_event=True), error)
                        continue
                    self.fail(self._with_left_row(batch.take([index]), side, row), 0, error)
                    row, value = replace(row, failed=True), None
                if value is not None or self._config.has_result(row) or self._config.has_result(before):
                    results[index] = value
            self.store.put(key, None if row.is_empty() else row)  # Without `_put`, for speed.
        batch = batch.take(list(results))
        if side == 1:
            batch = replace(batch, keys=list(map(self.step.key.decode, batch.keys)), origin=None)
        self.emit(batch.with_values(list(results.values())))
        if corrected and self.step not in self.context.unfilled:
            self._settle(corrected)

    def left_row(self, key: bytes) -> bytes | None:
        row: JoinedRow = self.store.peek(key) or JoinedRow()
        return row.newest().left if row.waiting is None else row.waiting

    # --- corrections ---

    def try_row(self, key: bytes, change: Change, _side: int) -> None:
        row = changed(self.store.peek(key) or JoinedRow(), change)
        if row.waiting is None and not self._is_mixed(row):
            self.try_result(key, self._config.result(row))

    def awaits_correction(self, key: bytes) -> bool:
        row: JoinedRow = self.store.peek(key) or JoinedRow()
        is_old = self._is_mixed(row) or row.version == OLD_VERSION
        return is_old or row.awaits_result() or super().awaits_correction(key)

    def expect_versions(self) -> None:
        """Note that the program has changed, so that a right value without a version is of an earlier one."""
        self._own_versions.discard("")

    def review(self, keys: Iterable[bytes], rewrite: Rewrite, time: int) -> list[JoinedRow]:
        """Pass on the results of the rows that are pending or must be rewritten, and return those rows.

        A mixed row first asks for its right value again. If both sides have changed, it then gets one
        correction, instead of a false one in between.
        """
        rows, due, asking = [], {}, {}
        for key in keys:
            row: JoinedRow | None = self.store.peek(key)
            if row is None:
                continue
            is_current = row.foreign_key is None or row.version in self._own_versions
            if is_current and not (rewrite or row.pending):
                continue
            newest = row.newest() if is_current else replace(row.newest(), version=row.version or OLD_VERSION)
            self._put(key, Event.REVIEW, row.holding(newest, rewrite))
            rows.append(row)
            if is_current:
                due[key] = time
            elif row.waiting is None:
                asking[key] = row.foreign_key
        requests = [Request(RESERVED, subscribes=False, refreshes=key) for key in asking]
        self._requests.emit(Columns(list(asking.values()), requests, [time] * len(asking)))
        self._settle(due)
        return rows

    def will_replace(self, row: JoinedRow | None) -> bool:
        """Return whether a row has a result that is about to be replaced or deleted. A row without one may
        never be sent, even if it is pending.
        """
        return row is not None and row.awaits_result() and self._config.has_result(row)

    def send_when_settled(self, key: bytes) -> None:
        """Have a pending row's result reach the later tables even if it turns out to be unchanged."""
        row: JoinedRow = self.store.peek(key)
        self._put(key, Event.REVIEW, row.holding(row.newest(), Rewrite.TABLES))

    def _settle(self, times: Mapping[bytes, int]) -> None:
        """Try to pass on the results of these keys' pending values."""
        rows: dict[bool, list[Recomputed]] = {False: [], True: []}
        for key, time in times.items():
            row: JoinedRow | None = self.store.get(key)
            if row is None or row.pending is None or row.state is State.HELD:
                continue
            if row.pending.is_event:
                self._settle_event(key, row, time)
            elif (recomputed := self._recompute(key, row, row.pending, time)) is not None:
                rows[self._may_be_mixed(key, row.newest())].append(recomputed)
        for is_mixed, part in rows.items():
            for key in pass_on(self, part, is_mixed=is_mixed):
                sent: JoinedRow = self.store.get(key) or JoinedRow()
                pending = Pending(
                    sent.left, sent.right, rewrite=Rewrite.TABLES, is_missed=is_mixed, is_sent=True
                )
                self._put(key, Event.LATER_FAILURE, replace(sent, pending=pending))

    def _settle_event(self, key: bytes, before: JoinedRow, time: int) -> None:
        row = before.newest()
        record = Columns([self.step.key.decode(key)], [row.left], [time])
        try:
            value = self._result(key, row)
        except Exception as error:
            if self._may_be_mixed(key, row):
                self._postpone(key, Event.SETTLE, before, error)
                return
            self.fail(record, 0, error)
            row, value = replace(row, failed=True), None
        self._put(key, Event.SETTLE, row)
        if self._config.has_result(row) or self._config.has_result(before):
            self.emit(record.with_values([value]))

    def _recompute(self, key: bytes, before: JoinedRow, pending: Pending, time: int) -> Recomputed | None:
        row, had_result = before.newest(), self._config.has_result(before)
        is_same = (row.left, row.right) == (before.left, before.right)
        if is_same and not pending.rewrite:
            self._put(key, Event.SETTLE, replace(before, pending=None))
            return None
        try:
            value = self._result(key, row)
        except Exception as error:
            if self._may_be_mixed(key, row):
                self._postpone(key, Event.SETTLE, before, error)
                return None
            if not before.failed:  # Otherwise it has met the error policy already.
                self.fail(Columns([self.step.key.decode(key)], [row.left], [time]), 0, error)
            self._put(key, Event.SETTLE, replace(row, failed=True))
            return Recomputed(key, None, UNKNOWN, time, pending.rewrite) if had_result else None
        has_result = self._config.has_result(row)
        was_seen = had_result or before.failed or before.is_withdrawn
        self._put(key, Event.SETTLE, replace(row, is_withdrawn=was_seen and not has_result))
        if pending.is_missed:
            earlier = UNKNOWN
        elif has_result or had_result:
            earlier = value if is_same and had_result else earlier_result(self._config.result, before)
        else:
            return None
        return Recomputed(key, value, earlier, time, pending.rewrite, is_new=not was_seen)

    def _may_be_mixed(self, key: bytes, row: JoinedRow) -> bool:
        """Return whether a failure may be due to a right or left value of another version."""
        return self._is_mixed(row) or super().awaits_correction(key)

    def _is_mixed(self, row: JoinedRow) -> bool:
        return row.version not in self._own_versions and row.right is not None

    def _result(self, key: bytes, row: JoinedRow) -> Any:
        if self._is_mixed(row):
            # `merge` may pass the right value on unread. A later function must fail before any step gets it.
            self.try_result(key, self._config.result(row))
        return self._config.result(row)

    def _postpone(self, key: bytes, event: Event, row: JoinedRow, error: Exception) -> None:
        self.context.postpone(self.step.label, self.step.key.decode(key), error)
        self._put(key, event, row)

    def _put(self, key: bytes, event: Event, row: JoinedRow) -> None:
        before: State = (self.store.peek(key) or JoinedRow()).state
        assert is_transition(before, event, row.state), f"{event} cannot lead from {before} to {row.state}"
        self.store.put(key, None if row.is_empty() else row)
        if row.pending is not None:
            self.context.retries.add(self.step.topic)

    def _with_left_row(self, record: Columns, side: int, row: JoinedRow) -> Columns:
        """Return the record for the dead letter of a failed result, which is the left row, not a response."""
        if side == 0:
            return record
        return replace(record, keys=[self.step.key.decode(record.keys[0])], values=[row.left], origin=None)


def _corrected(before: JoinedRow, newest: JoinedRow) -> JoinedRow:
    row = before.holding(newest)
    assert is_transition(before.state, Event.CORRECTION, row.state)
    return row


def _is_correction(row: JoinedRow, response: Response) -> bool:
    """The first response is also one if a correction has changed the row's foreign key."""
    return response.corrects is not None or (row.waiting is not None and row.pending is not None)
