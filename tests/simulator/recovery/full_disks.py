"""One seed: disks fill up and brokers restart while a group, a queue and transactions work off a backlog."""

import asyncio
from contextlib import AsyncExitStack

from streamkeep import Consumer, Producer, QueueConsumer
from streamkeep.errors import StreamkeepError
from tests.simulator.recovery.restores import small_internal_topics
from tests.simulator.recovery.world import World
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require

DRAINS = "groups, queues and transactions go on while disks are full"
REFUSES = "producers are refused exactly while too few disks have room"
NAMES_DISK = "the producer's error names the disk"

RESERVE_BYTES = 1 << 20
ROUNDS = 3
DRAIN_S = 40

REQUIRED = (
    *(f"{count} full" for count in (1, 2, 3)),
    *("restarted while full", "transaction ended while full", "producer refused", "backlog drained"),
)
"""Over a hundred seeds none of these may be zero."""


class FullDisksWorld(World):
    def __init__(self, simulation):
        super().__init__(simulation, broker_settings={"min_free_bytes": str(RESERVE_BYTES)})
        self.consumed, self.worked = set(), set()

    async def play(self):
        await self.start()
        self.topic = await self.create_topic()
        for _ in range(ROUNDS):
            for _ in range(self.rng.randint(1, 4)):
                await self.write()
            await self.live_with_full_disks(
                self.rng.sample(sorted(self.cluster.brokers), self.rng.randint(1, 3))
            )
            for host in self.cluster.brokers.values():
                host.disk.set_capacity(1 << 40)
            await asyncio.sleep(2)
            await self.settle()
        await self.write()
        await self.check_records()

    async def live_with_full_disks(self, numbers):
        async with AsyncExitStack() as stack:
            client = await stack.enter_async_context(self.cluster.client())
            transaction = written = None
            if self.rng.random() < 0.6:
                producer = Producer(client, transactional_id="tx", transaction_timeout_ms=300_000)
                transaction = await (await stack.enter_async_context(producer)).begin_transaction()
                written = await self.send(transaction, (self.topic, 0))
            for number in numbers:
                await self.fill(self.cluster.brokers[number])
            await asyncio.sleep(2)
            self.note(f"{len(numbers)} full")
            await self.try_to_write(is_refused=len(numbers) > 1)
            if transaction is not None:
                await self.in_time("a commit", transaction.commit())
                self.acknowledged((self.topic, 0), *written)
                self.note("transaction ended while full")
            await self.in_time("the group", self.consume(client))
            await self.in_time("the queue", self.work(client))
            self.note("backlog drained")

    async def fill(self, host):
        host.disk.set_capacity(host.disk.used() + int(RESERVE_BYTES * self.rng.uniform(0.3, 0.9)))
        await asyncio.sleep(self.rng.uniform(0, 3))
        if self.rng.random() < 0.3:
            await self.stop(host)
            await asyncio.wait(await self.launch())
            self.note("restarted while full")

    async def try_to_write(self, *, is_refused):
        key = self.topic, self.rng.randrange(2)
        async with self.cluster.client() as client, Producer(client, delivery_timeout_ms=8000) as producer:
            try:
                self.acknowledged(key, *await self.send(producer, key))
            except StreamkeepError as error:
                require(is_refused, REFUSES, str(error))
                require("bytes free" in str(error) or "is full" in str(error), NAMES_DISK, str(error))
                self.note("producer refused")
            else:
                require(not is_refused, REFUSES, "a record was accepted")

    async def in_time(self, what, work):
        try:
            async with asyncio.timeout(DRAIN_S):
                await work
        except (TimeoutError, StreamkeepError) as error:
            require(False, DRAINS, f"{what}: {error!r}")

    @property
    def backlog(self):
        return {value for told in self.told.values() for value in told.records.values()}

    async def consume(self, client):
        async with Consumer(client, group="group") as consumer:
            await consumer.subscribe([self.topic])
            async for record in consumer:
                self.consumed.add(record.value)
                if self.backlog <= self.consumed:
                    break
            await consumer.commit()

    async def work(self, client):
        async with QueueConsumer(client, self.topic, queue="queue") as queue:
            while not self.backlog <= self.worked:
                jobs = await queue.take(3)
                await jobs.ack()
                self.worked.update(job.value for job in jobs)


async def story(simulation):
    await FullDisksWorld(simulation).play()
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=small_internal_topics(), keep_trace=keep_trace)
