"""Runs the instances of a user's `Process` class, which is `step.config`."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from typing import Any, Generic, TypeVar

from msgspec import Struct

from streamkeep.streams.codecs import json_codec
from streamkeep.streams.engine.columns import Columns, columns_of
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.snapshots import snapshot
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.timers import Timers
from streamkeep.streams.errors import StateError
from streamkeep.streams.process import Process
from streamkeep.streams.times import END_OF_TIME

S = TypeVar("S")

Instance = Process[Any, Any, Any]


class Stored(Struct, Generic[S], omit_defaults=True):
    """The changelog value of one instance."""

    state: S
    wake: int | None
    after_end: bool = False
    """The timer was set by one that the end of a run has fired, and the key has had no record since."""


class ProcessOperator(StatefulOperator):
    """A timer fires before its key's first record whose watermark has reached it, or else when time does."""

    def __init__(self, step: Step, context: Context) -> None:
        stored: Any = Stored
        super().__init__(step, context, json_codec(stored[step.config]))
        self._initial = step.config()
        self._attributes = {*vars(self._initial), *Process.__annotations__}
        self._instances: dict[bytes, Instance] = {}
        self._timers = Timers()
        self._after_end: set[bytes] = set()
        self._results: list[tuple[Any, Any, int, int]] = []

    def resume(self) -> None:
        for key, stored in self.store.committed_items():
            self._timers.set(key, stored.wake)
            if stored.after_end:
                self._after_end.add(key)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        if self._after_end:
            self._after_end.difference_update(keys)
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
        """Timers that are set from now on stay pending, or a repeating one would never let the run end.
        They wait for time or a record, so that it does not matter how often and by whom a run is finished."""
        due = []
        for time, key in list(self._timers.pop_due(END_OF_TIME)):
            if key in self._after_end:
                self._timers.set(key, time)
            else:
                due.append((time, key))
        self._fire_all(due)
        self._after_end = set(self._timers)

    def holds_results(self) -> bool:
        return bool(self._timers)

    def flush(self) -> None:
        for key, instance in self._instances.items():
            if not vars(instance).keys() <= self._attributes:
                self._check_attributes(instance)
            is_initial = instance.wake_ms is None and instance == self._initial
            stored = Stored(instance, instance.wake_ms, key in self._after_end)
            self.store.put(key, None if is_initial else stored)
        self._instances.clear()

    def _check_attributes(self, instance: Instance) -> None:
        kind = type(instance)
        for name in vars(instance).keys() - self._attributes:
            if not isinstance(getattr(kind, name, None), cached_property):
                raise StateError(
                    f"{kind.__name__}.{name} is no field, and would be lost at each commit",
                    advice=f"Declare it with a type and a default, such as `{name}: int = 0`.",
                )

    def _instance(self, key: bytes) -> Instance:
        if key not in self._instances:
            stored = self.store.committed(key) or Stored(self.step.config(), None)
            stored.state.key, stored.state.wake_ms = self.step.key.decode(key), stored.wake
            self._instances[key] = stored.state
        return self._instances[key]

    def _fire_all(self, timers: Iterable[tuple[int, bytes]]) -> None:
        for due, key in timers:
            instance = self._instance(key)
            self._after_end.discard(key)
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
