"""The part of a worker that declares its queue's periodic jobs, and enqueues their ticks.

Each stored timetable is also a *timer*: a job of a second queue, which is due at the next tick. Timers only
wake one worker. What is enqueued follows from the last timetable, so a repeated timer does no harm.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from math import inf
from typing import NamedTuple

from streamkeep.admin.queues import describe_queue
from streamkeep.consumer.decoding import BatchDecoder
from streamkeep.producer.encoding import RecordEncoder
from streamkeep.producer.record import ProducerRecord
from streamkeep.queues.jobs import AnyJob
from streamkeep.queues.member import QueueMember
from streamkeep.schedules.last_job import UndecidedError, is_unfinished
from streamkeep.schedules.schedule import Declarations, Schedule, checked_schedules
from streamkeep.schedules.store import CONFLICTS, Stored, TimetableStore
from streamkeep.schedules.timetable import (
    advance,
    change_headers,
    differs,
    job_record,
    next_tick_ms,
    undeclared,
)
from streamkeep.serializers import BYTES
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    AuthorizationFailedError,
    BatchTooLargeError,
    InconsistentGroupProtocolError,
    InvalidRequestError,
    MissingKeyError,
    StreamkeepError,
    UnknownTopicError,
)
from streamkeep_common.queues import queue_definition
from streamkeep_common.tasks import cancel_and_wait, start_task
from streamkeep_proto.v1.schedules_pb2 import StoredSchedule, Timetable

CHECK_S = 30.0
"""How often a worker reads the timetable without a timer, in case that was lost, as in a reset."""
CHANGE_CHECK_S = 2.0
"""How often it does so while its change waits for the workers of another version to stop."""
OVERDUE_MS = 15_000
"""A worker without a timer enqueues a tick that is this late."""
MAX_BACKOFF_S = 10.0
WARNING_INTERVAL_S = 60.0
CLOSE_S = 2.0
MAX_TIMERS = 1_000
_MISCONFIGURATIONS = (AuthorizationFailedError, InconsistentGroupProtocolError, InvalidRequestError)
_SCHEDULE_ERRORS = (BatchTooLargeError, MissingKeyError, ImportError, ValueError, UndecidedError)
"""The topic refuses one schedule's job, this worker lacks the cron library or the time zone for it, or the
state of its last job is unknown. Its tick then stays due, and the other schedules go on.
"""

_logger = get_logger(__name__)


class _Changes(NamedTuple):
    """What a worker may change in the timetable now."""

    declared: dict[str, StoredSchedule]
    removed: list[str]
    versions: set[str] | None
    """The running versions, if the timetable's entries for versions must be brought up to date."""

    @property
    def is_empty(self) -> bool:
        return not (self.declared or self.removed or self.versions)


class Scheduler:
    """Carries the schedules of `worker`'s queue, together with all other workers that declare any.

    It also removes those that no running worker declares.
    """

    def __init__(
        self, worker: QueueMember, topic: str, schedules: Sequence[Schedule], encoder: RecordEncoder
    ) -> None:
        self._worker, self._client, self._topic = worker, worker.client, topic
        self._schedules, self._encoder = checked_schedules(schedules), encoder
        self._store = TimetableStore(worker.client, worker.queue)
        name = self._store.name
        self._definition = queue_definition(name, name, order=None, delay_ms=None, dead_letters=None)
        self._declared = Declarations((), topic, encoder)
        self._has_declared = False
        self._waiting: list[str] = []
        """The schedules that running workers of another version have declared differently."""
        self._timers: QueueMember | None = None
        self._running: asyncio.Task[None] | None = None
        self._warned_s: dict[str, float] = {}

    async def start(self) -> None:
        """Declare the schedules and enqueue their due ticks, and then go on in the background.

        Raises if the worker is misconfigured. An outage only delays the return by the request timeout.
        """
        await self._encoder.prepare()
        self._declared = Declarations(self._schedules, self._topic, self._encoder)
        try:
            async with asyncio.timeout(self._client.request_timeout_s):
                await self._step_with_retries(fatal=_MISCONFIGURATIONS)
        except TimeoutError:
            message = "the schedules of queue '%s' could not be declared yet; the worker keeps trying"
            _logger.warning(message, self._worker.queue)
        except AuthorizationFailedError as error:
            name = self._store.name
            raise AuthorizationFailedError(
                f"this worker cannot carry the schedules of queue '{self._worker.queue}': {error.message}",
                advice=f"It needs `write` on topic '{self._topic}', and: streamctl acl add PRINCIPAL "
                f"--role worker --prefix --topic {name} --group {name} --transactional-id {name}",
            ) from None
        self._running = start_task(self._run())

    async def close(self) -> None:
        """Call this after the worker has stopped. A transaction that is under way has CLOSE_S to end."""
        if self._running is not None:
            await asyncio.wait([self._running], timeout=CLOSE_S)
            await cancel_and_wait(self._running)
        await self._leave()

    async def _run(self) -> None:
        while not self._worker.stopped.is_set():
            await self._step_with_retries(fatal=())
        await self._leave()

    async def _step_with_retries(self, fatal: tuple[type[Exception], ...]) -> None:
        backoff_s = 0.2
        while not self._worker.stopped.is_set():
            try:
                await self._step()
                return
            except fatal:
                raise
            except Exception as error:  # The worker's other jobs must go on whatever has failed here.
                if backoff_s == MAX_BACKOFF_S or not isinstance(error, CONFLICTS):
                    self._warn("the periodic jobs", error)
            await self._pause(backoff_s * (1 + self._client.rng.random()) / 2)
            backoff_s = min(2 * backoff_s, MAX_BACKOFF_S)

    async def _pause(self, pause_s: float) -> None:
        with suppress(TimeoutError):
            await asyncio.wait_for(self._worker.stopped.wait(), pause_s)

    async def _step(self) -> None:
        """Wait for a timer or the next check, and update the timetable if that is needed."""
        if await self._has_no_part():
            if self._has_declared:
                await self._pause(CHECK_S)
            self._has_declared = True
            return
        member, timers = await self._join(), list[AnyJob]()

        async def take() -> None:
            timers.extend(await member.take(MAX_TIMERS, CHANGE_CHECK_S if self._waiting else CHECK_S))

        try:
            if self._has_declared:
                await self._worker.unless_stopped(take())
            if self._worker.stopped.is_set():
                return
            if not self._has_declared or await self._needs_update(timers):
                await self._update(timers)
            for each in timers:
                member.apply(each, "acknowledged")
        except Exception:
            member.ask_for(0)  # The timers go to workers that may not have this problem.
            raise
        finally:
            for each in timers:
                member.release(each)

    async def _has_no_part(self) -> bool:
        """A worker whose list is empty creates no topic, and joins only to clear an existing one."""
        if self._schedules or (self._timers is not None and self._timers.failure is None):
            return False
        await self._leave()
        try:
            await self._store.read()
        except UnknownTopicError:
            return True
        return False

    async def _join(self) -> QueueMember:
        if self._timers is not None and self._timers.failure is None:
            return self._timers
        await self._leave()
        await self._store.create()
        await self._store.read()  # No queue is created on a topic that holds something else.
        options = replace(
            self._worker.options, max_failures=None, max_losses=None, client_id=self._declared.version
        )
        self._timers = QueueMember(
            self._client, self._store.name, self._definition, options, BatchDecoder(BYTES, BYTES)
        )
        try:
            await self._timers.join()
        except BaseException:
            await self._leave()
            raise
        return self._timers

    async def _leave(self) -> None:
        member, self._timers = self._timers, None
        if member is not None:
            await member.leave(None, CLOSE_S)

    async def _needs_update(self, timers: Sequence[AnyJob]) -> bool:
        """Only the last timetable's timer counts, since the holders of two would keep fencing each other."""
        stored = await self._store.read()
        if any(each.offset >= (stored.offset or 0) for each in timers):
            return True
        is_overdue = (next_tick_ms(stored.table) or inf) + OVERDUE_MS < self._client.clock.now_ms()
        return (is_overdue and not timers) or not (await self._changes(stored)).is_empty

    async def _update(self, timers: Sequence[AnyJob]) -> None:
        """Commit all due ticks together, or each schedule's separately if one of them prevents that."""
        try:
            await self._commit(timers, skipped=())
        except _SCHEDULE_ERRORS:
            (table, _), now_ms = await self._store.read(), self._client.clock.now_ms()
            skipped = {name for name, each in table.schedules.items() if each.next_tick_ms <= now_ms}
            await self._commit(timers, skipped)  # Leaves a timer, even if all of them fail.
            for name in sorted(skipped):
                try:
                    await self._commit(timers, skipped - {name})
                    skipped.remove(name)
                except _SCHEDULE_ERRORS as error:
                    self._warn(f"the schedule '{name}'", error)

    async def _commit(self, timers: Sequence[AnyJob], skipped: Collection[str]) -> None:
        """Enqueue the due ticks, and store this worker's declarations, in one transaction."""
        async with self._store.writer() as (writer, stored):
            table, offset = stored
            before = table.SerializeToString(deterministic=True)
            changes, now_ms = await self._changes(stored), self._client.clock.now_ms()
            declared = {name: each for name, each in changes.declared.items() if name not in skipped}
            for name in changes.removed:  # First, so that their due ticks get no jobs.
                del table.schedules[name]
            if changes.versions is not None:
                self._register(table, changes.versions)
            jobs = await self._advance(table, declared, skipped, now_ms)
            has_changed = table.SerializeToString(deterministic=True) != before
            # The last timer needs a successor even if no tick is due, as when that is years ahead.
            if has_changed or (table.schedules and any(each.offset == offset for each in timers)):
                marks = change_headers(Timetable.FromString(before), table)
                await self._store.write(writer, table, now_ms, jobs, skipped, marks=marks)
        self._report(sorted(declared), changes.removed)
        self._has_declared = True

    def _register(self, table: Timetable, running: Collection[str]) -> None:
        for version in set(table.versions).difference(running):
            del table.versions[version]
        table.versions[self._declared.version].names[:] = sorted(self._declared.schedules)

    async def _advance(
        self, table: Timetable, declared: dict[str, StoredSchedule], skipped: Collection[str], now_ms: int
    ) -> list[tuple[str, ProducerRecord[bytes, bytes]]]:
        """Move the schedules past their due ticks, and return the jobs, each with its schedule's name."""
        jobs = []
        for name in sorted({*table.schedules, *declared}.difference(skipped)):
            is_busy = name in table.schedules and await self._is_busy(table.schedules[name], now_ms)
            ticks = advance(table, name, declared.get(name), now_ms, is_busy=is_busy)
            jobs += [(name, job_record(self._topic, table.schedules[name].job, each)) for each in ticks]
            if ticks:
                await asyncio.sleep(0)
        return jobs

    async def _is_busy(self, stored: StoredSchedule, now_ms: int) -> bool:
        """Return whether a due tick must get no job, because that would overlap with the last one."""
        if not (stored.job.merges_overlaps and stored.HasField("last_job") and stored.next_tick_ms <= now_ms):
            return False
        return await is_unfinished(self._client, self._worker.queue, self._topic, stored.last_job)

    def _report(self, declared: list[str], removed: list[str]) -> None:
        if declared:
            _logger.info("queue '%s' now has this worker's schedules %s", self._worker.queue, declared)
        if removed:
            message = "queue '%s' no longer has the schedules %s, because no running worker declares them"
            _logger.info(message, self._worker.queue, removed)

    async def _changes(self, stored: Stored) -> _Changes:
        """Return what this worker may change now.

        It replaces no schedule while the version that stored it runs, so two versions never take turns. It
        adds schedules only at its start, or if the timetable lacks its version, so it does not undo a
        deletion. A version lacks in a new topic, and after others have taken it for stopped.
        """
        table, declared, version = stored.table, self._declared.schedules, self._declared.version
        found = table.schedules
        names = {name for name in declared if name in found and found[name].declared_by != version}
        is_unknown = version not in table.versions
        may_remove = any(name not in declared for name in found)
        running = {version}
        if names or is_unknown or may_remove:
            info = await describe_queue(self._client, self._store.name)
            running.update(each.client_id for each in info.members)
        held = {name for name in names if found[name].declared_by in running}
        self._note_waiting(sorted(name for name in held if differs(found[name], declared[name])))
        if not self._has_declared or is_unknown:
            names |= {*declared} - {*found}
        removed = sorted({*undeclared(table, running - {version})} - {*declared}) if may_remove else []
        # A removal drops the entries of stopped versions, so that one which returns declares again.
        versions = running if is_unknown or removed else None
        return _Changes({name: declared[name] for name in names - held}, removed, versions)

    def _note_waiting(self, waiting: list[str]) -> None:
        if waiting and waiting != self._waiting:
            _logger.warning(
                "other workers of queue '%s' declare the schedules %s differently, so this worker's version "
                "takes effect only when they have stopped",
                self._worker.queue,
                waiting,
            )
        self._waiting = waiting

    def _warn(self, what: str, error: Exception) -> None:
        if (now_s := self._client.clock.monotonic()) >= self._warned_s.get(what, -inf) + WARNING_INTERVAL_S:
            self._warned_s[what] = now_s
            _logger.warning(
                "this worker cannot enqueue %s of queue '%s', and will retry: %s",
                what,
                self._worker.queue,
                error,
                exc_info=None if isinstance(error, StreamkeepError) else error,
            )
