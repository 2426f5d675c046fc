"""Collects the outcomes of a worker's jobs into settlements, which are numbered reports to the broker, and
keeps each until the broker has confirmed it. This module performs no I/O.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Iterable, Mapping
from typing import Literal

from streamkeep_common.queue_pace import MAX_PAUSE_MS, pause_reason
from streamkeep_common.queues import OffsetRange, consecutive, pack_ranges
from streamkeep_proto.v1.queues_pb2 import QueuePause, Settlement

Outcome = Literal["acknowledged", "dead", "released", "postponed", "retried"]


class Settlements:
    """The unconfirmed reports of job outcomes (settlements) under one member id. Times are monotonic, in
    seconds.
    """

    def __init__(self) -> None:
        self.answered = 0
        """The number of the last report of job outcomes (settlement) that the broker has stored."""
        self._last_sent = 0
        self._unanswered: deque[tuple[Settlement, float]] = deque()
        self._open: defaultdict[tuple[Outcome, int, int, int], list[int]] = defaultdict(list)
        """The offsets of the jobs whose outcomes have not been sent yet, keyed by outcome, partition,
        delay and due time.
        """
        self._pause: QueuePause | None = None
        self._skipped = 0
        self._is_forced = False
        self._marks: dict[tuple[int, int], bool] = {}
        """Whether each job, by partition and offset, is to be marked as started or unmarked."""
        self._last_return = 0
        """The number of the last report whose released jobs keep their places."""

    @property
    def latest(self) -> int:
        """The number of the report (settlement) that covers the newest job outcome, whether or not it has
        been sent. Once the broker confirms this number, all outcomes so far are stored.
        """
        return self._last_sent + bool(self._open or self._is_forced)

    @property
    def has_unanswered_outcomes(self) -> bool:
        """Whether the outcome of any job is still unsent or has not been confirmed by the broker."""
        return bool(self._open) or any(each != Settlement(number=each.number) for each, _ in self._unanswered)

    @property
    def has_unanswered_results(self) -> bool:
        """Whether any of those outcomes does more than hand a job back, as the worker's departure would."""
        return any(outcome != "released" for outcome, *_ in self._open) or any(
            each.acknowledged.starts or each.dead.starts or each.retried.starts or any(each.release_delays_ms)
            for each, _ in self._unanswered
        )

    def awaits_answer_since(self, time_s: float) -> bool:
        """Return whether a report that was sent after `time_s` is still unconfirmed."""
        return bool(self._unanswered) and self._unanswered[-1][1] > time_s

    def add(
        self, outcome: Outcome, partition: int, offset: int, delay_ms: int = 0, *, due_ms: int = 0
    ) -> None:
        self._open[outcome, partition, delay_ms, due_ms].append(offset)

    def add_mark(self, partition: int, offset: int, *, is_started: bool) -> None:
        self._marks[partition, offset] = is_started
        self.force()

    def keep_places(self) -> None:
        """Note that the jobs which have just been released have not begun."""
        self._last_return = self._last_sent + 1
        self.force()

    @property
    def is_returning(self) -> bool:
        """Whether jobs that keep their places are on their way back. A new lease would overtake them."""
        return self.answered < self._last_return

    def count_skipped(self) -> None:
        """Note that the job which is acknowledged next has needed no work."""
        self._skipped += 1

    def add_pause(self, partition: int, offset: int, duration_ms: int, reason: str) -> None:
        """Ask for a pause on behalf of a job that has just been postponed. The longest pause is sent."""
        pause = self._pause = self._pause or QueuePause()
        pause.jobs.MergeFrom(pack_ranges([(partition, offset, offset + 1)]))
        if duration_ms > pause.duration_ms:
            pause.duration_ms, pause.reason = min(duration_ms, MAX_PAUSE_MS), pause_reason(reason)

    def force(self) -> None:
        """Send the next report of job outcomes even if it is empty. Callers use the response to know that all
        jobs sent before it have arrived.
        """
        self._is_forced = True

    def take(self, now_s: float, *, time_ms: int, with_unanswered: bool) -> list[Settlement]:
        """Return the reports of job outcomes (settlements) to send now. `with_unanswered` includes earlier
        reports that the broker has not confirmed, for resending after a reconnection. `time_ms` is the
        time of day, whereas `now_s` is monotonic.
        """
        taken = [settlement for settlement, _ in self._unanswered] if with_unanswered else []
        if self._open or self._is_forced:
            self._last_sent += 1
            taken.append(_settlement(self._last_sent, self._open))
            if any(delay_ms for _, _, delay_ms, _ in self._open):
                taken[-1].time_ms = time_ms
            if self._skipped:
                taken[-1].skipped, self._skipped = self._skipped, 0
            if self._last_return == self._last_sent:
                taken[-1].keeps_places = True
            if self._marks:
                self._take_marks(taken[-1])
            if self._pause is not None:
                taken[-1].pause.CopyFrom(self._pause)
                self._pause = None
            self._unanswered.append((taken[-1], now_s))
            self._open.clear()
            self._is_forced = False
        return taken

    def _take_marks(self, settlement: Settlement) -> None:
        for ranges, wanted in ((settlement.marked, True), (settlement.unmarked, False)):
            if found := [job for job, is_started in self._marks.items() if is_started == wanted]:
                ranges.CopyFrom(pack_ranges(ranges_of(found)))
        self._marks.clear()

    def answer(self, number: int, now_s: float) -> float | None:
        """Record that the broker has confirmed all reports (settlements) up to `number`. Returns the
        round-trip time of the oldest newly confirmed one, or None if there is none.
        """
        self.answered = max(self.answered, number)
        sent_s = []
        while self._unanswered and self._unanswered[0][0].number <= number:
            sent_s.append(self._unanswered.popleft()[1])
        return now_s - sent_s[0] if sent_s else None


def ranges_of(offsets: Iterable[tuple[int, int]]) -> list[OffsetRange]:
    """Merge (partition, offset) pairs into ranges of consecutive offsets within each partition."""
    by_partition = defaultdict(list)
    for partition, offset in offsets:
        by_partition[partition].append(offset)
    return [(number, *run) for number, each in by_partition.items() for run in consecutive(sorted(set(each)))]


def _settlement(number: int, offsets: Mapping[tuple[Outcome, int, int, int], list[int]]) -> Settlement:
    ranges: defaultdict[Outcome, list[OffsetRange]] = defaultdict(list)
    settlement = Settlement(number=number)
    for (outcome, partition, delay_ms, due_ms), each in offsets.items():
        runs = [(partition, start, end) for start, end in consecutive(sorted(each))]
        ranges["released" if outcome == "postponed" else outcome] += runs
        if outcome == "retried":
            settlement.delays_ms.extend([delay_ms] * len(runs))
        elif outcome in ("released", "postponed"):
            settlement.release_delays_ms.extend([delay_ms] * len(runs))
            settlement.release_due_times_ms.extend([due_ms] * len(runs))
    for outcome, rows in ranges.items():
        getattr(settlement, outcome).CopyFrom(pack_ranges(rows))
    return settlement
