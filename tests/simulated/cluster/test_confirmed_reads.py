"""A replaced leader or host answers no read that a decision depends on; a rightful one needs no quorum."""

import asyncio
from contextlib import suppress

import pytest

from streamkeep import Admin, Client, Consumer, Producer
from streamkeep.errors import NotLeaderError, TransactionAbortedError
from streamkeep_common import topics
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.simulation import run_simulation
from tests.simulator.transactions.stage import commit_one, play
from tests.simulator.whole_cluster import WholeCluster

INPUT = ("in", 0)


async def group_host(admin):
    topic = await admin.describe_topic(topics.OFFSETS_TOPIC)
    return topic.partitions[topics.partition_of_group("g")].leader


async def write(client, *values):
    async with Producer(client) as producer:
        await (await producer.send_many("in", values, partition=0))


async def end_offset(admin):
    return (await admin.list_offsets({INPUT: "latest"})).values_or_raise()[INPUT].offset


def isolate(stage, broker_id):
    """From all other servers. The stranded client reaches only that broker, and the operator all others."""
    cluster = stage.cluster
    for host in (*cluster.coordinators.values(), *cluster.brokers.values()):
        if host is not cluster.brokers[broker_id]:
            cluster.fabric.cut_both(host.name, f"broker-{broker_id}")
            cluster.fabric.cut_both(host.name, "stranded")


async def replace_leader(stage):
    """Returns a client that still believes in the old leader, which lacks the last two of three records."""
    stranded = stage.client_on("stranded")
    await write(stranded, b"0")
    isolate(stage, await stage.leader("in"))
    await stage.sleep(5)
    await write(stage.client_on("writer"), b"1", b"2")
    return stranded


def test_a_replaced_leader_reports_no_end_offset():
    async def story(stage):
        admin = Admin(await replace_leader(stage))
        with pytest.raises(NotLeaderError, match="still leads"):
            await asyncio.wait_for(end_offset(admin), 60)
        stage.cluster.fabric.heal()
        assert await end_offset(admin) == 3

    play(story, brokers=3)


def test_a_replaced_leader_does_not_reset_a_reader_that_is_ahead_of_it():
    async def story(stage):
        consumer = await stage.consumer(await replace_leader(stage), reset="earliest")
        await consumer.assign({INPUT: 2})
        reading = asyncio.ensure_future(consumer.next_batches())
        await stage.sleep(5)
        stage.cluster.fabric.heal()
        assert [value for batch in await reading for value in batch.values] == [b"2"]

    play(story, brokers=3)


def test_end_offsets_are_read_without_a_coordinator():
    async def story(stage):
        await write(stage.client, b"0")
        await stage.sleep(1)
        stage.cluster.coordinators[1].kill()
        await stage.sleep(5)
        assert await end_offset(stage.admin) == 1

    play(story, brokers=3)


def test_reads_go_on_with_a_quorum_while_too_few_replicas_are_in_sync():
    async def story(stage):
        await stage.admin.alter_group_offsets("g", {INPUT: 7})
        host = await group_host(stage.admin)
        await stage.sleep(1)
        for number in {1, 2, 3} - {host}:
            stage.cluster.brokers[number].kill()
        await stage.sleep(2)
        assert await stage.offsets() == {0: 7}
        assert await end_offset(stage.admin) == 0

    play(story, brokers=3)


def test_members_and_transactions_go_on_without_a_coordinator():
    async def story(stage):
        await write(stage.client, b"0")
        member, producer = await stage.member(), await stage.producer()
        await member.next_batches()
        await commit_one(producer, b"before")
        stage.cluster.coordinators[1].kill()
        await stage.sleep(15)
        await write(stage.client, b"1")
        assert (await member.next_batches())[0].values == [b"1"]
        await commit_one(producer, b"after")

    play(story, brokers=3)


async def copy_all(client, transactional_id):
    async with (
        Producer(client, transactional_id=transactional_id) as producer,
        Consumer(client, group="g") as consumer,
    ):
        await consumer.assign([INPUT])
        while consumer.position(INPUT) < (await consumer.end_offsets([INPUT]))[INPUT]:
            batches = await consumer.next_batches()
            with suppress(TransactionAbortedError):
                async with producer.transaction(consumer) as transaction:
                    for batch in batches:
                        await transaction.send_many("out", batch.values)


def client_on(simulation, name, *coordinators):
    machine, addresses = simulation.machine(name), [f"coordinator-{each}:7101" for each in coordinators]
    return Client(addresses, network=machine.network, clock=machine.clock, rng=machine.rng)


async def copy_then_depose_host(cluster, client):
    """Returns the servers that are cut off, and a transactional id whose host is not among them."""
    admin = Admin(client)
    for topic in ("in", "out"):
        await admin.create_topic(topic, partitions=1, replication_factor=3)
    await write(client, b"0", b"1", b"2")
    await copy_all(client, "t0")
    host = await group_host(admin)
    states = (await admin.describe_topic(topics.TRANSACTIONS_TOPIC)).partitions
    ids = (f"t{number}" for number in range(1, 99))
    name = next(each for each in ids if states[topics.partition_of_transactional_id(each)].leader != host)
    minority = ["coordinator-1", f"broker-{host}"]
    for one in minority:
        for other in ["coordinator-2", "coordinator-3", *(f"broker-{n}" for n in (1, 2, 3) if n != host)]:
            cluster.fabric.cut_both(one, other)
    await cluster.sleep(6)
    return minority, name


def test_a_program_that_restarts_beside_a_replaced_host_copies_nothing_twice():
    async def story(simulation):
        cluster = WholeCluster(simulation, coordinators=3, brokers=3)
        await asyncio.gather(*map(cluster.start_coordinator, cluster.coordinators))
        await asyncio.gather(*map(cluster.start_broker, cluster.brokers))
        async with client_on(simulation, "first", 2, 3) as client:
            minority, name = await copy_then_depose_host(cluster, client)
        async with client_on(simulation, "second", 2, 3) as client:
            for one in minority:
                cluster.fabric.cut_both(one, "second")
            await write(client, b"3", b"4", b"5")
            await copy_all(client, name)
        async with client_on(simulation, "third", 1, 2, 3) as client:
            for number in (2, 3):
                cluster.fabric.cut_both("third", f"coordinator-{number}")
            cluster.fabric.later(20, cluster.fabric.heal)
            await copy_all(client, name)
        cluster.fabric.heal()
        async with client_on(simulation, "reader", 2, 3) as client, Consumer(client) as consumer:
            await consumer.assign([("out", 0)])
            ends = await consumer.end_offsets([("out", 0)])
            assert [int(each.value) async for each in consumer.records(until=ends)] == [0, 1, 2, 3, 4, 5]

    with few_offsets_partitions():
        run_simulation(1, story)
