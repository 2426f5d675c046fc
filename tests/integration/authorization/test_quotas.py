"""Quotas slow their client and nobody else. All times are virtual."""

import asyncio
from contextlib import suppress
from unittest.mock import AsyncMock, patch

import pytest

from streamctl.commands.consume.consuming import read_spans
from streamctl.errors import CommandError
from streamkeep import Admin, CommittedOffset, Quota
from streamkeep._cluster.metadata_cache import MetadataCache
from streamkeep_broker.services.member_session import MemberSession
from streamkeep_common import methods
from streamkeep_common.authorization.quotas import REQUESTS, Buckets, Limit, find_limit
from streamkeep_common.seams import RpcError
from tests.integration.authorization.world import BROKER, COORDINATOR, simulated


async def seconds(work):
    began_s = asyncio.get_running_loop().time()
    await work
    return asyncio.get_running_loop().time() - began_s


async def limit(world, **limits):
    await world.admin.set_quota(Quota("User:ann", **limits))
    await world.sleep(0.1)


async def write(producer, count, size=10_000):
    for _ in range(count):
        await (await producer.send("orders", bytes(size)))


def test_the_most_specific_quota_applies_in_the_order_of_kafka():
    levels = [
        ("User:a", "c"),
        ("User:a", "*"),
        ("User:a", ""),
        ("User:*", "c"),
        ("User:*", "*"),
        ("User:*", ""),
        ("", "c"),
        ("", "*"),
    ]
    quotas = {key: Quota(*key, requests_per_s=rank) for rank, key in enumerate(levels, start=1)}
    for rank, key in enumerate(levels, start=1):
        shared_by = "User:a" if key[0] else None, "c" if key[1] else None
        assert find_limit(quotas, REQUESTS, "User:a", "c") == Limit(REQUESTS, rank, *shared_by)
        quotas[key] = Quota(*key, connections=1)
    assert find_limit(quotas, REQUESTS, "User:a", "c") is None


def test_idle_buckets_are_forgotten_and_debts_are_not():
    buckets, debtor = Buckets(), Limit(REQUESTS, 1, "User:a", None)
    buckets.take(debtor, 10_001, 0)
    for now_s in range(5_000):
        buckets.take(Limit(REQUESTS, 1, None, str(now_s)), 1, now_s)
    assert len(buckets) <= 1_000
    assert buckets.take(debtor, 0, 5_000) == 5_000


@simulated(authorizer="off")
async def test_a_backlog_outlasts_the_delivery_timeout_and_the_broker_is_not_doubted(world):
    await limit(world, produce_bytes_per_s=5_000)
    producer = await world.producer("ann", delivery_timeout_ms=3_000, batch_bytes=12_000)
    deliveries = [await producer.send("orders", bytes(10_000)) for _ in range(11)]
    with patch.object(MetadataCache, "refresh_soon") as doubted:
        assert await seconds(producer.flush()) == pytest.approx(19, abs=1)
    assert [(await each).offset for each in deliveries] == list(range(11))
    assert producer.metrics().throttled_ms == pytest.approx(19_000, abs=1_000)
    assert (doubted.call_count, producer.metrics().batches_retried) == (0, 0)


@simulated(authorizer="off")
async def test_producers_of_one_principal_share_its_quota_and_others_are_untouched(world):
    await limit(world, produce_bytes_per_s=20_000)
    producers = [await world.producer(user) for user in ("ann", "ann", "bob")]
    taken_s = await asyncio.gather(*(seconds(write(each, 12)) for each in producers))
    assert taken_s == pytest.approx([10, 10, 0], abs=1.5)
    assert producers[2].metrics().throttled_ms == 0


@simulated(authorizer="off")
async def test_a_new_stream_inherits_the_debt_and_removing_the_quota_frees_it(world):
    await limit(world, produce_bytes_per_s=10)
    await write(await world.producer("ann"), 1)
    writing = asyncio.create_task(write(await world.producer("ann"), 1))
    await world.sleep(5)
    assert not writing.done()
    await world.admin.remove_quota("User:ann")
    await asyncio.wait_for(writing, 1)


@simulated(authorizer="off")
async def test_a_consumer_is_slowed_and_sees_it(world):
    await world.fill("orders", 6, 10_000)
    await limit(world, fetch_bytes_per_s=2_000)
    consumer = await world.consumer("ann")
    await consumer.assign({("orders", 0): 0})
    with patch.object(MetadataCache, "refresh_soon") as doubted:
        assert sum([await seconds(anext(consumer)) for _ in range(6)]) == pytest.approx(24, abs=1)
    assert consumer.metrics().throttled_ms == pytest.approx(24_000, abs=1_000)
    assert doubted.call_count == 0


@simulated(authorizer="off", coordinators=3)
async def test_requests_are_slowed_and_never_time_out(world):
    await limit(world, requests_per_s=2)
    assert await seconds(write(await world.producer("ann"), 20, 1)) == pytest.approx(10, abs=1.5)
    admin = Admin(world.client_of("ann"), request_timeout_ms=5_000)
    assert sum([await seconds(admin.list_topics()) for _ in range(20)]) > 2
    assert all(await asyncio.gather(*(admin.list_topics() for _ in range(50))))


@simulated()
async def test_a_client_is_slowed_also_on_the_calls_that_servers_make(world):
    await limit(world, requests_per_s=2)

    async def repeat(user, method, address):
        for _ in range(10):
            with suppress(RpcError):
                await world.call(user, method, address)

    await world.admin.set_quota(Quota("User:broker", requests_per_s=2))
    for method, address in [
        (methods.ABORT_TRANSACTION, BROKER),
        (methods.WRITE_MARKERS, BROKER),
        (methods.INITIALIZE_CLUSTER, COORDINATOR),
    ]:
        assert await seconds(repeat("ann", method, address)) > 3
        assert await seconds(repeat("broker-9", method, address)) < 1


@simulated(authorizer="off")
async def test_a_connection_above_the_quota_is_slow_until_a_place_is_free(world):
    await limit(world, connections=1)
    first, second = await world.producer("ann"), await world.producer("ann")
    assert await seconds(write(first, 10)) < 1
    assert await seconds(write(second, 10)) == pytest.approx(9, abs=1)
    await first.close()
    assert await seconds(write(second, 10)) < 2


@simulated(authorizer="off", coordinators=3, brokers=3)
async def test_groups_transactions_and_the_cluster_work_under_the_smallest_default_quota(world):
    await world.admin.set_quota(Quota("User:*", requests_per_s=1, connections=1))
    await world.admin.create_topic("results")
    await world.fill("orders", 3)
    consumer, producer = (
        await world.consumer("ann", group="g"),
        await world.producer("ann", transactional_id="t"),
    )
    await consumer.subscribe("orders")
    for _ in range(3):
        record = await anext(consumer)
        async with producer.transaction(consumer) as transaction:
            await transaction.send("results", record.value)
    assert (await world.admin.list_group_offsets(["g"]))["g"]["orders", 0].offset == 3


@simulated(authorizer="off")
async def test_streamctl_consume_does_not_take_a_quota_for_a_stall(world):
    await world.fill("orders", 2, 10_000)
    await limit(world, fetch_bytes_per_s=1_000)
    sink, partition = AsyncMock(is_full=False), ("orders", 0)
    with pytest.raises(CommandError, match="no record arrived for 2 s"):
        await read_spans(await world.consumer("ann"), {partition: 0}, {partition: 3}, sink, stall_timeout_s=2)
    assert sink.take.await_count == 2


async def member_of_g(world):
    await world.fill("orders")
    consumer = await world.consumer("ann", group="g")
    await consumer.subscribe("orders")
    await consumer.next_batches()
    return consumer


async def commit(consumer, count, metadata=""):
    for _ in range(count):
        await consumer.commit({("orders", 0): CommittedOffset(1, metadata)})


@simulated(authorizer="off")
async def test_the_commits_of_a_member_count_as_requests(world):
    consumer = await member_of_g(world)
    await limit(world, requests_per_s=2)
    assert await seconds(commit(consumer, 12)) == pytest.approx(5, abs=1)


@simulated(authorizer="off")
async def test_commits_without_a_membership_count_as_produced_bytes(world):
    consumer = await world.consumer("ann", group="g")
    await consumer.assign({("orders", 0): 0})
    await commit(consumer, 1)
    await limit(world, produce_bytes_per_s=4_000)
    assert await seconds(commit(consumer, 10, "x" * 2_000)) == pytest.approx(4, abs=1)


@simulated(authorizer="off")
async def test_a_member_whose_commits_wait_longer_than_its_session_stays_in_the_group(world):
    consumer = await member_of_g(world)
    before = (await world.admin.describe_groups(["g"]))["g"].members[0]
    await limit(world, produce_bytes_per_s=200)
    with patch.object(MemberSession, "_join") as joined_again:
        assert await seconds(commit(consumer, 2, "x" * 4_000)) == pytest.approx(20, abs=2)
    after = (await world.admin.describe_groups(["g"]))["g"].members[0]
    assert (after.member_id, joined_again.call_count) == (before.member_id, 0)


@simulated(authorizer="off")
async def test_the_backlog_of_a_producer_does_not_delay_the_consumers_of_its_principal(world):
    member = await member_of_g(world)
    newcomer, unsubscribed = await world.consumer("ann", group="h"), await world.consumer("ann", group="i")
    await unsubscribed.assign({("orders", 0): 0})
    await limit(world, produce_bytes_per_s=1_000)
    await write(await world.producer("ann"), 1, size=100_000)
    assert await seconds(newcomer.subscribe("orders")) < 1
    assert await seconds(commit(member, 3)) < 1
    assert await seconds(commit(unsubscribed, 3)) < 1
