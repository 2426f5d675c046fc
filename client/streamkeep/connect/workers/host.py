"""Starts and stops the tasks of one worker or standalone process, and publishes their statuses."""

from __future__ import annotations

import asyncio
import math
import os
import platform
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass

from streamkeep._cluster.client import Client
from streamkeep.connect.control.log import ControlLog
from streamkeep.connect.control.state import Changes, Report, TaskId
from streamkeep.connect.control.topics import CONTROL_TOPIC
from streamkeep.connect.tasks.runtime import Job, Runtime, stop_tasks
from streamkeep.connect.tasks.task import Task
from streamkeep.connect.workers.connection import Connection
from streamkeep.connect.workers.process import TaskProcess
from streamkeep.consumer.consumer import Consumer
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import DeliveryTimeoutError, StreamkeepError, TimedOutError
from streamkeep_common.tasks import start_task

_logger = get_logger(__name__)

ROUND_S = 0.25
SESSION_TIMEOUT_S = 3.0
_REPORT_INTERVAL_S = 5.0


@dataclass
class HostedTask:
    """A connector task that has been started, with the asyncio tasks that run and stop it."""

    job: Job
    task: Task | TaskProcess
    running: asyncio.Task[None]
    stopping: asyncio.Task[None] | None = None

    @property
    def is_done(self) -> bool:
        return self.stopping is None and self.running.done()

    def stop(self) -> asyncio.Task[None]:
        self.stopping = self.stopping or start_task(stop_tasks(self.running))
        return self.stopping


class Host:
    """Runs the connector tasks of one worker or standalone process, and reports their statuses."""

    def __init__(self, log: ControlLog, connection: Connection, session_timeout_s: float) -> None:
        self.name = f"{platform.node()[:64]}-{os.getpid()}-{log.client.rng.randbytes(3).hex()}"
        self.tasks: dict[TaskId, HostedTask] = {}
        self._log = log
        self._client: Client = log.client
        self._connection = connection
        self._session_timeout_s = session_timeout_s
        self._reported_s = -math.inf

    @asynccontextmanager
    async def member_of(self, group: str) -> AsyncIterator[Callable[[], None]]:
        """Stay in the consumer group during the `async with` block, and stop all tasks before leaving it.
        Yields a function that raises if the membership has failed."""
        timeout_ms = round(self._session_timeout_s * 1_000)
        async with Consumer(
            self._client,
            group=group,
            client_id=self.name,
            session_timeout_ms=timeout_ms,
            start="earliest",  # Any other start is stored as an offset, from which a false lag would grow.
            reset="earliest",
        ) as consumer:
            await consumer.subscribe(CONTROL_TOPIC)
            polling = start_task(_keep_polling(consumer))
            try:
                yield lambda: polling.result() if polling.done() else None
            finally:
                await self.stop_all()
                await stop_tasks(polling)

    async def stop_all(self) -> None:
        await asyncio.gather(*(each.stop() for each in self.tasks.values()))

    def run_only(self, jobs: Mapping[TaskId, Job]) -> None:
        """Start and stop tasks so that only those in `jobs` run. This does not wait: a task whose job has
        changed is stopped now, and is started again by a later call, once it has ended.
        """
        for task, hosted in list(self.tasks.items()):
            if (hosted.stopping or hosted.job != jobs.get(task)) and hosted.stop().done():
                del self.tasks[task]
        for task, job in jobs.items():
            if task not in self.tasks:
                self.tasks[task] = self._start(job)

    def report(self, task: TaskId, epoch: int = 0) -> Report:
        hosted = self.tasks.get(task)
        if hosted is None:
            return Report(worker=self.name, epoch=epoch, version=0, released=True)
        version, statuses = hosted.job.version, hosted.task.statuses()
        return Report(worker=self.name, epoch=epoch, version=version, statuses=statuses, pid=hosted.task.pid)

    async def publish(self, reports: Mapping[TaskId, Report]) -> None:
        """Write task statuses to the control topic. A change of state is written immediately, and other
        changes, such as counters, every five seconds.

        Each report is compared with what the topic holds, so it is written again if the task's previous
        worker has overwritten it.
        """
        now_s = self._client.clock.monotonic()
        if is_due := now_s - self._reported_s >= _REPORT_INTERVAL_S:
            self._reported_s = now_s
        changes: Changes = {}
        for task, report in reports.items():
            stored = self._log.state.reports.get(task)
            has_changed = stored is None or _without_counters(stored) != _without_counters(report)
            if has_changed or (is_due and stored != report):
                changes[task.key("status")] = report
            if has_changed and task in self.tasks:
                _log_state(self.tasks[task].job, report)
        await self._log.write(changes)

    def _start(self, job: Job) -> HostedTask:
        runtime, is_shared = Runtime(self._client, job), job.definition.process == "shared"
        task = Task(runtime) if is_shared else TaskProcess(runtime, self._connection, self._session_timeout_s)
        return HostedTask(job, task, start_task(task.run()))


@asynccontextmanager
async def ignoring_outages() -> AsyncIterator[None]:
    """Log and suppress retriable cluster errors in the block, so that tasks keep running during an outage."""
    try:
        yield
    except StreamkeepError as error:
        if not error.retriable and not isinstance(error, TimedOutError | DeliveryTimeoutError):
            raise
        _logger.warning("the cluster cannot be reached: %s", error.message)


async def _keep_polling(consumer: Consumer) -> None:
    """Poll the consumer and discard the records, only to keep the consumer in its group. The control topic's
    records are read separately, by `ControlLog`.
    """
    async for _ in consumer.batches():
        pass


def _without_counters(report: Report) -> object:
    states = [(each.state, each.attempts) for each in report.statuses]
    return report.worker, report.epoch, report.version, report.released, states


def _log_state(job: Job, report: Report) -> None:
    for worst in report.statuses[:1]:
        if worst.state in ("refused", "stalled"):
            _logger.error("%s task %d %s: %s", job.definition.name, job.number, worst.state, worst.error)
        elif worst.state == "running":
            _logger.info("%s task %d is running", job.definition.name, job.number)
