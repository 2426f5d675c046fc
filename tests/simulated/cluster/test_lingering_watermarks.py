"""A high watermark that has not reached the followers yet misleads no client."""

import asyncio

import pytest

from streamkeep import Admin, Consumer, Producer, TopicPartition
from streamkeep.offsets import delete_records
from streamkeep_broker.replication.pushing.push_stream import WATERMARK_LINGER_S
from streamkeep_common.methods import DELETE_RECORDS
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.broker_pb2 import DeleteRecordsPartition, DeleteRecordsRequest
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

EVENTS = TopicPartition("events", 0)
RECORDS = 3


def after_acknowledgement(then):
    """Call `then` as soon as the last record is acknowledged, with the replicas' ids, the leader's first."""

    async def story(sim):
        cluster = WholeCluster(sim, brokers=3)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.create_topic("events", partitions=1)
            replicas = (await admin.describe_topic("events")).partitions[0].replicas
            for _ in range(RECORDS):
                await producer.send_and_wait("events", b"x")
            await then(cluster, client, replicas)

    run_simulation(1, story)


def log_on(cluster, number):
    return next(each for each in cluster.brokers[number].machine.component.logs if each.topic == "events")


@pytest.mark.parametrize("before_offset", [-1, RECORDS])
def test_a_new_leader_deletes_all_acknowledged_records_or_asks_for_a_retry(before_offset):
    async def then(cluster, client, replicas):
        cluster.brokers[replicas[0]].kill()
        cluster.brokers[replicas[2]].kill()
        await asyncio.sleep(10)
        log = log_on(cluster, replicas[1])
        assert log.owner.leads and log.high_watermark < RECORDS
        item = DeleteRecordsPartition(topic_id=log.topic_id, before_offset=before_offset)
        request, address = DeleteRecordsRequest(partitions=[item]), f"broker-{replicas[1]}:7201"
        (answer,) = (await client.call_broker(address, DELETE_RECORDS, request, timeout_s=9)).partitions
        assert answer.error.code == errors_pb2.OFFSET_NOT_AVAILABLE
        await cluster.start_broker(replicas[2])
        retried = await delete_records(client, {EVENTS: before_offset}, timeout_s=9)
        assert retried[EVENTS].log_start_offset == RECORDS

    after_acknowledgement(then)


def test_the_first_redirect_of_a_consumer_sends_the_watermark_to_the_followers():
    async def then(cluster, client, replicas):
        async with (
            Consumer(client, rack=f"rack-{replicas[1]}") as consumer,
            asyncio.timeout(WATERMARK_LINGER_S / 2),  # in simulated time
        ):
            await consumer.assign({EVENTS: 0})
            async for record in consumer:
                if record.offset == RECORDS - 1:
                    break
            assert log_on(cluster, replicas[1]).high_watermark == RECORDS

    after_acknowledgement(then)
