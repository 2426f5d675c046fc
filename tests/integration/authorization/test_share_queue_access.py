"""A share group's queues have the group's ACLs, and brokers may use no other groups."""

from streamkeep import Admin
from streamkeep_common import methods
from streamkeep_common.seams import RpcError, Status
from streamkeep_proto.v1.groups_pb2 import MemberRequest
from tests.integration.authorization.world import simulated

QUEUE = "work.share.orders"


def joined(world):
    return {"definition": {"topic": "orders", "share_group": "work"}, "topic_id": world.ids["orders"]}


async def prepare(world):
    (await world.admin.alter_group_offsets("billing", {("orders", 0): 0})).values_or_raise()
    await world.sleep(1)
    created = await world.call("admin", methods.ALTER_QUEUE, queue=QUEUE, create={"queue": joined(world)})
    assert not created.HasField("error")


async def is_denied(answer):
    try:
        return "AUTHORIZATION_FAILED" in str(await answer)
    except RpcError as error:
        return error.status is Status.PERMISSION_DENIED


async def denials(world, user, name):
    offsets = [{"topic_id": world.ids["orders"], "partitions": [{}]}]
    requests = {
        methods.DESCRIBE_QUEUE: {"queue": name},
        methods.DESCRIBE_GROUPS: {"groups": [name]},
        methods.FETCH_OFFSETS: {"groups": [{"group": name}]},
        methods.ALTER_QUEUE: {"queue": name, "paused": True},
        methods.COMMIT_OFFSETS: {"group": name, "topics": offsets},
        methods.DELETE_OFFSETS: {"group": name},
        methods.DELETE_GROUPS: {"groups": [name], "validate_only": True},
    }
    return {await is_denied(world.call(user, method, **fields)) for method, fields in requests.items()}


@simulated()
async def test_a_queue_obeys_the_rules_for_its_group_and_not_those_for_its_name(world):
    await prepare(world)
    await world.allow("ann", "all group work", "read topic orders")
    await world.allow("bob", f"all group {QUEUE}", "read topic orders")
    for user, expected in (("ann", False), ("bob", True)):
        assert await denials(world, user, QUEUE) == {expected}
        creation = world.call(user, methods.ALTER_QUEUE, queue=QUEUE, create={"queue": joined(world)})
        assert await is_denied(creation) == expected
        assert (QUEUE in str(await world.call(user, methods.LIST_GROUPS))) != expected
    assert (await Admin(world.client_of("ann")).describe_queue(QUEUE)).definition.topic == "orders"


@simulated()
async def test_a_right_on_a_group_does_not_extend_to_a_consumer_group_that_is_named_like_its_queue(world):
    (await world.admin.alter_group_offsets("work.share.x", {("orders", 0): 0})).values_or_raise()
    await world.sleep(1)
    await world.allow("ann", "all group work", "read topic orders")
    assert await denials(world, "ann", "work.share.x") == {True}
    assert await denials(world, "ann", "work.share.missing") == {False}
    await world.call("ann", methods.ALTER_QUEUE, queue="other", create={"queue": joined(world)})
    assert [each.group for each in (await world.call("admin", methods.LIST_GROUPS)).groups] == [
        "work.share.x"
    ]


@simulated()
async def test_only_brokers_join_a_share_groups_queue_and_they_join_nothing_else(world):
    async def join(user, **fields):
        stream = world.channel(user).open(methods.MEMBER_SESSION)
        await stream.send(MemberRequest(join={"member_id": "m", **fields}))
        return await stream.receive()

    await prepare(world)
    assert await is_denied(join("admin", group=QUEUE, queue=joined(world)))
    assert (await join("broker-9", group=QUEUE, queue=joined(world))).HasField("accepted")
    assert await is_denied(join("broker-9", group="billing"))
    assert (await join("broker-9", group="billing", queue=joined(world))).ended.HasField("error")
    assert await denials(world, "broker-9", "billing") == {True}
    for validate_only in (True, False):  # A worker whose consumer has left the group is no obstacle.
        deleted = await world.call(
            "admin", methods.DELETE_GROUPS, groups=[QUEUE], validate_only=validate_only
        )
        assert not deleted.outcomes[0].HasField("error")


@simulated()
async def test_a_reader_may_create_a_share_group_but_not_change_its_configs(world):
    def alter(**fields):
        return world.call(
            "ann", methods.ALTER_GROUP_CONFIGS, group="work", creates_share_group=True, **fields
        )

    await prepare(world)
    await world.allow("ann", "read group work")
    assert not (await alter(replaces=True)).HasField("error")
    assert await is_denied(alter(configs={"share.delivery.count.limit": "2"}))
