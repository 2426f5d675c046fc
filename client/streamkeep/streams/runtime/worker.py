"""The processing thread's loop: it polls for records, runs each task in turn, and commits."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Mapping
from contextlib import ExitStack, closing
from functools import partial
from typing import Any, TypeVar

from streamkeep.consumer.group.holdings import Kind, Notice
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.groups.offsets import CommittedOffset
from streamkeep.streams.engine.filling.filler import Filler
from streamkeep.streams.engine.held_time import PATIENCE_MS, HeldTime
from streamkeep.streams.engine.inputs import Input, Source
from streamkeep.streams.engine.step import TIMED
from streamkeep.streams.engine.task import Commit, Task, TaskSpec
from streamkeep.streams.engine.watermarks import Watermark
from streamkeep.streams.errors import ProcessingError, TopologyError
from streamkeep.streams.runtime.deletions import watch_inputs
from streamkeep.streams.runtime.join_loading import JoinLoader, repartitioned_tables
from streamkeep.streams.runtime.live_state import LiveState, Published
from streamkeep.streams.runtime.loading import read_below
from streamkeep.streams.runtime.loop_calls import on_loop, on_loop_while
from streamkeep.streams.runtime.paced_task import PacedTask
from streamkeep.streams.runtime.polling import Polled, acknowledge
from streamkeep.streams.runtime.readiness import Readiness
from streamkeep.streams.runtime.salvage import Offsets, commit_up_to_failure, read_again
from streamkeep.streams.runtime.session import Restored, Session
from streamkeep.streams.runtime.stale_results import StaleResults
from streamkeep.streams.runtime.stop_timeout import CallsOverdue, StopTimeout
from streamkeep.streams.runtime.stopping import AbandonedError, Stopping
from streamkeep.streams.runtime.turns import Turns
from streamkeep.streams.topology.about import table_sinks
from streamkeep.streams.warning_codes import WarningCode, warn
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError, UnknownMemberError
from streamkeep_common.limits import MIB
from streamkeep_common.tasks import cancel_and_wait, start_task

T = TypeVar("T")

_logger = get_logger(__name__)

_TURN_S = 0.05
"""The longest wait for records in a poll, and roughly the longest time spent processing between two polls."""
_REQUEST_CHECK_S = 0.002
_RESTORE_POLL_S = 0.005
_MAX_RESEND_INTERVAL_MS = 500
_MAX_POSTPONEMENT_S = 1.0
_FILL_BYTES = 4 * MIB
"""How much a task with its stores on disk may fill before it commits."""
_MEMORY_FILL_BYTES = 32 * MIB
"""The same for stores in memory, beside which that much hardly counts. Fewer commits fill them sooner."""
_WORK_PER_COMMIT = 9
"""While records are waiting to be processed, the next commit is postponed by up to this many times the
duration of the last one.

Commits then take about a tenth of the total time.
"""


class RestoreFailed(BaseException):
    """Wraps a state restore error that occurs while a user's function is querying a table. It is a
    BaseException so that neither the user's function nor the error policy catches it.
    """

    def __init__(self, error: Exception) -> None:
        super().__init__(error)
        self.error = error


class Worker:
    """Polls records for the tasks of one process, runs the tasks and commits their results. `ends` are the
    offsets at which to stop reading the source partitions, or None to run indefinitely.
    """

    def __init__(
        self,
        session: Session,
        ends: Mapping[TopicPartition, int] | None,
        state: LiveState,
        stopping: Stopping,
        stop_timeout: StopTimeout,
    ) -> None:
        self.session = session
        self.layout = session.deployment.layout
        self.tasks: dict[TaskSpec, Task] = {}
        self.inputs: dict[TopicPartition, Input] = {}
        self.restoring: list[TaskSpec] = []
        self._ends = ends
        self._environment = session.environment
        self._now_s = session.client.clock.monotonic
        self._assigned: set[TopicPartition] = set()
        self._state = state
        self._stopping = stopping
        self._readiness = Readiness(self.layout, self._now_s())
        self._loading_joins: dict[str, asyncio.Task[None]] = {}
        self._loader = JoinLoader(
            session.client, session.member, self.layout, session.deployment.fill_plan, ends or {}
        )
        self._settling: asyncio.Task[None] | None = None
        self.must_refill = False
        """Set once the rows that have failed for outdated groups can be judged, by a new session."""
        self._watching: asyncio.Task[None] | None = None
        self._stale_results = StaleResults(session)
        self.finding_stale: asyncio.Task[None] | None = None
        """Set until the stale results from before a reset have been deleted."""
        self._source_ends: dict[TopicPartition, int] = {}
        self._timed = {
            each for step in self.layout.graph.steps if step.role in TIMED for each in step.upstream()
        }
        self._held_time = HeldTime(self.layout.graph.steps)
        self._stop_timeout = stop_timeout
        self._turns = Turns(self._environment.caller, self._now_s)
        self._restored: dict[TaskSpec, Restored] = {}
        self._committed: dict[TopicPartition, CommittedOffset] = {}
        self._unfilled: set[Task] = set()
        self._is_busy = False
        self._rebalanced_s = self._resent_s = self._commit_due_s = self._busy_commit_due_s = self._now_s()

    async def start(self) -> None:
        """Join the group, and begin to watch the inputs and the loading of the foreign-key joins."""
        await self.session.start()
        self._watching = start_task(watch_inputs(self.session.client, self.layout))
        if table_sinks(self.layout.graph):
            self.finding_stale = start_task(self._stale_results.find(self._loader))
        for join in repartitioned_tables(self.layout):
            self._loading_joins[join.topic] = start_task(self._loader.wait_for(join))
            self._readiness.loading_joins.add(join.topic)

    def run_once(self) -> None:
        """Run one iteration of the loop: poll, process for a short time, and commit if a commit is due."""
        if self._watching is not None and self._watching.done():
            self._watching.result()
        if self.restoring:
            self._start_restored()
        wanted = {name for name, each in self.inputs.items() if not each.queue and not self._has_ended(each)}
        polled = on_loop(self.session.poll, wanted, self._poll_wait_s())
        if polled.notice is not None:
            self._rebalance(polled.notice)
            return
        self._feed(polled)
        self._measure_lag()  # Also before processing, since a function may hang.
        self._process()
        self._measure_lag()
        self._commit_if_due()
        self._delete_stale_results()
        self._readiness.is_joining = self.session.member.expects_partitions or not self._assigned.issuperset(
            polled.positions
        )
        for topic in [topic for topic, loading in self._loading_joins.items() if loading.done()]:
            self._loading_joins.pop(topic).result()
            self._readiness.loading_joins.remove(topic)
        self._follow_regrouping()
        self._publish()
        if self._readiness.should_check_members(now_s := self._now_s()):
            members = self._request(self.session.deployment.registry.members)
            others = [each for each in members if each.member_id != self.session.member.identity().member_id]
            self._readiness.note_members(others, now_s)

    @property
    def awaits_groups(self) -> bool:
        return any(each.awaits_groups for each in self.tasks.values())

    def _follow_regrouping(self) -> None:
        if self._settling is None and self.awaits_groups:
            self._settling = on_loop(self._start_settling)
        elif self._settling is not None and self._settling.done():
            self._settling.result()
            self.must_refill = self._environment.are_groups_settled = True
        elif not (self._readiness.is_joining or self.restoring):
            self._environment.are_groups_settled = False  # A later task may come from another version.

    async def _start_settling(self) -> asyncio.Task[None]:
        return start_task(self._loader.wait_until_settled())

    def _delete_stale_results(self) -> None:
        self._stale_results.delete(self.tasks.values(), self.commit)
        if self.finding_stale is not None and self.finding_stale.done():
            self.finding_stale.result()
            self.finding_stale = None

    def _poll_wait_s(self) -> float:
        if self._is_busy or self._turns.has_calls():
            return 0
        if not self.restoring:
            return _TURN_S
        # Notice the end of a short restore at once, without slowing a long one down.
        return min(_TURN_S, max(_RESTORE_POLL_S, (self._now_s() - self._rebalanced_s) / 20))

    def commit(self) -> None:
        """Wait for the calls that are under way, and commit the output, state and offsets of all tasks."""
        self._finish_calls(list(self.tasks.values()))

    def _finish_calls(self, tasks: Collection[Task]) -> None:
        while any(self._turns.paced[task].pending for task in tasks):
            self._process(reads=False)
            self._commit_if_due()
        self._commit_completed()

    def _commit_if_due(self) -> None:
        due_s = self._busy_commit_due_s if self._has_input() else self._commit_due_s
        if self._now_s() >= due_s or self._turns.awaits_commit():
            self._commit_completed()

    def _commit_completed(self) -> None:
        """Commit the tasks whose calls allow it."""
        ready, metrics = self._turns.committable(), self._environment.metrics
        with self._stop_timeout.enforced(is_on=False):
            has_committed = self._commit_tasks([each.task for each in ready])
        for each in ready:
            each.note_commit()
        inputs = {each.topic_partition for paced in ready for each in paced.task.inputs}
        self._readiness.note_commit({name: self.inputs[name] for name in inputs}, self._source_ends)
        if has_committed or not (self._readiness.is_joining or self.restoring or self._has_input()):
            metrics.committed_ms = self._environment.now_ms() - round(self._turns.longest_wait_s() * 1_000)

    def _commit_tasks(self, tasks: Collection[Task]) -> bool:
        """Return False if nothing has changed."""
        began_s, commit = self._now_s(), Commit()
        for task in tasks:
            task.prepare(commit)
        if (misplaced := self._state.misplaced_keys) is not None and misplaced.has_news:
            on_loop(misplaced.share)  # Before the commit, which lets queries expect the key.
        if not commit.offsets:
            return False
        offsets = self._request(partial(self.session.commit, commit))
        self._committed |= commit.offsets
        with self._state.lock:
            for change, offset in zip(commit.state, offsets, strict=True):
                change.apply(offset)
        self._environment.metrics.commits += 1
        now_s = self._now_s()
        self._commit_due_s = began_s + self._environment.options.commit_interval_ms / 1_000
        postponed_s = now_s + min(_MAX_POSTPONEMENT_S, _WORK_PER_COMMIT * (now_s - began_s))
        self._busy_commit_due_s = max(self._commit_due_s, postponed_s)
        return True

    def _request(self, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Wait for the cluster. Calls continue meanwhile, or they would time out whenever it is slow."""
        if not self._turns.has_calls():
            return on_loop(work)
        return on_loop_while(partial(self._environment.caller.wait, _REQUEST_CHECK_S), work)

    def resend_watermarks(self) -> None:
        """Periodically re-emit the watermark of each source partition that has nothing left to read. This
        lets downstream steps see that the partition is idle, and advance event time without it.
        """
        idle_after_ms = self._environment.options.idle_after_ms
        interval_ms = (
            min(_MAX_RESEND_INTERVAL_MS, idle_after_ms // 10) if idle_after_ms else _MAX_RESEND_INTERVAL_MS
        )
        elapsed_ms = round((self._now_s() - self._resent_s) * 1_000)
        if elapsed_ms < interval_ms:
            return
        self._resent_s += elapsed_ms / 1_000
        if self._ends is None:
            self.warn_of_held_time()
        # Repeating timers could otherwise start calls forever, and keep a held task from committing.
        tasks = (task for task, paced in self._turns.paced.items() if not (paced.is_held and task.processes))
        sources = (each for task in tasks for each in task.sources)
        drained = [each for each in sources if each.step in self._timed and not (each.queue or each.has_more)]
        if self._ends is not None:  # With until="end", the wall clock never advances event time.
            may_idle = self._environment.options.finishes or idle_after_ms is not None
            for source in drained:
                source.emit_watermark(Watermark(source.time, idle=may_idle and self._has_ended(source)))
        elif drained:
            # Ask the leaders for end offsets, to tell an idle partition from a broken connection.
            # The elapsed time is capped, so that a long pause of this process does not count as idleness.
            ends = self._request(partial(self.session.probe_ends, [each.topic_partition for each in drained]))
            for source in drained:
                if ends.get(source.topic_partition) == source.fetched:
                    source.advance_idle_time(min(elapsed_ms, 2 * _MAX_RESEND_INTERVAL_MS))

    def warn_of_held_time(self, patience_ms: int = PATIENCE_MS) -> None:
        if self._environment.options.idle_after_ms is None:
            operators = (each for task in self.tasks.values() for each in task.operators.values())
            self._held_time.check(operators, round(self._now_s() * 1_000), patience_ms)

    def is_caught_up(self) -> bool:
        return not (self._has_input() or self._turns.has_calls())

    def _has_input(self) -> bool:
        return any(each.queue or each.has_more for each in self.inputs.values())

    def _measure_lag(self) -> None:
        self._environment.metrics.lag = sum(
            max(0, end - self.inputs[name].position) for name, end in self._source_ends.items()
        )

    def close(self) -> None:
        """Drop all tasks without committing."""
        self.restoring, self._readiness.is_joining = [], True
        self._keep_tasks(())
        self._state.publish(None)
        waits = (self._watching, self.finding_stale, self._settling, *self._loading_joins.values())
        on_loop(cancel_and_wait, *waits)

    def _feed(self, polled: Polled) -> None:
        ends = self._ends or {}
        for batch in polled.batches:
            end = ends.get(batch.topic_partition, batch.next_offset)
            if wanted := (batch if batch.next_offset <= end else batch.split(end)[0]):
                self.inputs[batch.topic_partition].add(wanted)
        self._source_ends = {}
        for name, each in self.inputs.items():
            position, lag = polled.positions.get(name, (each.fetched, None))
            each.fetched = max(each.fetched, min(position, ends.get(name, position)))
            each.has_more = each.fetched < ends[name] if name in ends else lag != 0
            if isinstance(each, Source) and (name in ends or lag is not None):
                self._source_ends[name] = ends.get(name, position + (lag or 0))

    def _process(self, *, reads: bool = True) -> None:
        """Let the tasks work for one turn. If that ends the run, commit what is complete first."""
        try:
            if reads and self._ends is None:  # A repeating timer could keep a bounded run from ending.
                self._turns.fire_wall_timers()
            self._is_busy = self._turns.run(_TURN_S, reads=reads)
            if self._turns.has_calls():
                self._stop_timeout.check()
        except CallsOverdue:
            self._salvage(None)
            raise
        except ProcessingError:
            if (earlier := self._salvage(self._turns.failed())) is not None:
                raise earlier from earlier.__cause__
            raise
        if self._environment.options.guarantee == "at_least_once":
            results = [write for task in self.tasks.values() for write in task.take_results()]
            if results:
                self._request(partial(self.session.write_ahead, results))

    def _salvage(self, failed: PacedTask | None) -> ProcessingError | None:
        """Commit all work before a failed or cancelled call. Return the error of an earlier record, if one
        fails on the way.
        """
        self._turns.cancel_calls()

        def read(starts: Offsets, ends: Offsets) -> list[ConsumedBatch]:
            return self._stopping.wait_for(read_again, self.session.client, starts, ends)

        try:
            self._commit_completed()
            if failed is not None and self._environment.options.errors == "stop":
                restart = partial(self._restart, failed.task)
                return commit_up_to_failure(failed.task, failed.completed, restart, read, self._commit_tasks)
        except (StreamkeepError, AbandonedError) as error:
            warn(
                _logger,
                WarningCode.UNCOMMITTED_WORK,
                "the records before the one at which '%s' stops may not all be committed: %s",
                self._environment.options.name,
                str(error) or "it was told to stop",
            )
        return None

    def _restart(self, task: Task) -> Task:
        """Return a new task that begins at the last commit of `task`, and shares its stores."""
        spec = next(spec for spec, each in self.tasks.items() if each is task)
        offsets = {each: self._committed[each] for each in spec.inputs}
        return self._fill(self._new_task(spec, self._restored[spec]._replace(offsets=offsets)))

    def _new_task(self, spec: TaskSpec, restored: Restored) -> Task:
        self._restored[spec] = restored
        self._committed |= restored.offsets
        return Task(
            spec, self._environment, restored.backends, restored.offsets, is_committed=restored.is_committed
        )

    def _fill(self, task: Task) -> Task:
        read = partial(read_below, self.session.client, self._stopping)
        filler = Filler(task, self.session.deployment.fill_plan, read, self.session.directory.open_scratch)
        limit_bytes = _MEMORY_FILL_BYTES if self._environment.options.store == "memory" else _FILL_BYTES
        uncommitted_bytes = 0
        with closing(filler.run()) as parts:
            for size_bytes in parts:
                self._stopping.check()
                uncommitted_bytes += size_bytes
                if uncommitted_bytes >= limit_bytes:
                    with self._stop_timeout.enforced(is_on=False):
                        self._commit_tasks([task])
                    uncommitted_bytes = 0
        return task

    def _has_ended(self, each: Input) -> bool:
        end = (self._ends or {}).get(each.topic_partition)
        return end is not None and each.fetched >= end

    def _rebalance(self, notice: Notice) -> None:
        """Handle a rebalance by stopping and starting the affected tasks. A task runs only while this process
        has all its partitions. Other tasks keep running."""
        if notice.kind is Kind.LOST:
            raise UnknownMemberError("the group has reassigned this process's tasks")
        if notice.kind is Kind.REVOKED:
            revoked = set(notice.partitions)
            self._finish_calls([task for spec, task in self.tasks.items() if revoked & set(spec.inputs)])
            self._assigned.difference_update(notice.partitions)
            # One of them may have been deleted.
            self._request(partial(self.session.client.metadata.learn, notice.partitions, force=True))
        else:
            self._assigned.update(notice.partitions)
            self._stopping.wait_for(self.session.advertise)
        for topic, number in self._assigned:
            if number >= self.layout.topic_partitions[topic]:
                raise TopologyError(
                    f"partitions were added to topic '{topic}'",
                    advice="Restart all processes of the application.",
                )
        owned = [spec for spec in self.layout.tasks if self._assigned.issuperset(spec.inputs)]
        self.restoring = [spec for spec in owned if spec not in self.tasks]
        self._rebalanced_s = self._now_s()
        self._keep_tasks(owned)
        self._start_restored()
        on_loop(acknowledge, self.session.member)

    def _start_restored(self) -> None:
        ready = on_loop(self.session.restore_only, self.restoring)
        with ExitStack() as unowned:
            for backend in (each for restored in ready.values() for each in restored.backends.values()):
                unowned.callback(backend.close)
            started = {spec: self._new_task(spec, each) for spec, each in ready.items()}
            unowned.pop_all()
        if started:
            self.restoring = [spec for spec in self.restoring if spec not in started]
            self._set_tasks(self.tasks | started)

    def _finish_restores(self) -> None:
        """Block until all assigned tasks are restored, because a user's function has queried a table and
        needs their state."""
        try:
            while self.restoring:
                self._stopping.check()
                on_loop(self.session.client.clock.sleep, _RESTORE_POLL_S)
                self._start_restored()
        except Exception as error:
            raise RestoreFailed(error) from error

    def _publish(self) -> None:
        pending, loading = self._readiness.pending(self._now_s()), self._readiness.loading()
        self._state.publish(Published(self.tasks.values(), pending, loading, self._finish_restores))

    def _keep_tasks(self, specs: Collection[TaskSpec]) -> None:
        self._set_tasks({spec: task for spec, task in self.tasks.items() if spec in specs})

    def _set_tasks(self, tasks: dict[TaskSpec, Task]) -> None:
        before, self.tasks = self.tasks, tasks
        self._readiness.set_tasks(list(tasks), self.restoring)
        self._publish()
        for spec in before.keys() - tasks.keys():
            before[spec].close()
            del self._restored[spec]
        # Filling calls the user's functions. They may query the published tasks, which starts the others.
        started = [task for spec, task in tasks.items() if spec not in before]
        self._unfilled.update(started)
        for task in started:
            self._unfilled.remove(self._fill(task))
        tasks = self.tasks
        self.inputs = {each.topic_partition: each for task in tasks.values() for each in task.inputs}
        self._turns.set_tasks([task for task in tasks.values() if task not in self._unfilled])
        self._environment.metrics.tasks, self._environment.metrics.restoring = len(tasks), len(self.restoring)
