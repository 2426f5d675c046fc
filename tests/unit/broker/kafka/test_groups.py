"""The group APIs over a real connection: every version, and Kafka's error codes."""

import asyncio
import itertools

import pytest

from streamkeep import Consumer, Producer
from streamkeep_broker.groups.consumer_protocol import (
    decode_assignment,
    decode_subscription,
)
from streamkeep_broker.kafka.wire import group_offsets as offsets
from streamkeep_broker.kafka.wire import groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_common.errors import InconsistentGroupProtocolError
from tests.support.kafka.cluster import InProcessKafkaCluster
from tests.support.kafka.group_member import RawMember, commit, committed
from tests.support.kafka.raw_client import RawClient
from tests.support.kafka.simulated import run_kafka_world

_numbers = itertools.count()


@pytest.fixture(scope="module")
def cluster():
    with InProcessKafkaCluster() as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setattr("streamkeep_broker.groups.classic.machine.GATHER_S", 0.0)
        cluster.create_topic("orders", partitions=3)
        cluster.create_topic("returns", partitions=1)
        yield cluster


@pytest.fixture
async def client(cluster):
    async with RawClient(cluster.kafka_address) as client:
        while (await find(client, "any", version=3)).error_code:
            await asyncio.sleep(0.01)
        while (await client.call(wire.LIST_GROUPS, wire.ListGroupsRequest())).error_code:
            await asyncio.sleep(0.01)
        yield client


@pytest.fixture
def group():
    return f"group-{next(_numbers)}"


async def find(client, key, *, version, key_type=0):
    request = wire.FindCoordinatorRequest(key=key, key_type=key_type, coordinator_keys=[key])
    response = await client.call(wire.FIND_COORDINATOR, request, version)
    return response.coordinators[0] if version >= 4 else response


async def describe(client, group):
    return (await client.call(wire.DESCRIBE_GROUPS, wire.DescribeGroupsRequest(groups=[group]))).groups[0]


async def delete_group(client, group):
    response = await client.call(wire.DELETE_GROUPS, wire.DeleteGroupsRequest(groups_names=[group]))
    return response.results[0].error_code


async def delete_offsets(client, group, *partitions):
    """Return the group's error, or else those of the partitions."""
    topics = [
        offsets.OffsetDeleteRequestTopic(
            name=topic, partitions=[offsets.OffsetDeleteRequestPartition(partition_index=number)]
        )
        for topic, number in partitions
    ]
    response = await client.call(
        offsets.OFFSET_DELETE, offsets.OffsetDeleteRequest(group_id=group, topics=topics)
    )
    return response.error_code or [each.error_code for topic in response.topics for each in topic.partitions]


@pytest.mark.parametrize("version", wire.FIND_COORDINATOR.versions)
async def test_find_coordinator_names_the_kafka_listener(cluster, client, version):
    found = await find(client, "billing", version=version)
    assert (found.error_code, f"{found.host}:{found.port}") == (0, cluster.kafka_address)


@pytest.mark.parametrize(
    ("key", "key_type", "error"),
    [
        ("", 0, ErrorCode.INVALID_GROUP_ID),
        ("g" * 250, 0, ErrorCode.INVALID_GROUP_ID),
        ("", 1, ErrorCode.INVALID_REQUEST),
        ("g", 2, ErrorCode.INVALID_REQUEST),
    ],
)
async def test_find_coordinator_rejects_invalid_keys(client, key, key_type, error):
    found = await find(client, key, version=4, key_type=key_type)
    assert (found.error_code, found.node_id) == (error, -1)


@pytest.mark.parametrize("version", wire.JOIN_GROUP.versions)
async def test_a_member_joins_syncs_commits_and_leaves_in_every_version(client, group, version):
    member = RawMember(client, group, version=version)
    first = await member.join_once()
    assert first.error_code == (ErrorCode.MEMBER_ID_REQUIRED if version >= 4 else 0)
    joined = await member.join_once() if version >= 4 else first
    assert (joined.generation_id, joined.leader, joined.protocol_name) == (1, member.member_id, "range")
    assert [decode_subscription(each.metadata) for each in joined.members] == [["orders"]]
    assert (await member.sync({member.member_id: b"mine"})).assignment == b"mine"
    assert await member.heartbeat() == 0
    assert await member.commit({("orders", 1): 7}) == [0]
    assert await member.leave() == 0
    assert await member.heartbeat() == ErrorCode.UNKNOWN_MEMBER_ID
    assert await member.leave() == ErrorCode.UNKNOWN_MEMBER_ID
    assert await committed(client, group, [("orders", 1), ("orders", 2)], version=version) == [7, -1]


@pytest.mark.parametrize("version", offsets.OFFSET_COMMIT.versions)
async def test_an_offset_is_committed_in_every_version_with_its_leader_epoch(client, group, version):
    topics = [offsets.OffsetFetchRequestTopic(name="orders", partition_indexes=[0])]
    request = offsets.OffsetFetchRequest(group_id=group, topics=topics)
    for offset, epoch in enumerate((0, 3, -1)):
        assert await commit(client, group, {("orders", 0): offset}, version=version, leader_epoch=epoch) == [
            0
        ]
        (found,) = (await client.call(offsets.OFFSET_FETCH, request, 7)).topics[0].partitions
        assert (found.committed_offset, found.committed_leader_epoch) == (
            offset,
            epoch if version >= 6 else -1,
        )


@pytest.mark.parametrize("version", wire.FIND_COORDINATOR.versions[1:])
@pytest.mark.parametrize("key_type", [wire.GROUP_KEY, wire.TRANSACTION_KEY])
async def test_a_name_that_is_too_long_is_refused_with_the_reason(client, version, key_type):
    request = wire.FindCoordinatorRequest(key="x" * 250, coordinator_keys=["x" * 250], key_type=key_type)
    response = await client.call(wire.FIND_COORDINATOR, request, version)

    (found,) = response.coordinators or [response]
    assert found.error_code and "249" in found.error_message


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        ({"group_id": ""}, ErrorCode.INVALID_GROUP_ID),
        ({"session_timeout_ms": 999}, ErrorCode.INVALID_SESSION_TIMEOUT),
        ({"session_timeout_ms": 1_800_001}, ErrorCode.INVALID_SESSION_TIMEOUT),
        ({"protocol_type": ""}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"protocols": []}, ErrorCode.INCONSISTENT_GROUP_PROTOCOL),
        ({"member_id": "never-issued"}, ErrorCode.UNKNOWN_MEMBER_ID),
        (
            {"protocols": [wire.JoinGroupRequestProtocol(name="p", metadata=bytes(2**20 + 1))]},
            ErrorCode.INVALID_REQUEST,
        ),
    ],
)
async def test_an_invalid_join_is_rejected_and_creates_no_group(client, group, changes, error):
    assert (await RawMember(client, group).join_once(**changes)).error_code == error
    assert (await describe(client, group)).group_state == "Dead"


async def test_a_rebalance_is_reported_with_kafkas_codes_and_states(cluster, client, group):
    first = await RawMember(client, group).start()
    async with RawClient(cluster.kafka_address) as other:
        second = RawMember(other, group)
        joining = asyncio.ensure_future(second.join())
        while await first.heartbeat() != ErrorCode.REBALANCE_IN_PROGRESS:
            await asyncio.sleep(0)
        assert (await describe(client, group)).group_state == "PreparingRebalance"
        assert await first.commit({("orders", 0): 1}) == [0]
        assert (await first.sync()).error_code == ErrorCode.REBALANCE_IN_PROGRESS
        await first.join()
        await joining
        assert (await describe(client, group)).group_state == "CompletingRebalance"
        assert await first.commit({("orders", 0): 2}) == [ErrorCode.REBALANCE_IN_PROGRESS]
        await first.sync({second.member_id: b"theirs"})
        assert (await second.sync()).assignment == b"theirs"
    first.generation -= 1
    assert await first.heartbeat() == ErrorCode.ILLEGAL_GENERATION
    assert await first.commit({("orders", 0): 3}) == [ErrorCode.ILLEGAL_GENERATION]
    assert await committed(client, group, [("orders", 0)]) == [1]


async def test_a_replaced_static_member_is_fenced_and_an_operator_can_remove_its_successor(client, group):
    old = await RawMember(client, group, instance_id="worker-1").start(b"mine")
    new = RawMember(client, group, instance_id="worker-1")
    assert (await new.join()).skip_assignment
    assert (await new.sync()).assignment == b"mine"
    assert await old.heartbeat() == await old.leave() == ErrorCode.FENCED_INSTANCE_ID
    assert await old.commit({("orders", 0): 1}) == [ErrorCode.FENCED_INSTANCE_ID]
    assert await RawMember(client, group, instance_id="worker-1").leave() == 0
    assert (await describe(client, group)).group_state == "Empty"


async def test_only_members_commit_for_a_group_that_has_members(client, group):
    member = await RawMember(client, group).start()
    assert await commit(client, group, {("orders", 0): 5}) == [ErrorCode.UNKNOWN_MEMBER_ID]
    await member.leave()
    assert await commit(client, group, {("orders", 0): 5}) == [0]


@pytest.mark.parametrize(
    ("version", "error"), [(8, ErrorCode.ILLEGAL_GENERATION), (9, ErrorCode.GROUP_ID_NOT_FOUND)]
)
async def test_a_commit_with_a_generation_does_not_create_a_group(client, group, version, error):
    assert await commit(
        client, group, {("orders", 0): 5}, version=version, generation_id_or_member_epoch=1
    ) == [error]


async def test_each_partition_of_a_commit_succeeds_or_fails_alone(client, group):
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    wanted = {("orders", 0): 5, ("orders", 3): 5, ("orders", -1): 5, ("missing", 0): 5}
    assert await commit(client, group, wanted) == [0, unknown, unknown, unknown]
    assert await commit(client, group, {("orders", 0): 6}, metadata="m" * 4097) == [
        ErrorCode.OFFSET_METADATA_TOO_LARGE
    ]
    assert await committed(client, group, wanted) == [5, -1, -1, -1]


async def test_committing_a_negative_offset_leaves_no_offset(client, group):
    await commit(client, group, {("orders", 0): 5, ("orders", 1): 6})
    assert await commit(client, group, {("orders", 0): -1}) == [0]
    assert await committed(client, group, [("orders", 0), ("orders", 1)]) == [-1, 6]


async def test_fetching_all_offsets_returns_their_metadata_and_leader_epochs(client, group):
    await commit(client, group, {("orders", 2): 5}, metadata="größe", leader_epoch=3)
    await commit(client, group, {("orders", 1): 0})
    request = offsets.OffsetFetchRequest(
        groups=[offsets.OffsetFetchRequestGroup(group_id=each, topics=None) for each in (group, "unknown")]
    )
    known, unknown = (await client.call(offsets.OFFSET_FETCH, request)).groups
    (topic,) = known.topics
    found = [
        (each.partition_index, each.committed_offset, each.committed_leader_epoch, each.metadata)
        for each in topic.partitions
    ]
    assert (topic.name, found) == ("orders", [(1, 0, -1, ""), (2, 5, 3, "größe")])
    assert (unknown.error_code, list(unknown.topics)) == (0, [])


async def test_offsets_can_be_deleted_only_in_topics_that_no_member_reads(client, group):
    assert await delete_offsets(client, group, ("orders", 0)) == ErrorCode.GROUP_ID_NOT_FOUND
    member = await RawMember(client, group).start()
    await member.commit({("orders", 0): 1, ("returns", 0): 2})
    assert await delete_offsets(client, group, ("orders", 0), ("returns", 0), ("missing", 0)) == [
        ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC,
        0,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ]
    assert await committed(client, group, [("orders", 0), ("returns", 0)]) == [1, -1]


async def test_a_group_of_another_protocol_type_works_with_opaque_metadata(client, group):
    registry = RawMember(client, group, protocol_type="sr", metadata=b'{"host": "a"}')
    await registry.start(b'{"master": "a"}')
    described = await describe(client, group)
    assert (described.protocol_type, described.group_state) == ("sr", "Stable")
    assert [(each.member_metadata, each.member_assignment) for each in described.members] == [
        (b'{"host": "a"}', b'{"master": "a"}')
    ]
    assert (await RawMember(client, group).join()).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert await delete_offsets(client, group, ("orders", 0)) == ErrorCode.NON_EMPTY_GROUP


async def test_only_an_empty_group_can_be_deleted(client, group):
    member = await RawMember(client, group).start()
    await member.commit({("orders", 0): 1})
    assert await delete_group(client, group) == ErrorCode.NON_EMPTY_GROUP
    await member.leave()
    assert [await delete_group(client, group) for _ in range(2)] == [0, ErrorCode.GROUP_ID_NOT_FOUND]
    assert await committed(client, group, [("orders", 0)]) == [-1]


async def test_groups_are_listed_by_state_and_type(client, group):
    async def listed(**filters):
        response = await client.call(wire.LIST_GROUPS, wire.ListGroupsRequest(**filters))
        return [(each.group_state, each.protocol_type) for each in response.groups if each.group_id == group]

    await RawMember(client, group).start()
    assert (
        await listed()
        == await listed(states_filter=["stable"], types_filter=["Classic"])
        == [("Stable", "consumer")]
    )
    assert await listed(states_filter=["Empty"]) == await listed(types_filter=["consumer"]) == []


async def test_sdk_consumers_and_classic_members_take_turns_and_share_offsets(cluster, client, group):
    member = await RawMember(client, group).start()
    await member.commit({("returns", 0): 1})
    async with Producer(cluster.bootstrap) as producer:
        for value in (b"old", b"new"):
            await producer.send("returns", value)
    with pytest.raises(InconsistentGroupProtocolError, match="classic group protocol"):
        async with Consumer(cluster.bootstrap, group=group) as consumer:
            await consumer.subscribe("returns")
            await anext(consumer)
    await member.leave()
    async with Consumer(cluster.bootstrap, group=group) as consumer:
        await consumer.subscribe("returns")
        assert (await anext(consumer)).value == b"new"
        await consumer.commit()
        assert (await RawMember(client, group).join()).error_code == ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        (described,) = (await describe(client, group)).members
        assert decode_subscription(described.member_metadata) == ["returns"]
        assert decode_assignment(described.member_assignment) == {"returns": (0,)}
    await RawMember(client, group).start()
    assert await committed(client, group, [("returns", 0)]) == [2]


def test_a_static_member_is_removed_as_soon_as_its_session_ends():
    async def story(world):
        client = world.connect()
        while (await client.call(wire.FIND_COORDINATOR, wire.FindCoordinatorRequest(key="g"), 0)).error_code:
            await world.sleep(0.1)
        await world.sleep(5)
        for session_ms in (2_000, 2_170, 2_340):  # The host's ticks cannot suit them all.
            member = RawMember(client, "g", instance_id="static")
            await member.join_once(session_timeout_ms=session_ms)
            await member.sync({member.member_id: b""})
            await world.sleep(session_ms / 1_000 + 0.1)
            assert await member.heartbeat() == ErrorCode.UNKNOWN_MEMBER_ID

    run_kafka_world(story)
