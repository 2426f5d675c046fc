"""The readers behind the gateway, with a small budget, stalled neighbours and failing brokers."""

import asyncio
import random
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest

from streamkeep import Producer
from streamkeep.errors import DeliveryTimeoutError, StreamkeepError
from streamkeep_common.limits import MIB
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_services.gateway.relay import (
    GroupRelay,
    MemoryBudget,
    NewRecords,
    PartlyStoredError,
    QueueRelay,
    TopicReader,
    store,
)
from tests.simulated.queues.world import on_cluster


async def opened(stack, world, budget, start="earliest"):
    reader = TopicReader(world.client, budget, "t")
    stack.push_async_callback(reader.close)
    await reader.open(start)
    return reader


def places(batches):
    return [(batch.partition, offset) for batch in batches for offset in batch.offsets]


def by_partition(seen):
    return sorted(seen, key=lambda each: each[0])


@pytest.mark.parametrize("is_backlog", [True, False])
def test_stalled_readers_neither_exceed_the_budget_nor_hold_up_others_and_lose_nothing(
    is_backlog, monkeypatch
):
    monkeypatch.setattr("streamkeep_services.gateway.relay.budget.MAX_TAILS", 10)

    async def story(world):
        budget, peaks, resumed = MemoryBudget(2 * MIB), [], asyncio.Event()

        async def read(reader, stalls):
            seen = []
            while len(seen) < 150:
                seen += places(await reader.take(7, 5))
                peaks.append(sum(budget.used_bytes.values()))
                if stalls and seen:
                    await resumed.wait()
            assert by_partition(seen) == [(p, n) for p in range(3) for n in range(50)]

        async def send():
            for partition in range(3):
                await world.send([bytes(10_000)] * 50, partition=partition)

        async with AsyncExitStack() as stack, asyncio.timeout(120):
            if is_backlog:
                await send()
            readers = [await opened(stack, world, budget) for _ in range(20)]
            tasks = [asyncio.create_task(read(each, number < 17)) for number, each in enumerate(readers)]
            if not is_backlog:
                await send()
            await asyncio.gather(*tasks[17:])
            resumed.set()
            await asyncio.gather(*tasks)
        assert max(peaks) < 5 * MIB
        assert not any(budget.used_bytes.values())

    on_cluster(story, partitions=3)


async def follow(world, budget, rng, seen):
    cursor = "earliest"
    while True:
        async with AsyncExitStack() as stack:
            reader = await opened(stack, world, budget, cursor)
            for _ in range(rng.randint(1, 9)):
                seen += places(await reader.take(rng.randint(1, 30), 1))
            cursor = str(reader.cursor)


async def consume(relay, rng, seen):
    while True:
        for handout in await relay.take():
            seen += places([handout.batch])
            for ack_id in handout.ack_ids:
                asyncio.get_running_loop().call_later(rng.random(), relay.ack, [ack_id])


@pytest.mark.parametrize("seed", range(2))
def test_readers_miss_and_repeat_nothing_while_brokers_fail(seed, monkeypatch):
    monkeypatch.setattr("streamkeep_services.gateway.relay.budget.MAX_TAILS", seed)
    rng, budget = random.Random(seed), MemoryBudget(MIB // 8)

    async def story(world):
        followed, grouped, queued, stored, relays = [], [], [], [], []
        tasks = [asyncio.create_task(follow(world, budget, rng, followed))]
        for _ in range(3):
            for relay, seen in (
                (GroupRelay(world.client, budget, ["t"], group="g", max_unacked=9), grouped),
                (QueueRelay(world.client, budget, "t", queue="q", max_unacked=9), queued),
            ):
                await relay.join()
                relays.append(relay)
                tasks += map(asyncio.create_task, (consume(relay, rng, seen), relay.watch()))
            broker = rng.randint(1, 3)
            for step in range(4):
                records = NewRecords(
                    [bytes(rng.choice((10, 9_000)))] * 30, [rng.randbytes(2) for _ in range(30)]
                )
                stored += await store(world.client, world.producer, "t", records)
                if step == 1:
                    world.cluster.brokers[broker].kill()
            await world.cluster.start_broker(broker)
            await asyncio.sleep(3)
        await world.until(lambda: min(map(len, (followed, grouped, queued))) >= len(stored))
        await asyncio.sleep(3)
        assert [each for each in tasks if each.done()] == []
        assert by_partition(followed) == by_partition(grouped) == sorted(queued) == sorted(stored)
        offsets = (await world.admin.list_group_offsets(["g"]))["g"]
        assert sum(each.offset for each in offsets.values()) == len(stored)
        await cancel_and_wait(*tasks)
        await asyncio.gather(*(each.close() for each in relays))
        assert not any(budget.used_bytes.values())

    on_cluster(story, nodes=3, partitions=4)


def test_a_record_without_an_answer_is_unknown_and_one_that_was_never_sent_is_not_stored():
    async def story(world):
        async with Producer(world.client, delivery_timeout_ms=30_000) as producer:
            await store(world.client, producer, "t", NewRecords([b"a"]))
            world.cluster.brokers[1].cut_power()
            with pytest.raises(PartlyStoredError) as caught:
                await store(world.client, producer, "t", NewRecords([b"b", b"c"]))
            assert caught.value.outcomes == "UU"
            with pytest.raises(DeliveryTimeoutError):
                await store(world.client, producer, "t", NewRecords([b"d"]))

    on_cluster(story)


def test_a_cursor_is_not_refused_for_good_by_metadata_that_may_be_old():
    async def story(world):
        async with AsyncExitStack() as stack:
            cursor = (await opened(stack, world, MemoryBudget(MIB))).cursor
            newer = replace(cursor, positions={0: (0, 0), 1: (0, 0)})
            world.cluster.coordinators[1].kill()
            with pytest.raises(StreamkeepError) as caught:
                await opened(stack, world, MemoryBudget(MIB), str(newer))
            assert caught.value.retriable

    on_cluster(story)
