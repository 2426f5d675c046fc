"""The base class of window operators, and the operator for tumbling, hopping and daily windows."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush
from typing import Any

from streamkeep.streams.aggregates import timed_type
from streamkeep.streams.codecs import state_codec
from streamkeep.streams.engine.columns import Columns, group_indexes
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.messages import Partial
from streamkeep.streams.engine.operator import Operator, StatefulOperator
from streamkeep.streams.engine.reducers import Fail, MismatchError, with_error_policy
from streamkeep.streams.engine.state.store import split_timed_key, timed_key
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep.streams.windows import Window, WindowSpec, local_day

Result = tuple[bytes, int, int, Any, int]
"""A window's key, start, end and state, and the timestamp for its result record."""


class WindowOperator(StatefulOperator, ABC):
    """The base class of window operators. A window closes when event time reaches its end plus the grace
    period."""

    def __init__(self, step: Step, context: Context, stored_type: Any) -> None:
        super().__init__(step, context, state_codec(stored_type))
        self.reducer = with_error_policy(step.config.reducer, context.environment.options)
        self.window: WindowSpec = step.config.window
        self.late: Operator | None = None
        self.delay_ms = self.window.grace_ms + (self.window.size_ms if self.window.emits_updates else 0)

    @abstractmethod
    def open_ends(self, latest: int) -> Iterable[int]:
        """Return the end times of the open windows that have a record at or before the timestamp `latest`."""

    def close_future(self) -> None:
        """At the end of the input, emit and delete all remaining windows, without advancing event time."""
        self.on_time(END_OF_TIME)

    def finish(self) -> None:
        """Close all windows at the end of the input."""
        # Advance event time only as far as needed, so that a later run can open new windows. Ignore future
        # timestamps, because a single one would make all later records late.
        last_end = max(self.open_ends(self.context.environment.latest_time()), default=NO_TIME)
        self.frontier.time = max(self.frontier.time, last_end + self.window.grace_ms)
        self.on_time(self.frontier.time)
        self.close_future()

    def emit_results(self, results: Sequence[Result], *, final: bool) -> None:
        """Emit window results if they are of the kind that the user asked for with `emit=`. `final` says
        whether these are the final results of closed windows or running updates.
        """
        if not results or final == self.window.emits_updates:
            return
        keys, starts, ends, states, times = zip(*results, strict=True)
        values = list(map(Window, starts, ends, map(self.reducer.result, states)))
        self.emit(Columns(list(map(self.step.key.decode, keys)), values, times))

    def emit_late(self, batch: Columns, indexes: Sequence[int]) -> None:
        self.context.environment.metrics.late += len(indexes)
        if indexes and self.late is not None:
            self.late.emit(batch.take(indexes))

    def emit_watermark(self, watermark: Watermark) -> None:
        super().emit_watermark(watermark)
        if self.late is not None:
            self.late.emit_watermark(watermark)


class FixedWindows(WindowOperator):
    """Aggregates tumbling, hopping and daily windows. For each window and key, it stores the aggregate's
    state and the time of the newest record.

    A window is written to the state store only if it is still open at a commit. When old data is processed,
    most windows close sooner and are never written.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, timed_type(step.config.reducer.state_type))
        self._starts: list[int] = []
        """A heap of the starts of open windows."""
        self._stored: dict[int, dict[bytes, None]] = {}
        """For each open window's start, the keys that have an entry in the store."""
        self._changed: dict[int, dict[bytes, tuple[int, Any]]] = {}

    def resume(self) -> None:
        for stored in self.store.backend:
            start, key = split_timed_key(stored)
            self._stored.setdefault(start, {})[key] = None
        self._starts = sorted(self._stored)

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        groups, late = assign_windows(self.window, keys, batch.times, self.watermarks(batch))
        add, fail, time_at = self.reducer.add, once_per_record(self.fail, set()), batch.times.__getitem__
        for (start, key), indexes in groups.items():
            newest, state = self._load(start, key)
            time = time_at(indexes[0]) if len(indexes) == 1 else max(map(time_at, indexes))
            self._changed[start][key] = time if time > newest else newest, add(state, batch, indexes, fail)
        self._emit_updates(groups)
        self.emit_late(batch, late)

    def receive_partials(self, partials: Iterable[Partial]) -> None:
        closed, merge = self.frontier.time - self.window.grace_ms, self.reducer.merge
        updated = []
        for start, key, records, time, partial in self.canonical_partials(partials):
            if self.window.end_of(start) <= closed:
                self.context.environment.metrics.late += records
                continue
            newest, state = self._load(start, key)
            try:
                self._changed[start][key] = time if time > newest else newest, merge(state, partial)
                updated.append((start, key))
            except MismatchError as error:
                self.fail_partial(key, self.reducer.result(partial), time, records, error)
        self._emit_updates(updated)

    def on_time(self, time: int) -> None:
        results: list[Result] = []
        while self._starts and self.window.end_of(self._starts[0]) + self.window.grace_ms <= time:
            start = heappop(self._starts)
            end, entries = self.window.end_of(start), self._changed.pop(start, {})
            for key in self._stored.pop(start):
                if key not in entries:
                    entries[key] = self.store.get(timed_key(start, key))
                self.store.put(timed_key(start, key), None)
            results += [
                (key, start, end, state, end - 1) for key, (_, state) in entries.items() if state is not None
            ]
        self.emit_results(results, final=True)

    def flush(self) -> None:
        for start, entries in self._changed.items():
            for key, entry in entries.items():
                if entry[1] is None:
                    self._stored[start].pop(key, None)
                else:
                    self._stored[start][key] = None
                self.store.put(timed_key(start, key), None if entry[1] is None else entry)
        self._changed.clear()

    def holds_results(self) -> bool:
        return bool(self._starts)

    def open_ends(self, latest: int) -> Iterable[int]:
        return (self.window.end_of(start) for start in self._starts if start <= latest)

    def _load(self, start: int, key: bytes) -> Any:
        """Return the newest record time and the state of a key's window, opening the window if it is new."""
        entries = self._changed.get(start)
        if entries is None:
            entries = self._changed[start] = {}
            if start not in self._stored:
                self._stored[start] = {}
                heappush(self._starts, start)
        if key in entries:
            return entries[key]
        return self.store.get(timed_key(start, key)) if key in self._stored[start] else (0, None)

    def _emit_updates(self, windows: Iterable[tuple[int, bytes]]) -> None:
        if self.window.emits_updates:
            entries = ((start, key, *self._changed[start][key]) for start, key in windows)
            results = [
                (key, start, self.window.end_of(start), state, newest)
                for start, key, newest, state in entries
                if state is not None
            ]
            self.emit_results(results, final=False)


def assign_windows(
    window: WindowSpec, keys: Sequence[bytes], times: Sequence[int], watermarks: Sequence[int]
) -> tuple[dict[tuple[int, bytes], list[int]], list[int]]:
    """Assign records to windows. Return their indexes grouped by window start and key, and the indexes of the
    late records, whose windows have all closed."""
    size, every = window.size_ms, window.every_ms
    if size == every and watermarks is times:
        return group_indexes(zip([time - time % size for time in times], keys, strict=True)), []
    groups: dict[tuple[int, bytes], list[int]] = {}
    late = []
    for index, (key, time, watermark) in enumerate(zip(keys, times, watermarks, strict=True)):
        if window.zone:
            start, end = local_day(window.zone, time)
            starts: Sequence[int] = [start] if end + window.grace_ms > watermark else []
        else:
            starts = range(time - time % every, max(time, watermark - window.grace_ms) - size, -every)
        if not starts:
            late.append(index)
        for start in starts:
            groups.setdefault((start, key), []).append(index)
    return groups, late


def once_per_record(fail: Fail, reported: set[int]) -> Fail:
    """Wrap `fail` so that a record that fails in several hopping windows is reported only once. `reported`
    collects the indexes of the failed records of one batch."""

    def report(batch: Columns, index: int, error: Exception) -> None:
        if index not in reported:
            reported.add(index)
            fail(batch, index, error)

    return report
