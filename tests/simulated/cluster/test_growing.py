"""Growing from one machine to three, on real servers in virtual time."""

import asyncio
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from streamctl.commands.grow.running import check_newcomer, judge, propose_growth
from streamctl.errors import CommandError
from streamkeep import Client, Consumer, Producer
from streamkeep_common.limits import MIB
from tests.simulated.cluster.growing import FIRST, NEW, Growing, grow
from tests.simulator.bucket import SimBucket
from tests.simulator.regions import Region, Regions
from tests.simulator.seed_run import until
from tests.simulator.simulation import run_simulation
from tests.simulator.tiers.world import BROKER_SETTINGS, TIERED, shortened
from tests.simulator.whole_cluster import WholeCluster


def on_one_machine(story, seed=1, replication_factor=0):
    async def whole(simulation):
        world = Growing(simulation)
        async with world.on_one_machine() as cluster:
            await cluster.admin.create_topic("t", partitions=6, replication_factor=replication_factor)
            await story(world, cluster)
        assert not world.failures

    run_simulation(seed, whole)


async def factors(cluster):
    topics = await cluster.admin.describe_topics()
    return {topic.name: min(len(each.isr) for each in topic.partitions) for topic in topics}


async def fill(world, cluster, size_bytes):
    async with Producer(cluster.client) as producer:
        for partition in range(6):
            await producer.send("t", world.rng.randbytes(size_bytes // 6), partition=partition)


@asynccontextmanager
async def writing(client, written):
    async def write():
        while is_running:
            value = b"%d" % len(written)
            await asyncio.wait_for(await producer.send("t", value, key=value), 5)
            written.append(value)
            await asyncio.sleep(0.1)

    is_running = True
    async with Producer(client) as producer, asyncio.TaskGroup() as tasks:
        tasks.create_task(write())
        yield
        is_running = False


@pytest.mark.parametrize(("lost", "stated"), [(1, 1), (2, 1), (3, 1), (1, 0)])
def test_no_write_fails_while_growing_is_killed_and_repeated_and_then_any_machine_can_be_lost(lost, stated):
    async def story(world, cluster):
        written = []
        async with writing(cluster.client, written):
            async with Consumer(cluster.client, group="g", start="earliest") as consumer:
                await consumer.subscribe(["t"])
                await anext(aiter(consumer))
            await world.start_machines()
            patience_s, verdict = 0.01, None
            while verdict is None:
                try:
                    verdict = await asyncio.wait_for(grow(cluster), patience_s)
                except TimeoutError:
                    patience_s *= 1.5
            assert not verdict.problems
        assert await factors(cluster) == {"t": 3, "__consumer_offsets": 3}
        world.lose_machine(lost)
        await asyncio.sleep(10)
        async with writing(cluster.client, written):
            await asyncio.sleep(2)
        async with Consumer(cluster.client) as consumer:
            partitions = await consumer.partitions_for("t")
            await consumer.assign(partitions, start="earliest")
            batches = consumer.batches(until=await consumer.end_offsets(partitions))
            assert sorted([each async for batch in batches for each in batch.values]) == sorted(written)
        problems = (await judge(cluster, (), timeout_s=1)).problems
        assert {each.code for each in problems} == {"quorum", "out-of-sync"}

    on_one_machine(story, seed=lost, replication_factor=stated)


@pytest.mark.parametrize("repeats", [False, True])
def test_a_running_client_that_was_given_only_the_first_machine_outlives_it_as_soon_as_growing_ends(repeats):
    async def story(world, cluster):
        machine = world.simulation.machine("application")
        client = Client(FIRST, network=machine.network, clock=machine.clock, rng=machine.rng)
        async with client, Producer(client) as producer:
            await (await producer.send("t", b"before", partition=0))
            await world.start_machines()
            if repeats:  # The first run is interrupted when only the wait is left.
                await grow(cluster)
            await grow(cluster, waits_for_clients=True)
            world.lose_machine(1)
            assert (await asyncio.wait_for(await producer.send("t", b"after", partition=0), 20)).offset == 1

    on_one_machine(story)


def test_topics_that_are_created_during_and_after_growing_get_three_replicas_unless_left_out():
    async def story(world, cluster):
        admin = cluster.admin
        await admin.create_topic("scratch-1", partitions=1, replication_factor=1)
        await admin.create_topic("unwanted", partitions=1, replication_factor=1)
        await fill(world, cluster, 3 * MIB)
        await world.start_machines()
        growing = asyncio.ensure_future(grow(cluster, left_out=["scratch-*"], rate_bytes=MIB // 2))
        await asyncio.sleep(8)
        assert (await factors(cluster))["t"] == 1, "the rate holds some partitions back"
        await admin.delete_topic("unwanted")
        for name in ("during", "scratch-2"):
            await admin.create_topic(name, partitions=1, replication_factor=1)
        verdict = await growing
        await admin.create_topic("after", partitions=1)
        assert await factors(cluster) == {"t": 3, "during": 3, "after": 3, "scratch-1": 1, "scratch-2": 1}
        assert not verdict.problems
        assert [it.topics for it in verdict.updates if it.code == "left-out"] == [["scratch-1", "scratch-2"]]
        assert [each.code for each in (await judge(cluster, (), timeout_s=1)).problems] == ["few-replicas"]

    on_one_machine(story, replication_factor=1)


def test_a_topic_without_a_stated_factor_grows_unasked_under_writes():
    async def story(world, cluster):
        await cluster.admin.create_topic("stated", partitions=1, replication_factor=1)
        async with writing(cluster.client, []):
            await world.start_machines()
            await asyncio.sleep(15)
        assert await factors(cluster) == {"t": 3, "stated": 1}

    on_one_machine(story)


def test_growing_is_refused_until_three_machines_can_take_part():
    async def story(world, cluster):
        async def refuses(words, named=NEW, left_out=()):
            with pytest.raises(CommandError, match=words):
                await propose_growth(cluster, named, left_out)

        await world.start_machines([2])
        await refuses("brokers on 3 machines, but they run on 2")
        await world.start_machines([3])
        await refuses("quorum of 1 coordinator would not survive", {})
        await refuses("quorum of 2 coordinators would not survive", {2: NEW[2]})
        await refuses("survive the loss of coordinator-2", NEW | {3: "coordinator-2:7102"})
        await refuses("already a member", NEW | {1: "elsewhere:7101"})
        await refuses("both have the address", NEW | {4: FIRST})
        await refuses("no topic matches", left_out=["x*"])
        world.brokers[3].kill()
        await asyncio.sleep(5)
        await refuses("no response from broker 3")

    on_one_machine(story)


def test_a_new_coordinator_that_has_created_its_own_cluster_is_refused():
    async def story(world, cluster):
        world.of_coordinators["initial_members"] = "2"
        await world.start_coordinator(2)
        await asyncio.sleep(3)
        machine = world.simulation.machine("workstation")
        async with Client(NEW[2], network=machine.network, clock=machine.clock, rng=machine.rng) as client:
            with pytest.raises(CommandError, match="belongs to another cluster"):
                await check_newcomer(client, 2, NEW[2], (await cluster.quorum()).cluster_id, timeout_s=5)

    on_one_machine(story)


def test_checking_an_empty_coordinator_does_not_use_up_a_generous_timeout():
    async def story(world, cluster):
        await world.start_coordinator(2)
        machine = world.simulation.machine("workstation")
        async with Client(NEW[2], network=machine.network, clock=machine.clock, rng=machine.rng) as client:
            cluster_id = (await cluster.quorum()).cluster_id
            await asyncio.wait_for(check_newcomer(client, 2, NEW[2], cluster_id, timeout_s=600), 10)

    on_one_machine(story)


@pytest.mark.parametrize("side", ["source", "destination"])
def test_a_link_keeps_copying_while_one_of_its_clusters_grows_and_loses_its_first_machine(side):
    async def story(world, cluster):
        other = WholeCluster(world.simulation, prefix="other-")
        await other.start()
        async with AsyncExitStack() as stack:
            east, west = (
                Region(it, stack) for it in ((world, other) if side == "source" else (other, world))
            )
            regions = Regions(world.simulation, east, west)
            await east.admin.create_topic("m", partitions=1)
            await east.write("m", [b"before"])
            await regions.run_link(regions.config("m"))
            await world.start_machines()
            assert not (await grow(cluster)).problems
            world.lose_machine(1)
            await east.write("m", [b"after"])
            await regions.caught_up(regions.config("m"))
            assert await west.values("m") == [[b"before", b"after"]]

    on_one_machine(story)


def test_the_new_machines_serve_records_that_were_only_in_the_bucket():
    async def story(simulation):
        world, bucket = Growing(simulation), SimBucket(simulation.rng("bucket"))
        world.broker_seams["open_bucket"] = bucket.open
        world.of_brokers |= BROKER_SETTINGS
        async with world.on_one_machine() as cluster, AsyncExitStack() as stack:
            region = Region(world, stack)
            await cluster.admin.enable_tier(bucket.url)
            await cluster.admin.create_topic("t", partitions=1, settings=TIERED)
            await region.write("t", [b"uploaded"])
            (log,) = world.brokers[1].machine.component.logs
            await until(lambda: log.log_start_offset == 1, 60, "the log leaves the disk")
            await world.start_machines()
            assert not (await grow(cluster)).problems
            world.lose_machine(1)
            await region.write("t", [b"after"])
            assert await region.values("t") == [[b"uploaded", b"after"]]

    with shortened():
        run_simulation(1, story)
