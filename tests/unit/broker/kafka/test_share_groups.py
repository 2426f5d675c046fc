"""The members, offsets and configs of share groups, on three simulated brokers."""

from itertools import product
from unittest.mock import patch

import pytest

from streamkeep import Producer
from streamkeep_broker.groups.shares import calls
from streamkeep_broker.groups.shares.configs import DELIVERY_LIMIT, ISOLATION, OFFSET_RESET, SESSION_TIMEOUT
from streamkeep_broker.kafka.wire import configs, groups
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.errors import GroupNotEmptyError, TimedOutError
from streamkeep_common.share_groups import share_queue_name
from tests.support.kafka.group_member import RawConsumer, commit
from tests.support.kafka.share_admin import RawShareGroup
from tests.support.kafka.simulated import run_kafka_world

EARLIEST = {OFFSET_RESET: "earliest"}


def simulated(story):
    """Turn `story(world, group)` into a test with the topics `orders`, which has 3 records, and `mail`."""

    async def run(world):
        for topic in ("orders", "mail"):
            await world.admin.create_topic(topic, partitions=1)
        await produce(world, 3)
        await story(world, await find(world, "work"))

    def test():
        run_kafka_world(run, brokers=3, coordinators=1)

    return test


async def produce(world, count, partition=0):
    async with Producer(world.client()) as producer:
        for _ in range(count):
            await producer.send("orders", b"job", partition=partition)


async def find(world, name, through=1):
    request = groups.FindCoordinatorRequest(coordinator_keys=[name])
    (host,) = (await world.connect(through).call(groups.FIND_COORDINATOR, request)).coordinators
    await world.sleep(1)
    return RawShareGroup(world.connect(host.node_id), name)


def shards(world):
    return [
        shard for each in world.brokers.values() for shard in each.machine.component._services.hosts.groups
    ]


def stored(world):
    return sorted(group.name for shard in shards(world) for group in shard.store.groups)


def assigned(response):
    return [list(each.partitions) for each in response.assignment.topic_partitions]


def test_no_two_groups_and_topics_have_the_same_queue():
    parts = ["a", "b", "share", "a.share", "share.b", "a.share.b", "b.share.a", "x" * 248, "x" * 249]
    names = {share_queue_name(*each) for each in product(parts, parts)}
    assert (len(names), max(map(len, names))) == (len(parts) ** 2, 249)


@simulated
async def test_the_start_is_fixed_by_the_time_a_topic_is_assigned(world, _group):
    await world.sleep(20)
    await produce(world, 2)
    starts = {
        "latest": 5,
        "earliest": 0,
        "by_duration:PT15S": 3,
        "by_duration:PT0S": 5,
        "by_duration:P99999D": 0,
    }
    for strategy, start in starts.items():
        group = await find(world, strategy)
        assert not await group.configure({OFFSET_RESET: strategy})
        await group.join("orders")
        assert await group.progress() == {"orders": [(start, 5 - start)]}, strategy


@simulated
async def test_by_default_a_group_skips_nothing_also_in_a_topic_that_follows_its_subscription(world, group):
    epoch = (await group.heartbeat(0, ["orders", "later"])).member_epoch
    await world.admin.create_topic("later", partitions=1)
    async with Producer(world.client()) as producer:
        await producer.send_and_wait("later", b"first")
    await group.heartbeat(epoch)
    await world.sleep(1)
    assert await group.progress() == {"orders": [(0, 3)], "later": [(0, 1)]}


@simulated
async def test_every_member_gets_an_added_partition_from_its_beginning(world, group):
    assert not await group.configure({OFFSET_RESET: "latest"})
    epochs = {member: (await group.join("orders", member=member)).member_epoch for member in "ab"}
    assert (await group.heartbeat(epochs["a"])).assignment is None
    await world.admin.add_partitions("orders", 2)
    await produce(world, 2, partition=1)
    for member in "aab":  # The first response to `a` is lost.
        assert assigned(await group.heartbeat(epochs[member], member=member)) == [[0, 1]]
    assert await group.progress() == {"orders": [(3, 0), (0, 2)]}
    await produce(world, 4)
    assert await group.progress() == {"orders": [(3, 4), (0, 2)]}


@simulated
async def test_a_topic_is_not_assigned_until_its_queue_exists(world, group):
    with patch.object(calls, "ensure_queue", side_effect=TimedOutError("no answer")):
        response = await group.heartbeat(0, ["orders", "missing"])
    assert (assigned(response), response.heartbeat_interval_ms) == ([], 500)
    await world.sleep(0.5)
    response = await group.heartbeat(response.member_epoch)
    assert (assigned(response), response.heartbeat_interval_ms) == ([[0]], 5_000)


@simulated
async def test_members_and_configs_survive_their_host_and_a_silent_member_is_removed(world, group):
    assert not await group.configure({SESSION_TIMEOUT: "15000"})
    epoch = (await group.join("orders")).member_epoch
    host = calls.host_of(world.broker.watch.image, "work")
    world.brokers[host].cut_power()
    await world.sleep(10)
    group = await find(world, "work", through=host % 3 + 1)
    assert (await group.heartbeat(epoch)).member_epoch == epoch
    assert (await group.heartbeat(epoch + 1)).error_code == ErrorCode.FENCED_MEMBER_EPOCH
    assert (await group.describe()).group_state == "Stable"
    await world.sleep(16)
    assert (await group.heartbeat(epoch)).error_code == ErrorCode.UNKNOWN_MEMBER_ID
    assert (await group.describe()).group_state == "Empty"


@simulated
async def test_a_name_belongs_to_one_kind_of_group_even_while_it_is_empty(world, group):
    assert not await group.reset("orders", 0)
    assert await RawConsumer(group.client, "work", "c").join() == ErrorCode.GROUP_ID_NOT_FOUND
    assert await commit(group.client, "work", {("orders", 0): 1}) == [ErrorCode.GROUP_ID_NOT_FOUND]
    (await world.admin.alter_group_offsets("work.share.mail", {("mail", 0): 0})).values_or_raise()
    for name in ("work.share.mail", "work.share.orders"):
        other = await find(world, name)
        codes = {(await other.heartbeat(0, ["orders"])).error_code, await other.reset("orders", 0)}
        assert codes == {ErrorCode.GROUP_ID_NOT_FOUND}
    assert "is named work.share.mail" in (await group.heartbeat(0, ["mail"])).error_message
    assert await group.reset("mail", 0) == ErrorCode.GROUP_ID_NOT_FOUND
    assert not await group.delete()
    assert stored(world) == ["work.share.mail"]


@simulated
async def test_only_an_empty_group_is_reset_or_deleted(world, group):
    await group.join("orders", "mail")
    codes = {await group.reset("orders", 1), await group.delete_offsets("mail"), await group.delete()}
    assert codes == {ErrorCode.NON_EMPTY_GROUP}
    with pytest.raises(GroupNotEmptyError):
        await calls.delete_queue(world.broker._services.hosts.peers, "work.share.orders")
    await group.heartbeat(-1)
    assert (await group.reset("orders", 1), await group.delete_offsets("mail")) == (0, 0)
    assert await group.reset("orders", -1) == ErrorCode.INVALID_REQUEST
    assert await group.reset("orders", 0, partition=1) == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert await group.progress() == {"orders": [(1, 2)]}
    await group.join("mail")
    assert stored(world) == ["work", "work.share.mail", "work.share.orders"]


@simulated
async def test_a_queue_that_is_lost_under_its_members_restarts_without_skipping(world, group):
    assert not await group.configure({OFFSET_RESET: "latest"})
    epoch = (await group.join("orders")).member_epoch
    with patch.object(calls, "count_members", return_value=0):
        await calls.delete_queue(world.broker._services.hosts.peers, "work.share.orders")
    await world.sleep(31)
    await group.heartbeat(epoch)
    assert await group.progress() == {"orders": [(0, 3)]}


@simulated
async def test_an_unreachable_host_gives_an_error_instead_of_a_partial_result(world, group):
    assert (await group.reset("orders", 1), await group.reset("mail", 0)) == (0, 0)
    world.brokers[calls.host_of(world.broker.watch.image, "work") % 3 + 1].cut_power()
    assert await group.progress() == ErrorCode.COORDINATOR_NOT_AVAILABLE
    await world.sleep(10)
    with patch.object(calls, "delete_queue", side_effect=TimedOutError("no answer")):
        assert await group.delete() == ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert (await group.delete(), await group.progress()) == (0, {})


@simulated
async def test_listings_and_lag_metrics_show_the_group_and_it_never_expires(world, group):
    assert not await group.reset("orders", 1)
    with patch.object(
        type(world.broker._services.hosts.groups.retention_clock), "expiry_time_ms", return_value=2**60
    ):
        for shard in shards(world):
            await shard.expire()
    pages = [
        await world.connect(each).call(groups.LIST_GROUPS, groups.ListGroupsRequest())
        for each in world.brokers
    ]
    assert [(each.group_id, each.group_type) for page in pages for each in page.groups] == [("work", "share")]
    await group.join("orders")
    host = calls.host_of(world.broker.watch.image, "work.share.orders")
    world.metrics[host].render()
    await world.sleep(1)
    assert world.metric('group_lag_records{group="work",topic="orders"}', host) == 2
    assert world.metric('group_members{group="work"}', host) == 1


@simulated
async def test_configs_precede_and_outlive_the_group_on_every_broker(world, group):
    everywhere = [RawShareGroup(world.connect(each), "work") for each in world.brokers]
    assert [await each.configure(EARLIEST) for each in everywhere] == [0, 0, 0]
    assert stored(world) == []
    assert (await group.reset("orders", 0), await group.delete()) == (0, 0)
    request = configs.ListConfigResourcesRequest(resource_types=[configs.ResourceType.GROUP])
    for each in everywhere:
        (listed,) = (await each.client.call(configs.LIST_CONFIG_RESOURCES, request)).config_resources
        assert (listed.resource_name, await each.configs()) == ("work", EARLIEST)
    assert (await group.configure({OFFSET_RESET: None}), await group.configs()) == (0, {})


@simulated
async def test_a_config_that_is_invalid_or_not_enforced_changes_nothing(_world, group):
    for name, value in (
        (ISOLATION, "read_uncommitted"),
        ("share.partition.max.record.locks", "200"),
        ("consumer.session.timeout.ms", "50000"),
        (DELIVERY_LIMIT, "11"),
        *((OFFSET_RESET, f"by_duration{each}") for each in ("", ":P", ":P1DT", ":-PT1H", ":P1M")),
    ):
        assert await group.configure({SESSION_TIMEOUT: "50000", name: value}) == ErrorCode.INVALID_CONFIG, (
            value
        )
    assert (await group.configure(EARLIEST, validate_only=True), await group.configs()) == (0, {})
