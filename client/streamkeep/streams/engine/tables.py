"""The operators whose output is a table: a stream of updates by key, in which None deletes the key."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from streamkeep.streams.codecs import codec_of, msgpack_codec, skipping_none
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.step import Step


class SourceTable(StatefulOperator):
    """Keeps the latest value of each key of a topic."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, codec_of(bytes))

    def receive(self, batch: Columns, _side: int) -> None:
        batch, _ = self.encode_keys(batch)
        encoded, keys = self.encode_records(batch)
        for key, data in zip(keys, encoded.values, strict=True):
            self.store.put(key, data)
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

    def receive(self, batch: Columns, side: int) -> None:
        batch, keys = self.encode_records(batch, side)
        changed, pairs, times = [], [], list(batch.row_times())
        for index, key in enumerate(keys):
            before = self.store.get(key) or [None, None]
            pair = before.copy()
            pair[side] = batch.values[index]
            self.store.put(key, None if pair == [None, None] else pair)
            if self.is_looked_up:
                times[index] = self._result_time(key, times[index], is_row=pair[side] is not None)
            if self.step.config.has_result(*pair) or self.step.config.has_result(*before):
                changed.append(index)
                pairs.append(pair)
        if self.is_looked_up:
            batch = replace(batch, times=times, watermarks=batch.watermarks or batch.times)
        batch = batch.with_keys(list(map(self.step.key.decode, keys))).take(changed)
        self.emit(self.call_for_rows(self.result, batch, pairs))

    def row(self, side: int, key: bytes) -> bytes | None:
        pair: list[bytes | None] = self.store.peek(key) or [None, None]
        return pair[side]

    def replace_pairs(self, batch: Columns) -> None:
        """Set both rows of each key at once, so that no result has only one of them. They are the values."""
        batch, keys = self.encode_keys(batch)
        has_result, changed = self.step.config.has_result, []
        for index, (key, pair) in enumerate(zip(keys, batch.values, strict=True)):
            if has_result(*pair) or has_result(self.row(0, key), self.row(1, key)):
                changed.append(index)
            self.store.put(key, None if pair == [None, None] else pair)
        batch = batch.take(changed)
        self.emit(self.call_for_rows(self.result, batch, batch.values))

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
