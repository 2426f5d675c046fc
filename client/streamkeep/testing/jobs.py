"""Runs the waiting jobs of a queue in a test's own thread, without waiting for their time.

A real worker takes and settles them, in rounds. If the broker delays some, the queue's state is restored
without its due times, as a switchover would restore it, so the brokers need no special mode for tests.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import accumulate
from typing import Any

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.queues import alter_queue, describe_queue
from streamkeep.backup.tiers import take_point
from streamkeep.blocking.portal import PORTAL
from streamkeep.blocking.queue_consumer import Job as BlockingJob
from streamkeep.mirror.sources.cluster import WHOLE_QUEUE_BYTES
from streamkeep.producer.due import Retention, due_of
from streamkeep.producer.retentions import Retentions
from streamkeep.queues.consumer import QueueConsumer
from streamkeep.queues.handlers import check_handler
from streamkeep.queues.hooks import Around, surrounded
from streamkeep.queues.jobs import AnyJob, Job, Postpone, Reject, Retry, state_of
from streamkeep.queues.later import verdict_on
from streamkeep.queues.member import QueueMember
from streamkeep.queues.options import MAX_CONCURRENCY
from streamkeep.queues.results import UnusableResult, complete, deciding_error
from streamkeep.queues.threads import Handler, HandlerThread
from streamkeep.testing.controls import Controls
from streamkeep.testing.failures import ClusterError
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.queues import DEAD_LETTERS, MAX_HELD
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest, JoinQueue, QueueChange, QueueRate, RestoreQueue
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, TakeRestorePointRequest

_POLL_S = 0.005
_WAITING = 0
Place = tuple[int, int]
"""A job's partition in its queue, and its offset."""


class WaitingJobs:
    """Takes each job that is unfinished at the first call of `next_round`, once. Use it on one event loop."""

    def __init__(
        self, controls: Controls, topic: str, queue: str, timeout_s: float, options: Mapping[str, Any]
    ) -> None:
        # Only `fire_tick` enqueues ticks.
        self._options: Mapping[str, Any] = {**options, "schedules": None}
        self._timeout_s = timeout_s
        self._client = Client(controls.bootstrap, tls=controls.tls)
        self._topic, self._queue = topic, queue
        self.job_type: type[AnyJob] = Job
        self._consumer: QueueConsumer[Any, Any] | None = None
        self._topic_id = b""
        self._rate: QueueRate | None = None
        """The queue's rate, which is lifted until `close`."""
        self._ends: dict[int, int] = {}
        self._retentions = Retentions(self._client, queue)
        self._held: dict[Place, AnyJob] = {}
        """The jobs that the current consumer has received."""
        self._taken: set[Place] = set()
        self._thread = HandlerThread()

    async def next_round(self) -> list[AnyJob]:
        """Return the jobs that can run now, in the order in which they are due. Empty once all have run."""
        try:
            async with asyncio.timeout(self._timeout_s):
                consumer = self._consumer or await self._rejoin()
                while True:
                    while await self._gather(consumer):
                        consumer = await self._rejoin()
                    jobs = sorted((job for at, job in self._held.items() if self._is_wanted(at)), key=_order)
                    self._taken.update(self._held)
                    runnable = await self._without_refused(consumer._member, jobs)
                    if runnable or not jobs:
                        return runnable
        except TimeoutError:
            raise TimeoutError(
                f"queue '{self._queue}' has not handed out its jobs within {self._timeout_s:g} s"
            ) from None

    async def _without_refused(self, member: QueueMember, jobs: list[AnyJob]) -> list[AnyJob]:
        """Make dead letters of the jobs that are due beyond retention, and return the others."""
        now_ms = self._client.clock.now_ms()
        for job in jobs:
            if (due_ms := _order(job)[0]) > now_ms and job.topic == self._topic:
                outlives = partial(Retention.outlives, age_ms=due_ms - job.timestamp_ms)
                retention = await self._retentions.confirmed(self._topic, outlives)
                if isinstance(verdict := verdict_on(job, due_ms, retention, now_ms), Reject):
                    member.fail(job, verdict)
        return [job for job in jobs if state_of(job).status == "leased"]

    async def settle(self, job: AnyJob, result: object, error: Exception | None) -> None:
        """Give a job the outcome of its handler. Raises the handler's error, unless it is an instruction."""
        member = state_of(job).lease.owner
        assert isinstance(member, QueueMember)
        try:
            if error is not None:
                raise error
            await complete(result, self._thread)
        except Exception as failure:
            cause = (
                TypeError(str(failure)) if isinstance(failure, UnusableResult) else deciding_error(failure)
            )
            member.fail(job, cause)
            if not isinstance(cause, Retry | Postpone | Reject):
                raise cause from cause.__cause__
        else:
            member.apply(job, state_of(job).verdict or "acknowledged")

    async def close(self) -> None:
        self._thread.close()
        try:
            await self._leave()
            if self._rate is not None:
                await alter_queue(self._client, AlterQueueRequest(queue=self._queue, rate=self._rate))
        finally:
            await self._client.close()

    async def _leave(self) -> None:
        if self._consumer is not None:
            await self._consumer.close()

    async def _rejoin(self) -> QueueConsumer[Any, Any]:
        await self._leave()
        self._held = {}
        consumer: QueueConsumer[Any, Any]
        consumer = self._consumer = QueueConsumer(
            self._client, self._topic, queue=self._queue, **self._options
        )
        consumer._member.job_type, consumer._member.runs_early = self.job_type, True
        if not self._topic_id:
            await self._begin()
        await self._hasten()
        await consumer.start()
        return consumer

    async def _begin(self) -> None:
        admin = ClusterAdmin(self._client)
        definition = {name: self._options.get(name) for name in ("order", "delay_ms", "dead_letters")}
        await admin.create_queue(self._queue, self._topic, **definition)  # type: ignore[arg-type]
        info = await describe_queue(self._client, self._queue)
        if info.members or info.is_paused:
            reason = "is paused" if info.is_paused else "has a worker, which would take the jobs itself"
            raise ClusterError(f"cannot run the jobs of queue '{self._queue}': it {reason}")
        if info.pace.paused_for_ms:
            await admin.resume_queue(self._queue)
        if info.pace.rate.jobs:
            self._rate = info.pace.rate
            await admin.set_queue_rate(self._queue, None)
        topic = await admin.describe_topic(self._topic)
        partitions = [TopicPartition(self._topic, each.partition) for each in topic.partitions]
        ends = await admin.list_offsets(dict.fromkeys(partitions, "latest"), isolation="read_committed")
        self._ends = {each.partition: end.offset for each, end in ends.values_or_raise().items()}
        self._topic_id = topic.topic_id
        self._ends[DEAD_LETTERS] = (await self._point()).queue_state.redrive_offset

    async def _hasten(self) -> None:
        """Make the jobs that wait at the broker due now."""
        point = await self._point()
        state = point.queue_state
        if any(state.time_deltas):
            state.time_deltas[:] = [0] * len(state.time_deltas)
            queue = JoinQueue(definition=point.queue, topic_id=self._topic_id)
            restore = RestoreQueue(queue=queue, state=state, dead_letters_id=state.dead_letters_id)
            await alter_queue(self._client, AlterQueueRequest(queue=self._queue, restore=restore))

    async def _gather(self, consumer: QueueConsumer[Any, Any]) -> bool:
        """Take all jobs that the broker hands out. Returns whether it delays any that are wanted."""
        held = self._held

        async def take() -> None:
            while True:
                for job in await consumer.take(MAX_CONCURRENCY):
                    held[state_of(job).lease.partition, job.offset] = job

        taking = start_task(take())
        try:
            await consumer._member.flush(self._timeout_s)  # The last round's outcomes free their keys.
            while not taking.done():
                state, now_ms = (await self._point()).queue_state, self._client.clock.now_ms()
                times_ms = [at for each, at in _waiting(state) if self._is_wanted(each) and each not in held]
                if self._has_read_all(state) and min(times_ms, default=now_ms + 1) > now_ms:
                    return bool(times_ms)
                if consumer._member.started_count >= MAX_HELD:
                    return False
                await self._client.clock.sleep(_POLL_S)
            raise taking.exception() or asyncio.CancelledError
        finally:
            await cancel_and_wait(taking)

    def _is_wanted(self, place: Place) -> bool:
        return place[1] < self._ends.get(place[0], 0) and place not in self._taken

    def _has_read_all(self, state: QueueChange) -> bool:
        cursors = {each.partition: each.offset for each in state.cursors}
        is_parked = any(each != _WAITING for each in state.states)
        return not is_parked and all(cursors.get(number, 0) >= end for number, end in self._ends.items())

    async def _point(self) -> GroupPoint:
        request = TakeRestorePointRequest(
            topic_ids=[self._topic_id], groups=[self._queue], queue_state_bytes=WHOLE_QUEUE_BYTES
        )
        while True:
            try:
                groups = (await take_point(self._client, request)).groups
            except StreamkeepError as error:
                if not error.retriable:
                    raise
                await self._client.clock.sleep(_POLL_S)
                continue
            point = next((each for each in groups if each.group == self._queue), None)
            if point is None or not point.is_queue_whole:
                reason = "was deleted" if point is None else "has too many waiting jobs for a test"
                raise ClusterError(f"queue '{self._queue}' {reason}")
            return point


def _waiting(state: QueueChange) -> Iterator[tuple[Place, int]]:
    """Yield each job that is leased or waiting, with its due time."""
    columns = state.partitions, accumulate(state.start_deltas), state.lengths, accumulate(state.time_deltas)
    for partition, start, length, time_ms in zip(*columns, strict=True):
        yield from (((partition, offset), time_ms) for offset in range(start, start + length))


def _order(job: AnyJob) -> tuple[int, int, int, int]:
    due_ms = 0
    with suppress(ValueError):  # A redriven job keeps a malformed header.
        due_ms = due_of(job.headers) or 0
    return due_ms, job.timestamp_ms, job.partition, job.offset


def run_jobs(waiting: WaitingJobs, handler: Handler, around: Around[Any] | None) -> list[Any]:
    """Call the handler for each job, in this thread, and return the jobs."""
    done = []
    try:
        check_handler(handler)
        if inspect.iscoroutinefunction(handler):
            raise TypeError("a coroutine function needs `await cluster.aio.run_jobs(...)`")
        waiting.job_type, handler = BlockingJob, surrounded(handler, around)
        while jobs := PORTAL.call(waiting.next_round):
            for job in jobs:
                done.append(job)
                PORTAL.call(partial(waiting.settle, job, *_outcome(handler, job)))
    finally:
        PORTAL.call(waiting.close)
    return done


async def run_jobs_on_loop(waiting: WaitingJobs, handler: Handler, around: Around[Any] | None) -> list[Any]:
    """Like `run_jobs`, on the current event loop. The handler may be a coroutine function."""
    done = []
    try:
        check_handler(handler)
        handler = surrounded(handler, around)
        while jobs := await waiting.next_round():
            for job in jobs:
                done.append(job)
                await waiting.settle(job, *_outcome(handler, job))
    finally:
        await waiting.close()
    return done


def _outcome(handler: Callable[[Any], object], job: AnyJob) -> tuple[object, Exception | None]:
    try:
        return handler(job), None
    except Exception as error:
        return None, error
