"""Takes tasks from work queues for one channel, lets them begin, and stores their outcomes.

Celery's thread must never wait for the cluster, so each topic has threads that take, mark and settle. Under
gevent they are greenlets. `Prefetch` and `Marks` make the decisions.
"""

from __future__ import annotations

import itertools
import logging
import threading
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import Literal, NamedTuple

from streamkeep.blocking import Job, Jobs, QueueConsumer
from streamkeep.errors import StreamkeepError
from streamkeep_celery.cluster import Cluster
from streamkeep_celery.marks import Marks
from streamkeep_celery.moving import Mover
from streamkeep_celery.prefetch import SURPLUS_S, TURN_S, Prefetch
from streamkeep_celery.sides import Ordering
from streamkeep_celery.tasks import CUT_OFF, Outcome, Task, opened, store_outcomes

Verdict = Literal["begin", "wait", "gone"]

MAX_TAKE = 1_000
GATHER_S = 0.02
"""While tasks are waiting, outcomes are gathered for this long, which saves the brokers much work."""
OTHER_SLOTS_S = 0.002
"""How long a mark waits for those of other slots, so that they share a write."""
OTHER_LANES_S = 1.0
"""How long a mark waits for acknowledgements in other topics, whose outage must not stop this one."""
SURVEY_S = 5.0
"""How often a channel looks for side topics that other workers have created."""

_logger = logging.getLogger(__name__)


class Subscription:
    """One of kombu's consumers. It has a lane for its queue's topic, and one for each side topic."""

    def __init__(self, tag: str, queue: str, topic: str, position: int) -> None:
        self.tag, self.queue, self.topic, self.position = tag, queue, topic, position
        self.lanes: dict[str, Lane] = {}
        """By the endings of their topics."""
        self.is_active = True
        self.joining = threading.Lock()


class Lane:
    """The worker of one topic. It stays in the work queue until the tasks that Celery holds are settled."""

    def __init__(
        self, source: Subscription, worker: QueueConsumer[bytes, bytes], lock: threading.RLock
    ) -> None:
        self.source, self.worker = source, worker
        self.is_taking, self.is_open = True, True
        self.is_asking = self.is_returning = False
        """Tasks are on their way from the cluster, or back. Both at once would change their order."""
        self.unacknowledged: dict[Task, bool] = {}
        """The tasks that Celery holds, and whether each has begun and must not begin again."""
        self.outcomes: list[tuple[Outcome, Task]] = []
        """What Celery has decided, and the settler has not seen yet."""
        self.unwanted: list[Task] = []
        """Tasks that Celery never got, and that are to be handed back."""
        self.marks: Marks[Task] = Marks()
        self.may_take, self.may_settle, self.may_mark = (threading.Condition(lock) for _ in range(3))
        self.settler: threading.Thread | None = None
        self.marker: threading.Thread | None = None

    @property
    def is_over(self) -> bool:
        """Leaving in the middle of a move would hand back tasks that have been copied."""
        return not self.is_asking and not (self.is_open and (self.is_taking or self.unacknowledged))


class Ticket(NamedTuple):
    """What a message has, so that a worker can ask whether its task may begin."""

    intake: Intake
    lane: Lane
    task: Task
    settle: Callable[[Outcome], None]
    """Gives the message an outcome, unless it has one."""

    @property
    def is_lost(self) -> bool:
        return self.task.job.is_lost and self.task in self.lane.unacknowledged

    def ask(self, *, is_early: bool) -> Verdict:
        """Call it only when a slot is free for the task. `is_early` means that it has no `acks_late`."""
        return self.intake.ask(self.lane, self.task, is_early=is_early)

    def wait(self) -> bool:
        """Wait briefly for another verdict than "wait", and return whether there is one."""
        return self.intake.wait(self.lane, self.task)

    def when_decided(self, then: Callable[[], None]) -> None:
        """Have the channel's thread call `then` once there is such a verdict."""
        self.intake.when_decided(self.lane, self.task, then)


class Intake:
    """The lanes of one channel. `on_change` is called when there may be something to deliver or raise."""

    def __init__(self, cluster: Cluster, ordering: Ordering, on_change: Callable[[], None]) -> None:
        self.failure: Exception | None = None
        self._cluster, self._ordering, self._on_change = cluster, ordering, on_change
        self._lock = threading.RLock()  # Celery's signal handlers cancel consumers.
        self._may_begin, self._may_survey = threading.Condition(self._lock), threading.Condition(self._lock)
        self._has_settled = threading.Condition(self._lock)
        self._prefetch: Prefetch[Lane, Task] = Prefetch()
        self._subscriptions: list[Subscription] = []
        self._lanes: list[Lane] = []
        self._held_up: list[tuple[Lane, Task, Callable[[], None]]] = []
        self._positions = itertools.count()
        self._is_surveying = False
        cluster.intakes.add(self)

    # --- for the channel ---

    def set_limit(self, prefetch_count: int) -> None:
        with self._lock:
            self._prefetch.limit = prefetch_count
            self._wake_takers()
        self._on_change()

    def add(self, queue: str, tag: str) -> Subscription:
        source = Subscription(tag, queue, self._cluster.options.names.of_queue(queue), next(self._positions))
        try:
            self._join(source, "")
            self._join_sides([source])
        except BaseException:
            self.cancel(source)
            raise
        with self._lock:
            self._subscriptions.append(source)
            if not self._is_surveying:
                self._is_surveying = True
                self._start_thread(self._keep_surveying)
        self._count_workers()
        return source

    def cancel(self, source: Subscription) -> None:
        """Take no more tasks, and hand back those that Celery has not got."""
        with self._lock:
            if not source.is_active:
                return
            source.is_active = False
            self._subscriptions = [each for each in self._subscriptions if each is not source]
            for lane in source.lanes.values():
                lane.is_taking = False
                lane.unwanted += self._prefetch.remove_queue(lane)
                lane.may_settle.notify()
            self._wake_takers()
            self._may_survey.notify()
        for lane in source.lanes.values():
            lane.worker.stop()

    def next_task(self) -> tuple[Lane, Task] | None:
        with self._lock:
            while (found := self._prefetch.next_task(time.monotonic())) is not None:
                lane, task = found
                lane.unacknowledged[task] = False
                if not self._prefetch.limit or self._prefetch.is_ranked:
                    lane.may_take.notify()
                if not task.job.is_lost:
                    return found
                self.finish(lane, task, "release")  # Another worker may have it by now.
        return None

    def next_decided(self) -> Callable[[], None] | None:
        """Return a function that was passed to `when_decided`, if its time has come."""
        if not self._held_up:
            return None
        with self._lock:
            for number, (lane, task, then) in enumerate(self._held_up):
                if self._verdict(lane, task) != "wait":
                    del self._held_up[number]
                    return then
        return None

    def finish(self, lane: Lane, task: Task, outcome: Outcome) -> None:
        with self._lock:
            if lane.unacknowledged.pop(task, None) is None:
                return  # `close` has been quicker.
            if outcome == "ack" and task.failure is not None:
                outcome = "reject"
            lane.marks.finish(task, is_acknowledged=outcome == "ack")
            self._prefetch.finished(time.monotonic())
            lane.outcomes.append((outcome, task))
            if len(lane.outcomes) == 1:
                lane.may_settle.notify()
        self._on_change()

    def close(self) -> None:
        """Store the last outcomes, hand back all other tasks, and leave the queues."""
        for source in list(self._subscriptions):
            self.cancel(source)
        with self._lock:
            lanes = list(self._lanes)
            for lane in lanes:
                for task in [task for task, has_begun in lane.unacknowledged.items() if has_begun]:
                    task.failure = CUT_OFF
                    self.finish(lane, task, "reject")
                lane.is_open = False
                lane.may_settle.notify()
            self._may_begin.notify_all()
        for lane in lanes:
            if lane.settler is not None:
                lane.settler.join()

    # --- for tickets ---

    def ask(self, lane: Lane, task: Task, *, is_early: bool) -> Verdict:
        with self._lock:
            verdict = self._verdict(lane, task, is_early=is_early)
            if is_early and verdict == "begin":
                lane.unacknowledged[task] = True
            elif is_early and verdict == "wait":
                if lane.marker is None:
                    lane.marker = self._start_thread(partial(self._keep_marking, lane))
                lane.may_mark.notify()
            return verdict

    def wait(self, lane: Lane, task: Task) -> bool:
        with self._lock:
            return self._may_begin.wait_for(lambda: self._verdict(lane, task) != "wait", TURN_S)

    def when_decided(self, lane: Lane, task: Task, then: Callable[[], None]) -> None:
        with self._lock:
            self._held_up.append((lane, task, then))
        self._on_change()

    def _verdict(self, lane: Lane, task: Task, *, is_early: bool = False) -> Verdict:
        if not lane.is_open or task not in lane.unacknowledged or task.job.is_lost:
            return "gone"
        if is_early:
            lane.marks.need(task)
        return "begin" if task.job.is_confirmed and not lane.marks.is_missing(task) else "wait"

    # --- joining ---

    def _join(self, source: Subscription, ending: str) -> None:
        """Give the subscription a lane for the topic with this ending, unless it has one."""
        with source.joining:
            if ending in source.lanes:
                return
            lane = Lane(source, self._cluster.join(source.queue, ending), self._lock)
            mover = (
                None
                if ending
                else Mover(self._cluster, source.topic, self._ordering, partial(self._join, source))
            )
            with self._lock:
                if source.is_active:
                    source.lanes[ending] = lane
                    self._lanes.append(lane)
                    self._prefetch.add_queue(lane, self._ordering.rank(source.queue, source.position, ending))
                    self._start_thread(partial(self._keep_taking, lane, mover))
                    lane.settler = self._start_thread(partial(self._keep_settling, lane))
                    return
            lane.worker.close()

    def _join_sides(self, sources: list[Subscription]) -> None:
        endings = self._cluster.topics.sides([each.topic for each in sources])
        for source in sources:
            for ending in endings[source.topic]:
                self._join(source, ending)

    def _count_workers(self) -> None:
        if self._prefetch.is_ranked:
            crews = [self._cluster.workforce.of(each.topic) for each in list(self._subscriptions)]
            self._prefetch.is_alone = all(each is not None and each.size == 1 for each in crews)

    def _keep_surveying(self) -> None:
        while True:
            with self._lock:
                if self._may_survey.wait_for(lambda: not self._subscriptions, SURVEY_S):
                    self._is_surveying = False
                    return
                sources = list(self._subscriptions)
            try:
                self._join_sides(sources)
            except StreamkeepError as error:  # Failing would hand back the tasks that are running.
                _logger.warning("cannot look for tasks with priorities or far ETAs, will retry: %s", error)
            self._count_workers()

    def _start_thread(self, work: Callable[[], None]) -> threading.Thread:
        def run() -> None:
            try:
                work()
            except Exception as error:  # The channel raises it in Celery's thread.
                self.failure = error
                self._on_change()

        thread = threading.Thread(target=run, name="streamkeep-celery-queue", daemon=True)
        thread.start()
        return thread

    # --- taking ---

    def _keep_taking(self, lane: Lane, mover: Mover | None) -> None:
        moved = 0
        while count := self._wait_for_room(lane):
            try:
                # Moved tasks take no room, and an urgent one may be behind a long run of them.
                moved = self._take(lane, min(count + 2 * moved, MAX_TAKE), mover)
            except StreamkeepError:
                if lane.is_taking:
                    raise
            finally:
                with self._lock:
                    lane.is_asking = False
                    if not lane.is_taking:
                        lane.may_settle.notify()
            self._on_change()

    def _wait_for_room(self, lane: Lane) -> int:
        """Return how many tasks to take, or 0 once the lane is cancelled."""
        with self._lock:
            while lane.is_taking:
                if not lane.is_returning and (count := self._prefetch.wanted(lane, time.monotonic())):
                    lane.is_asking = True
                    return count
                lane.may_take.wait(TURN_S)
        return 0

    def _take(self, lane: Lane, count: int, mover: Mover | None) -> int:
        """Take up to `count` tasks, and return how many of them were moved to side topics."""
        jobs = lane.worker.take(count, timeout_ms=1_000)
        taken = [task for job in jobs if (task := self._open_patiently(lane, job)) is not None]
        tasks, last_offsets = mover.sort(taken) if mover is not None and lane.is_taking else (taken, {})
        if last_offsets:
            self._count_workers()
        with self._lock:
            if not lane.is_taking:
                lane.unwanted += tasks
                return 0
            now_s = time.monotonic()
            for ending, offset in last_offsets.items():
                self._prefetch.expect(lane.source.lanes[ending], offset, now_s)
            highest = max(jobs.offsets, default=-1)
            self._prefetch.arrived(lane, tasks, now_s, has_more=jobs.has_more, offset=highest)
        return len(taken) - len(tasks)

    def _open_patiently(self, lane: Lane, job: Job[bytes, bytes]) -> Task | None:
        """Wait out an outage of the revocations. Failing would hand back the tasks that are running."""
        while lane.is_taking:
            try:
                return opened(self._cluster, job)
            except StreamkeepError as error:
                if not error.retriable:
                    raise
                _logger.warning("tasks of '%s' wait until the revocations can be read: %s", job.topic, error)
                time.sleep(1)
        return Task(job, {})  # It is only handed back.

    def _wake_takers(self) -> None:
        for lane in self._lanes:
            lane.may_take.notify()

    # --- marking ---

    def _keep_marking(self, lane: Lane) -> None:
        while (change := self._wait_for_marks(lane)) is not None:
            tasks, spent = change
            try:
                Jobs.of(task.job for task in tasks).mark(acknowledge=[task.job for task in spent])
            except StreamkeepError:
                if not lane.is_over:
                    raise
                return
            with self._lock:
                lane.marks.stored(tasks)
                self._note_settled(lane, spent)
                self._may_begin.notify_all()
            self._on_change()

    def _wait_for_marks(self, lane: Lane) -> tuple[list[Task], list[Task]] | None:
        """Return the next tasks to mark, and those to acknowledge with them. None once the lane is over."""
        with self._lock:
            tasks: list[Task] = []
            while not tasks:  # A task can be withdrawn during the second wait.
                lane.may_mark.wait_for(lambda: lane.is_over or lane.marks.to_mark())
                lane.may_mark.wait_for(lambda: lane.is_over or lane.marks.is_gathered(), OTHER_SLOTS_S)
                if lane.is_over:
                    return None
                tasks = lane.marks.to_mark()
            for other in [each for each in self._lanes if each is not lane and each.marks.spent]:
                self._wait_for_spent(other)
            return tasks, list(lane.marks.spent)

    def _wait_for_spent(self, lane: Lane) -> None:
        """Wait until the tasks of the lane that have left their slots can no longer become dead letters."""
        spent = list(lane.marks.spent)
        self._has_settled.wait_for(lambda: lane.marks.spent.isdisjoint(spent), OTHER_LANES_S)
        lane.marks.spent.difference_update(spent)

    def _note_settled(self, lane: Lane, tasks: Iterable[Task]) -> None:
        if lane.marks.spent:
            lane.marks.spent.difference_update(tasks)
            self._has_settled.notify_all()

    # --- settling ---

    def _keep_settling(self, lane: Lane) -> None:
        try:
            while not self._settle_next(lane):
                pass
        finally:
            lane.worker.close()  # This hands back the tasks that have no outcome.
            with self._lock:
                self._lanes.remove(lane)
                lane.may_mark.notify()

    def _settle_next(self, lane: Lane) -> bool:
        """Wait for outcomes, and store them. Returns whether they were the last."""
        with self._lock:
            if not lane.outcomes and not lane.is_over:
                lane.may_settle.wait(SURPLUS_S / 2)
            may_hold_up_marks = bool(lane.marks.spent) and len(self._lanes) > 1
            if lane.outcomes and self._prefetch.waiting(lane) > len(lane.outcomes) and not may_hold_up_marks:
                lane.may_settle.wait(GATHER_S)
            outcomes, lane.outcomes = lane.outcomes, []
            unwanted, lane.unwanted = lane.unwanted, []
            if not lane.is_asking:
                unwanted += self._prefetch.surplus(lane, time.monotonic())
            is_over, lane.is_returning = lane.is_over, bool(unwanted)
        store_outcomes([*outcomes, *(("release", task) for task in unwanted)])
        with self._lock:
            lane.is_returning = False
            self._note_settled(lane, (task for _, task in outcomes))
            self._prefetch.settled(len(outcomes), time.monotonic())
            self._wake_takers()
        if self._held_up or self._prefetch.is_ranked:
            self._on_change()  # Nothing else announces a confirmed or lost session, or the end of a wait.
        return is_over
