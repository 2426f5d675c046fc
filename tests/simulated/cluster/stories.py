"""Whole clusters in virtual time for short stories: a topic with three replicas, and clients."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable

from streamkeep import Admin, Client, Consumer, Delivery, Producer
from streamkeep_proto.v1.coordinator_pb2 import PartitionInfo, TopicInfo
from tests.simulator.simulation import Simulation, run_simulation
from tests.simulator.whole_cluster import WholeCluster
from tests.trials.replication.status import all_in_sync, topic_when

TOPIC = "t"
BROKERS = (1, 2, 3)
Story = Callable[[WholeCluster, Client, Admin], Awaitable[None]]


def with_cluster(story: Story, *, seed: int = 1, partitions: int = 1, **settings: str) -> None:
    """Three brokers, one coordinator, and a topic with three replicas; `settings` are the brokers'."""

    async def live(simulation: Simulation) -> None:
        cluster = WholeCluster(simulation, brokers=len(BROKERS), broker_settings=settings)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin:
            await admin.create_topic(TOPIC, partitions=partitions)
            await topic_when(admin, TOPIC, all_in_sync)
            await story(cluster, client, admin)
        assert not cluster.failures

    run_simulation(seed, live)


async def write(producer: Producer, numbers: Iterable[int], *, partition: int = 0) -> list[Delivery]:
    return [await producer.send(TOPIC, b"%d" % number, partition=partition) for number in numbers]


async def acknowledged(deliveries: Iterable[Delivery]) -> list[int]:
    return [(await delivery).offset for delivery in deliveries]


async def read(client: Client, *, partition: int = 0) -> list[int]:
    """Everything up to what is the end now."""
    async with Consumer(client) as consumer:
        await consumer.assign([(TOPIC, partition)])
        ends = await consumer.end_offsets([(TOPIC, partition)])
        return [int(record.value or b"-1") async for record in consumer.records(until=ends)]


def led_anew(before: PartitionInfo) -> Callable[[TopicInfo], bool]:
    """Another broker leads the partition."""
    return lambda topic: topic.partitions[before.partition].leader not in (0, before.leader)
