"""ConsumerGroupHeartbeat and ConsumerGroupDescribe on a simulated cluster: error codes and timeouts."""

import asyncio
from unittest.mock import patch

from streamkeep import Consumer
from streamkeep_broker.groups import consumer_groups
from streamkeep_broker.kafka.wire import consumer_groups as wire
from streamkeep_broker.kafka.wire import group_offsets as offsets
from streamkeep_broker.kafka.wire import groups
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.errors import DiskFullError
from tests.support.kafka.group_member import RawConsumer, RawMember, commit, committed
from tests.support.kafka.simulated import run_kafka_world
from tests.support.kafka.transactions import Session, first_error

GROUP = "billing"


def simulated(story):
    """Turn `story(world, client)` into a test on one broker that has the topic `orders` with 2 partitions."""

    async def run(world):
        await world.admin.create_topic("orders", partitions=2)
        await story(world, await connect(world))

    def test():
        run_kafka_world(run, brokers=1, coordinators=1)

    return test


async def connect(world):
    client = world.connect()
    await client.call(groups.FIND_COORDINATOR, groups.FindCoordinatorRequest(coordinator_keys=[GROUP]))
    await asyncio.sleep(1)
    return client


async def describe(client, group=GROUP):
    request = wire.ConsumerGroupDescribeRequest(group_ids=[group])
    return (await client.call(wire.CONSUMER_GROUP_DESCRIBE, request)).groups[0]


async def listed(client, version=5, **filters):
    response = await client.call(groups.LIST_GROUPS, groups.ListGroupsRequest(**filters), version)
    return {each.group_id: (each.group_type, each.group_state) for each in response.groups}


@simulated
async def test_invalid_joins_are_refused_and_create_no_group(_world, client):
    for fields, expected in (
        ({"member_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"member_id": "x" * 65}, ErrorCode.INVALID_REQUEST),
        ({"instance_id": ""}, ErrorCode.INVALID_REQUEST),
        ({"member_epoch": -2}, ErrorCode.INVALID_REQUEST),
        ({"rebalance_timeout_ms": -1}, ErrorCode.INVALID_REQUEST),
        ({"topic_partitions": None}, ErrorCode.INVALID_REQUEST),
        ({"subscribed_topic_names": None}, ErrorCode.INVALID_REQUEST),
        ({"server_assignor": "sticky"}, ErrorCode.UNSUPPORTED_ASSIGNOR),
        ({"subscribed_topic_regex": "("}, ErrorCode.INVALID_REGULAR_EXPRESSION),
        ({"group_id": ""}, ErrorCode.INVALID_GROUP_ID),
        ({"member_epoch": 1}, ErrorCode.UNKNOWN_MEMBER_ID),
    ):
        assert await RawConsumer(client, GROUP, "a").join(**fields) == expected, fields
    assert (await describe(client)).error_code == ErrorCode.GROUP_ID_NOT_FOUND


@simulated
async def test_a_join_succeeds_when_it_is_retried_after_its_assignment_could_not_be_stored(_world, client):
    member = RawConsumer(client, GROUP, "a")
    with patch.object(consumer_groups, "rebalance", side_effect=DiskFullError("the disk is full")):
        assert await member.join() == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert (await member.join(), member.epoch, member.partitions) == (0, 1, [0, 1])


@simulated
async def test_a_partition_moves_only_after_its_owner_has_released_it(_world, client):
    first, second = await RawConsumer(client, GROUP, "a").start(), RawConsumer(client, GROUP, "", version=0)
    first_epoch = first.epoch
    assert (await second.join(), await first.send(), await second.send()) == (0, 0, 0)
    assert (len(first.partitions), second.partitions, second.interval_ms) == (1, [], 500)
    assert await listed(client) == {GROUP: ("consumer", "Reconciling")}
    assert await listed(client, 4) == {GROUP: ("", "PreparingRebalance")}
    assert await first.commit(0, 1) == [0, 0]

    assert (await first.acknowledge(), await second.send(), await second.acknowledge()) == (0, 0, 0)
    (kept,), (moved,) = first.partitions, second.partitions
    assert (kept + moved, second.interval_ms) == (1, 2_000)
    assert await first.commit(kept, moved, epoch=first_epoch) == [0, ErrorCode.STALE_MEMBER_EPOCH]
    assert await second.commit(moved, epoch=first_epoch) == [ErrorCode.STALE_MEMBER_EPOCH]
    assert await first.commit(kept, epoch=99) == [ErrorCode.STALE_MEMBER_EPOCH]
    assert await first.commit(kept, version=8) == [ErrorCode.UNSUPPORTED_VERSION]
    assert await commit(client, GROUP, {("orders", 0): 1}) == [ErrorCode.UNKNOWN_MEMBER_ID]
    for fields in (
        {"member_epoch": first_epoch},
        {"member_epoch": 99},
        {"topic_partitions": second.assignment},
    ):
        assert await first.send(**fields) == ErrorCode.FENCED_MEMBER_EPOCH


@simulated
async def test_an_offset_fetch_is_checked_only_if_it_names_a_member(_world, client):
    member = await RawConsumer(client, GROUP, "a").start()
    senders = [(None, -1), ("a", member.epoch), ("a", 99), ("b", 1)]
    codes = []
    for member_id, epoch in senders:
        group = offsets.OffsetFetchRequestGroup(
            group_id=GROUP, member_id=member_id, member_epoch=epoch, topics=None
        )
        response = await client.call(offsets.OFFSET_FETCH, offsets.OffsetFetchRequest(groups=[group]))
        codes.append(response.groups[0].error_code)
    assert codes == [0, 0, ErrorCode.STALE_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID]


@simulated
async def test_a_member_is_removed_after_its_rebalance_timeout_or_its_session_timeout(_world, client):
    slow = await RawConsumer(client, GROUP, "a").start(rebalance_timeout_ms=5_000)
    other = await RawConsumer(client, GROUP, "b").start()
    assert await slow.send() == 0
    await asyncio.sleep(4)
    assert await slow.send() == 0
    await asyncio.sleep(2)
    assert (await slow.send(), await other.send()) == (ErrorCode.FENCED_MEMBER_EPOCH, 0)
    assert other.partitions == [0, 1]

    await asyncio.sleep(44)
    assert len((await describe(client)).members) == 1
    await asyncio.sleep(2)
    assert await other.send() == ErrorCode.UNKNOWN_MEMBER_ID


@simulated
async def test_a_pattern_follows_the_topics_as_they_are_created_and_deleted(world, client):
    member = await RawConsumer(client, GROUP, "a").start(
        subscribed_topic_names=[], subscribed_topic_regex="eu-.*"
    )
    await world.admin.create_topic("eu-orders", partitions=3)
    await asyncio.sleep(1)
    assert (await member.send(), member.partitions) == (0, [0, 1, 2])
    await world.admin.delete_topic("eu-orders")  # before the client could look up its name
    await asyncio.sleep(1)
    assert (await member.send(), member.partitions) == (0, [])
    assert await member.send(subscribed_topic_names=["orders"], subscribed_topic_regex="") == 0
    assert member.partitions == [0, 1]
    (described,) = (await describe(client)).members
    assert (described.subscribed_topic_names, described.subscribed_topic_regex) == (["orders"], "")


async def unsubscribe_before_reporting(client, topics):
    """Return a member that changed to `topics` 11 s ago without reporting `orders`, and its successor."""
    first, second = RawConsumer(client, GROUP, "a"), RawConsumer(client, GROUP, "b")
    assert (await first.join(rebalance_timeout_ms=30_000), await second.join()) == (0, 0)
    assert await first.send(subscribed_topic_names=topics) == 0
    assert (await second.send(), first.partitions, second.partitions) == (0, [0, 1], [])
    await asyncio.sleep(11)
    assert await first.send() == 0
    return first, second


@simulated
async def test_partitions_that_a_client_never_took_move_once_it_reports_its_next_assignment(world, client):
    await world.admin.create_topic("refunds", partitions=1)
    first, second = await unsubscribe_before_reporting(client, ["refunds"])
    assert (await first.acknowledge(), await second.send()) == (0, 0)
    assert (first.partitions, second.partitions) == ([0], [0, 1])


@simulated
async def test_partitions_that_a_client_never_took_move_after_its_rebalance_timeout(_world, client):
    first, second = await unsubscribe_before_reporting(client, [])
    assert await first.acknowledge() == 0
    await asyncio.sleep(31)
    assert (await first.send(), await second.send()) == (0, 0)
    assert (first.partitions, second.partitions) == ([], [0, 1])


@simulated
async def test_a_client_that_is_slow_to_take_unsubscribed_partitions_remains_their_only_owner(_world, client):
    first, second = await unsubscribe_before_reporting(client, [])
    (topic,) = (await describe(client)).members[1].target_assignment.topic_partitions
    taken = [wire.TopicIdPartitions(topic_id=topic.topic_id, partitions=[0, 1])]
    for report in ([], taken):  # during the client's callback, and after it
        assert (await first.send(topic_partitions=report), await second.send()) == (0, 0)
        assert second.partitions == []
    assert (await first.acknowledge(), await second.send(), second.partitions) == (0, 0, [0, 1])


async def change_host(world, *members):
    world.brokers[1].cut_power()
    await world.start_broker(1)
    await asyncio.sleep(10)
    client = await connect(world)
    for each in members:
        each.client = client


@simulated
async def test_a_slow_client_remains_the_only_owner_of_unsubscribed_partitions_on_a_new_host(world, client):
    first, second = await unsubscribe_before_reporting(client, [])
    (topic,) = (await describe(client)).members[1].target_assignment.topic_partitions
    await change_host(world, first, second)
    taken = [wire.TopicIdPartitions(topic_id=topic.topic_id, partitions=[0, 1])]
    for report in ([], [], taken):  # during the client's callback, and after it
        assert (await first.send(topic_partitions=report), await second.acknowledge()) == (0, 0)
        assert second.partitions == []
    assert (await first.acknowledge(), await second.send(), second.partitions) == (0, 0, [0, 1])


@simulated
async def test_a_new_host_moves_partitions_that_a_client_never_took_after_its_rebalance_timeout(
    world, client
):
    first, second = await unsubscribe_before_reporting(client, [])
    await change_host(world, first, second)
    assert (await first.acknowledge(), await second.acknowledge(), second.partitions) == (0, 0, [])
    await asyncio.sleep(31)
    assert (await first.send(), await second.send(), second.partitions) == (0, 0, [0, 1])


@simulated
async def test_an_instance_id_passes_to_a_successor_only_after_its_holder_has_left(_world, client):
    first = await RawConsumer(client, GROUP, "a", instance_id="worker").start()
    second, epoch = RawConsumer(client, GROUP, "b", instance_id="worker"), first.epoch
    assert await second.join() == ErrorCode.UNRELEASED_INSTANCE_ID
    assert await first.send(member_epoch=-2) == 0
    assert await first.send(member_epoch=epoch) == ErrorCode.FENCED_MEMBER_EPOCH
    assert (await second.join(), second.epoch, second.partitions) == (0, epoch, [0, 1])
    assert await first.send(member_epoch=epoch) == ErrorCode.FENCED_INSTANCE_ID

    assert await RawMember(client, GROUP, instance_id="worker").leave() == 0
    assert await second.send() == ErrorCode.UNKNOWN_MEMBER_ID


@simulated
async def test_a_new_host_keeps_members_and_does_not_give_away_an_instance_id(world, client):
    member = await RawConsumer(client, GROUP, "a", instance_id="worker").start()
    before = member.epoch, member.partitions
    await change_host(world, member)
    successor = RawConsumer(member.client, GROUP, "b", instance_id="worker")
    assert await successor.join() == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert (await member.send(), (member.epoch, member.partitions)) == (0, before)
    assert await successor.join() == ErrorCode.UNRELEASED_INSTANCE_ID

    await RawConsumer(member.client, GROUP, "c").start()
    assert await member.send() == ErrorCode.COORDINATOR_NOT_AVAILABLE  # asks for a full heartbeat
    assert (await member.acknowledge(), len(member.partitions)) == (0, 1)


@simulated
async def test_sdk_consumers_may_be_in_the_group_and_classic_members_may_not(world, client):
    member = await RawConsumer(client, GROUP, "a").start(server_assignor="uniform")
    async with Consumer(world.client(), group=GROUP, client_id="sdk") as consumer:
        await consumer.subscribe("orders")
        assert (await member.send(), await member.acknowledge()) == (0, 0)
        group = await describe(client)
        shares = {
            each.client_id: len(each.assignment.topic_partitions[0].partitions) for each in group.members
        }
        assert (group.group_state, group.assignor_name, shares) == (
            "Stable",
            "uniform",
            {"sdk": 1, "test": 1},
        )
    assert (await RawMember(client, GROUP).join()).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert (await member.commit(*member.partitions), await member.send(member_epoch=-1)) == ([0], 0)

    await RawMember(client, GROUP).start()
    assert await member.join() == (await describe(client)).error_code == ErrorCode.GROUP_ID_NOT_FOUND
    assert await listed(client, types_filter=["consumer"]) == {}


@simulated
async def test_a_new_host_does_not_revoke_a_partition_that_the_client_may_still_be_taking(world, client):
    first, second = RawConsumer(client, GROUP, "a"), RawConsumer(client, GROUP, "b")
    assert (await first.join(), await second.join(), first.partitions) == (0, 0, [0, 1])
    await change_host(world, first, second)
    for _ in range(3):  # The first client is still in its callback, so it reports what it had before.
        assert (await first.send(topic_partitions=[]), await second.acknowledge()) == (0, 0)
        assert (first.partitions, second.partitions) == ([0, 1], [])

    assert (await first.acknowledge(), await first.acknowledge(), await second.send()) == (0, 0, 0)
    assert sorted(first.partitions + second.partitions) == [0, 1]


@simulated
async def test_a_new_host_lets_a_successor_replace_a_static_member_that_has_left(world, client):
    member = await RawConsumer(client, GROUP, "a", instance_id="worker").start()
    epoch = member.epoch
    assert await member.send(member_epoch=-2) == 0
    await change_host(world, member)
    successor = RawConsumer(member.client, GROUP, "b", instance_id="worker")
    assert await member.send(member_epoch=epoch) == ErrorCode.FENCED_MEMBER_EPOCH
    assert (await successor.join(), successor.epoch, successor.partitions) == (0, epoch, [0, 1])
    assert await member.join() == ErrorCode.UNRELEASED_INSTANCE_ID


@simulated
async def test_a_member_commits_only_its_own_partitions_in_a_transaction(_world, client):
    first = await RawConsumer(client, GROUP, "a").start()
    second, old_epoch = await RawConsumer(client, GROUP, "b").start(), first.epoch
    assert (await first.send(), await first.acknowledge(), await second.send()) == (0, 0, 0)
    (kept,), (moved,) = first.partitions, second.partitions
    find = groups.FindCoordinatorRequest(key_type=1, coordinator_keys=["copier"])
    await client.call(groups.FIND_COORDINATOR, find)
    await asyncio.sleep(1)
    for protocol in (1, 2):
        session = Session("copier", protocol)
        session = session.after(await client.call(*session.init()))
        if protocol == 1:
            assert first_error(await client.call(*session.add_offsets(GROUP))) == 0
        for number, member_id, epoch, expected in (
            (moved, "a", old_epoch, ErrorCode.ILLEGAL_GENERATION),
            (moved, "a", first.epoch, ErrorCode.ILLEGAL_GENERATION),
            (kept, "a", 99, ErrorCode.ILLEGAL_GENERATION),
            (kept, "gone", first.epoch, ErrorCode.UNKNOWN_MEMBER_ID),
            (kept, "a", old_epoch, ErrorCode.NONE),
            (kept, "a", first.epoch, ErrorCode.NONE),
        ):
            sender = {"member_id": member_id, "generation_id": epoch}
            request = session.commit_offset(GROUP, ("orders", number), protocol, **sender)
            assert first_error(await client.call(*request)) == expected, (number, sender)
        assert first_error(await client.call(*session.end(commit=True))) == 0
        await asyncio.sleep(1)
        assert await committed(client, GROUP, [("orders", kept), ("orders", moved)]) == [protocol, -1]
