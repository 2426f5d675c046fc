"""A cluster of machines under steady use of every service, to see for how long a lasting fault stops them."""

import asyncio
from collections import defaultdict
from contextlib import ExitStack, suppress
from itertools import count, pairwise
from unittest.mock import patch

from streamkeep import Admin, Consumer, Producer, QueueConsumer
from streamkeep.errors import StreamkeepError
from streamkeep_broker.kafka.wire import groups as wire_groups
from streamkeep_broker.kafka.wire import metadata as wire_metadata
from streamkeep_common import topics
from streamkeep_common.limits import SHARD_ID_STEP
from streamkeep_common.methods import FIND_GROUP_HOSTS, FIND_TRANSACTION_HOSTS
from streamkeep_coordinator.metadata import internal_topics
from streamkeep_proto.v1.coordinator_pb2 import FindGroupHostsRequest, FindTransactionHostsRequest
from tests.simulator.seed_run import until
from tests.simulator.sickness import Illness
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import SimHost, WholeCluster
from tests.support.kafka.batches import (
    FETCH,
    FETCH_BY_NAME,
    Row,
    fetch_request,
    kafka_batch,
    produce,
    rows_by_offset,
)
from tests.support.kafka.group_member import commit
from tests.support.kafka.simulated import LISTENER, SimulatedClient

TOPIC, PARTITIONS = "t", 3
VALUE_BYTES = 2_000
"""More than a packet holds."""
PACE_S = 0.4
PAUSE_S = 3.0
"""A longer time between two successes is a pause."""
SERVICES = ("writes", "group", "queue", "transactions", "kafka")


class Ward(WholeCluster):
    """Machine N has coordinator N, if there is one, and broker N with its shards.

    `racks` names the machines' racks, in order.
    """

    def __init__(self, simulation, *, machines=3, shards=1, coordinators=3, racks=None, settings=None):
        super().__init__(simulation, coordinators=coordinators, brokers=0)
        self.fabric.has_record_ports = True
        self.now = simulation.loop.time
        numbers = [each + SHARD_ID_STEP * shard for shard in range(shards) for each in range(1, machines + 1)]
        self.brokers = {each: SimHost(simulation, f"broker-{each}") for each in numbers}
        self._racks = racks or [f"rack-{each}" for each in range(1, machines + 1)]
        self._settings = {**LISTENER, "journal_bytes": "1MiB", **(settings or {})}
        self.successes = defaultdict(list)
        """When each service, by name and partition, has worked."""
        self.write_times = []
        """When each of the SDK's writes was acknowledged, and how long it took."""
        self.verdicts = []
        """When the brokers that are set aside changed, and their marks from then on."""
        self._tasks = []

    def launch_broker(self, number):
        self._broker_settings = {**self._settings, "rack": self._racks[number % SHARD_ID_STEP - 1]}
        return super().launch_broker(number)

    # --- what is known ---

    @property
    def image(self):
        """The latest that a running coordinator has committed."""
        running = [host.machine.component for host in self.coordinators.values() if host.machine]
        return max((each._images.committed for each in running if each._images), key=lambda each: each.index)

    @property
    def aside(self):
        return {key: each.set_aside for key, each in self.image.brokers.items() if each.set_aside}

    def partitions(self, topic=TOPIC):
        return self.image.topic(topic).partitions

    def is_in_sync(self):
        every = (each for topic in self.image.topics.values() for each in topic.partitions)
        return all(len(each.isr) == len(each.replicas) for each in every)

    def broker(self, number):
        return self.brokers[number].machine.component

    async def active(self):
        return (await self.admin.describe_quorum()).active_id

    async def call(self, method, request):
        """Ask the active coordinator."""
        channel = self._client_machine.network.dial(f"coordinator-{await self.active()}:7101")
        try:
            return await channel.call(method, request, timeout_s=5)
        finally:
            await channel.close()

    def pauses(self, since):
        """Return how long after `since` each service that has paused last resumed, or has now not."""
        found = {}
        for name, times in self.successes.items():
            for before, after in pairwise([*times, self.now()]):
                if after - before > PAUSE_S and after > since:
                    found[name] = round(after - since, 1)
        return found

    def illness(self, machine, neighbour=0):
        hosts = [*self.coordinators.values(), *self.brokers.values()]
        return Illness(self.fabric, hosts, machine, neighbour or machine % 3 + 1)

    async def stop_broker(self, number):
        """SIGTERM."""
        host = self.brokers[number]
        await host.machine.spawn(self.broker(number).stop())
        host.kill()

    # --- using the cluster ---

    async def use(self, *services, hosts_on=1, replicas=3):
        """Create the topic and start using it. Groups and transactions get their hosts on that broker."""
        await self.admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=replicas)
        work = [self._watch()]
        for service in services:
            work += await getattr(self, f"_{service}")(hosts_on)
        self._tasks += map(asyncio.create_task, work)
        await asyncio.sleep(2.0)
        await until(lambda: self.is_in_sync() and all(self.successes.values()), 15, "every service works")

    async def stop_using(self):
        for task in self._tasks:
            if task.done():
                task.result()
            task.cancel()

    def _expect(self, service, partitions=PARTITIONS):
        for partition in range(partitions):
            self.successes[service, partition] = []

    def _worked(self, service, partition=0):
        self.successes[service, partition].append(self.now())

    async def _watch(self):
        known = {}
        while True:
            if self.aside.keys() != known.keys():
                known = self.aside
                self.verdicts.append((self.now(), known))
            await asyncio.sleep(0.1)

    async def _name(self, prefix, internal_topic, partition_of, leader):
        if self.image.topic(internal_topic) is None:
            await self.call(FIND_GROUP_HOSTS, FindGroupHostsRequest(groups=["any"]))
            await self.call(FIND_TRANSACTION_HOSTS, FindTransactionHostsRequest(transactional_ids=["any"]))
        led = [each.partition for each in self.partitions(internal_topic) if each.leader == leader] or [0]
        return next(name for each in count() if partition_of(name := f"{prefix}-{each}") in led)

    async def _group_name(self, prefix, leader):
        return await self._name(prefix, topics.OFFSETS_TOPIC, topics.partition_of_group, leader)

    async def _writes(self, _host):
        async def write_all():
            async with Producer(self.client(), delivery_timeout_ms=600_000) as producer:
                await asyncio.gather(*(write(producer, each) for each in range(PARTITIONS)))

        async def write(producer, partition):
            while True:
                began = self.now()
                await producer.send_and_wait(TOPIC, self.rng.randbytes(VALUE_BYTES), partition=partition)
                self._worked("writes", partition)
                self.write_times.append((self.now(), self.now() - began))
                await asyncio.sleep(PACE_S)

        self._expect("writes")
        return [write_all()]

    async def _group(self, host):
        async def read(group):
            async with Consumer(self.client(), group=group) as consumer:
                await consumer.subscribe([TOPIC])
                async for batch in consumer.batches():
                    self._worked("reads", batch.topic_partition.partition)
                    if self.now() - max(self.successes["commits", 0], default=0) > PACE_S:
                        with suppress(StreamkeepError):
                            await consumer.commit()
                            self._worked("commits")

        self._expect("reads")
        self._expect("commits", 1)
        return [read(await self._group_name("group", host))]

    async def _queue(self, host):
        async def note(job):
            self._worked("jobs", job.partition)

        async def work(name):
            async with QueueConsumer(self.client(), TOPIC, queue=name) as queue:
                await queue.run(note, concurrency=8)

        self._expect("jobs")
        return [work(await self._group_name("queue", host))]

    async def _transactions(self, host):
        async def transact(name):
            async with Producer(self.client(), transactional_id=name) as producer:
                while True:
                    with suppress(StreamkeepError):
                        async with producer.transaction() as transaction:
                            for partition in range(PARTITIONS):
                                await transaction.send(TOPIC, b"t", partition=partition)
                        self._worked("transactions")
                    await asyncio.sleep(2 * PACE_S)

        self._expect("transactions", 1)
        partition_of = topics.partition_of_transactional_id
        return [transact(await self._name("payer", topics.TRANSACTIONS_TOPIC, partition_of, host))]

    async def _kafka(self, host):
        self._expect("kafka writes")
        self._expect("kafka reads")
        self._expect("kafka commits", 1)
        users = [KafkaUser(self, each) for each in range(PARTITIONS)]
        group = await self._group_name("kafka", host)
        return [
            *(each.keep(each.find_leader, each.write) for each in users),
            *(each.keep(each.find_leader, each.read) for each in users),
            users[0].keep(
                lambda client: users[0].find_host(client, group), lambda c: users[0].commit(c, group)
            ),
        ]


class KafkaUser:
    """The most loyal of Kafka's clients: it asks the broker that it uses until that closes the connection."""

    def __init__(self, ward, partition):
        self._ward, self._partition, self._offset = ward, partition, 0

    async def keep(self, find, act):
        """`find` returns the broker to use, and `act` whether it worked."""
        broker, client = 0, None
        while True:
            try:
                if client is None:
                    broker = broker or self._ward.rng.choice(list(self._ward.brokers))
                    client = SimulatedClient(self._ward.fabric, f"broker-{broker}:9092", host="client")
                if (wanted := await find(client)) == broker:
                    while await act(client):
                        await asyncio.sleep(2 * PACE_S)
                elif wanted > 0:
                    await client.close()
                    broker, client = wanted, None
            except OSError:
                broker, client = 0, None
            await asyncio.sleep(0.1)

    async def find_leader(self, client):
        request = wire_metadata.MetadataRequest(topics=[wire_metadata.MetadataRequestTopic(name=TOPIC)])
        (topic,) = (await client.call(wire_metadata.METADATA, request, 9)).topics
        return topic.partitions[self._partition].leader_id if topic.partitions else -1

    async def find_host(self, client, group):
        found = await client.call(
            wire_groups.FIND_COORDINATOR, wire_groups.FindCoordinatorRequest(key=group), 3
        )
        return -1 if found.error_code else found.node_id

    async def write(self, client):
        answer = await produce(client, TOPIC, kafka_batch([Row(b"k")]), partition=self._partition, version=9)
        return self._outcome("kafka writes", answer.error_code)

    async def read(self, client):
        request = fetch_request(TOPIC, {self._partition: self._offset}, max_wait_ms=500)
        (answer,) = (await client.call(FETCH, request, FETCH_BY_NAME.max_version)).responses[0].partitions
        if not answer.error_code and not answer.records:
            return True
        self._offset = max(rows_by_offset(answer.records or b""), default=self._offset - 1) + 1
        return self._outcome("kafka reads", answer.error_code)

    async def commit(self, client, group):
        (error_code,) = await commit(client, group, {(TOPIC, 0): self._offset})
        return self._outcome("kafka commits", error_code)

    def _outcome(self, service, error_code):
        if not error_code:
            self._ward._worked(service, self._partition)
        return not error_code


def run_ward(story, seed=0, **options):
    """Run `await story(ward)` on a started `Ward`, which has an `admin`. No server may fail."""

    async def run(simulation):
        ward = Ward(simulation, **options)
        await ward.start()
        ward.admin = await Admin(ward.client()).__aenter__()
        result = await story(ward)
        await ward.stop_using()
        assert not ward.failures
        return result

    with ExitStack() as stack:
        for module in (topics, internal_topics):  # one for each machine
            stack.enter_context(patch.object(module, "OFFSETS_PARTITIONS", 3))
            stack.enter_context(patch.object(module, "TRANSACTIONS_PARTITIONS", 3))
        return run_simulation(seed, run)
