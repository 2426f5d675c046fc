"""Ends an `App.run(until="end")` that is spread over several processes.

All processes but one leave the group. The remaining process takes over all tasks and closes the open windows,
or with `finish=False` only those whose time has come.
"""
# Only a process that runs all tasks can know that no record is still in flight between them.

from __future__ import annotations

from collections.abc import Mapping

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.member import Member
from streamkeep.offsets import confirmed_ends
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.runtime.deployment import Deployment
from streamkeep.streams.runtime.loop_calls import on_loop
from streamkeep.streams.runtime.stopping import Stopping
from streamkeep.streams.runtime.worker import Worker
from streamkeep.topic_partition import TopicPartition

_QUIET_ROUNDS = 5
"""More rounds of watermarks than a step needs to accept that an input is idle."""
_GROUP_POLL_S = 0.2
_STALL_TIMEOUT_S = 3.0
"""How long a process that has read all its input waits for the group's committed offsets to advance, before
it stops waiting for them to reach the end.
"""
# Processes that started earlier stop at lower end offsets, so the group may never reach ours. Leaving too
# early is safe: the remaining work just runs in fewer processes.


class Ending:
    """Decides when this process may stop in `App.run(until="end")`. The attribute `ends` holds the offsets at
    which reading stops, which are the end offsets of the source partitions when the process started.
    """

    def __init__(self, client: Client, deployment: Deployment, stopping: Stopping) -> None:
        self._client = client
        self._registry = deployment.registry
        self._layout = deployment.layout
        self._stopping = stopping
        self._starts, self.ends = stopping.wait_for(self._find_bounds)
        self._last_finish: bytes | None = None
        self._progress: dict[TopicPartition, int] = {}
        self._polled_s = self._progress_s = client.clock.monotonic()

    def may_leave(self, worker: Worker) -> bool:
        """Try to finish the run, and return whether this process may now leave the consumer group.

        Only a process that has all tasks finishes the run, by closing all windows and firing pending timers.
        """
        if worker.restoring or not worker.is_caught_up():
            return False
        if self._has_all_tasks(worker):
            return self._finish(worker)
        now_s = self._client.clock.monotonic()
        if now_s < self._polled_s + _GROUP_POLL_S:
            return False
        self._polled_s = now_s
        return self._stopping.wait_for(self._another_member_will_finish, worker.session.member)

    def wait_for_finish(self) -> bool:
        """Wait for another process to finish the run, and return True when it has.

        Return False if this process is stopped, or if the group becomes empty first.
        """
        while True:
            members = self._stopping.wait_for(self._registry.members)
            if self._stopping.wait_for(self._registry.last_finish) != self._last_finish:
                return True
            if not members or self._stopping.is_requested():
                return False
            on_loop(self._client.clock.sleep, _GROUP_POLL_S)

    def _finish(self, worker: Worker) -> bool:
        emit = self._emit_all if worker.session.environment.options.finishes else self._emit_due
        if not self._drain(worker) or worker.finding_stale or worker.awaits_groups or not emit(worker):
            return False
        on_loop(self._registry.record_finish)
        return True

    def _emit_all(self, worker: Worker) -> bool:
        for step in self._layout.finishing_order():
            for task in worker.tasks.values():
                task.finish(step)
            if not self._drain(worker):
                return False
        return True

    def _emit_due(self, worker: Worker) -> bool:
        """Send the sources' times until no step advances any more, as a run that went on would. Otherwise a
        partition without new records would hold back the results of a short run.
        """
        tasks, may_idle = worker.tasks.values(), worker.session.environment.options.idle_after_ms is not None
        for task in tasks:
            task.fire_wall_timers()
        quiet_rounds, before = 0, list[int]()
        while quiet_rounds < _QUIET_ROUNDS:
            for source in (each for task in tasks for each in task.sources):
                source.emit_watermark(Watermark(source.time, idle=may_idle))
            if not self._drain(worker):
                return False
            times = [each.frontier.time for task in tasks for each in task.operators.values()]
            quiet_rounds, before = quiet_rounds + 1 if times == before else 0, times
        worker.warn_of_held_time(patience_ms=0)
        return True

    def _drain(self, worker: Worker) -> bool:
        """Process records until the topics that the application both writes and reads, such as repartition
        topics, are fully read. Return False if a task is revoked first.
        """
        own = [each for each in worker.inputs if each not in self.ends]
        while True:
            worker.commit()
            ends = on_loop(confirmed_ends, self._client, own)
            if _has_reached(worker, ends):
                return True
            while not _has_reached(worker, ends):
                worker.run_once()
                if self._stopping.is_requested() or not self._has_all_tasks(worker):
                    return False

    def _has_all_tasks(self, worker: Worker) -> bool:
        return len(worker.tasks) == len(self._layout.tasks)

    async def _another_member_will_finish(self, member: Member) -> bool:
        """Return whether this process can leave the final work of the run to another group member."""
        # The member with the smallest id stays to close the open windows. The others may leave once the
        # group's committed offsets have reached the end or stopped advancing.
        committed = await member.committed(self.ends)
        progress = {each: at.offset if at else self._starts[each] for each, at in committed.items()}
        if progress != self._progress:
            self._progress, self._progress_s = progress, self._polled_s
        is_read = all(progress[each] >= end for each, end in self.ends.items())
        if not is_read and self._polled_s < self._progress_s + _STALL_TIMEOUT_S:
            return False
        self._last_finish = await self._registry.last_finish()
        return any(each.member_id < member.identity().member_id for each in await self._registry.members())

    async def _find_bounds(self) -> tuple[dict[TopicPartition, int], dict[TopicPartition, int]]:
        sources = [
            each for spec in self._layout.tasks for each in spec.inputs if each.topic in self._layout.external
        ]
        async with Consumer(self._client) as consumer:
            return await consumer.beginning_offsets(sources), await consumer.end_offsets(sources)


def _has_reached(worker: Worker, ends: Mapping[TopicPartition, int]) -> bool:
    return all(worker.inputs[each].position >= end for each, end in ends.items())
