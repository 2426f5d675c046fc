"""How long the start of a group with start="latest" lasts, on a simulated cluster."""

import asyncio

import pytest

from streamkeep import Admin, Consumer, Producer
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.seed_run import until
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


def member(client, **options):
    return Consumer(client, group="g", start="latest", idle_timeout_ms=1_000, **options)


async def values(consumer):
    return [record.value async for record in consumer]


async def write(client, value):
    async with Producer(client) as producer:
        await producer.send_and_wait("t", value)


def on_a_cluster(program):
    async def story(simulation):
        cluster = WholeCluster(simulation)
        await cluster.start()
        async with cluster.client() as client:
            await Admin(client).create_topic("t", partitions=1)
            await write(client, b"old")
            await program(client, cluster, simulation)

    with few_offsets_partitions():
        run_simulation(0, story)


async def start_elsewhere(cluster, simulation):
    """Run a member on a machine of its own, and return the machine once the member has found its start."""
    machine, has_started = simulation.machine("first"), []

    async def main():
        async with cluster.client(machine) as client, member(client) as consumer:
            await consumer.subscribe("t")
            has_started.append(await values(consumer))
            await asyncio.Event().wait()

    machine.spawn(main())
    await until(lambda: has_started, 10, "the member has found its start")
    return machine


@pytest.mark.parametrize("instance_id", ["", "static"])
def test_a_program_that_never_commits_keeps_its_first_start(instance_id):
    async def program(client, _cluster, _simulation):
        for expected in ([], [b"between runs"], [b"between runs"] * 2):
            async with member(client, instance_id=instance_id) as consumer:
                await consumer.subscribe("t")
                assert await values(consumer) == expected
                assert (await consumer.committed())["t", 0].offset == 1
            await write(client, b"between runs")

    on_a_cluster(program)


def test_it_also_keeps_its_start_after_it_was_killed():
    async def program(client, cluster, simulation):
        (await start_elsewhere(cluster, simulation)).kill()
        await write(client, b"between runs")
        await asyncio.sleep(15)
        async with member(client) as consumer:
            await consumer.subscribe("t")
            assert await values(consumer) == [b"between runs"]

    on_a_cluster(program)


def test_the_successor_of_a_killed_member_inherits_its_start():
    async def program(client, cluster, simulation):
        first = await start_elsewhere(cluster, simulation)
        await write(client, b"new")
        async with member(client) as consumer:
            await consumer.subscribe("t")
            first.kill()
            await until(consumer.assignment, 15, "the successor has the partition")
            assert await values(consumer) == [b"new"]
        async with member(client) as consumer:
            await consumer.subscribe("t")
            assert await values(consumer) == [b"new"]

    on_a_cluster(program)


def test_the_only_member_keeps_its_start_when_it_is_removed_and_joins_again():
    async def program(client, _cluster, _simulation):
        async with member(client, max_processing_ms=2_000) as consumer:
            await consumer.subscribe("t")
            await values(consumer)
            await write(client, b"slow")
            await anext(consumer)
            await until(lambda: not consumer.assignment(), 15, "the member has left")
            await write(client, b"meanwhile")
            assert await values(consumer) == [b"slow", b"meanwhile"]

    on_a_cluster(program)


@pytest.mark.parametrize("hook", ["on_assigned", "on_revoked", None])
def test_a_program_that_commits_and_fails_on_its_first_record_reads_it_again(hook):
    async def program(client, _cluster, _simulation):
        with pytest.raises(LookupError):
            async with member(client, commit_interval_ms=None if hook else 60_000) as consumer:
                await consumer.subscribe(
                    "t", **({hook: lambda _partitions: consumer.commit()} if hook else {})
                )
                await values(consumer)
                await write(client, b"first")
                await anext(consumer)
                raise LookupError
        async with member(client) as consumer:
            await consumer.subscribe("t")
            assert await values(consumer) == [b"first"]

    on_a_cluster(program)


def test_a_partition_that_is_added_while_the_group_is_down_loses_nothing():
    async def program(client, _cluster, _simulation):
        async with member(client) as consumer:
            await consumer.subscribe("t")
            assert await values(consumer) == []
        await Admin(client).add_partitions("t", 2)
        async with Producer(client) as producer:
            await producer.send_and_wait("t", b"between runs", partition=1)
        async with member(client) as consumer:
            await consumer.subscribe("t")
            assert await values(consumer) == [b"between runs"]

    on_a_cluster(program)
