"""The operator that implements `WindowResults.retain`, which stores window results for queries by key and
time.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections.abc import Iterator
from typing import Any

from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import StatefulOperator
from streamkeep.streams.engine.state.snapshots import snapshot
from streamkeep.streams.engine.state.store import Changes, split_timed_key, timed_key
from streamkeep.streams.engine.state.timeline import Timeline
from streamkeep.streams.engine.step import Step
from streamkeep.streams.windows import Window


class RetainedWindows(StatefulOperator):
    """Stores window results for queries, keyed by window end and record key. `step.config` is the retention
    in ms."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context, step.value)
        self._committed_ends: dict[bytes, list[int]] = {}
        """For each key, the sorted end times of its committed windows.

        Queries search these, whereas `_windows` also includes uncommitted windows.
        """

    def resume(self) -> None:
        self._windows = Timeline(self.store)
        self.index(dict.fromkeys(sorted(self.store.backend), b""))

    def receive(self, batch: Columns, _side: int) -> None:
        batch, keys = self.encode_keys(batch)
        for key, window in zip(keys, batch.values, strict=True):
            if self.step.inputs[0].config.window.kind == "session":
                self._remove_merged(key, window)
            if window.value is not None:
                self._windows.put(window.end_ms, key, snapshot(window))
            elif self._windows.times(key, window.end_ms, window.end_ms):  # It has lost all its records.
                self._windows.remove(window.end_ms, key)

    def on_time(self, time: int) -> None:
        self._windows.expire(time - self.step.config)

    def index(self, changes: Changes) -> None:
        """Update the index of windows that queries use, after `changes` were committed and written to the
        local store.
        """
        for stored, data in changes.items():
            end, key = split_timed_key(stored)
            ends = self._committed_ends.setdefault(key, [])
            position = bisect_left(ends, end)
            if ends[position : position + 1] == [end]:
                del ends[position]
            if data is not None:
                insort(ends, end)
            if not ends:
                del self._committed_ends[key]

    def overlapping(self, key: bytes, start: int, end: int) -> Iterator[Window[Any]]:
        """Yield a key's committed windows that overlap a time range, oldest first. This must not be called
        while a commit is being applied to the store.
        """
        ends = self._committed_ends.get(key, [])
        for each in ends[bisect_right(ends, start) :]:
            window = self.store.committed(timed_key(each, key))
            if window.start_ms >= end:
                return
            yield window

    def _remove_merged(self, key: bytes, session: Window[Any]) -> None:
        """Remove the key's stored results for earlier session windows that have since become part of
        `session`.
        """
        for end in self._windows.times(key, session.start_ms, session.end_ms):
            if self._windows.get(end, key).start_ms >= session.start_ms:
                self._windows.remove(end, key)
