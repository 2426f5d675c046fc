"""The operators whose output is a table: a stream of updates by key, in which None deletes the key."""

from __future__ import annotations

from collections.abc import Sequence
from enum import IntFlag
from typing import Any

from msgspec.structs import replace

from streamkeep.streams.codecs import STORED_BYTES, msgpack_codec, skipping_none
from streamkeep.streams.engine.columns import Columns, Correction, picker
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.corrections import UNKNOWN, Recomputed, Rewrite, earlier_result, pass_on
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.reach import has_foreign_key_join
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.step import Step

_MARK = RESERVED + RESERVED
"""The prefix under which a join stores a key's `_Mark`. After a single RESERVED comes the key of a time."""


class _Mark(IntFlag):
    """What corrections have left to remember about a result. The values are stored."""

    NONE = 0
    PENDING = 1
    """It has failed, here or in a later step, and must be sent again."""
    UNCOUNTED = 2
    """The pending result is that of a new row or of an update."""
    WITHDRAWN = 4
    """A correction has deleted it."""


class SourceTable(StatefulOperator):
    """Keeps the latest value of each key of a topic."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, STORED_BYTES)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        values = self.raw_values(batch, 0)
        assert values is not None, "a table reads its topic directly"
        self.store.put_all(keys, values)
        self.emit(batch)


class TableJoin(StatefulOperator):
    """Joins two tables, storing the left and right value of each key. `step.config` is a `Join`."""

    is_looked_up = False
    """Whether a stream-table join looks up rows in this join's result.

    Such lookups go by time, so a result's timestamp must then not be earlier than that of either input row.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(list[bytes | None]))
        self._decode_left, self._decode_right = (skipping_none(each.value.decode) for each in step.inputs)
        self._follows_join = has_foreign_key_join(step)

    def receive(self, batch: Columns, side: int) -> None:
        batch, keys = self.encode_records(batch, side)
        if batch.correction is not None:
            self.correct(self._as_pairs(batch, keys, side), Rewrite.NOBODY)
            return
        has_pending = self.step.topic in self.context.retries
        changed, pairs, times = [], [], list(batch.row_times())
        for index, key in enumerate(keys):
            before = self.store.get(key) or [None, None]
            pair = before.copy()
            pair[side] = None if side and self.matches_nothing(key) else batch.values[index]
            self.store.put(key, None if pair == [None, None] else pair)
            if has_pending or pair[side] is None:
                self.store.put(_MARK + key, None)
            if self.is_looked_up:
                times[index] = self._result_time(key, times[index], is_row=pair[side] is not None)
            if self.step.config.has_result(*pair) or self.step.config.has_result(*before):
                changed.append(index)
                pairs.append(pair)
        if self.is_looked_up:
            batch = replace(batch, times=times, watermarks=batch.watermarks or batch.times)
        batch = batch.with_keys(list(map(self.step.key.decode, keys))).take(changed)
        if self._follows_join:
            batch = self._without_postponed(batch.with_values(pairs), picker(changed)(keys))
            pairs = list(batch.values)
        self.emit(self.call_for_rows(self.result, batch, pairs))

    def row(self, side: int, key: bytes) -> bytes | None:
        pair: list[bytes | None] = self.store.peek(key) or [None, None]
        return pair[side]

    def replace_pairs(self, batch: Columns) -> None:
        """Set both rows of each key at once, so that no result has only one of them. They are the values."""
        batch, keys = self._encode_pairs(batch)
        has_result, changed = self.step.config.has_result, []
        for index, (key, pair) in enumerate(zip(keys, batch.values, strict=True)):
            if has_result(*pair) or has_result(self.row(0, key), self.row(1, key)):
                changed.append(index)
            self.store.put(key, None if pair == [None, None] else pair)
        batch = batch.take(changed)
        self.emit(self.call_for_rows(self.result, batch, batch.values))

    def try_row(self, key: bytes, value: Any, side: int) -> None:
        row = self.step.inputs[side].value.encode_state(value)
        self.try_result(key, self.result(self._pair(key, row, side)))

    def correct(self, batch: Columns, rewrite: Rewrite) -> None:
        """Like `replace_pairs`, for rows or functions that a change of the program has altered."""
        batch, keys = self._encode_pairs(batch)
        has_result = self.step.config.has_result
        parts: dict[bool, list[tuple[Recomputed, Any, Any]]] = {False: [], True: []}
        for key, pair, time in zip(keys, batch.values, batch.times, strict=True):
            before, mark = self.store.peek(key) or [None, None], self._mark(key)
            if pair != before:
                self.store.put(key, None if pair == [None, None] else pair)
            if not (has_result(*pair) or has_result(*before)):
                continue
            row = Recomputed(key, None, UNKNOWN, time, rewrite, was_withdrawn=_Mark.WITHDRAWN in mark)
            row.is_new = _Mark.UNCOUNTED in mark or not (has_result(*before) or row.was_withdrawn)
            is_mixed = self._follows_join and self.awaits_correction(key)
            parts[is_mixed].append((row, pair, UNKNOWN if _Mark.PENDING in mark else before))
        for is_mixed, part in parts.items():
            for key in pass_on(self, self._computed(part, Correction(is_mixed)), is_mixed=is_mixed):
                self._set_mark(key, self._mark(key) | _Mark.PENDING)

    def is_pending(self, key: bytes) -> bool:
        return _Mark.PENDING in self._mark(key)

    def _computed(
        self, part: Sequence[tuple[Recomputed, Any, Any]], correction: Correction
    ) -> list[Recomputed]:
        """Give each row the results of its new and its earlier pair. Postponed ones become pending."""
        rows, pairs, computed = [row for row, _, _ in part], [pair for _, pair, _ in part], []
        keys = [self.step.key.decode(it.key) for it in rows]
        batch = Columns(keys, pairs, [it.time for it in rows], correction=correction)
        batch = self.call_for_rows(self.result, batch, pairs)
        for index, value in enumerate(batch.values):
            row, pair, before = part[batch.row(index)]
            earlier = value if pair == before else earlier_result(self.result, before)
            computed.append(replace(row, value=value, earlier=earlier))
            self._set_mark(row.key, _Mark.NONE if self.step.config.has_result(*pair) else _Mark.WITHDRAWN)
        for row in (rows[index] for index in correction.failed):
            uncounted = _Mark.UNCOUNTED if row.is_new else _Mark.NONE
            self._set_mark(row.key, self._mark(row.key) | _Mark.PENDING | uncounted)
        return computed

    def _without_postponed(self, pairs: Columns, keys: Sequence[bytes]) -> Columns:
        """Make those results pending that fail while the new form of one of their rows is on its way."""
        kept = []
        for index, (key, pair) in enumerate(zip(keys, pairs.values, strict=True)):
            try:
                if self.awaits_correction(key):
                    self._set_mark(key, _Mark.NONE)
                    self.try_result(key, self.result(pair))
                kept.append(index)
            except Exception as error:
                self.context.postpone(self.step.label, pairs.keys[index], error)
                self._set_mark(key, _Mark.PENDING | _Mark.UNCOUNTED)
        return pairs.take(kept)

    def _encode_pairs(self, batch: Columns) -> tuple[Columns, list[bytes]]:
        batch, keys = self.encode_keys(batch)
        pairs = zip(keys, batch.values, strict=True)
        return batch.with_values(
            [[it[0], None] if self.matches_nothing(key) else it for key, it in pairs]
        ), keys

    def _as_pairs(self, batch: Columns, keys: Sequence[bytes], side: int) -> Columns:
        pairs = [self._pair(key, row, side) for key, row in zip(keys, batch.values, strict=True)]
        return Columns(list(map(self.step.key.decode, keys)), pairs, batch.times)

    def _pair(self, key: bytes, row: bytes | None, side: int) -> list[bytes | None]:
        return [self.row(0, key), row] if side else [row, self.row(1, key)]

    def _mark(self, key: bytes) -> _Mark:
        stored = self.store.peek(_MARK + key)
        return _Mark(int.from_bytes(stored[0]) if stored else 0)

    def _set_mark(self, key: bytes, mark: _Mark) -> None:
        self.store.put(_MARK + key, [mark.to_bytes()] if mark else None)
        if _Mark.PENDING in mark:
            self.context.retries.add(self.step.topic)

    def _result_time(self, key: bytes, time: int, *, is_row: bool) -> int:
        """Return the timestamp for a join result: the later of `time` and the key's newest row timestamp so
        far.

        `is_row` is False if the input is a tombstone.
        """
        if stored := self.store.get(RESERVED + key):
            time = max(time, int.from_bytes(stored[0]))
        if is_row:
            self.store.put(RESERVED + key, [time.to_bytes(8)])
        elif self.store.get(key) is None:
            self.store.put(RESERVED + key, None)
        return time

    def result(self, pair: Sequence[bytes | None]) -> Any:
        return self.step.config.result(self._decode_left(pair[0]), self._decode_right(pair[1]))
