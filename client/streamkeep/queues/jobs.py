"""The jobs that a queue consumer returns, and the exceptions with which a handler decides on one."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Coroutine, Iterable, Iterator, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Generic, Literal, NamedTuple, Protocol, Self, TypeVar

from streamkeep.consumer.records import ConsumedBatch, Headers, Record
from streamkeep.groups.membership import GroupMember
from streamkeep.producer.transactions.offsets import TransactionJobs
from streamkeep.queues.copies import JobCopy, RawJob, without_nulls
from streamkeep.queues.options import whole_ms
from streamkeep.queues.settlements import Settlements
from streamkeep.queues.states import JobState, Status
from streamkeep.schedules.ticks import Tick, tick_of
from streamkeep.serializers import K, V
from streamkeep_common.queues import DEAD_LETTERS
from streamkeep_proto.v1.queues_pb2 import OffsetRanges


class Retry(Exception):  # noqa: N818 - an instruction, not an error
    """Raise this in a handler to have the job delivered again after `after_ms`, or by default after the
    consumer's backoff. It counts as a failure, but is not logged."""

    def __init__(self, reason: str = "", *, after_ms: float | None = None) -> None:
        super().__init__(reason)
        self.after_ms = None if after_ms is None else whole_ms("after_ms", after_ms)


class Postpone(Exception):  # noqa: N818 - an instruction, not an error
    """Raise this in a handler to have the job delivered again after `after_ms` without counting a failure.
    Nothing limits how often a job is postponed.
    """

    def __init__(self, reason: str = "", *, after_ms: float) -> None:
        super().__init__(reason)
        self.after_ms = whole_ms("after_ms", after_ms)

    def __reduce__(self) -> tuple[Any, ...]:
        """Let it travel from a process pool, although `after_ms` is not among its `args`."""
        return partial(type(self), after_ms=self.after_ms), self.args


class PauseQueue(Postpone):
    """Raise this in a handler to postpone its job, and have the queue hand out no job to any worker for
    `after_ms`, as after a 429 or while a service is down. Other jobs go first afterwards. The queue pauses
    for an hour at most, and operators see the `reason`.
    """


class Reject(Exception):  # noqa: N818 - an instruction, not an error
    """Raise this in a handler to move the job to the dead-letter topic without retrying it. The exception's
    message is stored with the dead letter.
    """

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)


Verdict = Literal["acknowledged", "skipped", "released"] | Retry | Postpone | Reject
"""The outcome that the application requests for a job. "skipped" acknowledges a job that needed no work, and
so uses up none of the queue's rate.
"""


def statuses_after(verdict: Verdict) -> tuple[Status, ...]:
    """Return the statuses that a job can have after the application has given its `verdict`."""
    if isinstance(verdict, Retry):
        return "retried", "dying", "dead"
    if isinstance(verdict, Postpone):
        return ("postponed",)
    if verdict == "skipped":
        return ("acknowledged",)
    return ("dying", "dead") if isinstance(verdict, Reject) else (verdict,)


class Owner(Protocol):
    """The queue member that holds a job's lease and reports the job's outcome."""

    async def settle(self, jobs: Sequence[AnyJob], verdict: Verdict) -> None:
        """Report the jobs' outcome (`verdict`) to the broker, and wait until it is stored."""
        ...

    async def mark(self, jobs: Sequence[AnyJob], finished: Sequence[AnyJob]) -> None: ...

    def return_in_place(self, jobs: Sequence[AnyJob]) -> None: ...

    @property
    def is_confirmed(self) -> bool: ...

    def identity(self) -> GroupMember: ...

    def stage(self, jobs: Sequence[AnyJob]) -> OffsetRanges: ...

    def unstage(self, jobs: Sequence[AnyJob], failure: BaseException | None) -> None: ...


class Lease(NamedTuple):
    """The data shared by all jobs that the broker leased to this worker in one message."""

    # `partition` is the queue's own number for the jobs' partition, which can also be DEAD_LETTERS.

    owner: Owner
    settlements: Settlements
    """Collects job outcomes to report to the broker, under the member id that received this lease."""
    partition: int
    failures: int
    losses: int
    raw: ConsumedBatch[bytes, bytes]
    """The records as they are stored. A header's value can be None."""
    received_s: float
    decoded_bytes: int


class BaseJob(Record[K, V]):
    """The base class of the asyncio and the blocking `Job`."""

    __slots__ = ("_state",)

    def __init__(self, lease: Lease, offset: int, timestamp_ms: int, key: K | None, value: V | None) -> None:
        self._batch = lease.raw  # type: ignore[assignment]  # Only its headers and partition are read.
        self.offset = offset
        self.timestamp_ms = timestamp_ms
        self.key = key
        self.value = value
        self._state: JobState[Lease, Verdict] = JobState(lease)

    @property
    def id(self) -> str:
        """The job's identity, by which a handler can recognize a repetition. It is the same for every
        delivery, also after a redrive or a failover, and differs for every other record of any topic. Treat
        it as opaque text of at most 300 characters.
        """
        return raw_job(self).id

    @property
    def headers(self) -> Headers:
        """The (name, value) pairs in the order in which they were sent. A name may occur more than once."""
        return without_nulls(self._batch.headers_at(self.offset))

    @property
    def tick(self) -> Tick | None:
        """The tick for which a `Schedule` has enqueued this job, or None for any other job."""
        return tick_of(self.headers)

    @property
    def delivery_count(self) -> int:
        """The number of this delivery attempt, starting at 1. It rises with each failure, and each time a
        worker dies while it holds the job.
        """
        return self._state.lease.failures + self._state.lease.losses + 1

    @property
    def is_lost(self) -> bool:
        """Whether the handler should stop, because another worker may have the job by now. An async handler
        need not check this, because it is cancelled automatically.
        """
        return self._state.is_interrupted or self._state.status == "lost"

    @property
    def is_confirmed(self) -> bool:
        """Whether the job has no outcome, and the broker has lately confirmed this worker's session. Check it
        before you begin a job that has waited since `take`, because a paused worker hears late of a loss.
        """
        return self._state.lease.owner.is_confirmed and self._state.status == "leased"

    def __reduce__(self) -> tuple[Any, ...]:
        """Give another process, such as a pool's, a copy of the job's fields."""
        return JobCopy, (raw_job(self), self.key, self.value)

    def __copy__(self) -> Self:
        copy = type(self)(self._state.lease, self.offset, self.timestamp_ms, self.key, self.value)
        copy._state = self._state
        return copy

    def __repr__(self) -> str:
        where = f"{self._batch.topic_partition} offset={self.offset}"
        return f"Job({where} delivery_count={self.delivery_count} key={self.key!r} value={self.value!r})"


AnyJob = BaseJob[Any, Any]
J = TypeVar("J", bound=AnyJob)

state_of: Callable[[AnyJob], JobState[Lease, Verdict]] = attrgetter("_state")
"""Returns a job's state, which is not for applications."""


def raw_job(job: AnyJob) -> RawJob:
    """Return the job's record as it is stored, whatever the handler has done to the job's attributes."""
    lease = state_of(job).lease
    raw = lease.raw
    index = bisect_left(raw.offsets, job.offset)
    return RawJob(
        raw.topic,
        raw.partition,
        job.offset,
        raw.timestamps_ms[index],
        None if raw.keys is None else raw.keys[index],
        raw.values[index],
        raw.headers.get(index, ()),
        job.delivery_count,
        lease.partition == DEAD_LETTERS,
    )


class Job(BaseJob[K, V]):
    """A `Record` of a work queue. This worker holds it until it is settled by `ack`, `retry`, `postpone`,
    `reject` or `release`.

    The methods that settle it return once the outcome is as durable as an acknowledged record. They
    raise LeaseLostError if the worker no longer holds the job or the outcome is unknown, and RuntimeError if
    the job already has another outcome. A handler passed to `QueueConsumer.run` need not call these methods,
    because `run` settles the job when the handler returns or raises.
    """

    __slots__ = ()

    def ack(self) -> Coroutine[Any, Any, None]:
        """Mark the job as done. It is never delivered again."""
        return self._settle("acknowledged")

    def retry(self, *, after_ms: float | None = None) -> Coroutine[Any, Any, None]:
        """Count a failure, and deliver the job again after `after_ms` or the consumer's backoff. At
        `max_failures` the job becomes a dead letter instead."""
        return self._settle(Retry(after_ms=after_ms))

    def postpone(self, *, after_ms: float) -> Coroutine[Any, Any, None]:
        """Deliver the job again after `after_ms`, without counting a failure or a delivery."""
        return self._settle(Postpone(after_ms=after_ms))

    def pause_queue(self, reason: str = "", *, after_ms: float) -> Coroutine[Any, Any, None]:
        """Postpone the job, and pause its queue for as long; see `PauseQueue`."""
        return self._settle(PauseQueue(reason, after_ms=after_ms))

    def reject(self, reason: str = "") -> Coroutine[Any, Any, None]:
        """Move the job to the dead-letter topic. If that write fails, this raises the error, and the consumer
        keeps the job and keeps trying.
        """
        return self._settle(Reject(reason))

    def release(self) -> Coroutine[Any, Any, None]:
        """Hand the job back for any worker to take immediately, without increasing its `delivery_count`."""
        return self._settle("released")

    def _settle(self, verdict: Verdict) -> Coroutine[Any, Any, None]:
        """Record the job's outcome (`verdict`), and return a coroutine that reports it to the broker."""
        # Record it now: if a handler forgets to await `retry` or `reject`, the job must not be acknowledged
        # automatically when the handler returns.
        self._state.request(verdict)
        return self._state.lease.owner.settle([self], verdict)


class BaseJobs(TransactionJobs, Generic[J]):
    """The base class of the asyncio and the blocking `Jobs`."""

    def __init__(self, owner: Owner, jobs: list[J], *, has_more: bool = False) -> None:
        self.has_more = has_more
        """Whether further jobs were ready when `take` returned. It is reliable only for one partition."""
        self._owner = owner
        self._jobs = jobs
        self._is_spent = False
        """Whether all these jobs already have an outcome, from a method such as `ack` or from a transaction.
        If so, passing them to a transaction raises ValueError, because a job can have only one outcome.
        """
        self._unconfirmed: set[J] = set()
        """The jobs for which a method such as `ack` or `retry` has reported an outcome, but has not seen the
        broker confirm it.
        """

    @classmethod
    def of(cls, jobs: Iterable[J]) -> Self:
        """Gather jobs from any of one consumer's calls of `take`, to settle them in one round trip. Raises
        ValueError if there are none, or if they come from several consumers.
        """
        gathered = list(dict.fromkeys(jobs))
        owners = {state_of(job).lease.owner for job in gathered}
        if len(owners) != 1:
            raise ValueError(f"the jobs must come from one queue consumer, not from {len(owners)}")
        return cls(owners.pop(), gathered)

    def __len__(self) -> int:
        return len(self._jobs)

    def __iter__(self) -> Iterator[J]:
        return iter(self._jobs)

    def __getitem__(self, index: int) -> J:
        return self._jobs[index]

    def __repr__(self) -> str:
        return f"Jobs({len(self)} jobs)"

    @property
    def keys(self) -> list[Any]:
        """The key of each job."""
        return [job.key for job in self._jobs]

    @property
    def values(self) -> list[Any]:
        """The value of each job."""
        return [job.value for job in self._jobs]

    @property
    def offsets(self) -> list[int]:
        """The offset of each job. The jobs may come from different partitions."""
        return [job.offset for job in self._jobs]

    @property
    def timestamps_ms(self) -> list[int]:
        """The timestamp of each job."""
        return [job.timestamp_ms for job in self._jobs]

    async def _settle_rest(self, verdict: Verdict) -> None:
        """Give the outcome `verdict` to every job that has none yet, and wait until the broker has
        stored it."""
        # Also wait for jobs that got this verdict in an earlier call that failed before it was confirmed.
        self._is_spent = True
        same = statuses_after(verdict)
        rest = [
            job
            for job in self._jobs
            if (status := state_of(job).status) in ("leased", "lost")
            or (status in same and job in self._unconfirmed)
        ]
        self._unconfirmed.update(rest)
        await self._owner.settle(rest, verdict)
        self._unconfirmed.difference_update(rest)

    async def _release(self, *, keep_places: bool) -> None:
        if keep_places:
            self._unconfirmed.update(job for job in self._jobs if state_of(job).status == "leased")
            self._owner.return_in_place(self._jobs)
        await self._settle_rest("released")

    # --- TransactionJobs ---

    def _join_transaction(self) -> GroupMember:
        if self._is_spent:
            raise ValueError(
                "these jobs are already settled (acknowledged, retried, rejected or released), or were "
                "part of an earlier transaction"
            )
        return self._owner.identity()

    def _stage(self) -> OffsetRanges:
        if self._is_spent:
            raise ValueError(
                "cannot commit: these jobs already have an outcome; do not call ack, retry, reject or "
                "release on them, because the commit acknowledges them"
            )
        return self._owner.stage(self._jobs)

    def _transaction_ended(self, failure: BaseException | None) -> None:
        self._is_spent = True
        self._owner.unstage(self._jobs, failure)


class Jobs(BaseJobs[Job[K, V]]):
    """The jobs that one `take` returned. It is a sequence of `Job`, and properties such as `values` list one
    field of every job.

    `ack`, `retry`, `postpone`, `reject` and `release` apply to every job that has no outcome yet.
    `Producer.transaction(jobs)` acknowledges them when it commits, and retries them if it aborts.

    `Jobs.of(jobs)` gathers jobs from any of one consumer's calls of `take`, to settle them in one round trip.
    """

    async def ack(self) -> None:
        """Acknowledge every job that has no outcome yet; see `Job.ack`."""
        await self._settle_rest("acknowledged")

    async def retry(self, *, after_ms: float | None = None) -> None:
        """Retry every job that has no outcome yet; see `Job.retry`."""
        await self._settle_rest(Retry(after_ms=after_ms))

    async def postpone(self, *, after_ms: float) -> None:
        """Postpone every job that has no outcome yet; see `Job.postpone`."""
        await self._settle_rest(Postpone(after_ms=after_ms))

    async def pause_queue(self, reason: str = "", *, after_ms: float) -> None:
        """Postpone every job that has no outcome yet, and pause the queue for as long; see `PauseQueue`."""
        await self._settle_rest(PauseQueue(reason, after_ms=after_ms))

    async def reject(self, reason: str = "") -> None:
        """Move every job that has no outcome yet to the dead-letter topic; see `Job.reject`."""
        await self._settle_rest(Reject(reason))

    async def release(self, *, keep_places: bool = False) -> None:
        """Hand every job that has no outcome yet back to the queue; see `Job.release`. With `keep_places`,
        they are delivered before all later jobs, so use it only for jobs that you have not begun.
        """
        await self._release(keep_places=keep_places)

    async def mark(self, *, acknowledge: Sequence[Job[K, V]] = ()) -> None:
        """Store that the jobs may have begun, for work that must never begin twice. If this worker dies,
        a marked job becomes a dead letter instead of running again. Any outcome removes the mark.
        `acknowledge` has earlier jobs of the same consumer, which the same write acknowledges.

        The call waits out an outage. It also returns if the jobs are lost, so check `is_confirmed` next.
        """
        await self._owner.mark(self._jobs, acknowledge)
