"""Measures how many of a work queue's waiting jobs are overdue, and by how much."""

from __future__ import annotations

from bisect import bisect_left

from streamkeep_broker.groups.queues.hosted import HostedQueue
from streamkeep_broker.groups.queues.state import WAITING, Range
from streamkeep_common.queues import DEAD_LETTERS
from streamkeep_proto.v1.queues_pb2 import QueueInfo


def add_overdue(info: QueueInfo, queue: HostedQueue, now_ms: int) -> None:
    """Set the fields of `info` about the waiting jobs whose time has come."""
    schedule, stalled = queue.dispatcher.schedule, queue.reader.stalled_before()
    due = [each for each in queue.state if each.state == WAITING and each.time_ms <= now_ms]
    info.overdue = sum(each.end - each.start for each in due) + schedule.count_due(now_ms)
    # A woken job's range has no time. If an earlier host woke it, only its record has one.
    untimed = {each.partition: each for each in reversed(due) if not each.time_ms}
    times_ms = [each.time_ms for each in due] + [_header_time_ms(queue, each) for each in untimed.values()]
    info.overdue_ms = now_ms - min([now_ms, *filter(None, times_ms), *schedule.earliest_times_ms(now_ms)])
    if stalled:
        in_ranges = sum(max(0, min(each.end, stalled.get(each.partition, 0)) - each.start) for each in due)
        spans = [each for each in queue.state.spans.values() if each.start < stalled.get(each.partition, 0)]
        info.awaiting_bucket = in_ranges + schedule.count_due(now_ms, spans)


def _header_time_ms(queue: HostedQueue, each: Range) -> int:
    """Return when a range's first job came due, or 0 if it has no due time or is still being fetched."""
    if each.partition == DEAD_LETTERS or queue.definition.share_group:
        return 0
    frame = queue.reader.old_frame(each.partition, each.start, wanted=(), allows_stale=True)
    if frame is None or (at := bisect_left(frame.offsets, each.start)) not in frame.due_times_ms:
        return 0
    return max(frame.due_times_ms[at], frame.timestamps_ms[at])  # It may have been sent after its due time.
