"""A restore point agrees with one set of committed transactions, and delays commits only briefly."""

import asyncio
import itertools
from unittest.mock import patch

import pytest

from streamkeep import QueueConsumer, errors
from streamkeep_broker.transactions.commit_hold import CommitHold
from streamkeep_common import methods
from streamkeep_common.errors import RestorePointUnavailableError, raise_if_error
from streamkeep_proto.v1.restore_points_pb2 import (
    HoldCommitsRequest,
    ReleaseCommitsRequest,
    TakeRestorePointRequest,
)
from tests.simulator.transactions.stage import commit_one, play, staged, write_both


async def call(stage, method, request, broker=1):
    response = await stage.client.call_broker(f"broker-{broker}:7201", method, request, timeout_s=10)
    raise_if_error(response.error)
    return response


async def take_point(stage, groups=("*",), broker=1):
    topic_ids = [each.topic_id for each in await stage.admin.describe_topics(["in", "out"])]
    request = TakeRestorePointRequest(topic_ids=topic_ids, groups=groups)
    return (await call(stage, methods.TAKE_RESTORE_POINT, request, broker)).point


def offsets_in(point):
    return {
        each.group: [at.offset for topic in each.topics for at in topic.partitions] for each in point.groups
    }


async def count_torn_points(stage):
    """Take points beside a producer that writes a record and a marker to two partitions, and one offset."""
    producer, consumer = await stage.producer(), await stage.consumer(group="g")
    await consumer.assign([("in", 0)])

    numbers = itertools.count(1)

    async def commit_three():
        for _ in range(3):
            async with producer.transaction() as transaction:
                await write_both(transaction, b"x")
                transaction.commit_offsets(consumer, {("in", 0): next(numbers)})

    async def take_later(number):
        await stage.sleep(0.001 * number)
        return await take_point(stage, broker=number % 3 + 1)

    torn = 0
    for number in range(48):
        await stage.sleep(0.5)
        point, _ = await asyncio.gather(take_later(number), commit_three())
        commits = {each.end_offset // 2 for each in point.topics[1].partitions}
        torn += commits != set(offsets_in(point).get("g", [0]))
    assert min(commits) > 138
    return torn


def test_every_transaction_is_wholly_inside_or_outside_a_point():
    assert play(count_torn_points, brokers=3) == 0


def test_points_that_ignore_the_hold_divide_transactions():
    with patch.object(CommitHold, "is_active", False), patch.object(CommitHold, "commit_decided"):
        assert play(count_torn_points, brokers=3) > 0


@staged()
async def test_a_point_has_starts_ends_open_transactions_and_only_the_named_groups(stage):
    await stage.fill(5)
    (await stage.admin.delete_records({("in", 1): 2})).values_or_raise()
    for group in ("shop.a", "shop[b]", "other"):
        await stage.admin.alter_group_offsets(group, {("in", 0): 3})
    producer = await stage.producer()
    await commit_one(producer, b"committed")
    await write_both(await producer.begin_transaction(), b"open")
    point = await take_point(stage, ["*.a", "shop[b]"])
    ranges = [
        [(at.log_start_offset, at.stable_offset, at.end_offset) for at in t.partitions] for t in point.topics
    ]
    assert ranges == [[(0, 5, 5), (2, 5, 5)], [(0, 2, 3), (0, 0, 1)]]
    assert offsets_in(point) == {"shop.a": [3], "shop[b]": [3]}
    assert not (await take_point(stage, [])).groups


@staged()
async def test_a_queue_contributes_its_definition_and_its_lowest_unfinished_offsets(stage):
    await stage.fill(3)
    async with QueueConsumer(stage.client, "in", queue="jobs") as queue:
        for _ in range(6):
            (job,) = await queue.take(1)
            if job.value != b"0-001":
                await job.ack()
        point = await take_point(stage)
    assert point.groups[0].queue.topic == "in"
    assert offsets_in(point)["jobs"] == [1, 3]


@staged()
async def test_a_hold_that_is_never_released_lets_commits_continue_and_voids_the_point(stage):
    producer, clock = await stage.producer(), stage.client.clock
    await commit_one(producer, b"first")
    hold = await call(stage, methods.HOLD_COMMITS, HoldCommitsRequest(hold_ms=250))
    began_s = clock.monotonic()
    await commit_one(producer, b"second")
    assert 0.2 < clock.monotonic() - began_s < 0.35
    with pytest.raises(RestorePointUnavailableError):
        await call(stage, methods.RELEASE_COMMITS, ReleaseCommitsRequest(hold_id=hold.hold_id))


@staged()
async def test_callers_share_a_hold_and_the_next_hold_waits_for_its_turn(stage):
    await stage.producer()
    clock, request = stage.client.clock, HoldCommitsRequest(hold_ms=250)
    began_s = clock.monotonic()
    holds = [await call(stage, methods.HOLD_COMMITS, request) for _ in range(2)]
    assert clock.monotonic() - began_s < 0.1
    for hold in holds:
        await call(stage, methods.RELEASE_COMMITS, ReleaseCommitsRequest(hold_id=hold.hold_id))
    await call(stage, methods.HOLD_COMMITS, request)
    assert clock.monotonic() - began_s >= 0.5


@staged()
async def test_a_restart_of_the_host_voids_its_hold(stage):
    await stage.producer()
    hold = await call(stage, methods.HOLD_COMMITS, HoldCommitsRequest(hold_ms=250))
    stage.cluster.brokers[1].kill()
    await stage.cluster.start_broker(1)
    await stage.producer()
    await call(stage, methods.HOLD_COMMITS, HoldCommitsRequest(hold_ms=250))
    with pytest.raises(RestorePointUnavailableError):
        await call(stage, methods.RELEASE_COMMITS, ReleaseCommitsRequest(hold_id=hold.hold_id))


@staged()
async def test_an_unknown_topic_and_an_excessive_hold_are_refused(stage):
    with pytest.raises(errors.UnknownTopicError):
        await call(stage, methods.TAKE_RESTORE_POINT, TakeRestorePointRequest(topic_ids=[bytes(16)]))
    with pytest.raises(errors.InvalidRequestError):
        await call(stage, methods.HOLD_COMMITS, HoldCommitsRequest(hold_ms=60_000))
