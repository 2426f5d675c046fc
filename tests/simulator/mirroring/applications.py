"""The programs that use the writable cluster, and record in a term of the ledger what they are told."""

import asyncio
from contextlib import contextmanager, suppress

from streamkeep import Admin, Consumer, Producer, errors
from tests.simulator.mirroring.ledger import (
    GROUP,
    INPUT,
    NEW_PRODUCERS,
    OUTPUT,
    SIDE,
    TABLE,
    Transaction,
    Write,
)
from tests.simulator.violation import InvariantError, require

TRANSACTION_TIMEOUT_MS = 3_000
RETRY_S = 0.3
PADDING = [("padding", bytes(1_000))]
"""A few records of this size fill a segment, which retention can then delete."""

OUTAGES = (
    errors.DeliveryTimeoutError,
    errors.ReadOnlyTopicError,
    errors.TransactionAbortedError,
    errors.TransactionOutcomeUnknownError,
    errors.UnknownTopicError,
)


class Applications:
    """A plain writer, a transactional writer and an exactly-once processor. Each takes a client."""

    def __init__(self, world, term):
        self._world, self._plan, self._term = world, world.plan, term
        self._note = world.simulation.note
        self._number = len(world.ledger.terms)
        self._rng = world.simulation.rng(f"applications {self._number}")

    async def write(self, client):
        """Write without transactions. Short-lived producers take ids that the other cluster has used."""
        rng = self._rng
        while not self._term.is_ending:
            with _Outage() as outage:
                async with Producer(client, linger_ms=0) as producer:
                    for _ in range(rng.choice((1, 2, 10, 40))):
                        await self._write_one(producer)
                        if self._term.is_ending:
                            return
                        await asyncio.sleep(rng.uniform(0, 2 * self._plan.pause_s))
            await outage.rest()

    async def _write_one(self, producer):
        rng = self._rng
        topic = rng.choice((INPUT, INPUT, TABLE, SIDE, SIDE) if self._plan.hazard else (INPUT, INPUT, TABLE))
        write = self._record(topic, rng.randrange(self._plan.partitions[topic]), None, "plain")
        headers = PADDING if topic == SIDE else None
        sent = await producer.send(
            topic, write.value, key=write.key, partition=write.partition[1], headers=headers
        )
        write.offset, write.acked_s = (await sent).offset, asyncio.get_running_loop().time()
        require(write.offset >= 0, NEW_PRODUCERS, f"{write} was taken for a duplicate of an old batch")

    async def transact(self, client):
        """Run transactions, some of which stay open across restore points."""
        while not self._term.is_ending:
            with _Outage() as outage:
                async with self._transactional(client, "transactor") as producer:
                    while not self._term.is_ending:
                        open_s = self._rng.choice((0, 0, 0, 0, 0.2, 1.2))
                        await self._run_transaction(producer, "transactor", Transaction(), None, open_s)
                        await asyncio.sleep(self._rng.uniform(0, 3 * self._plan.pause_s))
            await outage.rest()

    async def process(self, client):
        """Consume INPUT exactly once. In some seeds, delete what has been processed, as Streams does."""
        while True:
            with _Outage() as outage, self._cut_by_failback():
                async with (
                    self._transactional(client, GROUP) as producer,
                    Consumer(client, group=GROUP) as consumer,
                ):
                    await consumer.subscribe(INPUT)
                    while batches := await consumer.next_batches():
                        done = Transaction([each for batch in batches for each in batch.records()])
                        if await self._run_transaction(producer, GROUP, done, consumer, 0):
                            await self._delete_processed(client, done.inputs)
                        await asyncio.sleep(self._rng.uniform(0, 3 * self._plan.pause_s))
            await outage.rest()

    @contextmanager
    def _cut_by_failback(self):
        """A consumer that still runs in the old source is rightly told when a failback cuts its records."""
        try:
            yield
        except errors.OffsetOutOfRangeError:
            if self._term.survivors is None:
                raise

    async def _delete_processed(self, client, inputs):
        if self._plan.deletes_input:
            offsets = {(INPUT, each.partition): each.offset + 1 for each in inputs}
            self._term.deleted_below |= offsets
            await Admin(client).delete_records(offsets)

    def _transactional(self, client, name):
        return Producer(
            client, transactional_id=name, transaction_timeout_ms=TRANSACTION_TIMEOUT_MS, linger_ms=0
        )

    async def _run_transaction(self, producer, name, transaction, consumer, open_s):
        """Write to both partitions of OUTPUT and perhaps to TABLE, and return whether that was committed."""
        partitions = [(OUTPUT, 0), (OUTPUT, 1), (TABLE, 0)][: self._rng.choice((2, 3))]
        writes = [self._record(*each, transaction, name) for each in partitions]
        with suppress(errors.TransactionAbortedError, _AbortError):
            async with producer.transaction(consumer) as opened:
                for write in writes:
                    topic, number = write.partition
                    await opened.send(topic, write.value, key=write.key, partition=number)
                await asyncio.sleep(open_s)
                await self._race_a_point(producer)
                if self._rng.random() < 0.15:
                    await producer.flush()
                    raise _AbortError
            for write in writes:
                write.acked_s = asyncio.get_running_loop().time()
            self._note("commit")
            return True
        transaction.is_aborted = True
        return False

    async def _race_a_point(self, producer):
        """In some seeds, wait until the link's next request for a restore point is about to arrive."""
        if self._plan.races_points and self._rng.random() < 0.6:
            await producer.flush()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._world.watch.point_requested.wait(), 1.0)
            await asyncio.sleep(max(0, self._plan.distance_s - self._rng.uniform(-0.003, 0.01)))

    def _record(self, topic, partition, transaction, name):
        """Add a new write to the ledger. Each program has its own keys, so a key's writes are in order."""
        value, key = f"{name}-{self._number}.{len(self._term.writes)}".encode(), None
        if topic == TABLE:
            key = f"{name}-{self._rng.randrange(3)}".encode()
            value = None if self._rng.random() < 0.2 else value
        self._term.writes.append(Write((topic, partition), key, value, transaction))
        return self._term.writes[-1]


class _AbortError(Exception):
    """Makes a transaction abort."""


class _Outage:
    """Suppresses the errors that faults and read-only topics cause. Any other error ends the seed."""

    def __init__(self):
        self._has_failed = False

    def __enter__(self):
        return self

    def __exit__(self, _kind, error, _traceback):
        if isinstance(error, errors.ProducerFencedError | errors.OutOfOrderSequenceError):
            raise InvariantError(NEW_PRODUCERS, repr(error)) from error
        self._has_failed = isinstance(error, OUTAGES) or getattr(error, "retriable", False)
        return self._has_failed

    async def rest(self):
        await asyncio.sleep(RETRY_S if self._has_failed else 0)
