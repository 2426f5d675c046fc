"""Keeps a `State` in step with the topic `__schemas`, and writes changes to it.

Any number of processes may write. Each fences the previous writer, catches up, decides, and commits one
transaction, which fails if another process has fenced it in the meantime. The changes that are waiting in a
process share that transaction.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, TypeVar

from google.protobuf.message import DecodeError

from streamkeep._cluster.client import Client
from streamkeep._topics.compacted import Loader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.offsets import confirmed_ends
from streamkeep.producer.producer import Producer, close_quietly
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    OffsetOutOfRangeError,
    ProducerFencedError,
    ReadOnlyTopicError,
    StaleMirrorVersionError,
    StreamkeepError,
    TransactionAbortedError,
    TransactionOutcomeUnknownError,
)
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.topics import SCHEMAS_TOPIC
from streamkeep_proto.v1.schema_registry_pb2 import NextSchemaId
from streamkeep_services.registry import commands, ids, topic
from streamkeep_services.registry.errors import Code, RequestError, StartError
from streamkeep_services.registry.state import NEXT_ID_KEY, Changes, State
from streamkeep_services.registry.topic import PARTITION, Standing

_logger = get_logger("streamkeep.registry.store")

READ_TIMEOUT_S = 4.0
WRITE_TIMEOUT_S = 20.0
FOLLOW_INTERVAL_S = 2.0
_TRANSACTION_TIMEOUT_MS = 10_000
_MAX_BATCH = 256
_RELOAD_AFTER_MS = 3_600_000
"""A reader that has been away for longer starts again, since compaction may have dropped tombstones."""
_BACKOFF = RetryPolicy(first_wait_ms=10, max_wait_ms=500)
_MARKER_BACKOFF = RetryPolicy(first_wait_ms=1, max_wait_ms=200)
_UNCOMMITTED = (ProducerFencedError, TransactionAbortedError, ReadOnlyTopicError, StaleMirrorVersionError)

T = TypeVar("T")
Decide = Callable[[State, NextSchemaId], tuple[T, Changes]]
"""Takes the state and the place of the next id, and returns a result and the records to write."""


@dataclass(eq=False)
class _Write:
    """A change that waits for its turn. `outcome` is its result or its refusal, once that is final."""

    decide: Decide[Any]
    is_repeatable: bool
    may_be_committed: bool = False
    outcome: tuple[Any, Exception | None] | None = None

    @property
    def can_be_tried(self) -> bool:
        return self.outcome is None and (self.is_repeatable or not self.may_be_committed)


class _Replica:
    """A state, and the reader that fills it from the beginning of the topic."""

    def __init__(self, client: Client, standing: Standing) -> None:
        self.state = State()
        self.standing = standing
        self.loader = Loader(client, self._apply)
        self.end_offset = 0
        self.read_ms = client.clock.now_ms()

    def _apply(self, batch: ConsumedBatch) -> None:
        for key, value in zip(batch.keys or (), batch.values, strict=False):
            try:
                self.state.apply((key or b"").decode(), value)
            except (ValueError, DecodeError) as error:
                _logger.warning("ignoring the key %.200r of %s: %s", key, SCHEMAS_TOPIC, error)


class Store:
    """One process's view of the registry. `state` is the last complete one, which may be out of date.

    `read` and `write` raise RequestError with `Code.UNAVAILABLE` if the cluster does not answer in time.
    """

    def __init__(self, client: Client) -> None:
        self.state = State()
        self.standing: Standing
        self._client = client
        self._replica: _Replica | None = None
        self._producer: Producer[bytes, bytes] | None = None
        self._reading = asyncio.Lock()
        self._writing = asyncio.Lock()
        self._waiting: list[_Write] = []
        self._reads_begun = self._last_read = 0

    async def open(self) -> None:
        """Create the topic if it is missing, and load it."""
        await topic.ensure_topic(self._client)
        self.standing = await topic.standing_of(self._client)
        await self._catch_up()

    async def close(self) -> None:
        await self._drop_producer()
        await self._drop_replica()

    async def follow(self) -> None:
        """Learn other processes' schemas, to serve them in an outage. Ends only by raising StartError."""
        is_failing = False
        while True:
            await self._client.clock.sleep(FOLLOW_INTERVAL_S)
            try:
                await self.read()
            except RequestError as error:
                if isinstance(error.__cause__, StartError):
                    raise error.__cause__ from None
                if not is_failing:
                    _logger.warning("serving only known schema ids: %s", error)
                is_failing = True
            else:
                is_failing = False

    async def read(self) -> State:
        """Return a state that has every change which any process acknowledged before the call."""
        async with _in_time(READ_TIMEOUT_S):
            await self._catch_up()
        if self._is_just_promoted():
            await self.write(lambda _state, _cursor: (None, {}))
        return self.state

    async def write(self, decide: Decide[T], *, is_repeatable: bool = True) -> T:
        """Commit what `decide` makes of the current state. It may be called several times.

        After an attempt with an unknown outcome, a decision that is not repeatable could wrongly report that
        its own change was someone else's, or make it twice, so the call fails instead.
        """
        self._waiting.append(write := _Write(decide, is_repeatable))
        try:
            async with _in_time(WRITE_TIMEOUT_S, " The change may or may not have been made."), self._writing:
                await self._settle(write)
        finally:
            self._waiting.remove(write)
        assert write.outcome is not None
        result: T = write.outcome[0]
        if (refusal := write.outcome[1]) is not None:
            raise refusal
        return result

    async def _settle(self, write: _Write) -> None:
        """Make attempts for all waiting changes until this one, which is the oldest, has an outcome."""
        backoff = Backoff(_BACKOFF, self._client.rng)
        while write.can_be_tried:
            batch = [each for each in self._waiting if each.can_be_tried][:_MAX_BATCH]
            try:
                await self._attempt(batch)
                return
            except TransactionOutcomeUnknownError:
                if not write.can_be_tried:
                    raise
            except StreamkeepError as error:
                for each in batch:
                    each.may_be_committed = False
                if not error.retriable and not isinstance(error, _UNCOMMITTED):
                    raise
            await self._client.clock.sleep(backoff.next_wait_s())
        if write.outcome is None:
            raise TransactionOutcomeUnknownError("the transaction with this change was interrupted")

    async def _attempt(self, batch: list[_Write]) -> None:
        await self._catch_up()
        while True:
            standing = self.standing
            if self._is_just_promoted():
                if self._producer is not None:
                    await self._commit(await self._restoration(), standing)
                    continue
            else:
                era = await self._era()
                batch = [each for each in batch if each in self._waiting]
                outcomes, changes = self._decide(batch, era)
                if not changes or self._producer is not None:
                    if changes:
                        for each in batch:
                            each.may_be_committed = True
                        await self._commit(changes, standing)
                    for each, outcome in zip(batch, outcomes, strict=True):
                        each.outcome = outcome
                    return
            await self._fence()

    def _decide(
        self, batch: list[_Write], era: ids.Era
    ) -> tuple[list[tuple[Any, Exception | None]], Changes]:
        """Decide each change on a state that has the earlier ones. Return the outcomes and all records."""
        state, outcomes, records = self.state, list[tuple[Any, Exception | None]](), Changes()
        for write in batch:
            try:
                result, changes = write.decide(state, ids.cursor(state, era, self._client.rng))
                if changes:
                    self._check_writable()
            except RequestError as refusal:
                outcomes.append((None, refusal))
                continue
            outcomes.append((result, None))
            records |= changes
            if changes and write is not batch[-1]:
                state = state.copy() if state is self.state else state
                state.apply_all(changes)
        return outcomes, records

    def _is_just_promoted(self) -> bool:
        return self.standing.is_writable and self.standing.era.generation > self.state.next_id.generation

    async def _restoration(self) -> Changes:
        (lost, versions), era = await topic.lost_schemas(self._client), await self._era()
        changes = commands.restore(self.state.copy(), lost, versions) if lost else {}
        return changes | {NEXT_ID_KEY: ids.cursor(self.state, era, self._client.rng)}

    async def _era(self) -> ids.Era:
        era = self.standing.era
        if not self.state.next_id.cluster_id:
            era = era._replace(may_replace_another=await topic.has_mirrored_topics(self._client))
        return era

    def _check_writable(self) -> None:
        if not self.standing.is_writable:
            raise RequestError(
                Code.NOT_PERMITTED,
                f"The registry is in read-only mode, because the mirror link {self.standing.mirror.link} has "
                f"made {SCHEMAS_TOPIC} read-only in this cluster. Use the registry of the other cluster.",
            )

    async def _fence(self) -> None:
        """Become the only writer, and read everything that earlier writers have committed."""
        self._producer = self._new_producer()
        async with self._dropping_producer_on_failure():
            await self._producer.start()
            await self._read_to(await self._end_offset())

    def _new_producer(self) -> Producer[bytes, bytes]:
        return Producer(
            self._client,
            transactional_id=SCHEMAS_TOPIC,
            transaction_timeout_ms=_TRANSACTION_TIMEOUT_MS,
            delivery_timeout_ms=_TRANSACTION_TIMEOUT_MS,
            linger_ms=0,
        )

    async def _commit(self, changes: Changes, decided_under: Standing) -> None:
        assert self._producer is not None
        keys = [key.encode() for key in changes]
        values = [None if each is None else each.SerializeToString() for each in changes.values()]
        async with self._dropping_producer_on_failure():
            # A failure leaves the abort to the next writer, since waiting for it could outlast the request.
            transaction = await self._producer.begin_transaction()
            await (await self._producer.send_many(SCHEMAS_TOPIC, values, keys=keys, partition=0))
            end_offset = await self._end_offset()
            # A link fences no registry, so the topic may have been a mirror since the decision.
            if await topic.standing_of(self._client) != decided_under:
                raise StaleMirrorVersionError(f"the mirror state of {SCHEMAS_TOPIC} has changed")
            await transaction.commit()
            try:
                # Reads stop at the last stable offset, so acknowledge only what they can see.
                await self._read_to(end_offset)
            except StreamkeepError as error:
                raise TransactionOutcomeUnknownError(f"cannot read the change back: {error}") from error

    async def _end_offset(self) -> int:
        return (await confirmed_ends(self._client, [PARTITION]))[PARTITION]

    async def _read_to(self, end_offset: int) -> None:
        """Wait for the transactions below an offset to end, and read them. Other reads go on meanwhile."""
        backoff = Backoff(_MARKER_BACKOFF, self._client.rng)
        await self._catch_up()
        while self._replica is None or self._replica.end_offset < end_offset:
            await self._client.clock.sleep(backoff.next_wait_s())
            await self._catch_up()

    @asynccontextmanager
    async def _dropping_producer_on_failure(self) -> AsyncIterator[None]:
        try:
            yield
        except BaseException:
            await self._drop_producer()
            raise

    async def _catch_up(self) -> None:
        """Read the topic to its last stable offset. Concurrent callers share one read."""
        begun = self._reads_begun
        async with self._reading:
            if self._last_read > begun:
                return
            self._reads_begun += 1
            standing = await topic.standing_of(self._client)
            if standing.topic_id != self.standing.topic_id:
                raise StartError(f"the topic {SCHEMAS_TOPIC} was deleted and created again")
            replica = await self._replica_for(standing)
            try:
                end_offset = (await replica.loader.catch_up(wait=False))[PARTITION]
                if end_offset < replica.end_offset:
                    raise OffsetOutOfRangeError(f"{SCHEMAS_TOPIC} has lost records")
            except StreamkeepError as error:
                if not error.retriable:
                    await self._drop_replica()
                raise
            replica.end_offset, replica.read_ms = end_offset, self._client.clock.now_ms()
            self.state, self.standing, self._last_read = replica.state, standing, self._reads_begun

    async def _replica_for(self, standing: Standing) -> _Replica:
        if (old := self._replica) is not None:
            is_recent = self._client.clock.now_ms() - old.read_ms < _RELOAD_AFTER_MS
            if not (is_recent and standing.continues(old.standing)):
                await self._drop_replica()
        if self._replica is None:
            self._replica = _Replica(self._client, standing)
        if not self._replica.loader.partition_count:
            await self._replica.loader.assign({PARTITION: None})
        return self._replica

    async def _drop_replica(self) -> None:
        replica, self._replica = self._replica, None
        if replica is not None:
            await replica.loader.close()

    async def _drop_producer(self) -> None:
        producer, self._producer = self._producer, None
        if producer is not None:
            await close_quietly(producer, timeout_ms=0)  # Each write reports its own failure.


@asynccontextmanager
async def _in_time(timeout_s: float, consequence: str = "") -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except (TimeoutError, StreamkeepError) as error:
        reason = error.message if isinstance(error, StreamkeepError) else f"no answer in {timeout_s:g} s"
        raise RequestError(
            Code.UNAVAILABLE, f"The registry cannot use its cluster: {reason}.{consequence} Try again."
        ) from error
