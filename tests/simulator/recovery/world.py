"""A cluster that an operator stops and starts, and what its clients have been told."""

import asyncio
from dataclasses import dataclass, field, replace
from itertools import count

from streamkeep import Admin, Consumer, Producer
from streamkeep.errors import StreamkeepError
from tests.simulator.recovery.copies import take_copy
from tests.simulator.violation import require
from tests.simulator.whole_cluster import WholeCluster

STORED = "an acknowledged record is stored at its offset"
KEPT = "no file is deleted that nobody asked to delete"
STAYS_DELETED = "deleted records stay deleted"
RECOVERS = "the cluster returns to service"

PARTITIONS = 2
SETTLE_S = 60


@dataclass
class Told:
    """What clients have been told about one partition."""

    records: dict = field(default_factory=dict)
    start: int = 0


class World:
    def __init__(self, simulation, **options):
        self.simulation, self.note = simulation, simulation.note
        self.rng = simulation.rng("recovery")
        self.cluster = WholeCluster(simulation, brokers=3, **options)
        self.members = list(self.cluster.coordinators)
        """The coordinators that are in the quorum."""
        self.told = {}
        self._numbers = count()

    # --- servers ---

    async def launch(self, *, brokers=True):
        """Start the servers that are down, and return the tasks that end when the brokers serve."""
        cluster = self.cluster
        for number in self.members:
            if cluster.coordinators[number].machine is None:
                await cluster.start_coordinator(number)
        down = [number for number, host in cluster.brokers.items() if brokers and host.machine is None]
        return [cluster.launch_broker(number) for number in self.rng.sample(down, len(down))]

    async def start(self):
        await self.launch()
        await self.settle()

    async def stop(self, host):
        """Stop a server in one of the three ways."""
        if host.machine is None:
            return
        how = self.rng.choice(("signal", "kill", "power"))
        if how == "signal":
            await host.machine.spawn(host.machine.component.stop())
        host.cut_power() if how == "power" else host.kill()

    async def stop_all(self, hosts):
        for host in self.rng.sample(list(hosts), len(hosts)):
            await self.stop(host)

    @property
    def hosts(self):
        return [*self.cluster.brokers.values(), *(self.cluster.coordinators[each] for each in self.members)]

    async def settle(self):
        """Wait until every partition has all its replicas in sync."""
        for _ in range(SETTLE_S * 2):
            await asyncio.sleep(0.5)
            assert not self.cluster.failures, self.cluster.failures
            if self.is_serving(lambda partition: len(partition.isr) == len(partition.replicas)):
                return
        require(False, RECOVERS, f"not within {SETTLE_S} s: {list(self.image.topics.values())}")

    def is_serving(self, is_in_sync):
        brokers = [host.machine.component for host in self.cluster.brokers.values()]
        are_up = all(each.session.is_open and not each.session.is_in_doubt for each in brokers)
        partitions = [each for topic in self.image.topics.values() for each in topic.partitions]
        agree = all(each.watch.image.index == self.image.index for each in brokers)
        return are_up and agree and all(each.leader and is_in_sync(each) for each in partitions)

    @property
    def image(self):
        up = [host.machine.component for host in self.cluster.brokers.values() if host.machine]
        return max((each.watch.image for each in up), key=lambda image: (image.cluster_epoch, image.index))

    # --- clients ---

    @property
    def topics(self):
        return sorted({topic for topic, _ in self.told})

    def value(self):
        return b"<record %d>" % next(self._numbers)

    async def create_topic(self):
        name = f"topic-{next(self._numbers)}"
        async with self.cluster.client() as client, Admin(client) as admin:
            await admin.create_topic(name, partitions=PARTITIONS)
        self.told |= {(name, number): Told() for number in range(PARTITIONS)}
        return name

    def forget(self, topic):
        self.told = {key: told for key, told in self.told.items() if key[0] != topic}

    async def send(self, sender, key):
        """Write a record through a producer or a transaction, and return what to tell the ledger."""
        value = self.value()
        return (await (await sender.send(key[0], value, partition=key[1]))).offset, value

    def acknowledged(self, key, offset, value):
        records = self.told[key].records
        require(
            offset not in records, STORED, f"{value} and {records.get(offset)} are both at {key}@{offset}"
        )
        records[offset] = value

    async def write(self):
        """Write to every partition with a new producer, whose batches have the first sequence number."""
        async with self.cluster.client() as client, Producer(client) as producer:
            for key in list(self.told):
                self.acknowledged(key, *await self.send(producer, key))

    def ledger_copy(self):
        return {key: replace(told, records=dict(told.records)) for key, told in self.told.items()}

    # --- checks ---

    async def check_records(self):
        for key, told in self.told.items():
            stored = await self._read(key)
            early = [offset for offset in stored if offset < told.start]
            require(not early, STAYS_DELETED, f"{key} was deleted up to {told.start}, and has {early}")
            for offset, value in told.records.items():
                is_there = offset < told.start or stored.get(offset) == value
                require(is_there, STORED, f"{key}@{offset} is {stored.get(offset)}, not {value}")

    async def _read(self, key):
        async with (
            self.cluster.client() as client,
            Consumer(client, isolation="read_uncommitted") as consumer,
        ):
            try:
                await consumer.assign([key])
                ends = await consumer.end_offsets([key])
                return {record.offset: record.value async for record in consumer.records(until=ends)}
            except StreamkeepError as error:
                require(False, STORED, f"{key} cannot be read: {error}")

    def check_files(self, values):
        """Check that each of the values is in a file that is not about to be deleted."""
        files = [
            content
            for host in self.cluster.brokers.values()
            for path, content in take_copy(host).items()
            if path.suffix == ".log" and path.parent.suffix != ".deleted"
        ]
        for value in values:
            require(any(value in each for each in files), KEPT, f"no broker has {value} any more")
