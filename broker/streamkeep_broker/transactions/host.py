"""The transaction host: serves the `__transaction_state` partitions that this broker leads.

A state transition is appended to the log and applied in the same event loop iteration. Its response and
transaction markers are sent only after the record is replicated. If a request changes nothing, the broker
confirms that it is still the leader before it responds, so that it never answers from stale state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, NamedTuple

from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep_broker.hosting.host import Host
from streamkeep_broker.hosting.store import Record, ShardLog, Store
from streamkeep_broker.log.retention_clock import RetentionClock
from streamkeep_broker.transactions import machine
from streamkeep_broker.transactions.commit_hold import CommitHold
from streamkeep_broker.transactions.participants import Participant, unpack
from streamkeep_common.authorization.producer_ids import unbound_producer_id
from streamkeep_common.errors import (
    InvalidRequestError,
    NotLeaderError,
    RestorePointUnavailableError,
    StreamkeepError,
    TransactionHostUnavailableError,
    UnsupportedFeatureError,
)
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import run_watched
from streamkeep_common.topics import (
    TRANSACTIONS_PARTITIONS,
    TRANSACTIONS_TOPIC,
    partition_of_transactional_id,
)
from streamkeep_proto.v1.transactions_pb2 import (
    ABORTED_BY_TIMEOUT,
    TRANSACTION_ONGOING,
    TRANSACTION_PREPARE_COMMIT,
    AbortTransactionRequest,
    TransactionRecord,
)

MARKER_WAIT_S = 2.0
"""How long a request waits for transaction markers, which an offline partition can delay indefinitely."""
EXPIRY_S = 60.0
"""The interval between scans for expired transactional ids."""
RECORDS_AT_ONCE = 1_000
CROWDED_SHARE = 0.8
CROWDED_EXPIRATION_MS = 3_600_000
"""How long an unused id is kept while its partition has over CROWDED_SHARE of its limit. It must outlast a
producer's retries of a commit, whose outcome is forgotten with the id."""

_logger = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionEnvironment:
    """The broker's settings and facilities that transactions depend on."""

    clock: Clock
    retention_clock: RetentionClock
    expiration_ms: int
    """How long an unused transactional id is kept."""
    max_ids: int = 100_000
    """The most transactional ids in all partitions together."""
    next_producer_id: Callable[[str], Awaitable[int]]
    """Returns an unused producer id for a transactional id."""
    send_markers: Callable[[TransactionRecord, dict[Participant, None]], Awaitable[None]]
    """Sends the markers of a committed or aborted transaction to the partitions and groups in a dict.

    It removes each entry from the dict once that marker is stored.
    """
    on_failure: Callable[[Exception], None]


class _Completion(NamedTuple):
    """A task that is sending a transaction's markers, and the partitions and groups still without one."""

    task: asyncio.Task[None]
    missing: dict[Participant, None]


class TransactionShard:
    """Manages the transactional ids that are stored in one `__transaction_state` partition."""

    def __init__(self, log: ShardLog, environment: TransactionEnvironment, hold: CommitHold[Any]) -> None:
        self._hold = hold
        self.store = Store(log)
        self.records: dict[str, TransactionRecord] = {}
        self._environment = environment
        self._max_ids = environment.max_ids // TRANSACTIONS_PARTITIONS
        self._clock = environment.clock
        self._retention_clock = environment.retention_clock
        self._deadlines_s: dict[str, float] = {}
        """When each open transaction times out, on the monotonic clock."""
        self._completions: dict[str, _Completion] = {}
        self._unsaved: dict[str, None] = {}
        """The transactional ids whose COMPLETE state has not been written to the log yet.

        That write can wait: if it is lost, the next host only sends the markers again, which is
        harmless. If the producer begins another transaction first, the write is skipped.
        """

    # --- requests ---

    async def apply(
        self,
        transactional_id: str,
        transition: machine.Transition,
        *,
        epoch_limit: int | None = None,
        least_producer_id: int = 0,
    ) -> tuple[TransactionRecord, bool]:
        """Apply a state transition to a transactional id.

        Waits until the result is replicated, and returns the id's record and whether the transition changed
        it. A transition that would commit a transaction first waits while commits are paused by
        `TransactionHost.hold_commits`.

        A producer gets a new producer id when its epoch reaches a maximum. `epoch_limit` overrides that
        maximum. It also gets a new one if its id was allocated below `least_producer_id`.
        """
        while True:
            if self._is_overdue(transactional_id):
                await self._time_out(transactional_id)
            context = await self._context(transactional_id, epoch_limit, least_producer_id)
            if not (self._hold.is_active and self._would_commit(transactional_id, transition, context)):
                break
            await self._hold.wait()
        async with self.store.confirmed():
            before = self.records.get(transactional_id)
            record = transition(before, context)
            if before is None:
                self._check_room(transactional_id)
            if record is not before:
                self._write(transactional_id, record)
        return record, record is not before

    async def wait_for_markers(self, transactional_id: str) -> None:
        """Wait up to MARKER_WAIT_S for the transaction's markers to be written.

        Raises NotLeaderError if leadership moves.
        """
        completion = self._completions.get(transactional_id)
        if completion is not None:
            await asyncio.wait([completion.task], timeout=MARKER_WAIT_S)
            if completion.task.cancelled():
                raise NotLeaderError(
                    f"this broker no longer hosts transactional id '{transactional_id}'; "
                    "retry at its new host"
                )

    def missing_markers(self, transactional_id: str) -> list[Participant]:
        completion = self._completions.get(transactional_id)
        return [] if completion is None else list(completion.missing)

    def commits_in_progress(self) -> list[asyncio.Task[None]]:
        """Return the tasks that are sending the markers of committed transactions."""
        return [
            completion.task
            for transactional_id, completion in self._completions.items()
            if self.records[transactional_id].state == TRANSACTION_PREPARE_COMMIT
        ]

    def find_open(self, producer_id: int) -> str | None:
        """Return the transactional id under which this producer has an open transaction, if any."""
        found = (each for each in self._deadlines_s if self.records[each].ticket.producer_id == producer_id)
        return next(found, None)

    # --- Shard ---

    def replay(self, records: Iterable[Record]) -> None:
        for key, value in records:
            if value is None:
                self.records.pop(key.decode(), None)
            else:
                self.records[key.decode()] = TransactionRecord.FromString(value)

    def start(self) -> None:
        if any(len(UnknownFieldSet(record)) for record in self.records.values()):
            raise UnsupportedFeatureError(f"{TRANSACTIONS_TOPIC} holds records of a newer broker version")
        for transactional_id, record in self.records.items():
            self._follow_up(transactional_id, record)

    async def tick(self) -> None:
        for transactional_id in [each for each in self._deadlines_s if self._is_overdue(each)]:
            await self._time_out(transactional_id)
        for transactional_id in list(islice(self._unsaved, RECORDS_AT_ONCE)):
            self._write(transactional_id, self.records[transactional_id])

    async def expire(self) -> None:
        expiration_ms = self._environment.expiration_ms
        if len(self.records) > CROWDED_SHARE * self._max_ids:
            expiration_ms = min(expiration_ms, CROWDED_EXPIRATION_MS)
        now_ms = self._retention_clock.expiry_time_ms(expiration_ms)
        is_expired = partial(machine.is_expired, now_ms=now_ms, expiration_ms=expiration_ms)
        expired = [each for each, record in self.records.items() if is_expired(record)][:RECORDS_AT_ONCE]
        if expired:
            self.store.append([(each.encode(), None) for each in expired])
        for each in expired:
            del self.records[each]
            self._unsaved.pop(each, None)

    def stop(self, _error: StreamkeepError) -> None:
        for completion in self._completions.values():
            completion.task.cancel()

    # --- internals ---

    def _check_room(self, transactional_id: str) -> None:
        if len(self.records) >= self._max_ids:
            raise InvalidRequestError(
                f"transactional id '{transactional_id}' is new, and its partition of {TRANSACTIONS_TOPIC} "
                f"already has its share of max_transactional_ids={self._environment.max_ids}",
                advice="Reuse transactional ids, raise the setting, or wait until some are idle for an hour.",
            )

    async def _context(
        self, transactional_id: str, epoch_limit: int | None = None, least_producer_id: int = 0
    ) -> machine.Context:
        record = self.records.get(transactional_id)
        renews = record is not None and unbound_producer_id(record.ticket.producer_id) < least_producer_id
        is_needed = renews or machine.needs_producer_id(record, epoch_limit or machine.epoch_limit_of(record))
        producer_id = await self._environment.next_producer_id(transactional_id) if is_needed else 0
        return machine.Context(self._retention_clock.stamp_ms(), producer_id, renews)

    def _would_commit(
        self, transactional_id: str, transition: machine.Transition, context: machine.Context
    ) -> bool:
        before = self.records.get(transactional_id)
        try:
            after = transition(before, context)
        except StreamkeepError:  # The caller applies the transition again, and reports the error.
            return False
        return after is not before and after.state == TRANSACTION_PREPARE_COMMIT

    def _is_overdue(self, transactional_id: str) -> bool:
        return self._deadlines_s.get(transactional_id, float("inf")) <= self._clock.monotonic()

    async def _time_out(self, transactional_id: str) -> None:
        context = await self._context(transactional_id)
        if self._is_overdue(transactional_id):
            request = AbortTransactionRequest(transactional_id=transactional_id, reason=ABORTED_BY_TIMEOUT)
            self._write(transactional_id, machine.abort(request, self.records[transactional_id], context))
            _logger.warning("aborting the transaction of '%s' because it timed out", transactional_id)

    def _write(self, transactional_id: str, record: TransactionRecord) -> None:
        """Append a transactional id's new state to the log and apply it. On an error, nothing changes."""
        self.store.append([(transactional_id.encode(), record.SerializeToString())])
        if record.state == TRANSACTION_PREPARE_COMMIT:
            self._hold.commit_decided()
        self.records[transactional_id] = record
        self._unsaved.pop(transactional_id, None)
        self._follow_up(transactional_id, record)

    def _follow_up(self, transactional_id: str, record: TransactionRecord) -> None:
        """Start the timeout of an ongoing transaction, or start sending the markers of one that is ending."""
        if record.state == TRANSACTION_ONGOING:
            left_ms = record.owner.timeout_ms - max(0, self._retention_clock.now_ms() - record.started_ms)
            self._deadlines_s.setdefault(transactional_id, self._clock.monotonic() + left_ms / 1000)
        elif machine.is_preparing(record):
            self._deadlines_s.pop(transactional_id, None)
            decision_stored = asyncio.Event()
            self.store.when_stored(decision_stored.set)
            task = run_watched(
                self._complete(transactional_id, decision_stored), self._environment.on_failure
            )
            missing = dict.fromkeys(unpack(record.participants))
            self._completions[transactional_id] = _Completion(task, missing)

    async def _complete(self, transactional_id: str, decision_stored: asyncio.Event) -> None:
        """Send a transaction's markers once its outcome is replicated, and then mark it complete.

        The transaction is in a PREPARE state throughout, so no request can change its record concurrently.
        """
        record = self.records[transactional_id]
        await decision_stored.wait()
        await self._environment.send_markers(record, self._completions[transactional_id].missing)
        self.records[transactional_id] = machine.complete(record)
        self._unsaved[transactional_id] = None
        del self._completions[transactional_id]


class TransactionHost(Host[TransactionShard]):
    """The transaction host: serves the `__transaction_state` partitions that this broker leads."""

    topic = TRANSACTIONS_TOPIC
    loading_error = TransactionHostUnavailableError

    def __init__(self, environment: TransactionEnvironment) -> None:
        super().__init__(environment.clock, expiry_interval_s=EXPIRY_S)
        self._environment = environment
        # Hold ids start at the current time, so that ids issued before a restart are not valid after it.
        first_id = max(0, environment.clock.now_ms()) * 1_000
        self._hold = CommitHold[dict[int, TransactionShard]](environment.clock, first_id)

    async def hold_commits(self, hold_s: float) -> tuple[int, list[int]]:
        """Pause new commits for up to `hold_s`, and wait until the markers of earlier commits are stored.

        Returns an id for `release_commits`, and the `__transaction_state` partitions whose commits are
        paused.
        """
        hold_id, shards = await self._hold.acquire(hold_s, self.all_shards)
        tasks = [task for shard in shards.values() for task in shard.commits_in_progress()]
        if tasks and (await asyncio.wait(tasks, timeout=MARKER_WAIT_S))[1]:
            self._hold.release(hold_id)
            raise TransactionHostUnavailableError(
                "cannot take a consistent snapshot of offsets while a committed transaction is still "
                "waiting for its markers; try again"
            )
        return hold_id, list(shards)

    async def release_commits(self, hold_id: int) -> None:
        """End the pause of transaction commits that `hold_commits` began.

        Raises StreamkeepError if commits may have resumed early, after a timeout or a leader change.
        """
        shards = self._hold.release(hold_id)
        if shards is None:
            raise RestorePointUnavailableError(
                "transaction commits resumed before the restore point was complete"
            )
        if not shards.items() <= self.all_shards().items():
            raise NotLeaderError(
                f"a leader of {TRANSACTIONS_TOPIC} changed while transaction commits were paused"
            )
        await self.confirm_all()

    def find(self, key: str) -> TransactionShard:
        return self._serving(partition_of_transactional_id(key), f"transactional id '{key}'")

    def _create_shard(self, log: ShardLog) -> TransactionShard:
        return TransactionShard(log, self._environment, self._hold)
