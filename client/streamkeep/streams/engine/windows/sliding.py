"""The operator for sliding windows. Each distinct timestamp among a key's records ends one window."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.reducers import MismatchError, with_error_policy
from streamkeep.streams.engine.state.store import split_timed_key, timed_key
from streamkeep.streams.engine.state.timeline import Timeline
from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.windows.windowing import Result, WindowOperator
from streamkeep.streams.times import END_OF_TIME


def _refuse_delete() -> None:
    raise ValueError(
        "the fold's add function returned None, which asks to delete the key's state, but a fold over "
        "sliding windows cannot delete its state"
    )


class SlidingWindows(WindowOperator):
    """Aggregates sliding windows. It stores one state for each key and millisecond, and merges the states
    within a window to get its result."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, step.config.reducer.state_type)
        self.reducer = with_error_policy(
            step.config.reducer.reporting_deletes(_refuse_delete), context.environment.options
        )
        self._slices = Timeline(self.store)
        self._open = Timers()

    def resume(self) -> None:
        for stored in self.store.backend:
            time, key = split_timed_key(stored)
            if time + self.window.grace_ms >= self.frontier.time:
                self._open_window(time, key)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        updated: set[tuple[int, bytes]] = set()
        late = []
        for index, watermark in enumerate(self.watermarks(batch)):
            key, time = keys[index], batch.times[index]
            if time + self.window.grace_ms < watermark:
                late.append(index)
            elif (state := self.reducer.add(None, batch, [index], self.fail)) is not None:
                try:
                    self._add(time, key, state)
                except MismatchError as error:
                    self.fail(batch, index, error)
                    continue
                self._open_window(time, key)
                if self.window.emits_updates:
                    updated.update(
                        (each, key) for each in self._slices.times(key, time, time + self.window.size_ms - 1)
                    )
        self.emit_results([self._result(*each) for each in sorted(updated)], final=False)
        self.emit_late(batch, late)

    def on_time(self, time: int) -> None:
        self._close(time - self.window.grace_ms)
        self._slices.expire(time - self.window.grace_ms - self.window.size_ms)

    def next_closing(self) -> int | None:
        return None if (end := self._open.earliest()) is None else end + self.window.grace_ms

    def open_ends(self, latest: int) -> Iterable[int]:
        return (time + 1 for time, _ in map(split_timed_key, self._open) if time <= latest)

    def close_future(self) -> None:
        """At the end of the input, emit all windows that are still open, without advancing event time."""
        # Delete only the partial aggregate at each window's end. A later run may need the earlier ones.
        for time, key in self._close(END_OF_TIME):
            self._slices.remove(time, key)

    def _add(self, time: int, key: bytes, state: Any) -> None:
        """Add a record's state. Raises MismatchError if it does not fit the key's nearby records."""
        if self.reducer.can_mismatch and self.context.environment.options.errors != "stop":
            reach = self.window.size_ms - 1
            for each in self._slices.times(key, time - reach, time + reach):
                self.reducer.merge(self._slices.get(each, key), state)
        self._slices.put(time, key, self.reducer.merge(self._slices.get(time, key), state))

    def _close(self, last_end: int) -> list[tuple[int, bytes]]:
        closed = [split_timed_key(stored) for _, stored in self._open.pop_due(last_end)]
        if not self.window.emits_updates:
            self.emit_results([self._result(*each) for each in closed], final=True)
        return closed

    def _open_window(self, time: int, key: bytes) -> None:
        self._open.set(timed_key(time, key), time + 1)

    def _result(self, time: int, key: bytes) -> Result:
        start = time + 1 - self.window.size_ms
        merged = None
        for each in self._slices.times(key, start, time):
            state = self._slices.get(each, key)
            try:
                merged = self.reducer.merge(merged, state)
            except MismatchError as error:  # It was stored under errors="stop", or by an earlier release.
                self.fail_partial(key, self.reducer.result(state), each, 1, error)
        return key, start, time + 1, merged, time
