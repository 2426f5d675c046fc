"""The access rules of Kafka's group and offset APIs."""

import asyncio

import pytest

from streamkeep import Acl
from streamkeep_broker.kafka.wire import group_offsets as offsets
from streamkeep_broker.kafka.wire import groups as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from tests.support.kafka.group_member import RawConsumer, RawMember, commit, committed
from tests.support.kafka.secured import secured_cluster
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.process

DENIED = ErrorCode.GROUP_AUTHORIZATION_FAILED


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """Alice, Bob and the operator may read the topic `orders` and the groups named below."""
    with secured_cluster(tmp_path_factory.mktemp("kafka")) as secured:
        readable = [("topic", "orders"), ("group", "shared"), ("group", "offsets"), ("group", "modern")]
        acls = [
            Acl(f"User:{user}", "read", *each) for user in ("alice", "bob", "operator") for each in readable
        ]
        secured.admin.add_acls([*acls, Acl("User:operator", "delete", "group", "shared")])
        for topic in ("orders", "secret"):
            secured.cluster.create_topic(topic, partitions=1)
        for group in ("offsets", "hidden"):
            secured.admin.alter_group_offsets(group, {("orders", 0): 0, ("secret", 0): 0}).values_or_raise()
        yield secured


async def listed(client):
    async with asyncio.timeout(DEADLINE_S):
        while (response := await client.call(wire.LIST_GROUPS, wire.ListGroupsRequest())).error_code:
            await asyncio.sleep(0.01)
    return {each.group_id for each in response.groups}


async def test_a_member_belongs_to_its_principal_but_an_operator_can_remove_it(secured):
    async with (
        secured.connect("alice") as alice,
        secured.connect("bob") as bob,
        secured.connect("operator") as operator,
    ):
        await listed(alice)
        member = await RawMember(alice, "shared", instance_id="worker").start()
        assert (await RawMember(bob, "shared", instance_id="worker").join()).error_code == DENIED
        other = RawMember(bob, "shared")
        other.member_id, other.generation = member.member_id, member.generation
        assert await other.heartbeat() == await other.leave() == (await other.sync()).error_code == DENIED
        assert await other.commit({("orders", 0): 1}) == [DENIED]
        assert await member.heartbeat() == 0
        assert await RawMember(operator, "shared", instance_id="worker").leave() == 0
        assert await member.heartbeat() == ErrorCode.UNKNOWN_MEMBER_ID


async def test_a_kip_848_member_belongs_to_its_principal_and_gets_only_topics_that_it_may_read(secured):
    async with secured.connect("alice") as alice, secured.connect("bob") as bob:
        await listed(alice)
        member = await RawConsumer(alice, "modern", "a").start(subscribed_topic_regex=".*")
        assert member.partitions == [0]
        assert await member.send(subscribed_topic_names=["secret"]) == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        other = RawConsumer(bob, "modern", "a")
        assert await other.join() == await other.send(member_epoch=-1) == DENIED
        assert await other.commit(0, epoch=member.epoch) == [DENIED]
        assert await member.send(member_epoch=-1) == 0


async def test_offsets_need_access_to_their_topics_whether_or_not_those_exist(secured):
    wanted = {("orders", 0): 0, ("secret", 0): 0, ("missing", 0): 0}
    denied = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    async with secured.connect("alice") as alice:
        await listed(alice)
        assert await commit(alice, "offsets", wanted) == [0, denied, denied]
        assert await committed(alice, "offsets", wanted) == [0, denied.name, denied.name]
        everything = await alice.call(offsets.OFFSET_FETCH, offsets.OffsetFetchRequest(group_id="offsets"), 7)
        assert [each.name for each in everything.topics] == ["orders"]


async def test_a_group_without_access_is_neither_listed_nor_usable(secured):
    async with secured.connect("alice") as alice:
        assert await listed(alice) - {"shared", "modern"} == {"offsets"}
        assert (await RawMember(alice, "hidden").join()).error_code == DENIED
        assert await commit(alice, "hidden", {("orders", 0): 1}) == [DENIED]
        assert await committed(alice, "hidden", [("orders", 0)]) == DENIED
        found = await alice.call(
            wire.FIND_COORDINATOR, wire.FindCoordinatorRequest(coordinator_keys=["hidden"])
        )
        described = await alice.call(wire.DESCRIBE_GROUPS, wire.DescribeGroupsRequest(groups=["hidden"]))
        deleted = await alice.call(wire.DELETE_GROUPS, wire.DeleteGroupsRequest(groups_names=["offsets"]))
        cleared = await alice.call(
            offsets.OFFSET_DELETE, offsets.OffsetDeleteRequest(group_id="offsets", topics=[])
        )
        results = (found.coordinators[0], described.groups[0], deleted.results[0], cleared)
        assert [each.error_code for each in results] == [DENIED] * 4
