"""The operator for windows over the results of a window that takes corrections."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import reduce
from typing import Any

from streamkeep.streams.engine.columns import Columns, columns_of, group_indexes
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.recounts import repeats_windows, rolled_up_window
from streamkeep.streams.engine.reducers import MismatchError
from streamkeep.streams.engine.row_sink import RowSink
from streamkeep.streams.engine.state.history import RESERVED
from streamkeep.streams.engine.state.store import split_timed_key, timed_key
from streamkeep.streams.engine.step import Role, Step
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.engine.windows.windowing import FixedWindows, once_per_record
from streamkeep.streams.times import NO_TIME

_SETTLED = NO_TIME
"""The time under which the part is stored that combines the results that can no longer be replaced."""


class Rollup(FixedWindows):
    """Aggregates the results of other windows, so that a correction replaces the earlier result.

    Beside each window's state, it stores the *parts* from which that was merged: one for each result, by the
    result's timestamp. Side 0 gets the records that stateless steps have made of a batch of results. Side 1
    then gets that batch itself, which also has the corrections that a filter has dropped.
    """

    source: FixedWindows

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self._records = columns_of([])
        self._parts: dict[tuple[int, bytes], list[int]] = {}
        """The sorted times of the parts, by their window's start and key."""
        self._can_delete = False
        """Whether the readers can delete a result. Otherwise an emptied window gets that of no records."""

    def follow(self, operators: Mapping[Step, Operator]) -> None:
        """Connect side 1. The steps that lead to side 0 must already be connected, so that they run first."""
        step = rolled_up_window(self.step)
        source = step and operators[step]
        assert isinstance(source, FixedWindows), "only fixed windows have corrections"
        self.source = source
        source.outputs.append((self, 1))
        steps = list(self.context.environment.partitions)
        self._can_delete = not self.step.is_inherited and is_replaced(self.step, steps)

    def resume_parts(self, stored_keys: list[bytes]) -> None:
        """Index the parts. A window that was changed without them, by an earlier release or before its input
        had corrections, is taken as one settled part.
        """
        for stored in sorted(stored_keys):
            start, rest = split_timed_key(stored.removeprefix(RESERVED))
            time, key = split_timed_key(rest)
            self._parts.setdefault((start, key), []).append(time)
        windows = [(start, key) for start, keys in self._stored.items() for key in keys]
        for start, key in dict.fromkeys([*windows, *self._parts]):
            entry = self.store.get(timed_key(start, key))
            if entry is None or entry[1] != self._merged(start, key):
                self._drop_parts(start, key)
                self._put_part(start, key, _SETTLED, entry)

    def receive(self, batch: Columns, side: int) -> None:
        if side == 0:
            self._records = batch
            return
        records, self._records = self._records, columns_of([])
        made_of = group_indexes(map(records.row, range(len(records))))
        batch, keys = self.encode_keys(batch)
        groups, late = self._assign(batch, keys)
        fail = once_per_record(self.fail, set())
        changed: dict[tuple[int, bytes], None] = {}
        for (start, key), indexes in groups.items():
            for index in indexes:
                if (settled := self._part(start, key, _SETTLED)) and batch.times[index] <= settled[0]:
                    late.append(index)  # Its earlier result, from before a reset, cannot be replaced.
                    continue
                own = made_of.get(batch.row(index), [])
                part = self.reducer.add(None, records, own, fail) if own else None
                try:
                    if self._replace(start, key, batch.times[index], part):
                        changed[start, key] = None
                except MismatchError as error:
                    fail(records, own[0], error)
                    self._replace(start, key, batch.times[index], None)
                    changed[start, key] = None
        self._emit_changes(changed)
        self.emit_late(records, sorted({each for it in late for each in made_of.get(batch.row(it), ())}))

    def _emit_changes(self, changed: Collection[tuple[int, bytes]]) -> None:
        self._emit_updates(changed, empty=None if self._can_delete else self.step.config.reducer.empty_state)
        if self._can_delete and repeats_windows(self.step):
            self._emit_deletions((at, key) for at, key in changed if self._changed[at][key][1] is None)

    def _emit_deletions(self, windows: Iterable[tuple[int, bytes]]) -> None:
        """Delete the results of windows that have lost all their records. That includes open ones, because
        the end of a run publishes those that are ahead of the clock.
        """
        bounds = ((key, start, self.window.end_of(start)) for start, key in windows)
        results = [(key, start, end, None, end - 1) for key, start, end in bounds]
        if batch := self._batch_of(results, lambda _: None):
            for reader, side in self.outputs:
                # A later rollup gets only side 1, as for a result that a filter has dropped.
                if side == 1 or reader.step.role in (Role.SINK, Role.RETAIN):
                    reader.receive(batch, side)

    def receive_watermark(self, watermark: Watermark, side: int) -> None:
        if side == 0:
            super().receive_watermark(watermark, side)

    def _replace(self, start: int, key: bytes, time: int, part: Any) -> bool:
        """Set the part for the result with this time, and return whether the window has been updated."""
        if part is None and self._part(start, key, time) is None:
            return False
        newest, state = self._load(start, key)
        is_last = time > self._parts.get((start, key), [_SETTLED])[-1]
        self._put_part(start, key, time, None if part is None else (time, part))
        state = self.reducer.merge(state, part) if is_last else self._merged(start, key)
        self._changed[start][key] = max(newest, time), state
        self._settle(start, key)
        return True

    def _settle(self, start: int, key: bytes) -> None:
        """Combine the parts whose windows have expired."""
        times = self._parts.get((start, key), [])
        expired = times[: bisect_left(times, self.source.expired)]
        if len(expired) > 1:
            newest, states = zip(*(self._part(start, key, time) for time in expired), strict=True)
            for time in expired:
                self._put_part(start, key, time, None)
            self._put_part(start, key, _SETTLED, (max(newest), reduce(self.reducer.merge, states)))

    def _merged(self, start: int, key: bytes) -> Any:
        states = (self._part(start, key, time)[1] for time in self._parts.get((start, key), ()))
        return reduce(self.reducer.merge, states, None)

    def _part(self, start: int, key: bytes, time: int) -> Any:
        """Return the time of a part's newest result and its state, or None."""
        return self.store.get(_part_key(start, key, time))

    def _put_part(self, start: int, key: bytes, time: int, entry: tuple[int, Any] | None) -> None:
        self.store.put(_part_key(start, key, time), entry)
        times = self._parts.pop((start, key), [])
        at = bisect_left(times, time)
        times[at : at + (times[at : at + 1] == [time])] = [] if entry is None else [time]
        if times:
            self._parts[start, key] = times

    def _drop_parts(self, start: int, key: bytes) -> None:
        for time in self._parts.pop((start, key), ()):
            self.store.put(_part_key(start, key, time), None)

    def _delete(self, start: int) -> None:
        for key in (*self._stored[start], *self._changed.get(start, ())):
            self._drop_parts(start, key)
        super()._delete(start)


def is_replaced(step: Step, steps: Sequence[Step]) -> bool:
    """Return whether every later step puts a new result of this window in the place of the earlier one."""

    def readers(source: Step) -> list[Step]:
        return [each for each in steps if source in each.inputs and each.role is not Role.LATE]

    def replaces(reader: Step) -> bool:
        if reader.role is Role.STATELESS:  # One that nothing reads is there for its side effects.
            return bool(readers(reader)) and all(map(replaces, readers(reader)))
        return reader.operator is RowSink or reader.role is Role.RETAIN or rolled_up_window(reader) is step

    return step.config.window.kind == "fixed" and all(map(replaces, readers(step)))


def _part_key(start: int, key: bytes, time: int) -> bytes:
    return RESERVED + timed_key(start, timed_key(time, key))
