"""Implements `Stream.process`, which runs a user's `Process` class for each key."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from types import CoroutineType, GeneratorType
from typing import Any, Generic, TypeVar

from msgspec import Struct

from streamkeep._program.user_functions import NEEDS_AWAIT, unrun_error
from streamkeep.streams.codecs import check_storable, state_codec
from streamkeep.streams.engine.columns import Columns, columns_of
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.expiry import Expiry
from streamkeep.streams.engine.state.snapshots import snapshot
from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.engine.step import Step
from streamkeep.streams.errors import StateError
from streamkeep.streams.exact import UnstorableValueError, identical
from streamkeep.streams.process import Process
from streamkeep.streams.shapes import is_record
from streamkeep.streams.times import END_OF_TIME

S = TypeVar("S")

Instance = Process[Any, Any, Any]

_TIMER = object()


@dataclass(frozen=True, slots=True)
class ProcessConfig:
    """The configuration of a `process` step."""

    process: type[Instance]
    expire_after_ms: int | None = None


class Stored(Struct, Generic[S], omit_defaults=True):
    """The stored form of one `Process` instance: its fields, and the time of its timer."""

    state: S
    wake: int | tuple[int, int] | None
    """The time of the timer, which is negated for the wall clock.

    A wall-clock timer of a step with expiry is a pair of that and `Process._wake_event_ms`. Old state may
    lack the latter, which is then estimated.
    """
    after_end: bool = False
    """Whether the instance's timer was set by a timer callback that ran at the end of the input.

    The next end of input does not fire such a timer, so that a repeating timer cannot keep
    `App.run(until="end")` from returning.
    """
    active: int | None = None
    """The event time of the key's latest record, or None if the step has no `expire_after`."""

    @property
    def timer(self) -> int | None:
        return self.wake[0] if isinstance(self.wake, tuple) else self.wake


class ProcessOperator(StatefulOperator):
    """Implements `Stream.process`, with one instance of the user's `Process` class for each key."""

    # A timer fires when the step's event time reaches it, or earlier if a record of its key arrives with a
    # watermark that has reached it.

    def __init__(self, step: Step, context: Context) -> None:
        stored: Any = Stored
        self._class = step.config.process
        self._codec = state_codec(stored[self._class])
        super().__init__(step, context, self._codec)
        self._initial = self._class()
        self._attributes = {*vars(self._initial), *Process.__annotations__}
        self._instances: dict[bytes, Instance] = {}
        self._timers = Timers()
        self.wall_timers = Timers()
        # A result can be a copy of the instance, and `deepcopy` would copy the object of a bound method.
        self._wall_clock_ms: Callable[[], int] = lambda: context.environment.wall_clock_ms()  # noqa: PLW0108
        self._expiry = Expiry(step.config.expire_after_ms)
        self._wake_events: dict[bytes, int] = {}
        """`Process._wake_event_ms` of the committed wall-clock timers, if keys expire."""
        self._after_end: set[bytes] = set()
        self._results: list[tuple[Any, Any, int, int]] = []
        self._failures: list[tuple[Columns, int, Exception]] = []
        self._skips_errors = context.environment.options.errors != "stop"

    def resume(self) -> None:
        for key, stored in self.store.committed_items():
            self._schedule(key, stored.timer)
            if self.step.expires and (wake := stored.timer or 0) < 0:
                self._wake_events[key] = self._estimated_event(-wake, stored.active)
            self._expiry.restore(key, stored.active)
            if stored.after_end:
                self._after_end.add(key)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        if self._after_end:
            self._after_end.difference_update(keys)
        if self._skips_errors:
            self._handle_with_rollback(batch, keys)
        else:
            self._handle(batch, keys, checked=False)
        self._emit()

    def on_time(self, time: int) -> None:
        for key in self._expiry.start_undated(time):
            self._instance(key)  # The next commit stores the key's new last-activity time.
        self._fire_all(self._timers.pop_due(time))
        for deadline, key in self._expiry.pop_due(time):
            self._expire(key, deadline, time, checked=self._skips_errors)
        self._emit()

    def on_wall_clock(self) -> None:
        """Fire the wall-clock timers that are due."""
        for _, key in list(self.wall_timers.pop_due(self._wall_clock_ms())):
            self._after_end.discard(key)
            self._fire_wall_timer(key, self.frontier.time, checked=self._skips_errors)
            self._schedule(key, _stored_wake(self._instances[key]))
        self._emit()

    def finish(self) -> None:
        """At the end of the input, fire all event-time timers, and the wall-clock timers that are due."""
        self.on_wall_clock()
        # Timers that the callbacks set do not fire, or a repeating timer would never end. Later calls, even
        # in another process, skip them too, until event time reaches them or their key gets a record.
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
            is_initial = instance.wake_ms is None and identical(instance, self._initial)
            stored = Stored(
                instance, self._commit_wake(key, instance), key in self._after_end, self._expiry.active(key)
            )
            self.store.put(key, None if is_initial else stored)
            if is_initial:
                self._expiry.forget(key)
        self._instances.clear()

    def _commit_wake(self, key: bytes, instance: Instance) -> int | tuple[int, int] | None:
        """Return `Stored.wake`."""
        wake = _stored_wake(instance)
        if wake is None or wake >= 0 or not self.step.expires:
            self._wake_events.pop(key, None)
            return wake
        event = self._wake_events[key] = instance._wake_event_ms
        return wake, event

    def _estimated_event(self, wake_ms: int, active: int | None) -> int:
        """Count what is left of a wall-clock timer's delay from its key's latest record."""
        return (self.frontier.time if active is None else active) + max(0, wake_ms - self._wall_clock_ms())

    def _check_attributes(self, instance: Instance) -> None:
        kind = type(instance)
        for name in vars(instance).keys() - self._attributes:
            if not isinstance(getattr(kind, name, None), cached_property):
                raise StateError(
                    f"{kind.__name__}.{name} is not a dataclass field, and would be lost at each commit",
                    advice=f"Declare it with a type and a default, such as `{name}: int = 0`.",
                )

    def _instance(self, key: bytes) -> Instance:
        if key not in self._instances:
            self._adopt(key, self.store.committed(key) or Stored(self._class(), None))
        return self._instances[key]

    def _adopt(self, key: bytes, stored: Stored[Instance]) -> None:
        instance = self._instances[key] = stored.state
        instance.key, instance._wall_clock_ms = self.step.key.decode(key), self._wall_clock_ms
        wake = stored.timer
        instance.wake_ms, instance._wakes_by_wall_clock = wake and abs(wake), (wake or 0) < 0
        if isinstance(stored.wake, tuple):
            instance._wake_event_ms = stored.wake[1]
        elif key in self._wake_events:
            instance._wake_event_ms = self._wake_events[key]

    def _schedule(self, key: bytes, wake: int | None) -> None:
        """Replace the key's timer. `wake` has the form of `Stored.timer`."""
        if wake is not None and wake < 0:
            self._timers.set(key, None)
            self.wall_timers.set(key, -wake)
        else:
            self._timers.set(key, wake)
            self.wall_timers.set(key, None)

    def _save(self, key: bytes) -> bytes:
        instance = self._instance(key)
        wake = _stored_wake(instance)
        return self._codec.encode_state(Stored(instance, wake and (wake, instance._wake_event_ms)))

    def _expire(self, key: bytes, deadline: int, watermark: int, *, checked: bool) -> None:
        # In a backlog, event time outruns the clock, so fire a timer that a live run would have fired by now.
        instance = self._instance(key)
        if (_stored_wake(instance) or 0) < 0 and instance._wake_event_ms <= deadline:
            self._fire_wall_timer(key, watermark, checked=checked)
        self._adopt(key, Stored(self._class(), None))
        self._schedule(key, None)
        self._after_end.discard(key)
        self._expiry.forget(key)

    def _handle(self, batch: Columns, keys: Sequence[bytes], *, checked: bool) -> None:
        expires, instances = self.step.expires, self._instances
        for key in dict.fromkeys(keys):
            self._instance(key)
        records = zip(keys, batch.values, batch.times, self.watermarks(batch), strict=True)
        for index, (key, value, time, watermark) in enumerate(records):
            if expires or instances[key].wake_ms is not None:
                self._catch_up(key, watermark, checked=checked)
                self._expiry.touch(key, max(time, watermark))
            if (error := self._call(key, value, time, watermark, checked=checked)) is not None:
                self._fail(batch, index, error)
            # A record that is out of order can set a timer that is already due.
            while (due := _stored_wake(instances[key])) is not None and 0 <= due <= watermark:
                self._fire(key, due, watermark, checked=checked)
            self._schedule(key, due)

    def _handle_with_rollback(self, batch: Columns, keys: Sequence[bytes]) -> None:
        """Process a batch, then check once that the resulting state can be stored. If not, undo the batch and
        process it again with a check after every call, to find the records at fault."""
        active = {key: self._expiry.active(key) for key in keys}
        saved = {key: self._save(key) for key in active if key in self._instances}
        self._handle(batch, keys, checked=False)
        try:
            for key in active:
                check_storable(Stored(self._instances[key], None), self._codec.encode_state)
        except UnstorableValueError:
            self._results, self._failures = [], []
            for key, time in active.items():
                del self._instances[key]
                if key in saved:
                    self._adopt(key, self._codec.decode(saved[key]))
                self._expiry.forget(key)
                if time is not None:
                    self._expiry.touch(key, time)
            self._handle(batch, keys, checked=True)

    def _catch_up(self, key: bytes, watermark: int, *, checked: bool) -> None:
        """Fire a key's timers that are due at the event time `watermark`, and delete its state if it has
        expired.

        With `checked`, a timer callback that leaves the key's state unserializable is undone.
        """
        deadline = self._expiry.deadline(key)
        while (due := _stored_wake(self._instance(key))) is not None and 0 <= due <= min(watermark, deadline):
            self._fire(key, due, due, checked=checked)
        if deadline <= watermark:
            self._expire(key, deadline, watermark, checked=checked)

    def _fire_all(self, timers: Iterable[tuple[int, bytes]]) -> None:
        for due, key in timers:
            if due > self._expiry.deadline(key):
                continue  # The key expires first, and its timer with it.
            self._after_end.discard(key)
            self._fire(key, due, due, checked=self._skips_errors)
            self._schedule(key, _stored_wake(self._instances[key]))
        self._emit()

    def _fire_wall_timer(self, key: bytes, watermark: int, *, checked: bool) -> None:
        now_ms = self._wall_clock_ms() + self.context.environment.wall_shift_ms
        event_ms = self._instance(key)._wake_event_ms
        self._fire(key, now_ms, watermark, checked=checked)
        self._instances[key]._wake_event_ms += event_ms - now_ms  # The next timer counts from this one.

    def _fire(self, key: bytes, due: int, watermark: int, *, checked: bool) -> None:
        instance = self._instance(key)
        instance.wake_ms, instance._wakes_by_wall_clock = None, False
        if (error := self._call(key, _TIMER, due, watermark, checked=checked)) is not None:
            self._fail(Columns([instance.key], [self._instances[key]], [due]), 0, error)

    def _call(self, key: bytes, value: Any, time: int, watermark: int, *, checked: bool) -> Exception | None:
        """Call the user's `on_record` with `value`, or `on_timer` if `value` is `_TIMER`, and buffer the
        results. Return the exception if the call raises one. With `checked`, undo a call that leaves the
        key's state unserializable.
        """
        instance = self._instances[key]
        instance.now_ms = time
        saved = self._save(key) if checked else None
        results, failure = [], None
        try:
            returned = instance.on_timer() if value is _TIMER else instance.on_record(value)
            for each in returned if type(returned) is GeneratorType else _as_results(returned):
                if type(each) is CoroutineType:
                    raise unrun_error(each)
                results.append((instance.key, snapshot(each), time, self._without_clock(time, watermark)))
        except Exception as error:
            results, failure = [], error
        if saved is not None:
            try:
                self._save(key)
            except UnstorableValueError as error:
                self._adopt(key, self._codec.decode(saved))
                return failure or error
        self._results += results
        return failure

    def _without_clock(self, time: int, watermark: int) -> int:
        """Return the watermark of a result. What the clock has added must not make it late for a window."""
        return max(time, self.frontier.recorded) if watermark == self.frontier.time else watermark

    def _fail(self, batch: Columns, index: int, error: Exception) -> None:
        """Handle a record that failed. With errors="stop", raise at once. Otherwise defer skipping or
        dead-lettering the record until `_emit`, because the batch may still be rolled back and processed
        again.
        """
        if self._skips_errors:
            self._failures.append((batch, index, error))
        else:
            self.fail(batch, index, error)

    def _emit(self) -> None:
        results, failures, self._results, self._failures = self._results, self._failures, [], []
        for failure in failures:
            self.fail(*failure)
        self.emit(columns_of(results))


def _stored_wake(instance: Instance) -> int | None:
    wake_ms = instance.wake_ms
    return -wake_ms if wake_ms is not None and instance._wakes_by_wall_clock else wake_ms


def _as_results(returned: Any) -> Iterable[Any]:
    """Return the results of a callback that is no generator. Raises TypeError if it has returned a single
    value, whose keys, characters or fields would otherwise become records.
    """
    if returned is None or returned is False:
        return ()
    if isinstance(returned, NEEDS_AWAIT):
        raise unrun_error(returned)
    is_single = isinstance(returned, str | bytes | bytearray | Mapping) or is_record(type(returned))
    if is_single or not isinstance(returned, Iterable):
        raise TypeError(
            f"the method returned a {type(returned).__name__}; yield each result, or return a list of them"
        )
    return returned
