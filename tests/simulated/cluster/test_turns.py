"""Small writes pass bulk work on every replica's event loop, and bulk work always advances."""

import asyncio
from collections import Counter

import pytest

from streamkeep import Consumer, Producer
from streamkeep_broker.kafka.wire.records import PRODUCE
from streamkeep_broker.streaming import turns as rules
from streamkeep_broker.streaming.turns import Turns
from streamkeep_common.tasks import cancel_and_wait
from tests.simulator.simulation import run_simulation
from tests.support.clock import ManualClock
from tests.support.kafka.batches import kafka_batch, produce, produce_request
from tests.support.kafka.simulated import run_kafka_world

STEP_S = 0.0001


class Load:
    """Clients whose steps are all that takes time on one event loop."""

    def __init__(self):
        self.clock, self.steps, self.tasks = ManualClock(), Counter(), []
        self.turns = Turns(self.clock)

    def add(self, kind, count):
        def step(client):
            self.clock.now_s += STEP_S
            self.steps[client] += 1
            if kind == "shared":
                self.turns.wrote(100)

        async def work(client):
            while True:
                await getattr(self.turns, kind).run(lambda: step(client), gives_way=kind == "reads")

        self.tasks += [asyncio.ensure_future(work((kind, number))) for number in range(count)]

    async def time_of(self, iterations):
        began_s = self.clock.now_s
        for _ in range(iterations):
            await asyncio.sleep(0)
        return self.clock.now_s - began_s


def run_load(story, seed=1):
    async def run(_simulation):
        load = Load()
        await story(load)
        await cancel_and_wait(*load.tasks)

    run_simulation(seed, run)


@pytest.mark.parametrize("readers", [1, 50])
def test_readers_give_way_only_while_small_writes_arrive(readers):
    async def story(load):
        load.add("reads", readers)
        load.turns.wrote(rules.SMALL_BYTES)
        assert await load.time_of(10) > 4 * rules.BULK_TURN_S
        load.turns.wrote(100)
        assert 0 < await load.time_of(10) < rules.BULK_TURN_S / 2
        load.clock.now_s += rules.REMEMBERED_S
        assert await load.time_of(20) > 4 * rules.BULK_TURN_S

    run_load(story)


@pytest.mark.parametrize("seed", range(3))
def test_every_bulk_client_advances_in_a_flood_of_small_writes(seed):
    async def story(load):
        for kind in ("shared", "bulk_writes", "reads"):
            load.add(kind, 3)
        for _ in range(1000):
            assert await load.time_of(1) < 2 * (rules.TURN_S + STEP_S)
        assert len(load.steps) == 9
        assert min(load.steps.values()) > load.steps.total() / 50

    run_load(story, seed)


@pytest.mark.parametrize("producers", [1, 20])
def test_a_queue_of_bulk_producers_counts_as_overload_and_leaves_mirrors_their_share(producers):
    async def story(load):
        load.add("bulk_writes", producers)
        load.add("mirrors", 1)
        delayed = 0
        for _ in range(200):
            await load.time_of(1)
            delayed += load.turns.is_delaying
        assert (delayed > 100) == (producers > 1)
        assert load.steps["mirrors", 0] > load.steps.total() / 4

    run_load(story)


@pytest.mark.parametrize("slowness", [1, 4])
def test_a_small_write_gets_its_passes_on_a_slow_machine_too(slowness):
    async def story(load):
        def step():
            load.clock.now_s += slowness * 2 * rules.SHORT_TURN_S

        load.turns.wrote(100)
        load.tasks.append(asyncio.ensure_future(load.turns.reads.run(step, gives_way=True)))
        await asyncio.sleep(0)
        for _ in range(rules.PAUSE_ITERATIONS):
            assert load.turns.reads.is_paused
            load.clock.now_s += slowness * 0.9 * rules.PAUSE_S / rules.PAUSE_ITERATIONS
            await asyncio.sleep(0)

    run_load(story)


def test_a_client_that_leaves_during_its_pause_holds_up_no_other():
    async def story(load):
        load.turns.wrote(100)
        load.add("reads", 1)
        await load.time_of(2)
        assert load.turns.reads.is_paused
        load.add("reads", 1)
        load.tasks[0].cancel()
        assert await load.time_of(10) > 0

    run_load(story)


@pytest.mark.parametrize("protocol", ["native", "kafka"])
def test_a_small_write_has_the_right_of_way_on_every_replica(protocol):
    async def story(world):
        await world.admin.create_topic("t", partitions=1, replication_factor=3)
        await world.sleep(2)
        producer = await world.opened.enter_async_context(Producer(world.client(), compression="none"))
        for size_bytes in (2 * rules.SMALL_BYTES, 100):
            if protocol == "native":
                await (await producer.send("t", bytes(size_bytes)))
            else:
                for broker in world.brokers:
                    await produce(world.connect(broker), "t", kafka_batch([bytes(size_bytes)]))
            for each in world.brokers.values():
                assert each.machine.component._turns.has_small_writes == (size_bytes == 100)

    run_kafka_world(story, brokers=3)


@pytest.mark.parametrize("seed", range(3))
def test_records_keep_their_order_if_work_pauses_after_every_step(seed, monkeypatch):
    for name in ("TURN_S", "BULK_TURN_S", "SHORT_TURN_S"):
        monkeypatch.setattr(rules, name, 0.0)
    values = [bytes([number]) * (5000 if number % 3 else 10) for number in range(30)]

    def write(world, partition):
        client = world.connect()
        for value in values:
            client.send(PRODUCE, produce_request("t", kafka_batch([value]), partition=partition))

    async def read(world, partition):
        async with Consumer(world.client()) as consumer:
            await consumer.assign({("t", partition): "earliest"})
            return [record.value async for record in consumer.records(until={("t", partition): len(values)})]

    async def story(world):
        await world.admin.create_topic("t", partitions=3)
        await world.sleep(1)
        for partition in range(3):
            write(world, partition)
        return await asyncio.gather(*(read(world, partition) for partition in range(3)))

    assert run_kafka_world(story, seed=seed) == [values] * 3
