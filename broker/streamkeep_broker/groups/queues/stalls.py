"""Measures for how long a work queue has had ready jobs that no worker takes."""

from __future__ import annotations

from bisect import bisect_left

from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.hosted import HostedQueue
from streamkeep_broker.groups.queues.stall_clock import LaterJobs
from streamkeep_common.queues import DEAD_LETTERS
from streamkeep_proto.v1.queues_pb2 import QueueInfo

MIN_STALL_MS = 10_000
"""A shorter stall is reported as none, so that describing a working queue costs no search."""
SEARCHED_JOBS = 20_000
"""How many unread jobs one description looks through. A small batch counts as `_MIN_BATCH_JOBS`, and a large
one as a job for each `_JOB_BYTES`.
"""
_MIN_BATCH_JOBS = 20
_JOB_BYTES = 512


def add_stall(info: QueueInfo, queue: HostedQueue, now_s: float, now_ms: int) -> None:
    """Set `stalled_ms` in a description that has its other fields."""
    queue.observe_stall()
    idle_ms, untimed_ms = queue.stall_clock.idle_ms(now_s), queue.stall_clock.untimed_ms(now_s)
    waits_ms = [0]
    if info.overdue > info.awaiting_bucket:
        waits_ms.append(info.overdue_ms or idle_ms)  # Jobs that a worker has left have no due time.
    if any(each.member_id for each in info.blocking):
        waits_ms.append(untimed_ms)
    if min(idle_ms, untimed_ms) >= MIN_STALL_MS and not info.is_at_limit:
        search = _UnreadSearch(queue, now_ms, untimed_ms)
        waits_ms += (search.wait_ms(partition, unread) for partition, unread in queue.unread_offsets())
        info.is_stall_estimate = search.is_fetching
    stalled_ms = min(idle_ms, max(waits_ms))
    info.stalled_ms = stalled_ms if stalled_ms >= MIN_STALL_MS else 0


class _UnreadSearch:
    """Looks for a ready job among the unread ones. A queue reads those only for a free worker, so without one
    it does not know whether they are due.
    """

    def __init__(self, queue: HostedQueue, now_ms: int, unread_ms: int) -> None:
        self.is_fetching = False
        """Whether a batch was missing, which a later search will have."""
        self._queue, self._now_ms, self._unread_ms = queue, now_ms, unread_ms
        self._jobs_left = SEARCHED_JOBS

    def wait_ms(self, partition: int, unread: range) -> int:
        """Return how long the partition's first ready job has waited. Unseen jobs count as ready."""
        delay_ms = 0 if partition == DEAD_LETTERS else self._queue.definition.delay_ms
        later = self._known_later_jobs(partition, unread, delay_ms)
        self._jobs_left -= later.cost
        while (offset := later.end_offset) < unread.stop:
            if self._jobs_left <= 0:
                return self._unread_ms - delay_ms
            if (frame := self._queue.reader.old_frame(partition, offset, allows_stale=True)) is None:
                self.is_fetching = True
                return self._unread_ms - delay_ms
            cost = max(_MIN_BATCH_JOBS, len(frame.offsets), frame.decoded_bytes // _JOB_BYTES)
            self._jobs_left -= cost
            ready_ms = self._first_ready_ms(frame, range(offset, unread.stop), partition, delay_ms)
            if ready_ms is not None and ready_ms <= self._now_ms:
                return min(self._unread_ms, self._now_ms - ready_ms)
            later.end_offset, later.cost = min(frame.next_offset, unread.stop), later.cost + cost
            if ready_ms is not None:
                later.ready_ms = min(later.ready_ms, ready_ms)
        return 0

    def _known_later_jobs(self, partition: int, unread: range, delay_ms: int) -> LaterJobs:
        """Return how far earlier searches have come, or the beginning if their result no longer holds."""
        header, known = self._queue.state.header, self._queue.stall_clock.later_jobs
        premise = unread.start, delay_ms, header.topic_id, header.dead_letters_id
        later = known.get(partition)
        if (
            later
            and later.premise == premise
            and later.end_offset <= unread.stop
            and self._now_ms < later.ready_ms
        ):
            return later
        known[partition] = LaterJobs(premise, unread.start)
        return known[partition]

    def _first_ready_ms(self, frame: Frame, unread: range, partition: int, delay_ms: int) -> int | None:
        """Return the earliest time at which an unread job of the batch is ready, or None if it has none."""
        if not frame.is_data:
            return None
        offsets = frame.offsets
        own = frame.letters_of(self._queue.group.name) if partition == DEAD_LETTERS else offsets
        if not (jobs := own[bisect_left(own, unread.start) : bisect_left(own, unread.stop)]):
            return None
        # Without a delay, a timestamp in the future is a producer's wrong clock, and holds nothing back.
        is_timed = delay_ms or frame.max_timestamp_ms <= self._now_ms
        sent_ms = frame.max_timestamp_ms + delay_ms if is_timed else 0
        if self._queue.definition.share_group or not (due_times_ms := frame.due_times_ms):
            return sent_ms
        return max(sent_ms, min(due_times_ms.get(bisect_left(offsets, each), 0) for each in jobs))
