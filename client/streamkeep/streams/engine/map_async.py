"""The operator of `map_async`, which keeps records and watermarks in order while their calls run."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from streamkeep.streams.engine.calls import CallPolicy, Calls
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Context
from streamkeep.streams.engine.operator import Operator
from streamkeep.streams.engine.step import Step
from streamkeep.streams.engine.watermarks import Watermark


@dataclass(slots=True)
class _Pending:
    batch: Columns
    calls: Calls
    watermark: Watermark | None = None
    """The last watermark that arrived between this batch and the next."""


class MapAsync(Operator):
    """`step.config` is a `CallPolicy`."""

    def __init__(self, step: Step, context: Context) -> None:
        super().__init__(step, context)
        self.policy: CallPolicy = step.config
        self.pending = 0
        """The number of records that have been received but not passed on."""
        self._caller = context.environment.caller
        self._stops = context.environment.options.errors == "stop"
        self._queue: deque[_Pending] = deque()
        self._done = 0
        """How many records of the first batch have been passed on."""

    @property
    def is_resumable(self) -> bool:
        """Return whether the pending records have had no effect yet, so that their source can commit the
        offset of the first one. Results are then passed on without waiting for the rest of their batch.
        """
        return any(self.step in each for each in self.context.pacing.resumable.values())

    def receive(self, batch: Columns, _side: int) -> None:
        calls = Calls(self.policy, batch.values)
        self._queue.append(_Pending(batch, calls))
        self.pending += len(batch)
        self._caller.start(calls)
        while self._queue and not self.context.pacing.defers_calls:
            self._caller.wait(None)
            self.collect()

    def emit_watermark(self, watermark: Watermark) -> None:
        if self._queue:
            # By the time it is passed on, a report that the input is idle could be outdated.
            self._queue[-1].watermark = watermark._replace(idle=False)
        else:
            super().emit_watermark(watermark)

    def collect(self) -> bool:
        """Pass on the next results that are ready, and return whether there were any."""
        if not self._queue or (end := self._ready_end()) == self._done:
            return False
        head, start = self._queue[0], self._done
        batch, calls = head.batch, head.calls
        self.pending -= end - start
        self._done = end % len(batch)
        if end == len(batch):
            self._queue.popleft()
        part = batch if end - start == len(batch) else batch.take(range(start, end))
        errors = {index - start: error for index, error in calls.errors.items() if start <= index < end}
        part, values = self.without_unrun(*self.without_failed(part, calls.results[start:end], errors))
        self.emit(part.with_values(values))
        if end == len(batch) and head.watermark is not None:
            super().emit_watermark(head.watermark)
        return True

    def check(self) -> None:
        """Raise the error of a call that `collect` has stopped at. The task can still commit afterwards."""
        if self._queue and self._stops and self.is_resumable:
            batch, calls = self._queue[0].batch, self._queue[0].calls
            if calls.errors and _offset(batch, failed := min(calls.errors)) == _offset(batch, self._done):
                self.fail(batch, failed, calls.errors[failed])

    def first_pending(self) -> tuple[int, int]:
        """Return the offset and the watermark of the first pending record of a resumable step."""
        batch = self._queue[0].batch
        return _offset(batch, self._done), (batch.watermarks or batch.times)[self._done]

    def cancel(self) -> None:
        for each in self._queue:
            self._caller.cancel(each.calls)

    def _ready_end(self) -> int:
        batch, calls = self._queue[0].batch, self._queue[0].calls
        if not self.is_resumable:
            return 0 if calls.unfinished else len(batch)
        end = calls.first_unfinished(self._done)
        if self._stops:
            end = min([end, *calls.errors])
        # The results that `flat_map` has made of one record are committed together.
        while self._done < end < len(batch) and batch.row(end - 1) == batch.row(end):
            end -= 1
        return end


def _offset(batch: Columns, index: int) -> int:
    assert batch.origin is not None, "only stateless steps lie between a resumable step and its source"
    return int(batch.origin.offsets[batch.row(index)])
