"""A group, a queue and a share group, each of which catches up whenever it returns."""

import asyncio
from collections import defaultdict
from contextlib import asynccontextmanager, suppress

from streamkeep import Consumer, QueueConsumer
from streamkeep.errors import OffsetOutOfRangeError, StreamkeepError
from streamkeep_common.share_groups import share_queue_name
from tests.simulator.months.judge import ARCHIVE, ORDERS, PARTITIONS, REPORTED, TABLE, WAITS
from tests.simulator.months.world import PATIENCE_S
from tests.simulator.violation import require
from tests.support.kafka.share_session import ACCEPT, RawSession, records_of, subscribe
from tests.support.kafka.simulated import SimulatedClient


class Reader:
    """`start` makes it known to the cluster."""

    def __init__(self, world, partitions):
        self.world, self.partitions = world, partitions
        self._finished = defaultdict(set)
        """The offsets that it has handled, or has been told that it missed."""

    def needs(self, named, offset):
        return named in self.partitions and offset not in self._finished[named]

    def finish(self, named, offsets):
        self.world.check()
        self._finished[named].update(offsets)

    def unread(self, named):
        return self.world.judge.ledgers[named].keys() - self._finished[named]

    def missed(self):
        """Return the unread offsets that are gone, for the partitions that have any."""
        starts = {each: self.world.start_offset(each) for each in self.partitions}
        missed = {each: {at for at in self.unread(each) if at < starts[each]} for each in self.partitions}
        return {each: offsets for each, offsets in missed.items() if offsets}

    async def require_in_health(self):
        """Require that health has a warning for each topic in which the reader has missed records."""
        if not (topics := {topic for topic, _ in self.missed()}):
            return
        found = await self.world.health()
        for topic in sorted(topics):
            own = [each for each in found if self.name in each.name and topic in each.topics]
            is_reported = any(each.is_warning or not each.is_notice for each in own)
            require(is_reported, REPORTED, f"{self.name} in {topic}: {[(it.name, it.code) for it in found]}")
        self.world.note("loss in health")


class Group(Reader):
    name = "billing"

    def __init__(self, world):
        super().__init__(world, PARTITIONS)

    async def start(self):
        await self._move(dict.fromkeys(self.partitions, 0))

    async def _move(self, offsets):
        (await self.world.admin.alter_group_offsets(self.name, offsets)).values_or_raise()

    async def catch_up(self):
        await self.require_in_health()
        while True:
            try:
                return await self._read()
            except OffsetOutOfRangeError as error:
                require(missed := self.missed(), WAITS, str(error))
            self.world.note("group overtaken")
            for named, offsets in missed.items():
                self.finish(named, offsets)
            await self._move({named: max(offsets) + 1 for named, offsets in missed.items()})

    async def _read(self):
        ledgers, read = self.world.judge.ledgers, defaultdict(set)
        ends = {each: max(ledgers[each], default=-1) + 1 for each in self.partitions}
        async with Consumer(self.world.client, group=self.name) as consumer:
            await consumer.assign(self.partitions)
            async for record in consumer.records(until=ends):
                read[record.topic, record.partition].add(record.offset)
            for named in self.partitions:
                skipped = set() if named[0] == TABLE else self.unread(named) - read[named]
                require(not skipped, REPORTED, f"the group has silently skipped {sorted(skipped)} of {named}")
                self.finish(named, ledgers[named])
            await consumer.commit(ends)


class Worker(Reader):
    """A reader of jobs. `working` gives a function that takes some, and finishes them."""

    async def catch_up(self):
        world = self.world
        await self.require_in_health()
        deadline_s = world.simulation.loop.time() + PATIENCE_S
        async with self.working() as work:
            while waiting := [it for it in self.partitions if self.unread(it) - self.missed().get(it, set())]:
                require(world.simulation.loop.time() < deadline_s, WAITS, f"{self.name} lacks {waiting}")
                await work()
        if missed := self.missed():
            await self._require_counted(sum(map(len, missed.values())))
            world.note(f"{self.kind} overtaken")
            for named, offsets in missed.items():
                self.finish(named, offsets)

    async def _require_counted(self, count):
        self.lost, expired = self.lost + count, 0
        for _ in range(PATIENCE_S * 2):
            with suppress(StreamkeepError):
                expired = (await self.world.admin.describe_queue(self.queue)).expired
            if expired >= self.lost:
                break
            await asyncio.sleep(0.5)
        require(
            expired >= self.lost, REPORTED, f"{self.name} has lost {self.lost} jobs, but counts {expired}"
        )


class Queue(Worker):
    kind, lost = "queue", 0
    name = queue = "shipping"

    def __init__(self, world):
        self.topic = world.rng.choice((ORDERS, ORDERS, ARCHIVE))
        super().__init__(world, [each for each in PARTITIONS if each[0] == self.topic])

    async def start(self):
        await self.world.admin.create_queue(self.queue, self.topic)

    @asynccontextmanager
    async def working(self):
        async def work():
            if jobs := await queue.take(100, timeout_ms=300):
                for job in jobs:
                    self.finish((self.topic, job.partition), [job.offset])
                await jobs.ack()

        async with QueueConsumer(self.world.client, self.topic, queue=self.queue) as queue:
            yield work


class ShareGroup(Worker):
    kind, lost = "share group", 0
    name, topic = "sharers", ORDERS
    queue = share_queue_name(name, topic)

    def __init__(self, world):
        super().__init__(world, [each for each in PARTITIONS if each[0] == self.topic])

    def _connect(self, number):
        return SimulatedClient(self.world.cluster.fabric, f"broker-{number}:9092")

    async def start(self):
        clients = {each: self._connect(each) for each in self.world.brokers()}
        self._assigned = await subscribe(clients, self.name, [self.topic])
        for each in clients.values():
            await each.close()

    @asynccontextmanager
    async def working(self):
        async def work():
            records = records_of(await session.fetch(max_wait_ms=300))
            if records:
                for each in records:
                    self.finish((self.topic, each.partition), [each.offset])
                errors = await session.settle(records, ACCEPT)
                assert not errors, errors

        client = self._connect(self.world.rng.choice(list(self.world.brokers())))
        session = RawSession(client, self.name, "member", self._assigned)
        yield work
        await client.close()
