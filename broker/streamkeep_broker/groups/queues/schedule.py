"""Keeps a work queue's jobs for later asleep in the log, and wakes each when it is due.

The log has the due times, so the queue stores only how far each *span* of offsets has run: its *mark*. A job
is woken by storing it as an ordinary waiting range, and moving the mark past it, in one change. A span's jobs
are indexed in memory as they are read, and a host that lacks the index rereads the span shortly before it is
due. This module performs no I/O.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import groupby
from typing import Literal, NamedTuple

from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.span_index import SpanIndex
from streamkeep_broker.groups.queues.spans import MAX_SPANS, MAX_WIDTH, Span, SpanId, Waits
from streamkeep_broker.groups.queues.state import END, WAITING, QueueState, Range
from streamkeep_common.queues import DUE_STEP_MS, consecutive, next_due_step

Loss = Literal["expired", "superseded"]
Reread = Callable[[int, int, int], Frame | None]
"""Given a partition and the bounds of the needed offsets, returns their first batch if it is cached."""
Part = tuple[int, bool]
"""A partition, and whether the records meant are only in the bucket. Neither part waits for the other."""


class Sizes(NamedTuple):
    """The sizes of one queue's schedule. None of them is part of the stored format."""

    few_jobs: int = 4_096
    """Jobs sleep only once this many wait. Ranges are cheap until then, and need no rereading."""
    width: int = 4_096
    """The offsets of a new span. This doubles with every `spans_per_width` spans that the queue has."""
    spans_per_width: int = 512
    indexed_jobs: int = 2**21
    """The jobs that all indexes list together, apart from `min_indexed` in each."""
    min_indexed: int = 256
    lead_ms: int = 60_000
    """A span is reread this long before it is due."""
    woken: int = 4_096
    """How many woken jobs may wait for a worker. The other due jobs stay asleep, which saves memory."""
    turn_records: int = 5_000
    """How much is reread before other tasks get to run."""


SIZES = Sizes()
_LOOK_AHEAD = 128
BATCH_COST = 4
"""Rereading a batch costs about as much as rereading this many of its records."""


@dataclass(slots=True)
class _Scan:
    """An unfinished rereading of a span. `loss` is what became of the jobs that it does not find."""

    position: int
    loss: Loss | None
    index: SpanIndex
    jobs: int = 0
    first_offset: int = END
    last_ms: int = 0


class Schedule:
    """The sleeping jobs of the queue with this `state`. `on_loss` is told how many were deleted, and how."""

    def __init__(self, state: QueueState, on_loss: Callable[[Loss, int], None]) -> None:
        self.alarm_ms: int | None = 0 if state.spans else None
        """When `wake` must be called next, even if nothing else happens."""
        self.local_starts: dict[int, int] = {}
        """The offset in each partition before which records are only in the bucket."""
        self._state = state
        self._on_loss = on_loss
        self.sizes = SIZES
        self.waits: Waits | None = None
        self._open: dict[int, tuple[SpanId, int]] = {}
        """The span that takes each partition's new jobs, and the offset at which it is full.

        Every record that was read after it has been judged by its rule, so it can grow over them.
        """
        self._indexes: dict[SpanId, SpanIndex] = {}
        self._scans: dict[SpanId, _Scan] = {}
        self._due: dict[Part, deque[SpanId]] = {}
        """Each part's indexed spans that have due jobs, the most overdue first."""
        self._unread: dict[Part, deque[SpanId]] = {}
        """Each part's spans that must be reread, likewise."""
        self._woken: dict[Part, deque[tuple[int, int]]] = {}
        """The offsets and due times of the jobs that were woken, and may not have been leased yet."""

    # --- falling asleep ---

    def allow(self, waits: Waits | None) -> None:
        """Say which of the jobs that are read from now on may sleep. None stands for no jobs."""
        self.waits, self._open = waits, {}

    @property
    def takes_jobs(self) -> bool:
        state = self._state
        return self.waits is not None and bool(state.spans or state.records[WAITING] >= self.sizes.few_jobs)

    def skip_awake(self, partition: int, frame: Frame, first: int, stop: int, now_ms: int) -> int:
        """Return a position up to which a new batch's records, from `first` on, cannot sleep."""
        offsets, due_times_ms, timestamps_ms = frame.offsets, frame.due_times_ms, frame.timestamps_ms
        stop = min(stop, first + _LOOK_AHEAD)
        for at in range(first, stop):
            if (due_ms := due_times_ms.get(at)) is not None:
                span = self._span_for(partition, offsets[at], now_ms)
                if span is not None and span.holds(offsets[at], due_ms, timestamps_ms[at]):
                    return at
        return stop

    def put_to_sleep(self, partition: int, frame: Frame, first: int, stop: int, now_ms: int) -> int:
        """Take a new batch's records from position `first` on, while they can sleep, and return how many.

        The queue's cursor must pass them in the same change.
        """
        offsets, due_times_ms, timestamps_ms = frame.offsets, frame.due_times_ms, frame.timestamps_ms
        if first not in due_times_ms or (span := self._span_for(partition, offsets[first], now_ms)) is None:
            return 0
        if not span.holds(offsets[first], due_times_ms[first], timestamps_ms[first]):
            return 0
        if not span.jobs:
            self._open_span(span)
        index, full_at, at, last_ms = self._indexes[span.id], self._open[partition][1], first, span.last_ms
        while at < stop and offsets[at] < full_at and (due_ms := due_times_ms.get(at)) is not None:
            if not span.holds(offsets[at], due_ms, timestamps_ms[at]):
                break
            index.add(due_ms, offsets[at])
            at, last_ms = at + 1, max(last_ms, due_ms)
        jobs = span.jobs + at - first
        self._store(span._replace(end=offsets[at - 1] + 1, jobs=jobs, next_ms=index.next_ms, last_ms=last_ms))
        return at - first

    def _span_for(self, partition: int, offset: int, now_ms: int) -> Span | None:
        """Return the span that would take a new record, which has no jobs if it is yet to be opened."""
        span_id, full_at = self._open.get(partition, ((0, 0), 0))
        if offset < full_at:
            return self._state.spans[span_id]
        if self.waits is None or len(self._state.spans) >= MAX_SPANS:
            return None
        return Span(partition, offset, offset, offset, 0, now_ms + 1, 0, 0, 0, *self.waits)

    def _open_span(self, span: Span) -> None:
        sizes = self.sizes
        if (previous := self._open.get(span.partition)) and 4 * self._index_room < sizes.indexed_jobs:
            self._forget(previous[0])  # The last quarter is for the spans that are due.
        self._open[span.partition] = span.id, span.base + self._width
        self._indexes[span.id] = SpanIndex(span.base, self._index_limit)

    def span_around(self, partition: int, offset: int) -> Span | None:
        """Return the span that covers an offset below the cursor, or else an empty one that could."""
        end = min(offset + self._width, self._state.cursors[partition].offset)
        for span in self._state.spans_of(partition):
            if span.base <= offset < span.end:
                return span
            if offset < span.base:
                end = min(end, span.base)
        if self.waits is None or len(self._state.spans) >= MAX_SPANS:
            return None
        return Span(partition, offset, end, end, 0, END, 0, 0, 0, *self.waits)

    def is_rereading(self, span: Span) -> bool:
        return span.id in self._scans

    def replace(self, span: Span) -> None:
        """Store a span that has gained jobs which were read earlier."""
        self._forget(span.id)
        if (opened := self._open.get(span.partition)) and opened[0] < span.id:  # It must not grow over this.
            del self._open[span.partition]
        self._store(span)

    @property
    def _width(self) -> int:
        return min(MAX_WIDTH, self.sizes.width << len(self._state.spans) // self.sizes.spans_per_width)

    @property
    def _index_room(self) -> int:
        indexes = [*self._indexes.values(), *(each.index for each in self._scans.values())]
        return self.sizes.indexed_jobs - sum(map(len, indexes))

    @property
    def _index_limit(self) -> int:
        return max(self.sizes.min_indexed, self._index_room // 16)

    def _store(self, span: Span) -> None:
        self._state.set_span(span)
        if span.jobs:
            self.set_alarm(self._needed_at_ms(span))
        else:
            self._forget(span.id)

    def _forget(self, span_id: SpanId) -> None:
        """Drop all that is known of a span beyond the stored state."""
        self._indexes.pop(span_id, None)
        self._scans.pop(span_id, None)
        if span_id == self._open.get(span_id[0], [None])[0]:
            del self._open[span_id[0]]
        self.set_alarm(0)

    def set_alarm(self, time_ms: int) -> None:
        self.alarm_ms = time_ms if self.alarm_ms is None else min(self.alarm_ms, time_ms)

    # --- waking ---

    def wake(self, now_ms: int, room: int) -> None:
        """Make waiting ranges of up to `room` due jobs, while few of those that were woken wait.

        Call `reread` afterwards.
        """
        if self.alarm_ms is not None and self.alarm_ms <= now_ms:
            self._review(now_ms)
        share = max(1, self.sizes.woken // max(1, len(self._woken)))
        for part, due in self._due.items():
            woken = self._still_woken(part, now_ms)
            if 2 * len(woken) > share:  # Jobs that are woken together share their batches.
                continue
            while due and (count := min(room, share - len(woken))) > 0:
                jobs = self._wake_span(due[0], now_ms, count)
                self._note_woken(part[0], jobs)
                room -= len(jobs)
                if len(jobs) < count:
                    due.popleft()

    def _note_woken(self, partition: int, jobs: Iterable[tuple[int, int]]) -> None:
        for is_in_bucket, same in groupby(jobs, key=lambda job: self.is_in_bucket(partition, job[0])):
            self._woken.setdefault((partition, is_in_bucket), deque()).extend(same)

    def _still_woken(self, part: Part, now_ms: int) -> deque[tuple[int, int]]:
        """Return a part's woken jobs, from the first one that has not been leased."""
        woken = self._woken.setdefault(part, deque())
        while woken and not self._awaits_first_lease(part[0], woken[0][0], now_ms):
            woken.popleft()
        return woken

    def _awaits_first_lease(self, partition: int, offset: int, now_ms: int) -> bool:
        each = self._state.at(partition, offset)
        return each is not None and each[3:6] == (WAITING, 0, 0) and each.time_ms <= now_ms

    def _wake_span(self, span_id: SpanId, now_ms: int, count: int) -> list[tuple[int, int]]:
        """Wake up to `count` of a span's due jobs, and return their ascending offsets and due times."""
        if (index := self._indexes.get(span_id)) is None:
            return []
        span = self._state.spans[span_id]
        if not (jobs := index.take(min(count, index.count_due(now_ms - now_ms % DUE_STEP_MS)))):
            self.set_alarm(self._needed_at_ms(span))
            return []
        assert jobs[0] >= (span.mark_ms, span.mark_offset), "no job is woken twice"
        offsets = sorted(offset for _, offset in jobs)
        self._add_ranges(span.partition, offsets)
        left, (due_ms, offset) = span.jobs - len(jobs), jobs[-1]
        assert (left == len(index)) == index.is_whole, "a whole index lists the jobs that are counted"
        start = index.first_offset if left and index.is_whole and offsets[0] == span.start else span.start
        self._store(
            span._replace(
                start=start, jobs=left, mark_ms=due_ms, mark_offset=offset + 1, next_ms=index.next_ms
            )
        )
        if not index:
            self._forget(span_id)
        return sorted((offset, due_ms) for due_ms, offset in jobs)

    def _add_ranges(self, partition: int, offsets: list[int]) -> None:
        # A state that a client has restored may list a sleeping job as a range too, and it may be leased.
        for start, end in consecutive([each for each in offsets if self._state.at(partition, each) is None]):
            self._state.put(Range(partition, start, end, WAITING))

    def _review(self, now_ms: int) -> None:
        """Find the spans that can be woken or must be reread, and set the alarm for the others."""
        self.alarm_ms, self._due, self._unread = None, {}, {}
        needed = []
        for span in self._state.spans.values():
            if (time_ms := self._needed_at_ms(span)) <= now_ms:
                needed.append(span)
            else:
                self.set_alarm(time_ms)
        for span in sorted(needed, key=lambda each: each.next_ms):
            lists, offset = (
                (self._due, span.end - 1) if span.id in self._indexes else (self._unread, span.start)
            )
            part = span.partition, self.is_in_bucket(span.partition, offset)
            lists.setdefault(part, deque()).append(span.id)
        kept = {part: woken for part in self._woken if (woken := self._still_woken(part, now_ms))}
        partitions = {partition for partition, _ in self._state.spans}
        self._woken = {(each, False): deque() for each in partitions} | kept

    def _needed_at_ms(self, span: Span) -> int:
        if span.id in self._indexes:
            return next_due_step(span.next_ms)
        return 0 if span.id in self._scans else span.next_ms - self.sizes.lead_ms

    # --- rereading ---

    def reread(self, frame_at: Reread) -> None:
        """Go on indexing the spans that are due soon, as far as their batches have been fetched."""
        budget = self.sizes.turn_records
        for (partition, _), unread in self._unread.items():
            while unread:
                if (span := self._state.spans.get(unread[0])) is None or span.id in self._indexes:
                    unread.popleft()
                    continue
                scan = self._scans.get(span.id) or self._start_scan(span, "superseded")
                if scan.position >= span.end:
                    self._finish_scan(span, scan)
                elif budget <= 0:
                    self.set_alarm(0)
                    return
                elif (frame := frame_at(partition, scan.position, span.end)) is not None:
                    _scan_batch(span, scan, frame)
                    budget -= BATCH_COST + len(frame.offsets)
                else:
                    break

    def _start_scan(self, span: Span, loss: Loss | None, *, is_whole: bool = False) -> _Scan:
        self._forget(span.id)
        index = SpanIndex(span.base, span.jobs if is_whole else self._index_limit)
        scan = self._scans[span.id] = _Scan(span.start, loss, index)
        return scan

    def _finish_scan(self, span: Span, scan: _Scan) -> None:
        del self._scans[span.id]
        if scan.loss is not None and scan.jobs < span.jobs:
            self._on_loss(scan.loss, span.jobs - scan.jobs)
        index = self._indexes[span.id] = scan.index
        self._store(
            span._replace(
                start=scan.first_offset, jobs=scan.jobs, next_ms=index.next_ms, last_ms=scan.last_ms
            )
        )
        self.set_alarm(0)

    # --- changes to the log ---

    def set_local_start(self, partition: int, offset: int) -> None:
        if offset != self.local_starts.get(partition, 0):
            self.local_starts[partition] = offset
            woken = [job for each in (True, False) for job in self._woken.pop((partition, each), ())]
            self._note_woken(partition, woken)
            self.set_alarm(0)

    def expire(self, partition: int, log_start: int) -> int:
        """Drop the spans below the log start offset, and return their jobs' number.

        A span that is deleted in part is reread, and its loss is reported then.
        """
        count = 0
        for span in [each for each in self._state.spans_of(partition) if each.start < log_start]:
            if span.end <= log_start:
                count += span.jobs
                self._store(span._replace(jobs=0))
            else:
                self._shorten(span._replace(start=log_start), "expired")
        return count

    def cut(self, partition: int, offset: int) -> None:
        """Forget the partition's sleeping jobs from `offset` on."""
        self._open.pop(partition, None)
        for span in [each for each in self._state.spans_of(partition) if each.end > offset]:
            if span.start >= offset:
                self._store(span._replace(jobs=0))
            else:
                self._shorten(span._replace(end=offset), None)

    def _shorten(self, span: Span, loss: Loss | None) -> None:
        self._store(span)
        self._start_scan(span, loss)

    # --- queries ---

    def is_in_bucket(self, partition: int, offset: int) -> bool:
        return offset < self.local_starts.get(partition, 0)

    def count_due(self, now_ms: int, spans: Iterable[Span] | None = None) -> int:
        """Return how many sleeping jobs are due. This is an estimate for spans that are yet to be reread."""
        spans = self._state.spans.values() if spans is None else spans
        return sum(self._count_due(each, now_ms) for each in spans if each.next_ms <= now_ms)

    def earliest_times_ms(self, now_ms: int) -> Iterator[int]:
        """Yield the first due time of each span, and of each part's woken jobs that still await a worker."""
        yield from (span.next_ms for span in self._state.spans.values())
        for (partition, _), woken in self._woken.items():
            for offset, due_ms in sorted(woken, key=lambda job: job[1]):
                if self._awaits_first_lease(partition, offset, now_ms):
                    yield due_ms
                    break

    def _count_due(self, span: Span, now_ms: int) -> int:
        index = self._indexes.get(span.id)
        if index is not None and ((count := index.count_due(now_ms)) < len(index) or index.is_whole):
            return count
        return max(len(index or ()), _share(span.jobs, span.next_ms, now_ms + 1, span.last_ms + 1))

    def later_times_ms(self, now_ms: int) -> Iterator[int]:
        """Yield the first and the last time at which each span has a job to wake after `now_ms`."""
        for span in self._state.spans.values():
            if span.last_ms > now_ms:
                index = self._indexes.get(span.id)
                first_ms = index.first_after(now_ms) if index else None
                yield next_due_step(first_ms or max(span.next_ms, now_ms + DUE_STEP_MS))
                yield next_due_step(span.last_ms)

    def count_before(self, partition: int, offset: int) -> int:
        """Return how many jobs sleep before an offset. This is an estimate if it divides an unread span."""
        count = 0
        for span in (each for each in self._state.spans_of(partition) if each.start < offset):
            index = self._indexes.get(span.id)
            if offset < span.end and index is not None and index.is_whole:
                count += sum(each < offset for _, each in index)
            else:
                count += _share(span.jobs, span.start, offset, span.end)
        return count

    def prepare_count(self, partition: int, offset: int) -> bool:
        """Return whether `count_before` is exact. If not, start rereading the span around the offset."""
        divided = [each.id for each in self._state.spans_of(partition) if each.start < offset < each.end]
        return self._index_wholly(divided) and not any(each[0] == partition for each in self._scans)

    def copy_indexes(self) -> dict[SpanId, SpanIndex] | None:
        """Return a copy of each span's whole index. If some are missing, start rereading, and return None."""
        spans = self._state.spans
        return {each: self._indexes[each].copy() for each in spans} if self._index_wholly(spans) else None

    def _index_wholly(self, span_ids: Iterable[SpanId]) -> bool:
        """Return whether these spans have whole indexes, and start rereading those that do not."""
        indexes = self._indexes
        missing = [each for each in span_ids if each not in indexes or not indexes[each].is_whole]
        for span_id in missing:
            if span_id not in self._scans:
                self._start_scan(self._state.spans[span_id], "superseded", is_whole=True)
        return not missing


def _scan_batch(span: Span, scan: _Scan, frame: Frame) -> None:
    if due_times_ms := frame.due_times_ms:
        offsets, timestamps_ms = frame.offsets, frame.timestamps_ms
        for at in range(bisect_left(offsets, scan.position), bisect_left(offsets, span.end)):
            if (due_ms := due_times_ms.get(at)) is not None and span.holds(
                offsets[at], due_ms, timestamps_ms[at]
            ):
                scan.index.add(due_ms, offsets[at])
                scan.jobs += 1
                scan.first_offset, scan.last_ms = (
                    min(scan.first_offset, offsets[at]),
                    max(scan.last_ms, due_ms),
                )
    scan.position = frame.next_offset


def _share(count: int, start: int, position: int, end: int) -> int:
    """Return how many of `count` things lie before `position`, if they are spread evenly. It rounds up."""
    return min(count, -(-count * (position - start) // (end - start)))
