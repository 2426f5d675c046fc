"""Joins of a stream with a table, a global table or another stream. `step.config` is a `Join`."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cache, partial
from operator import itemgetter
from typing import Any, Literal

from msgspec import Struct

from streamkeep.streams.codecs import msgpack_codec, skipping_none
from streamkeep.streams.engine.columns import Columns, columns_of
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.timeline import Timeline
from streamkeep.streams.engine.timers import Timers
from streamkeep.streams.engine.watermarks import Mark
from streamkeep.streams.times import END_OF_TIME

JoinKind = Literal["join", "left_join", "outer_join"]

Fetch = Callable[[str, bytes], bytes | None]
"""Gives the stored bytes for a topic and a key."""

Reader = Callable[[Fetch, bytes], Any]
"""Gives the value that one table has for a key, or None."""

_since = itemgetter(0)


@dataclass(frozen=True, slots=True)
class Join:
    """The configuration of any join. A side that is None is missing."""

    kind: JoinKind
    merge: Callable[[Any, Any], Any]
    within_ms: int = 0
    grace_ms: int = 0

    def keeps_unmatched(self, side: int) -> bool:
        return self.kind == "outer_join" or (self.kind == "left_join" and side == 0)

    def has_result(self, left: object, right: object) -> bool:
        """Whether a join of two tables has a row for these sides."""
        return left is not None and (right is not None or self.keeps_unmatched(0))

    def result(self, left: object, right: object) -> Any:
        return self.merge(left, right) if self.has_result(left, right) else None


class GlobalLookup(Operator):
    """`step.config` is the `Join`, the user's `on` or None, the codec of that key, and a `Reader`."""

    def receive(self, batch: Columns, _side: int) -> None:
        join, on, codec, read = self.step.config
        tables = self.context.environment.global_tables
        batch, keys = (batch, batch.keys) if on is None else self.apply(on, batch, batch.values)
        find = cache(partial(read, lambda topic, key: tables[topic].get(key)))
        batch, encoded = self.apply(skipping_none(codec.encode), batch, keys)
        _emit_joined(self, join, *self.apply(skipping_none(find), batch, encoded))


class TableLookup(StatefulOperator):
    """Joins each record of side 0 with the table of side 1 as of the record's watermark.

    The table may be ahead of the stream, so each key keeps its versions until the stream has passed them.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(list[tuple[int, bytes | None]]))
        self._table_codec = step.inputs[1].value
        self._superseded = Timers()

    def resume(self) -> None:
        for key, versions in self.store.committed_items():
            if len(versions) > 1:
                self._superseded.set(key, _since(versions[1]))

    def receive(self, batch: Columns, side: int) -> None:
        if side == 1:
            self._update(batch)
            return
        batch, keys = self.encode_keys(batch)
        _emit_joined(self, self.step.config, *self.apply(self._find, batch, keys, self.watermarks(batch)))

    def receive_mark(self, mark: Mark, side: int) -> None:
        """Results have the stream's times, so the table's time is not passed on. A stream that has reached
        its end keeps the versions that its next run needs; one that is silent lets them go."""
        has_ended = side == 0 and self.context.environment.has_end
        self.frontier.update(side, Mark(mark.time) if has_ended else mark)
        self.on_time(self.frontier.time)
        if side == 0:
            self.emit_mark(mark)

    def on_time(self, time: int) -> None:
        for _, key in self._superseded.pop_due(time):
            versions = self.store.get(key)
            self._put(key, versions[bisect_right(versions, time, key=_since) - 1 :])

    def _find(self, key: bytes, time: int) -> Any:
        versions = self.store.get(key) or ()
        position = bisect_right(versions, time, key=_since)
        data = versions[position - 1][1] if position else None
        return None if data is None else self._table_codec.decode(data)

    def _update(self, batch: Columns) -> None:
        batch, keys = self.encode_records(batch, 1)
        for key, data, time in zip(keys, batch.values, self.watermarks(batch), strict=True):
            versions = self.store.get(key) or []
            while versions and _since(versions[-1]) >= time:
                versions.pop()
            versions.append((time, data))
            self._put(key, versions)

    def _put(self, key: bytes, versions: list[tuple[int, bytes | None]]) -> None:
        while versions and versions[0][1] is None:
            del versions[0]
        self.store.put(key, versions or None)
        self._superseded.set(key, _since(versions[1]) if len(versions) > 1 else None)


def _emit_joined(operator: Operator, join: Join, batch: Columns, rows: Sequence[Any]) -> None:
    if not join.keeps_unmatched(0):
        found = [index for index, row in enumerate(rows) if row is not None]
        batch, rows = batch.take(found), [rows[index] for index in found]
    batch, values = operator.apply(join.merge, batch, batch.values, rows)
    operator.emit(batch.with_values(values))


class Waiting(Struct, array_like=True):
    """A record that may still find a partner."""

    side: int
    value: bytes | None
    watermark: int
    matched: bool = False


class StreamJoin(StatefulOperator):
    """Two records match if they are at most `within` apart and neither had expired at the other's watermark.

    That rule is symmetric, so the result does not depend on which of the two arrives first.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, msgpack_codec(list[Waiting]))
        self._join: Join = step.config
        self._waiting = Timeline(self.store)
        self._decode_left, self._decode_right = (skipping_none(each.value.decode) for each in step.inputs)
        self.delay_ms = self._join.within_ms + self._join.grace_ms

    def receive(self, batch: Columns, side: int) -> None:
        batch, keys = self.encode_records(batch, side)
        rows = []
        for key, value, time, watermark in zip(
            keys, batch.values, batch.times, self.watermarks(batch), strict=True
        ):
            record = Waiting(side, value, watermark)
            if time + self.delay_ms < watermark:
                self.context.environment.metrics.late += 1
            rows += self._match(key, time, record)
            self._waiting.put(time, key, [*(self._waiting.get(time, key) or ()), record])
        self._emit(rows)

    def on_time(self, time: int) -> None:
        self._emit(
            [
                self._row(key, record_time, record, None)
                for record_time, key, records in self._waiting.expire(time - self.delay_ms - 1)
                for record in records
                if not record.matched and self._join.keeps_unmatched(record.side)
            ]
        )

    def holds_results(self) -> bool:
        return self._join.keeps_unmatched(0) and bool(self._waiting)

    def finish(self) -> None:
        """An inner join owes no results, and keeps its records for the next run."""
        if self.holds_results():
            self.on_time(END_OF_TIME)

    def _match(self, key: bytes, time: int, record: Waiting) -> list[tuple[Any, ...]]:
        rows = []
        earliest = max(time - self._join.within_ms, record.watermark - self.delay_ms)
        for other_time in self._waiting.times(key, earliest, time + self._join.within_ms):
            others = self._waiting.get(other_time, key)
            for other in others:
                if other.side != record.side and other.watermark <= time + self.delay_ms:
                    if not other.matched:
                        self._waiting.put(other_time, key, others)
                    record.matched = other.matched = True
                    rows.append(self._row(key, max(time, other_time), record, other))
        return rows

    def _row(self, key: bytes, time: int, record: Waiting, other: Waiting | None) -> tuple[Any, ...]:
        pair = (record.value, None if other is None else other.value)
        watermark = max(time, record.watermark - self.delay_ms)
        return self.step.key.decode(key), pair[::-1] if record.side else pair, time, watermark

    def _emit(self, rows: Sequence[tuple[Any, ...]]) -> None:
        if not rows:
            return
        batch = columns_of(rows)
        batch, pairs = self.apply(self._decode, batch, batch.values)
        batch, values = self.apply(lambda pair: self._join.merge(*pair), batch.with_values(pairs), pairs)
        self.emit(batch.with_values(values))

    def _decode(self, pair: tuple[bytes | None, bytes | None]) -> tuple[Any, Any]:
        return self._decode_left(pair[0]), self._decode_right(pair[1])
