"""Builds the description of a work queue for operators and metrics."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator
from heapq import nlargest
from itertools import islice

from streamkeep_broker.groups.queues.hosted import HostedQueue
from streamkeep_broker.groups.queues.overdue import add_overdue
from streamkeep_broker.groups.queues.state import PARKED, WAITING
from streamkeep_common.offset_gaps import may_precede_unknown_gap
from streamkeep_common.queues import DEAD_LETTERS
from streamkeep_common.settings import TopicSettings
from streamkeep_common.share_groups import owning_group
from streamkeep_proto.v1.queues_pb2 import QueueInfo, QueueMemberInfo, QueuePartitionInfo, UnfinishedRecord

MAX_LISTED = 5
OUTCOMES = ("acknowledged", "retried", "postponed", "released", "lost", "dead", "expired", "superseded")


def describe_queue(queue: HostedQueue, now_ms: int) -> QueueInfo:
    state, header, blocked = queue.state, queue.state.header, queue.dispatcher.key_order.blocked
    sources = queue.reader.sources
    first_dead = max(header.redrive_offset, queue.cursor(DEAD_LETTERS).offset)
    leased_ms = min((each.time_ms for each in state if each.state > WAITING), default=now_ms)
    due_ms = [each.time_ms for each in state if each.state == WAITING and each.time_ms > now_ms]
    due_ms += queue.dispatcher.schedule.later_times_ms(now_ms)
    blocking = nlargest(MAX_LISTED, blocked, key=lambda each: len(blocked[each]))
    info = QueueInfo(
        queue=queue.group.name,
        definition=queue.definition,
        is_paused=header.is_paused,
        backlog=sum(_backlog(queue, partition) for partition in sources),
        may_count_gaps=_may_count_gaps(queue),
        undecided=sum(_undecided(queue, partition) for partition in sources),
        is_incomplete=not all(each.is_end_known for each in sources.values()),
        leased=sum(state.records[holder.number] for holder in state.holders.values()),
        waiting=state.records[WAITING] + state.sleeping + state.undeliverable,
        dead_lettered=header.letters if queue.definition.share_group else 0,
        blocked=queue.dispatcher.key_order.blocked_total,
        dead=queue.count_letters(first_dead, queue.reader.end_offset(DEAD_LETTERS)),
        acknowledged=header.acknowledged,
        discarded=header.discarded,
        expired=header.expired,
        superseded=header.superseded,
        is_at_limit=queue.dispatcher.is_at_limit,
        is_near_limit=queue.dispatcher.is_near_limit,
        redrive_offset=first_dead,
        letters_start_offset=queue.letters_start_offset,
        members=[_describe_member(queue, member_id) for member_id in sorted(queue.group.members)],
        oldest=min(_first_records(queue), key=lambda each: each.timestamp_ms or now_ms, default=None),
        oldest_lease_ms=max(0, now_ms - leased_ms),
        blocking=[_describe_record(queue, each[0], state.heads[each]) for each in blocking],
        problems=list(islice(_problems(queue, max(due_ms, default=now_ms) - now_ms), MAX_LISTED)),
        next_due_ms=min(due_ms, default=0),
        partitions=_describe_partitions(queue),
        outcomes=_outcomes(queue),
    )
    add_overdue(info, queue, now_ms)
    return info


def _outcomes(queue: HostedQueue) -> dict[str, int]:
    names = (*OUTCOMES, "discarded") if queue.definition.share_group else OUTCOMES
    return {name: queue.dispatcher.outcomes[name] for name in names}


def _describe_partitions(queue: HostedQueue) -> list[QueuePartitionInfo]:
    """Return the progress in each partition of the queue's topic."""
    state, unfinished = queue.state, unfinished_counts(queue)
    return [
        QueuePartitionInfo(
            partition=partition,
            start_offset=state.lowest_unfinished(partition) if partition in state.cursors else 0,
            lag=unfinished[partition] + _backlog(queue, partition) if source.is_end_known else None,
        )
        for partition, source in sorted(queue.reader.sources.items())
        if partition != DEAD_LETTERS
    ]


def unfinished_counts(queue: HostedQueue) -> Counter[int]:
    """Return the number of leased, waiting and blocked records in each partition."""
    counts: Counter[int] = Counter()
    for each in queue.state:
        if each.state != PARKED:
            counts[each.partition] += each.end - each.start
    for span in queue.state.spans.values():
        counts[span.partition] += span.jobs
    counts.update(queue.dispatcher.key_order.count_by_partition())
    return counts


def _backlog(queue: HostedQueue, partition: int) -> int:
    start = queue.cursor(partition).offset
    if partition == DEAD_LETTERS:
        return queue.count_letters(start, queue.state.header.redrive_offset)
    return queue.dispatcher.count_between(partition, start, queue.reader.sources[partition].high_watermark)


def _may_count_gaps(queue: HostedQueue) -> bool:
    if queue.topic is None or queue.topic.mirror is None:
        return False
    unread = (each for each in queue.reader.sources if each != DEAD_LETTERS and _backlog(queue, each))
    return may_precede_unknown_gap(queue.topic.mirror, {each: queue.cursor(each).offset for each in unread})


def _undecided(queue: HostedQueue, partition: int) -> int:
    source = queue.reader.sources[partition]
    count = min(_backlog(queue, partition), source.high_watermark - source.end_offset)
    return 0 if partition == DEAD_LETTERS else count


def _describe_member(queue: HostedQueue, member_id: str) -> QueueMemberInfo:
    info = QueueMemberInfo(
        member_id=member_id,
        client_id=queue.group.members[member_id].about.client_id,
        leased=queue.dispatcher.leased_to(member_id),
    )
    if member_id in queue.links and queue.is_connected(member_id):
        link = queue.links[member_id]
        is_closed = link.request.HasField("byte_limit") and not link.request.byte_limit
        info.client_address, info.capacity = link.stream.peer, 0 if is_closed else link.request.capacity
    return info


def _first_records(queue: HostedQueue) -> Iterator[UnfinishedRecord]:
    """Yield the first unfinished record of each partition of the topic."""
    for partition in queue.state.cursors:
        is_read = partition != DEAD_LETTERS and partition in queue.reader.sources
        has_unfinished = queue.state.first(partition) or queue.state.spans_of(partition)
        if is_read and (has_unfinished or _backlog(queue, partition)):
            yield _describe_record(queue, partition, queue.state.lowest_unfinished(partition))


def _describe_record(queue: HostedQueue, partition: int, offset: int) -> UnfinishedRecord:
    """Describe an unfinished record of a work queue.

    If the record's batch is not cached, the result has no timestamp. The batch is then fetched in the
    background, so that a later description has one.
    """
    record = UnfinishedRecord(partition=partition, offset=offset)
    frame = queue.reader.old_frame(partition, offset, wanted=(), allows_stale=True)
    if frame is not None and (index := bisect_left(frame.offsets, offset)) < len(frame.offsets):
        record.timestamp_ms = frame.timestamps_ms[index]
    if (each := queue.state.at(partition, offset)) is not None:
        holders = (member for member, holder in queue.state.holders.items() if holder.number == each.state)
        record.member_id, record.failures, record.losses = next(holders, ""), each.failures, each.losses
        record.blocked = queue.dispatcher.key_order.count_behind(each)
    return record


def _problems(queue: HostedQueue, longest_wait_ms: int) -> Iterator[str]:
    if (count := queue.state.undeliverable) and (problem := queue.letter_writer.problem):
        yield f"dead letters are waiting ({count}): {problem}"
    if not queue.state.header.topic_id:
        yield f"topic {queue.definition.topic} does not exist"
    if queue.topic is not None and ((delay_ms := queue.definition.delay_ms) or longest_wait_ms):
        settings = TopicSettings.of(queue.topic.settings)
        is_retained = owning_group(queue.group.name, queue.definition) in settings.retain_for
        if (
            settings.deletes
            and not is_retained
            and 0 <= settings.retention_ms <= max(delay_ms, longest_wait_ms)
        ):
            is_delay = delay_ms >= settings.retention_ms
            cause = f"delay_ms is {delay_ms}" if is_delay else f"the last is due in {longest_wait_ms} ms"
            yield (
                f"jobs expire before they are due: {cause}, but the retention_ms of topic "
                f"{queue.topic.name} is only {settings.retention_ms}"
            )
    if (letters := queue.dead_letter_topic) is not None and TopicSettings.of(letters.settings).compacts:
        yield f"topic {letters.name} is compacted, so it keeps only the last dead letter of each key"
    for partition, source in queue.reader.sources.items():
        if problem := source.problem or source.bucket_problem:
            yield f"cannot read {queue.name_of(partition)}: {problem}"
