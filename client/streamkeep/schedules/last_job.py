"""Finds out whether a schedule's last job is unfinished, from the counts that its queue's host offers."""

from __future__ import annotations

from streamkeep._cluster.client import Client
from streamkeep.admin.queues import count_jobs, describe_queue, offsets_of
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import TimedOutError, UnknownGroupError, UnknownPartitionError
from streamkeep_proto.v1.schedules_pb2 import JobPosition

ATTEMPTS = 10
RETRY_S = 0.1


class UndecidedError(TimedOutError):
    """The queue's host cannot tell yet whether a job has finished."""


async def is_unfinished(client: Client, queue: str, topic: str, job: JobPosition) -> bool:
    """Return whether the job is waiting or running. Raises UndecidedError in doubt."""
    try:
        info = await describe_queue(client, queue)
        progress = next((each for each in info.partitions if each.partition == job.partition), None)
        if progress is None or progress.start_offset > job.offset:
            return False
        partition = TopicPartition(topic, job.partition)
        (end,) = await offsets_of(client, [partition], "latest", "read_uncommitted")
        if job.offset >= end.offset:  # The topic has been replaced.
            return False
        if progress.start_offset == job.offset or progress.read_offset <= job.offset:
            return True
        return await _is_counted(client, queue, job)
    except (UnknownGroupError, UnknownPartitionError):
        return False


async def _is_counted(client: Client, queue: str, job: JobPosition) -> bool:
    """The job is unfinished if more jobs are so before the next offset than before its own.

    The host counts at one offset at a time. The counts can only fall, since it has read all these records.
    """
    for _ in range(ATTEMPTS):
        offsets = job.offset, job.offset + 1, job.offset
        counts = [each for at in offsets for each in await count_jobs(client, queue, {job.partition: at})]
        if not any(each.is_estimate for each in counts):
            before, with_job, before_again = (each.unfinished_before for each in counts)
            if with_job > before:
                return True
            if with_job <= before_again:
                return False
        await client.clock.sleep(RETRY_S)  # The host is rereading records, or earlier jobs are finishing.
    raise UndecidedError("the queue's host cannot tell yet whether the schedule's last job has finished")
