"""The operator for session windows. Its input is sorted first, because sessions depend on record order."""

from __future__ import annotations

from collections.abc import Iterable
from functools import reduce
from operator import itemgetter
from types import GenericAlias
from typing import Any

from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.lateness import PARTLY_LATE, keep_late
from streamkeep.streams.engine.reducers import MismatchError
from streamkeep.streams.engine.state.snapshots import snapshot
from streamkeep.streams.engine.state.timers import Timers
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.windows.windowing import Result, WindowOperator

Session = tuple[int, int, Any]
"""A session's start time, end time and aggregated state."""


class SessionWindows(WindowOperator):
    """Aggregates session windows. Stores the open sessions of a key as one list, oldest first."""

    def __init__(self, step: Step, context: Context) -> None:
        session_type = GenericAlias(tuple, (int, int, step.config.reducer.state_type))
        super().__init__(step, context, GenericAlias(list, session_type))
        self._first_ends = Timers()

    def resume(self) -> None:
        for key, sessions in self.store.committed_items():
            self._first_ends.set(key, sessions[0][1])

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        gap_ms = self.window.size_ms
        closed, updates, late, partly_late = [], [], [], []
        for index, watermark in enumerate(self.watermarks(batch)):
            closed += self._close(watermark)
            if batch.times[index] + gap_ms + self.window.grace_ms <= watermark:
                late.append(index)
                continue
            if batch.times[index] + self.window.grace_ms < watermark:
                sessions = self.store.get(keys[index])
                if not sessions or batch.times[index] < sessions[0][0]:  # It may belong to a closed one.
                    partly_late.append(index)
            if (session := self._add(keys[index], batch, index)) and self.window.emits_updates:
                updates.append((keys[index], *snapshot(session), session[1] - gap_ms))
        self.emit_results(closed, final=True)
        self.emit_results(updates, final=False)
        self.emit_late(batch, late)
        keep_late(self, batch, partly_late, PARTLY_LATE)

    def on_time(self, time: int) -> None:
        self.emit_results(self._close(time), final=True)

    def next_closing(self) -> int | None:
        return None if (end := self._first_ends.earliest()) is None else end + self.window.grace_ms

    def open_ends(self, latest: int) -> Iterable[int]:
        ends = (end for key in self._first_ends for _, end, _ in self.store.get(key))
        return (end for end in ends if end - self.window.size_ms <= latest)

    def _add(self, key: bytes, batch: Columns, index: int) -> Session | None:
        """Add a record to the key's session windows, merging all sessions that it falls into or connects. If
        aggregating the record fails, no session is extended.
        """
        failures: list[Exception] = []
        state = self.reducer.add(None, batch, [index], lambda _batch, _index, error: failures.append(error))
        if failures:
            self.fail(batch, index, failures[0])
            return None
        start = batch.times[index]
        end = start + self.window.size_ms
        touched: list[Session] = []
        others: list[Session] = []
        for each in self.store.get(key) or ():
            (touched if each[0] < end and start < each[1] else others).append(each)
        starts, ends, states = zip(*sorted([*touched, (start, end, state)], key=itemgetter(0)), strict=True)
        try:
            merged = reduce(self.reducer.merge, [each for each in states if each is not None] or [None])
        except MismatchError as error:
            self.fail(batch, index, error)
            return None
        # The record deleted an empty state. Add it to the session's real state, where the result may differ.
        if state is None and merged is not None:
            merged = self.reducer.add(merged, batch, [index], self.fail)
        session = None if merged is None else (starts[0], max(ends), merged)
        self._put(key, sorted([*others, session], key=itemgetter(0)) if session else others)
        return session

    def _close(self, time: int) -> list[Result]:
        results = []
        for _, key in self._first_ends.pop_due(time - self.window.grace_ms):
            (start, end, state), *others = self.store.get(key)
            self._put(key, others)
            results.append((key, start, end, state, end - 1))
        return results

    def _put(self, key: bytes, sessions: list[Session]) -> None:
        self.store.put(key, sessions or None)
        self._first_ends.set(key, sessions[0][1] if sessions else None)
