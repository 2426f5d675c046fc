"""The readers behind the gateway, with a small budget, stalled neighbours and failing brokers."""

import asyncio
import random
from contextlib import AsyncExitStack
from dataclasses import replace
from itertools import cycle, product

import pytest

from streamkeep import Producer
from streamkeep.consumer import fetch_link
from streamkeep.consumer.fetcher import Fetcher
from streamkeep.errors import DeliveryTimeoutError, StreamkeepError
from streamkeep_common.limits import MIB
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_services.gateway.relay import (
    AckTimeoutError,
    GroupRelay,
    MemoryBudget,
    NewRecords,
    PartlyStoredError,
    QueueRelay,
    TopicReader,
    position_of,
    send_lone,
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


def test_a_lone_record_has_the_same_outcomes():
    async def story(world):
        async with Producer(world.client, delivery_timeout_ms=30_000) as producer:
            assert send_lone(producer, "unknown", NewRecords([b"a"])) is None
            await store(world.client, producer, "t", NewRecords([b"a"]))
            assert await position_of(send_lone(producer, "t", NewRecords([b"b"]))) == (0, 1)
            world.cluster.brokers[1].cut_power()
            with pytest.raises(PartlyStoredError) as caught:
                await position_of(send_lone(producer, "t", NewRecords([b"c"])))
            assert caught.value.outcomes == "U"
            with pytest.raises(DeliveryTimeoutError):
                await position_of(send_lone(producer, "t", NewRecords([b"d"])))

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


@pytest.fixture
def fetched_bytes(monkeypatch):
    """The size of each response that has come from a broker."""
    sizes, on_fetched = [], fetch_link._Stream.on_fetched

    def counting(stream, reader, fetched):
        sizes.append(sum(len(each.records) for each in fetched.data.batches))
        on_fetched(stream, reader, fetched)

    monkeypatch.setattr(fetch_link._Stream, "on_fetched", counting)
    return sizes


async def page(world, budget, start, limit):
    reader, seen = TopicReader(world.client, budget, "t", is_page=True), []
    try:
        await reader.open(start)
        while len(seen) < limit and not reader.is_at_end:
            seen += places(await reader.take(limit - len(seen), 5))
        return seen, str(reader.cursor)
    finally:
        await reader.close()


@pytest.mark.parametrize(
    ("partitions", "batch", "gateways", "memory_mib"),
    [(1, 200, 1, 64), (3, 200, 2, 64), (1, 200, 1, 1), (12, 100, 1, 3), (1, 1, 20, 64)],
)
def test_paging_fetches_at_most_twice_what_it_returns(fetched_bytes, partitions, batch, gateways, memory_mib):
    async def story(world):
        rng, budgets = random.Random(1), [MemoryBudget(memory_mib * MIB) for _ in range(gateways)]
        count = max(batch, 100)
        for partition, _ in product(range(partitions), range(count // batch)):
            await world.send([rng.randbytes(2_000) for _ in range(batch)], partition=partition)
        seen, cursor, turns = [], "earliest", cycle(budgets)
        while len(seen) < partitions * count:
            more, cursor = await page(world, next(turns), cursor, 20)
            assert len(more) == 20
            seen += more
        assert by_partition(seen) == [(p, n) for p in range(partitions) for n in range(count)]
        assert sum(fetched_bytes) <= 2 * 2_020 * len(seen)
        for each in budgets:
            assert each.cache.size_bytes <= each.limit_bytes and not any(each.used_bytes.values())
            each.cache.expire(world.client.clock.monotonic() + 301)
            assert each.cache.size_bytes == 0

    on_cluster(story, partitions=partitions)


def test_opening_a_stream_does_not_touch_the_other_readers(monkeypatch):
    followed, follow_leaders = [], Fetcher._follow_leaders
    monkeypatch.setattr(Fetcher, "_follow_leaders", lambda it: (followed.append(it), follow_leaders(it)))

    async def story(world):
        budget = MemoryBudget(MIB)
        async with AsyncExitStack() as stack:
            await opened(stack, world, budget)
            first = followed[0]
            followed.clear()
            await opened(stack, world, budget, "latest")
            for relay in (
                GroupRelay(world.client, budget, ["t"], group="g", start="latest"),
                QueueRelay(world.client, budget, "t", queue="q"),
            ):
                stack.push_async_callback(relay.close)
                await relay.join()
            assert followed and first not in followed

    on_cluster(story)


@pytest.mark.parametrize("kind", ["group", "queue"])
def test_only_in_a_group_does_a_records_time_begin_when_it_is_the_oldest(kind):
    async def story(world):
        await world.send([b""] * 10)
        options = {"max_unacked": 10, "max_processing_ms": 10_000}
        if kind == "group":
            relay = GroupRelay(world.client, MemoryBudget(MIB), ["t"], group="g", **options)
        else:
            relay = QueueRelay(world.client, MemoryBudget(MIB), "t", queue="q", **options)
        await relay.join()
        watching, ack_ids = asyncio.create_task(relay.watch()), []
        while len(ack_ids) < 10:
            ack_ids += [ack_id for each in await relay.take() for ack_id in each.ack_ids]
        for ack_id in ack_ids[:4]:
            await asyncio.sleep(8)
            relay.ack([ack_id])
        assert watching.done() == (kind == "queue")
        for ack_id in ack_ids[5:7]:  # Acks of later records are no progress for the oldest.
            await asyncio.sleep(6)
            relay.ack([ack_id])
        assert isinstance(watching.exception(), AckTimeoutError)
        await relay.close()

    on_cluster(story)


@pytest.mark.parametrize("busy", range(4))
def test_a_busy_member_keeps_only_the_partitions_whose_records_it_holds(busy):
    async def story(world):
        first, *others = (
            GroupRelay(world.client, MemoryBudget(MIB), ["t"], group="g", max_unacked=1) for _ in range(4)
        )
        await world.send([b""], partition=busy)
        await first.join()
        (held,) = await first.take()
        tasks, seen = [asyncio.create_task(each) for each in (first.take(), first.watch())], []
        for each in others:  # Every one is another rebalance.
            await each.join()
            tasks += map(asyncio.create_task, (consume(each, random.Random(1), seen), each.watch()))
            await asyncio.sleep(3)
        for partition in range(4):
            await world.send([b""], partition=partition)
        await world.until(lambda: len(seen) >= 2)
        assert busy not in dict(seen)
        first.ack(held.ack_ids)
        await world.until(lambda: len(seen) == 3)
        assert (busy, 0) not in seen
        await cancel_and_wait(*tasks)
        await asyncio.gather(*(each.close() for each in (first, *others)))

    on_cluster(story, partitions=4)


def test_a_worker_that_has_stopped_reading_asks_for_no_more_jobs():
    async def story(world):
        relay = QueueRelay(world.client, MemoryBudget(MIB), "t", queue="q", max_unacked=100)
        await relay.join()
        await world.send([b""])
        await relay.take()
        watching = asyncio.create_task(relay.watch())
        await world.send([b""] * 10)
        await asyncio.sleep(5)
        (worker,) = (await world.admin.describe_queue("q")).members
        assert (worker.capacity, worker.leased) == (1, 1)
        assert await relay.take()
        await cancel_and_wait(watching)
        await relay.close()

    on_cluster(story)
