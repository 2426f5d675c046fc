"""Puts jobs to sleep that already wait as ranges, so that they no longer fill their queue.

Such ranges remain from a time when jobs could not sleep, or when a wrong clock woke them. *Folding* is waking
in reverse: it removes the ranges of a span's latest jobs, and moves the mark back over them, in one change.
This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Iterator, Mapping
from itertools import takewhile

from streamkeep_broker.groups.queues.schedule import BATCH_COST, Reread, Schedule
from streamkeep_broker.groups.queues.spans import MAX_SPANS, Span
from streamkeep_broker.groups.queues.state import FINISHED, WAITING, QueueState, Range
from streamkeep_common.queues import DEAD_LETTERS, consecutive

FIRST_REST_MS, MAX_REST_MS = 5_000, 3_600_000
"""The time between passes. It doubles while they fold nothing, because each one rereads records."""
MAX_SKEW_MS = 600_000
"""A range that waits this much longer than its job's header says has been postponed by a handler."""

Job = tuple[int, int]
"""A due time and an offset."""
Steps = Iterator[int]
"""Yields the work of each step, in records, or 0 while it waits for a batch."""


class Folding:
    """Makes passes over the waiting ranges of a queue, a few steps in each turn."""

    def __init__(self, state: QueueState, schedule: Schedule, log_starts: Mapping[int, int]) -> None:
        self._log_starts = log_starts
        self._state = state
        self._schedule = schedule
        self._passes: deque[Steps] = deque()
        """One for each partition, so that one that cannot be read holds up no other."""
        self._now_ms = self._next_pass_ms = 0
        self._rest_ms = FIRST_REST_MS

    def start_over(self) -> None:
        """Forget the pass in progress, because the log, the clock or the rule for sleeping has changed."""
        self._passes.clear()
        self._next_pass_ms, self._rest_ms = 0, FIRST_REST_MS

    def advance(self, frame_at: Reread, now_ms: int, *, is_needed: bool) -> None:
        """Continue the pass, or begin one if it `is_needed`. Sets the schedule's alarm if work remains."""
        if not self._passes:
            if not is_needed or self._schedule.waits is None or now_ms < self._next_pass_ms:
                return
            partitions = (each for each in self._state.cursors if each != DEAD_LETTERS)
            self._passes.extend(self._pass_over(each, frame_at) for each in partitions)
            self._rest_ms = min(2 * self._rest_ms, MAX_REST_MS)
        self._now_ms, budget = now_ms, self._schedule.sizes.turn_records
        for _ in range(len(self._passes)):
            steps = self._passes.popleft()
            for work in steps:
                budget -= work
                if budget <= 0 or not work:
                    self._passes.append(steps)
                    break
            if budget <= 0:
                self._schedule.set_alarm(0)
                break
        self._next_pass_ms = now_ms + self._rest_ms

    def _pass_over(self, partition: int, frame_at: Reread) -> Steps:
        offset, state = 0, self._state
        while each := state.at(partition, offset) or next(state.onward(partition, offset), None):
            start, offset = max(offset, each.start), each.end
            if _is_plain_wait(each) and (span := self._schedule.span_around(partition, start)):
                offset = span.end
                yield from self._fold(span, min(start, span.start), frame_at)
            yield 1

    def _fold(self, span: Span, position: int, frame_at: Reread) -> Steps:
        """Find the records from `position` on that only the span's mark keeps awake, and move it back."""
        awake: list[Job] = []
        unmarked = span._replace(mark_ms=0)
        while (position := max(position, self._log_starts.get(span.partition, 0))) < span.end:
            if (frame := frame_at(span.partition, position, span.end)) is None:
                yield 0
                continue
            offsets = frame.offsets
            if due_times_ms := frame.due_times_ms:
                timestamps_ms = frame.timestamps_ms
                for at in range(bisect_left(offsets, position), bisect_left(offsets, span.end)):
                    record = offsets[at], due_times_ms.get(at, -1), timestamps_ms[at]
                    if unmarked.holds(*record) and not span.holds(*record):
                        awake.append((due_times_ms[at], offsets[at]))
            position = frame.next_offset
            yield BATCH_COST + len(offsets)
        yield from self._move_mark(span, sorted(awake, reverse=True))

    def _move_mark(self, span: Span, awake: list[Job]) -> Steps:
        """Put jobs to sleep, the latest first. The mark cannot pass one that must stay awake or finished."""
        partition, step = span.partition, self._schedule.sizes.turn_records
        for first in range(0, len(awake), step):
            jobs = list(takewhile(lambda job: self._may_sleep(partition, *job), awake[first : first + step]))
            if not jobs or not self._is_unchanged(span):
                return
            offsets, (due_ms, offset) = sorted(offset for _, offset in jobs), jobs[-1]
            self._remove_ranges(partition, offsets)
            span = span._replace(
                start=min(span.start, offsets[0]),
                jobs=span.jobs + len(jobs),
                mark_ms=due_ms,
                mark_offset=offset,
                next_ms=due_ms,
                last_ms=max(span.last_ms, jobs[0][0]),
            )
            self._schedule.replace(span)
            self._rest_ms = FIRST_REST_MS
            yield len(jobs)
            if len(jobs) < step:
                return

    def _may_sleep(self, partition: int, due_ms: int, offset: int) -> bool:
        each = self._state.at(partition, offset) if offset >= self._log_starts.get(partition, 0) else None
        is_later = due_ms > self._now_ms + self._schedule.sizes.lead_ms
        return is_later and each is not None and _is_plain_wait(each) and each.time_ms <= due_ms + MAX_SKEW_MS

    def _is_unchanged(self, span: Span) -> bool:
        """Return whether a stored span is still as it was read, or a new one still has its place."""
        others = self._state.spans_of(span.partition)
        overlapping = [each for each in others if each.base < span.end and span.base < each.end]
        if span.jobs:  # A span that is being reread may have lost jobs, which only that rereading can count.
            return overlapping == [span] and not self._schedule.is_rereading(span)
        return not overlapping and len(self._state.spans) < MAX_SPANS

    def _remove_ranges(self, partition: int, offsets: list[int]) -> None:
        """Remove the ranges of these ascending offsets, in as few rows as the other ranges allow."""
        (low, high), *others = consecutive(offsets)
        for start, end in others:
            if self._state.between(partition, high, start):
                self._state.put(Range(partition, low, high, FINISHED))
                low = start
            high = end
        self._state.put(Range(partition, low, high, FINISHED))


def _is_plain_wait(each: Range) -> bool:
    """A span stores no counts. Losses may be forgotten, because no handler gets a job before it is due."""
    return each.state == WAITING and not (each.failures or each.key)
