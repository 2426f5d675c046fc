"""Deleting an uploaded topic loses none of its records, and a broken bucket does not keep it for ever."""

import asyncio
from contextlib import suppress

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamkeep import Producer
from streamkeep._cluster.coordinators import Target
from streamkeep.errors import StreamkeepError, TimedOutError
from streamkeep_common import methods
from streamkeep_coordinator import closed_topics
from streamkeep_proto.v1.coordinator_pb2 import DeleteTopicsRequest
from tests.simulator.backups.world import few_partitions, started, with_a_bucket
from tests.simulator.simulation import run_simulation


async def restored(world, topic="t"):
    await world.restore(topics=[topic], from_manifests=True)
    return await world.west.values(topic)


async def exists(world, topic="t"):
    return topic in {each.name for each in await world.east.admin.list_topics()}


async def until_gone(world):
    while await exists(world):
        await world.sleep(1)


async def delete_while_the_bucket_is_down(world):
    await world.create_topic("t", 1)
    await world.east.write("t", [b"only on disk"])
    world.bucket.is_down = True
    with pytest.raises(TimedOutError, match=r"1 of 1 partitions.*topic alter t --set tier=off"):
        await world.east.admin.delete_topic("t")


@with_a_bucket
async def test_the_bucket_has_every_record_when_the_deletion_returns(world):
    for topic, settings in (("t", {}), ("table", {"cleanup_policy": "compact"})):
        await world.create_topic(topic, 3, **settings)
        await world.east.write(topic, [b"early"], keys=[b"a"])
        await world.back_up(topics=[topic])
        await world.east.write(topic, [b"late"], keys=[b"b"])
        await world.east.write(topic, [b"first"], keys=[b"c"], partition=2)
        await world.east.admin.delete_topic(topic)
        assert not await exists(world, topic)
        assert await restored(world, topic) == [[b"early", b"late"], [], [b"first"]]


@with_a_bucket
async def test_one_request_of_an_earlier_client_is_enough(world):
    await world.create_topic("t", 1)
    await world.east.write("t", [b"late"])
    request = DeleteTopicsRequest(names=["t"])
    answer = await world.east.client.coordinators.ask(
        Target.ACTIVE, methods.DELETE_TOPICS, request, timeout_s=30
    )
    (outcome,) = answer.outcomes
    assert not outcome.HasField("error") and outcome.name == "t" and outcome.metadata_index
    assert await restored(world) == [[b"late"]]


@with_a_bucket
async def test_records_behind_an_open_transaction_are_waited_for(world):
    await world.create_topic("t", 1)
    producer = await world.east.producer("slow")
    async with producer.transaction() as transaction:
        await (await transaction.send("t", b"open"))
        await world.east.write("t", [b"behind"])
        deletion = asyncio.ensure_future(world.east.admin.delete_topic("t"))
        await world.sleep(5)
        assert not deletion.done()
    await deletion
    assert await restored(world) == [[b"open", b"behind"]]


@with_a_bucket
async def test_the_gap_that_a_restore_has_left_holds_up_no_deletion(world):
    await world.create_topic("t", 2)
    await world.east.write("t", [b"old"])
    backup = await world.back_up()
    for _ in range(2):
        await world.east.admin.delete_topic("t")
        await world.restore(world.east, name=backup.name)
        assert (await world.east.admin.describe_topic("t")).is_tiered


@with_a_bucket
async def test_a_deletion_outlasts_an_outage_of_the_bucket_and_a_restart_of_all_servers(world):
    await delete_while_the_bucket_is_down(world)
    east = world.east
    assert await east.values("t") == [[b"only on disk"]]
    assert "topic-closed" in {
        each.code for each in await check_health(Cluster(east.client, east.admin, print))
    }
    for each in (east.cluster.brokers[1], east.cluster.coordinators[1]):
        each.cut_power()
    world.bucket.is_down = False
    await east.cluster.start()
    await until_gone(world)
    assert await restored(world) == [[b"only on disk"]]


@with_a_bucket
async def test_neither_an_empty_topic_nor_one_that_gets_tier_off_needs_the_bucket(world):
    await delete_while_the_bucket_is_down(world)
    await world.create_topic("empty", 2)
    await world.east.admin.delete_topic("empty")
    await world.east.admin.alter_topic_settings("t", set={"tier": "off"})
    await until_gone(world)


def test_a_deletion_gives_up_after_the_delete_delay(monkeypatch, caplog):
    monkeypatch.setattr(closed_topics, "PATIENCE_S", 30)

    @with_a_bucket
    async def story(world):
        await world.enable_tier(world.east, delete_delay_ms=60_000)
        await delete_while_the_bucket_is_down(world)
        await world.sleep(45)
        assert await exists(world)
        await until_gone(world)

    story()
    assert "deleted topic t, although the bucket may lack its last records" in caplog.text


@with_a_bucket
async def test_retention_frees_the_disk_of_a_leader_that_cannot_read_its_manifest(world):
    east = world.east
    await world.create_topic("t", 1, retention_ms="60s")
    await east.write("t", [b"uploaded"])
    await world.back_up()
    world.bucket.is_down = True
    east.cluster.brokers[1].kill()
    await east.cluster.start_broker(1)
    await east.write("t", [b"only on disk"])
    while await east.values("t") != [[]]:
        await world.sleep(10)


@pytest.mark.parametrize("seed", range(4))
def test_every_acknowledged_record_survives_writes_and_a_failover_during_the_deletion(seed):
    async def story(simulation):
        async with started(simulation, brokers=3) as world:
            east, acknowledged, rng = world.east, [], simulation.rng("story")
            await world.create_topic("t", 1)
            (partition,) = (await east.admin.describe_topic("t")).partitions

            async def write():
                with suppress(StreamkeepError):  # The topic is deleted under it.
                    async with Producer(east.client, delivery_timeout_ms=40_000) as producer:
                        while True:
                            await (await producer.send("t", value := b"%d" % len(acknowledged)))
                            acknowledged.append(value)
                            await world.sleep(0.01)

            writing = asyncio.ensure_future(write())
            await world.sleep(1)
            deletion = asyncio.ensure_future(east.admin.delete_topic("t"))
            await world.sleep(rng.uniform(0, 0.1))
            east.cluster.brokers[partition.leader].cut_power()
            await asyncio.gather(writing, deletion)
            (values,) = await restored(world)
            assert acknowledged and values[: len(acknowledged)] == acknowledged

    with few_partitions():
        run_simulation(seed, story, max_time_s=600)
