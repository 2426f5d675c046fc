"""The base class of window operators, and the operator for tumbling, hopping and daily windows."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterable, Sequence
from heapq import heappop, heappush
from typing import Any, NamedTuple

from streamkeep.streams.aggregates import timed_type
from streamkeep.streams.engine import lead_in
from streamkeep.streams.engine.added_aggregates import reducer_codec
from streamkeep.streams.engine.columns import Columns, Headers, group_indexes
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.lateness import LATE, PARTLY_LATE, ClosingOperator, keep_late
from streamkeep.streams.engine.messages import Partial
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.reducers import CountReducer, Fail, MismatchError, with_error_policy
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.state.store import Changes, split_timed_key, timed_key
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.times import END_OF_TIME, NO_TIME
from streamkeep.streams.windows import Window, WindowSpec, local_day
from streamkeep_common.limits import MIB

Result = tuple[bytes, int, int, Any, int]
"""A window's key, start, end and state, and the timestamp for its result record."""

CORRECTION_BUDGET_BYTES = 128 * MIB
"""How much memory all tasks of a step give to closed windows, unless it has `allowed_lateness`."""
_ENTRY_BYTES = 240
"""The memory of a key's window in the store and its index, beyond the bytes of its key and state."""


class Kept(NamedTuple):
    """What a step that keeps closed windows commits, so that it never reopens one whose state is gone."""

    expired: int
    """The windows that end at or before this time are deleted."""
    has_state: bool
    """Whether the store has windows. If it is then found empty, the step was reset."""


class WindowOperator(ClosingOperator):
    """The base class of window operators. A window closes when event time reaches its end plus the grace
    period."""

    def __init__(self, step: Step, context: Context, stored_type: Any) -> None:
        super().__init__(step, context, reducer_codec(step.config.reducer, stored_type))
        self._earliest_start = context.environment.earliest_windows.get(step)
        self._rebuilt = context.environment.lead_in.windows.get(step)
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
        value_of = int if type(self.reducer) is CountReducer else self.reducer.result  # That is faster.
        if final != self.window.emits_updates and (batch := self._batch_of(results, value_of)):
            self.emit(batch)

    def _batch_of(self, results: Sequence[Result], value_of: Callable[[Any], Any]) -> Columns | None:
        """Return the records of those results that no reset has left incomplete, if there are any."""
        if self._earliest_start is not None:
            first = min(self._earliest_start, self._rebuilt.first_start if self._rebuilt else END_OF_TIME)
            results = [each for each in results if each[1] >= first]
        if not results:
            return None
        keys, starts, ends, states, times = zip(*results, strict=True)
        values = list(map(Window, starts, ends, map(value_of, states)))
        codec = self.step.key
        is_text = codec.name == "str" and codec.null_key not in keys  # It then needs no Python call.
        decoded = list(map(bytes.decode if is_text else codec.decode, keys))
        return Columns(decoded, values, times, headers=self._lead_in_headers(results))

    def _lead_in_headers(self, results: Sequence[Result]) -> list[Headers] | None:
        """Mark the results that were emitted before a reset, and that only later windows need again. A step
        that takes corrections repeats them instead, because they may include a new record.
        """
        if self._rebuilt is None or self._earliest_start is None or self.window.lateness_ms:
            return None
        was_open, partition, grace_ms = self._rebuilt.was_open, self.context.partition, self.window.grace_ms
        headers: list[Headers] = [
            () if start >= self._earliest_start or was_open(partition, end + grace_ms) else (lead_in.HEADER,)
            for _, start, end, _, _ in results
        ]
        return headers if any(headers) else None

    def emit_late(self, batch: Columns, indexes: Sequence[int]) -> None:
        """Pass late records to the program if it reads them, and otherwise keep them in a topic."""
        if indexes and self.late is not None and self.late.outputs:
            self.context.environment.metrics.late += len(indexes)
            self.late.emit(batch.take(indexes))
        else:
            keep_late(self, batch, indexes)

    def emit_watermark(self, watermark: Watermark) -> None:
        super().emit_watermark(watermark)
        if self.late is not None:
            self.late.emit_watermark(watermark)


class FixedWindows(WindowOperator):
    """Aggregates tumbling, hopping and daily windows. For each window and key, it stores the aggregate's
    state and the time of the newest record.

    A window is written to the state store only if it is still open at a commit. When old data is processed,
    most windows close sooner and are never written. With a lateness, a closed window is kept until it
    expires, and emits its result again whenever it changes. Only the records' times expire it, never the
    clock or the end of a run.
    """

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, timed_type(step.config.reducer.state_type))
        self._starts: list[int] = []
        """A heap of the starts of open windows."""
        self._closed: list[int] = []
        """A heap of the starts of the closed windows that are kept."""
        self.expired = NO_TIME
        """The time up to which windows have been deleted."""
        self.committed: Kept | None = None
        self._stored: dict[int, dict[bytes, None]] = {}
        """For each window's start, the keys that have an entry in the store."""
        self._changed: dict[int, dict[bytes, tuple[int, Any]]] = {}
        self._budget_bytes = 0
        """This task's share of the budget, or 0 if the step has none."""
        if self.window.lateness_ms and not self.window.states_lateness:
            self._budget_bytes = max(1, CORRECTION_BUDGET_BYTES // context.environment.partitions[step])
        self._sizes: dict[int, int] = {}
        """For each window's start, the memory that its committed entries take, if the step has a budget."""
        self._size_bytes = 0
        self._last_omitted = NO_TIME
        """After a reset to a time, the end of the last window that is too incomplete to correct."""
        if self._earliest_start and self.window.lateness_ms:
            first = min(self._earliest_start, self._rebuilt.first_start if self._rebuilt else END_OF_TIME)
            self._last_omitted = self.window.end_of(first - 1) if first > 0 else NO_TIME

    def resume(self) -> None:
        parts = []
        for stored, data in self.store.backend.items() if self._budget_bytes else ():
            self._weigh(stored, _memory_of(stored, data))
        for stored in self.store.backend:
            if stored.startswith(RESERVED):
                parts.append(stored)
            else:
                start, key = split_timed_key(stored)
                self._stored.setdefault(start, {})[key] = None
        self.resume_parts(parts)
        for start in self._stored:
            self._schedule(start)
        self.expired = self.frontier.time - self.window.grace_ms
        if self.window.lateness_ms and self.committed and self.committed.has_state == bool(self._stored):
            self.expired = self.committed.expired
        missed_until = self.context.environment.missed_until.get(self.step.name, NO_TIME)
        self.expired = max(self.expired, missed_until - self.window.grace_ms)

    def resume_parts(self, stored_keys: list[bytes]) -> None:
        """Delete what the step has stored as a `Rollup`, because its input no longer has corrections."""
        for stored in stored_keys:
            self.store.put(stored, None)

    def kept(self) -> Kept:
        return Kept(self.expired, any(self._stored.values()))

    def _assign(
        self, batch: Columns, keys: Sequence[bytes]
    ) -> tuple[dict[tuple[int, bytes], list[int]], list[int]]:
        """Return the records' indexes by window start and key, and the indexes of the late records."""
        watermarks = self.watermarks(batch, self.expired + self.window.accepts_ms)
        if self.expired < self._last_omitted:
            limit, lateness_ms = self._last_omitted + self.window.grace_ms, self.window.lateness_ms
            watermarks = [max(each, min(each, limit) + lateness_ms) for each in watermarks]
        groups, late, partly_late = assign_windows(self.window, keys, batch.times, watermarks)
        keep_late(self, batch, partly_late, PARTLY_LATE)
        return groups, late

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        groups, late = self._assign(batch, keys)
        add, fail, time_at = self.reducer.add, once_per_record(self.fail, set()), batch.times.__getitem__
        for (start, key), indexes in groups.items():
            newest, state = self._load(start, key)
            time = time_at(indexes[0]) if len(indexes) == 1 else max(map(time_at, indexes))
            self._changed[start][key] = time if time > newest else newest, add(state, batch, indexes, fail)
        self._emit_updates(groups)
        self.emit_late(batch, late)

    def receive_partials(self, partials: Iterable[Partial]) -> None:
        merge = self.reducer.merge
        updated = []
        for start, key, records, time, partial in self.canonical_partials(partials):
            if (end := self.window.end_of(start)) <= self.expired:
                result = Window(start, end, self.reducer.result(partial))
                rest = Columns([self.step.key.decode(key)], [result], [time])
                self.context.environment.metrics.late += records - 1
                keep_late(self, rest, [0], f"{LATE}, as the aggregate of {records} record(s)")
                continue
            newest, state = self._load(start, key)
            try:
                self._changed[start][key] = time if time > newest else newest, merge(state, partial)
                updated.append((start, key))
            except MismatchError as error:
                self.fail_partial(key, self.reducer.result(partial), time, records, error)
        self._emit_updates(updated)

    def on_time(self, time: int) -> None:
        window, recorded = self.window, self.frontier.recorded
        self.expired = max(self.expired, (recorded if window.lateness_ms else time) - window.accepts_ms)
        self.expired = max(self.expired, min(self._last_omitted, recorded - window.grace_ms))
        self._close(time - window.grace_ms, self.expired)
        while self._closed and self._must_expire(end := window.end_of(self._closed[0])):
            self.expired = max(self.expired, end)
            self._delete(heappop(self._closed))

    def _must_expire(self, end: int) -> bool:
        """Return whether the oldest closed window, which has this end, can no longer be kept."""
        if end <= self.expired:
            return True
        if self._size_bytes <= self._budget_bytes or end + self.window.grace_ms > self.frontier.recorded:
            return False
        return self._size_bytes - sum(self._sizes.get(each, 0) for each in self._starts) > self._budget_bytes

    def weigh(self, changes: Changes) -> None:
        """Account for the changes of a commit, before they are applied to the store."""
        before = self.store.backend.get
        for stored, data in changes.items() if self._budget_bytes else ():
            self._weigh(stored, _memory_of(stored, data) - _memory_of(stored, before(stored)))

    def _weigh(self, stored: bytes, added_bytes: int) -> None:
        start, _ = split_timed_key(stored.removeprefix(RESERVED))
        if added_bytes > 0 or start in self._sizes:  # A deleted window was subtracted as a whole.
            self._sizes[start] = self._sizes.get(start, 0) + added_bytes
            self._size_bytes += added_bytes

    def close_future(self) -> None:
        future = list(self._starts)
        # A window that takes corrections stays open, because a later result must have all its records.
        self._close(END_OF_TIME, NO_TIME if self.window.lateness_ms else END_OF_TIME)
        if self.window.lateness_ms and future:
            self._starts, self._closed = future, sorted(set(self._closed).difference(future))

    def _close(self, last_end: int, expired: int) -> None:
        """Emit the open windows that end by `last_end`, and keep those that end after `expired`."""
        results: list[Result] = []
        while self._starts and (end := self.window.end_of(self._starts[0])) <= last_end:
            start = heappop(self._starts)
            # A kept window counts as changed, so that its closing is committed even if nothing is written.
            entries = self._changed.setdefault(start, {})
            for key in self._stored[start]:
                if key not in entries:
                    entries[key] = self.store.get(timed_key(start, key))
            if end <= expired:
                self._delete(start)
            else:
                heappush(self._closed, start)
            results += [
                (key, start, end, state, end - 1) for key, (_, state) in entries.items() if state is not None
            ]
        self.emit_results(results, final=True)

    def _delete(self, start: int) -> None:
        self._changed.pop(start, None)
        if self._sizes:
            self._size_bytes -= self._sizes.pop(start, 0)
        for key in self._stored.pop(start):
            self.store.put(timed_key(start, key), None)

    def _is_closed(self, start: int) -> bool:
        return self.window.end_of(start) + self.window.grace_ms <= self.frontier.time

    def _schedule(self, start: int) -> None:
        heappush(self._closed if self._is_closed(start) else self._starts, start)

    def flush(self) -> None:
        for start, entries in self._changed.items():
            for key, entry in entries.items():
                if entry[1] is None:
                    self._stored[start].pop(key, None)
                else:
                    self._stored[start][key] = None
                self.store.put(timed_key(start, key), None if entry[1] is None else entry)
        self._changed.clear()

    def next_closing(self) -> int | None:
        return self.window.end_of(self._starts[0]) + self.window.grace_ms if self._starts else None

    def open_ends(self, latest: int) -> Iterable[int]:
        return (self.window.end_of(start) for start in self._starts if start <= latest)

    def _load(self, start: int, key: bytes) -> Any:
        """Return the newest record time and the state of a key's window, opening the window if it is new."""
        entries = self._changed.get(start)
        if entries is None:
            entries = self._changed[start] = {}
            if start not in self._stored:
                self._stored[start] = {}
                self._schedule(start)
        if key in entries:
            return entries[key]
        return self.store.get(timed_key(start, key)) if key in self._stored[start] else (0, None)

    def _emit_updates(self, windows: Iterable[tuple[int, bytes]], empty: Any = None) -> None:
        """Emit running results or corrections. A window without state has one only if `empty` is given."""
        if self.window.emits_updates:
            entries = ((start, key, *self._changed[start][key]) for start, key in windows)
            results = [
                (key, start, self.window.end_of(start), empty if state is None else state, newest)
                for start, key, newest, state in entries
                if state is not None or empty is not None
            ]
            self.emit_results(results, final=False)
        elif self._closed:
            ends = (
                (start, key, self.window.end_of(start)) for start, key in windows if self._is_closed(start)
            )
            corrections = [
                (key, start, end, empty if state is None else state, end - 1)
                for start, key, end in ends
                if (state := self._changed[start][key][1]) is not None or empty is not None
            ]
            self.emit_results(corrections, final=True)


def _memory_of(stored: bytes, data: bytes | None) -> int:
    return 0 if data is None else _ENTRY_BYTES + 2 * len(stored) + len(data)


def assign_windows(
    window: WindowSpec, keys: Sequence[bytes], times: Sequence[int], watermarks: Sequence[int]
) -> tuple[dict[tuple[int, bytes], list[int]], list[int], list[int]]:
    """Assign records to windows. Return their indexes grouped by window start and key, the indexes of the
    late records, which no window accepts any more, and of those that only some of their windows accept."""
    size, every, accepts = window.size_ms, window.every_ms, window.accepts_ms
    if size == every and watermarks is times:
        return group_indexes(zip([time - time % size for time in times], keys, strict=True)), [], []
    groups: dict[tuple[int, bytes], list[int]] = {}
    late, partly_late = [], []
    for index, (key, time, watermark) in enumerate(zip(keys, times, watermarks, strict=True)):
        if window.zone:
            start, end = local_day(window.zone, time)
            starts: Sequence[int] = [start] if end + accepts > watermark else []
        else:
            starts = range(time - time % every, max(time, watermark - accepts) - size, -every)
        if not starts:
            late.append(index)
        elif time < watermark and every and starts[-1] - every + size > time:
            partly_late.append(index)
        for start in starts:
            groups.setdefault((start, key), []).append(index)
    return groups, late, partly_late


def once_per_record(fail: Fail, reported: set[int]) -> Fail:
    """Wrap `fail` so that a record that fails in several hopping windows is reported only once. `reported`
    collects the indexes of the failed records of one batch."""

    def report(batch: Columns, index: int, error: Exception) -> None:
        if index not in reported:
            reported.add(index)
            fail(batch, index, error)

    return report
