"""Commits the records before one that has failed, so that the next start begins at the record that the error
names, and skipping that record loses no other.

Steps work on whole batches, so a failure leaves a task's state and output half updated. A new task therefore
repeats the work since the last commit, which the next start would have had to repeat anyway.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.streams.engine.pacing import Pacing
from streamkeep.streams.engine.task import Task
from streamkeep.streams.errors import ProcessingError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import TimedOutError

Offsets = Mapping[TopicPartition, int]

_FIRST_SLICE = 16


def commit_up_to_failure(
    failed: Task,
    completed: Offsets,
    restart: Callable[[], Task],
    read: Callable[[Offsets, Offsets], list[ConsumedBatch]],
    commit: Callable[[list[Task]], object],
) -> ProcessingError | None:
    """Commit the input of `failed` up to its failed record, or up to `completed` if a stateful step has made
    that record. If an earlier record fails now, stop there and return its error. `restart` returns the task
    as of its last commit.
    """
    error, ends = None, _before_failure(failed) or completed
    while ends:
        task = restart()
        task.pace(Pacing(first_slice=_FIRST_SLICE))
        inputs = {each.topic_partition: each for each in task.inputs}
        starts = {name: each.position for name, each in inputs.items() if each.position < ends[name]}
        if not starts:
            break
        for batch in read(starts, ends):
            inputs[batch.topic_partition].add(batch)
        for name, each in inputs.items():
            each.end_at(ends[name])
        try:
            _process(task, commit)
            break
        except ProcessingError as earlier:
            error, ends = earlier, _before_failure(task)
    return error


def _before_failure(task: Task) -> Offsets:
    failed = task.context.failed_offsets
    return failed and {each.topic_partition: each.position for each in task.inputs} | failed


def _process(task: Task, commit: Callable[[list[Task]], object]) -> None:
    """Commit whenever the work has doubled, because an unreliable function may fail again."""
    done, due = 0, _FIRST_SLICE
    while task.step():
        for each in task.inputs:
            done += each.taken
            each.resize(0)
        if done >= due:
            commit([task])
            due = 2 * done
    commit([task])


async def read_again(client: Client, starts: Offsets, ends: Offsets) -> list[ConsumedBatch]:
    try:
        async with asyncio.timeout(client.request_timeout_s), Consumer(client, null_headers=True) as consumer:
            await consumer.assign(starts)
            return [batch async for batch in consumer.batches(until={each: ends[each] for each in starts})]
    except TimeoutError:
        raise TimedOutError("they could not be read again in time") from None
