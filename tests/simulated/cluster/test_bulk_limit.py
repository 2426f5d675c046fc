"""A bulk producer gives way to other clients' small writes, but keeps most of its rate."""

import asyncio
import math
from collections import deque
from itertools import cycle

import pytest

from streamkeep import Producer
from streamkeep.producer import sender
from streamkeep_broker.kafka.wire.records import PRODUCE
from streamkeep_broker.replication.pushing import push_session
from streamkeep_broker.services.produce import GIVE_WAY_S
from streamkeep_broker.streaming import bulk_limit, full_rate
from streamkeep_common.tasks import cancel_and_wait
from tests.support.kafka.batches import kafka_batch, produce_request
from tests.support.kafka.simulated import run_kafka_world

REQUEST_BYTES = 5_000
IN_FLIGHT = 10
ROUND_TRIP_S = 0.02
MEASURED_S = 0.5
FULL_RATE = IN_FLIGHT / ROUND_TRIP_S
"""Requests a second. Disks and the client's own round trip take a little of that."""

both_protocols = pytest.mark.parametrize("protocol", ["native", "kafka"])


class Story:
    """Broker 1 leads everything. Broker 2 follows the topics `bulk` and `small`, and broker 3 `slow`."""

    def __init__(self, world, protocol):
        self.world, self.protocol = world, protocol
        self.acknowledged, self.slow_round_trip_s, self.tasks = 0, 0.0, []

    async def start(self):
        world = self.world
        for topic, partitions in ("bulk", 2), ("small", 1), ("slow", 1):
            await world.admin.create_topic(topic, partitions=partitions, replication_factor=2)
        near = dict.fromkeys([("bulk", 0), ("bulk", 1), ("small", 0)], (1, 2))
        await world.admin.reassign_partitions({**near, ("slow", 0): (1, 3)})
        await world.admin.wait_until_moved()
        await world.admin.elect_leaders()
        await world.sleep(1)
        world.fabric.weather.distance_s = self._distance_s
        options = {"linger_ms": 0, "batch_bytes": REQUEST_BYTES + 500}
        self._bulk = await world.opened.enter_async_context(Producer(world.client(), **options))
        self._small = await world.opened.enter_async_context(Producer(world.client(), linger_ms=0))
        self._kafka = world.connect()

    def _distance_s(self, *hosts):
        round_trips_s = {"broker-1broker-2": ROUND_TRIP_S, "broker-1broker-3": self.slow_round_trip_s}
        return round_trips_s.get("".join(sorted(hosts)), 0) / 2

    def keep_busy(self):
        """Let other work fill the leader's event loop."""
        self.world.broker._bulk_limit._busy_s = asyncio.get_running_loop().time

    def charge(self, request_s, other_share=0):
        """Let each bulk request take this much of the leader's time, and other work this share."""
        time_s = asyncio.get_running_loop().time
        self.world.broker._bulk_limit._busy_s = lambda: self.acknowledged * request_s + other_share * time_s()

    def trickle(self):
        async def write():
            while True:
                await self._small.send("small", b"x")
                await self.world.sleep(0.2)

        self.tasks.append(asyncio.ensure_future(write()))

    def produce(self, partitions):
        if self.protocol == "kafka":
            writers = [self._write_kafka(partitions)]
        else:
            writers = [self._write_native(*each) for each in partitions for _ in range(IN_FLIGHT // 2)]
        self.tasks += map(asyncio.ensure_future, writers)

    async def _write_native(self, topic, partition):
        while True:
            await (await self._bulk.send(topic, bytes(REQUEST_BYTES), partition=partition))
            self.acknowledged += topic == "bulk"

    async def _write_kafka(self, partitions):
        batch, sent = kafka_batch([bytes(REQUEST_BYTES)]), deque()
        for topic, partition in cycle(partitions):
            sent.append(self._kafka.send(PRODUCE, produce_request(topic, batch, partition=partition)))
            if len(sent) == IN_FLIGHT:
                (response,) = (await self._kafka.receive(sent.popleft())).responses
                assert not response.partition_responses[0].error_code
                self.acknowledged += 1

    async def rate(self):
        """Return the bulk producer's requests a second, once the limit has settled."""
        await self.world.sleep(0.4)
        before = self.acknowledged
        await self.world.sleep(MEASURED_S)
        assert not any(each.done() for each in self.tasks)
        return (self.acknowledged - before) / MEASURED_S


HEALTHY = [("bulk", 0), ("bulk", 1)]


@pytest.fixture
def play(monkeypatch):
    """Run a story in which one small request stands for a large one, because those are slow to simulate."""
    monkeypatch.setattr(bulk_limit, "MIN_BYTES", REQUEST_BYTES)
    monkeypatch.setattr(push_session, "TRICKLE_BYTES", 0)
    monkeypatch.setattr(sender, "_REQUEST_BYTES", REQUEST_BYTES)

    def run(protocol, events):
        async def main(world):
            story = Story(world, protocol)
            await story.start()
            await events(story)
            await cancel_and_wait(*story.tasks)
            world.fabric.heal()

        run_kafka_world(main, brokers=3)

    return run


@pytest.fixture
def needs_nothing(monkeypatch):
    """Treat all data in flight as a queue. None forms here, because simulated work takes no time."""
    monkeypatch.setattr(full_rate, "KEPT_SHARE", 0)
    monkeypatch.setattr(full_rate, "USEFUL_SHARE", math.inf)


@both_protocols
@pytest.mark.usefixtures("needs_nothing")
def test_a_busy_broker_holds_a_bulk_producer_back_only_beside_small_writes(play, protocol):
    async def events(story):
        story.keep_busy()
        story.produce(HEALTHY)
        assert await story.rate() > 0.7 * FULL_RATE
        story.trickle()
        assert 0.7 / ROUND_TRIP_S < await story.rate() <= 1.1 / ROUND_TRIP_S, "one request is in flight"
        assert not story.world.broker._services.produce.is_delaying

    play(protocol, events)


@both_protocols
@pytest.mark.parametrize(("busy_share", "other_share", "kept"), [(0.5, 0, 0.9), (1, 0, 0.8), (0.2, 0.8, 0.8)])
def test_a_trickle_leaves_a_producer_most_of_its_rate_over_a_long_round_trip(
    play, protocol, busy_share, other_share, kept
):
    async def events(story):
        story.produce(HEALTHY)
        alone = await story.rate()
        assert alone > 0.7 * FULL_RATE
        story.charge(busy_share / alone, other_share)
        story.trickle()
        assert await story.rate() > kept * alone

    play(protocol, events)


@both_protocols
def test_a_slow_partition_does_not_stall_a_producer_that_gives_way(play, protocol):
    async def events(story):
        story.slow_round_trip_s = 0.1
        story.produce([*HEALTHY, ("slow", 0)])
        alone = await story.rate()
        story.charge(1 / alone)
        story.trickle()
        assert await story.rate() > 0.65 * alone

    play(protocol, events)


@pytest.mark.usefixtures("needs_nothing")
@pytest.mark.parametrize("is_busy", [False, True])
def test_a_stuck_partition_does_not_stall_the_others(play, is_busy):
    """Kafka's protocol answers in order, so there a stuck partition stalls its connection in any case."""

    async def events(story):
        if is_busy:
            story.keep_busy()
        story.trickle()
        story.produce(HEALTHY)
        await story.world.sleep(full_rate.PERIOD_S)  # The producer is free until its rate has been measured.
        before = await story.rate()
        story.world.fabric.cut_both("broker-1", "broker-3")
        story.produce([("slow", 0)])
        await story.world.sleep(5 * GIVE_WAY_S)
        assert await story.rate() > 0.85 * before > 0

    play("native", events)
