"""Runs the instances of a user's `Process` class, which is `step.config`."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Generic, TypeVar

from msgspec import Struct

from streamkeep.streams.codecs import json_codec
from streamkeep.streams.engine.columns import Columns, columns_of
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.snapshots import snapshot
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.timers import Timers
from streamkeep.streams.process import Process
from streamkeep.streams.times import END_OF_TIME

S = TypeVar("S")

Instance = Process[Any, Any, Any]


class Stored(Struct, Generic[S]):
    """The changelog value of one instance."""

    state: S
    wake: int | None


class ProcessOperator(StatefulOperator):
    """A timer fires before its key's first record whose watermark has reached it, or else when time does."""

    def __init__(self, step: Step, context: Context) -> None:
        stored: Any = Stored
        super().__init__(step, context, json_codec(stored[step.config]))
        self._initial = step.config()
        self._instances: dict[bytes, Instance] = {}
        self._timers = Timers()
        self._results: list[tuple[Any, Any, int, int]] = []

    def resume(self) -> None:
        for key, stored in self.store.committed_items():
            self._timers.set(key, stored.wake)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        for index, watermark in enumerate(self.watermarks(batch)):
            instance = self._instance(keys[index])
            while instance.wake_ms is not None and instance.wake_ms <= watermark:
                self._fire(instance, instance.wake_ms)
            time = instance.now_ms = batch.times[index]
            try:
                values = instance.on_record(batch.values[index]) or ()
                self._results += [(instance.key, snapshot(value), time, watermark) for value in values]
            except Exception as error:
                self.fail(batch, index, error)
            # A record that is out of order can set a timer that is already due.
            while instance.wake_ms is not None and instance.wake_ms <= watermark:
                self._fire(instance, watermark)
            self._timers.set(keys[index], instance.wake_ms)
        self._emit()

    def on_time(self, time: int) -> None:
        self._fire_all(self._timers.pop_due(time))

    def finish(self) -> None:
        """Timers that are set from now on stay pending, or a repeating one would never let the run end."""
        self._fire_all(list(self._timers.pop_due(END_OF_TIME)))

    def holds_results(self) -> bool:
        return bool(self._timers)

    def flush(self) -> None:
        for key, instance in self._instances.items():
            is_initial = instance.wake_ms is None and instance == self._initial
            self.store.put(key, None if is_initial else Stored(instance, instance.wake_ms))
        self._instances.clear()

    def _instance(self, key: bytes) -> Instance:
        if key not in self._instances:
            stored = self.store.committed(key) or Stored(self.step.config(), None)
            stored.state.key, stored.state.wake_ms = self.step.key.decode(key), stored.wake
            self._instances[key] = stored.state
        return self._instances[key]

    def _fire_all(self, timers: Iterable[tuple[int, bytes]]) -> None:
        for due, key in timers:
            instance = self._instance(key)
            self._fire(instance, due)
            self._timers.set(key, instance.wake_ms)
        self._emit()

    def _fire(self, instance: Instance, watermark: int) -> None:
        assert instance.wake_ms is not None, "only a pending timer fires"
        time = instance.now_ms = instance.wake_ms
        instance.wake_ms = None
        try:
            values = instance.on_timer() or ()
            self._results += [(instance.key, snapshot(value), time, watermark) for value in values]
        except Exception as error:
            self.fail(Columns([instance.key], [instance], [time]), 0, error)

    def _emit(self) -> None:
        results, self._results = self._results, []
        self.emit(columns_of(results))
