"""The stateless operators. Unless noted, `step.config` is the user's function."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain, compress, repeat
from typing import Any, Generic, TypeVar

from msgspec import Struct

from streamkeep.streams.codecs import skipping_none
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.operator import Operator

K = TypeVar("K")
V = TypeVar("V")


class Record(Struct, Generic[K, V]):
    """A record with its key, event time and headers, as produced by `Stream.records`."""

    key: K
    value: V
    timestamp_ms: int
    headers: tuple[tuple[str, bytes | None], ...] = ()


class Map(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, values = self.apply(self.step.config, batch, batch.values)
        self.emit(batch.with_values(values))


class KeyBy(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.apply(self.step.config, batch, batch.values)
        self.emit(batch.with_keys(keys))


class Filter(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        batch, verdicts = self.apply(self.step.config, batch, batch.values)
        self.emit(batch.take(list(compress(range(len(batch)), verdicts))))


class FlatMap(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        function = self.step.config
        batch, lists = self.apply(lambda value: list(function(value)), batch, batch.values)
        indexes = list(chain.from_iterable(map(repeat, range(len(batch)), map(len, lists))))
        self.emit(batch.take(indexes).with_values(list(chain.from_iterable(lists))))


class Records(Operator):
    def receive(self, batch: Columns, _side: int) -> None:
        headers = map(tuple, batch.headers or repeat(()))
        self.emit(batch.with_values(list(map(Record, batch.keys, batch.values, batch.times, headers))))


class Branch(Operator):
    """Implements one output of `branch`. Its input values are (branch number, value) pairs. It emits the
    values that have this output's number, and drops the rest."""

    def receive(self, batch: Columns, _side: int) -> None:
        mine = batch.take([index for index, pair in enumerate(batch.values) if pair[0] == self.step.config])
        self.emit(mine.with_values([value for _, value in mine.values]))


class MapAsync(Operator):
    """Implements `map_async`. `step.config` is the coroutine function and the limit on concurrent calls."""

    def receive(self, batch: Columns, _side: int) -> None:
        function, concurrency = self.step.config
        outcome = self.context.environment.map_async(function, batch.values, concurrency)
        batch, values = self.without_failed(batch, *outcome)
        self.emit(batch.with_values(values))


class MapBatches(Operator):
    """Implements `map_batches`. If the function raises, each record is retried alone to find those at
    fault."""

    def receive(self, batch: Columns, _side: int) -> None:
        try:
            values = self._call(batch.values)
        except Exception:
            batch, values = self.apply(lambda value: self._call([value])[0], batch, batch.values)
        self.emit(batch.with_values(values))

    def _call(self, values: Sequence[Any]) -> list[Any]:
        results = list(self.step.config(list(values)))
        if len(results) != len(values):
            raise ValueError(f"the function returned {len(results)} results for {len(values)} values")
        return results


class Sink(Operator):
    """Serializes records and writes them to the output topic `step.topic`."""

    def receive(self, batch: Columns, _side: int) -> None:
        if batch.keys.count(None) < len(batch):
            batch, keys = self.encode_keys(batch, required=False)
            batch = batch.with_keys(keys)
        batch, values = self.apply(skipping_none(self.step.value.encode), batch, batch.values)
        if not values:
            return
        # A window that the end of the input closes may end in the future. Brokers refuse such timestamps.
        times, now_ms = batch.times, self.context.environment.now_ms()
        if max(times) > self.context.environment.latest_time():
            times = [min(time, now_ms) for time in times]
        self.context.write(Write(self.step.topic, batch.keys, values, times, batch.headers))
