"""The coordinators rebuild the replicas of a broker that is gone for good, and lose nothing by it."""

import asyncio
from contextlib import asynccontextmanager, suppress
from itertools import count
from unittest.mock import patch

import pytest

from streamctl.reports.set_aside import of_doubts
from streamkeep import Admin, Consumer, Producer
from streamkeep.errors import StreamkeepError
from streamkeep_coordinator.metadata.placement import replacement
from tests.simulator.seeds import seeds
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

TOPIC, PARTITIONS = "t", 4
AFTER_S, RATE_BYTES = 10, 200_000
SETTINGS = {"replace_broker_after_ms": f"{AFTER_S}s", "replace_broker_rate_bytes": str(RATE_BYTES)}


class Site(WholeCluster):
    def __init__(self, simulation, *, racks, settings):
        super().__init__(simulation, brokers=len(racks), coordinator_settings=settings)
        self.now = simulation.loop.time
        self.acknowledged = set()
        self._racks = racks

    def launch_broker(self, number):
        self._broker_settings = {"rack": self._racks[number - 1]}
        return super().launch_broker(number)

    async def write(self):
        async with Producer(self.client(), delivery_timeout_ms=5_000) as producer:
            for number in count():
                with suppress(StreamkeepError):
                    value = b"%d" % number
                    stored = await (await producer.send(TOPIC, value, partition=number % PARTITIONS))
                    self.acknowledged.add((stored.partition, stored.offset, value))
                await self.sleep(0.5)

    async def partitions(self):
        return [each for topic in await self.admin.describe_topics() for each in topic.partitions]

    async def held_by(self, number):
        return sum(number in each.replicas for each in await self.partitions())

    async def until(self, condition):
        async with asyncio.timeout(120):
            while not condition(await self.partitions()):
                await self.sleep(0.25)

    async def first_copy(self):
        """Wait until a copy is decided, which ends too soon for polling to see. Returns its new broker."""
        with patch.object(replacement, "begin_reassignment", wraps=replacement.begin_reassignment) as begin:
            async with asyncio.timeout(2 * AFTER_S):
                while not begin.called:
                    await self.sleep(0.002)
        _, partition, target = begin.call_args_list[0].args
        (new,) = set(target.replicas) - set(partition.replicas)
        return new

    async def until_whole(self, *, without=()):
        await self.until(
            lambda found: all(len(it.replicas) == len(set(it.isr) - set(without)) == 3 for it in found)
        )

    async def prospects(self):
        """Return what health says about each broker's replicas."""
        notices = of_doubts(await self.admin.list_doubts())
        return {int(each.name): each.problem for each in notices if each.kind == "broker"}

    async def check_nothing_is_lost(self):
        await self.until(lambda found: all(each.leader for each in found))
        wanted = set(self.acknowledged)
        assert wanted
        async with Consumer(self.client(), idle_timeout_ms=3_000) as consumer:
            await consumer.assign([(TOPIC, each) for each in range(PARTITIONS)])
            stored = {(each.partition, each.offset, each.value) async for each in consumer}
        assert wanted <= stored


@asynccontextmanager
async def site(simulation, racks="abcd", settings=SETTINGS, *, filled_bytes=0):
    cluster = Site(simulation, racks=racks, settings=settings)
    await cluster.start()
    async with Admin(cluster.client()) as cluster.admin:
        await cluster.admin.wait_for_brokers(len(racks))
        await cluster.admin.create_topic(TOPIC, partitions=PARTITIONS, replication_factor=3)
        async with Producer(cluster.client(), compression="none") as producer:
            for partition in range(PARTITIONS) if filled_bytes else ():
                await producer.send(TOPIC, bytes(filled_bytes), partition=partition)
        writing = asyncio.create_task(cluster.write())
        await cluster.sleep(2)
        try:
            yield cluster
        finally:
            writing.cancel()
            await asyncio.wait([writing])
        await cluster.check_nothing_is_lost()
    assert not cluster.failures


@pytest.mark.parametrize("seed", seeds(1))
def test_a_lost_brokers_replicas_are_rebuilt_after_the_time_and_not_before(seed):
    async def story(simulation):
        async with site(simulation) as cluster:
            async with Consumer(cluster.client(), group="g") as consumer:  # It creates an internal topic.
                await consumer.subscribe(TOPIC)
                await anext(consumer)
            held = await cluster.held_by(4)
            cluster.brokers[4].cut_power()
            await cluster.sleep(AFTER_S)
            assert await cluster.held_by(4) == held > 0
            await cluster.until_whole(without=[4])
            assert "no replicas left" in (await cluster.prospects())[4]
            await cluster.admin.remove_broker(4)

    run_simulation(seed, story)


@pytest.mark.parametrize("seed", seeds(2))
def test_nothing_is_lost_if_it_returns_at_any_moment(seed):
    async def story(simulation):
        async with site(simulation, filled_bytes=100_000) as cluster:
            cluster.brokers[4].cut_power()
            if seed % 2:
                await cluster.first_copy()
                await cluster.sleep(cluster.rng.uniform(0, 0.02))
            else:
                await cluster.sleep(cluster.rng.uniform(AFTER_S - 2, AFTER_S + 8))
            await cluster.start_broker(4)
            await cluster.until_whole()
            assert all(each.identical for each in await cluster.admin.verify_replicas())

    run_simulation(seed, story)


@pytest.mark.parametrize("seed", seeds(2))
def test_nothing_is_lost_if_a_second_broker_fails_meanwhile(seed):
    async def story(simulation):
        async with site(simulation, filled_bytes=100_000) as cluster:
            second = cluster.rng.choice([1, 2, 3])
            cluster.brokers[4].cut_power()
            if seed % 2:
                await cluster.first_copy()
            else:
                await cluster.sleep(cluster.rng.uniform(0, AFTER_S + 5))
            cluster.brokers[second].cut_power()
            await cluster.sleep(cluster.rng.uniform(0, 3 * AFTER_S))
            await cluster.start_broker(second)
            await cluster.until_whole(without=[4])

    run_simulation(seed, story)


@pytest.mark.parametrize("seed", seeds(1))
def test_a_copy_to_a_broker_that_is_lost_too_is_planned_again(seed):
    async def story(simulation):
        async with site(simulation, "abcde") as cluster:
            cluster.brokers[5].cut_power()
            second = await cluster.first_copy()
            cluster.brokers[second].cut_power()
            await cluster.until(lambda found: any(each.adding_replicas == [second] for each in found))
            await cluster.until_whole(without=[5, second])

    run_simulation(seed, story)


def test_without_the_setting_nothing_moves_and_health_names_it():
    async def story(simulation):
        async with site(simulation, settings={}) as cluster:
            held = await cluster.held_by(4)
            cluster.brokers[4].cut_power()
            await cluster.sleep(70)
            assert await cluster.held_by(4) == held
            assert "replace_broker_after_ms" in (await cluster.prospects())[4]

    run_simulation(0, story)


def test_a_broker_that_is_set_aside_is_not_replaced():
    async def story(simulation):
        async with site(simulation) as cluster:
            before = [each.replicas for each in await cluster.partitions()]
            for other in (1, 2, 3):
                cluster.fabric.cut_both("broker-4", f"broker-{other}")
            await cluster.sleep(3 * AFTER_S)
            assert (await cluster.admin.describe_cluster()).brokers[3].HasField("set_aside")
            assert [each.replicas for each in await cluster.partitions()] == before

    run_simulation(0, story)


def test_no_replica_is_rebuilt_in_a_rack_that_has_one():
    async def story(simulation):
        async with site(simulation, "aabc") as cluster:
            cluster.brokers[4].cut_power()
            await cluster.sleep(2 * AFTER_S)
            assert await cluster.held_by(4) == PARTITIONS
            assert "crowding a rack" in (await cluster.prospects())[4]

    run_simulation(0, story)
