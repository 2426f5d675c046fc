"""The two mirror roles are enough for a link and its commands, and MirrorAppend is refused without them."""

import asyncio
from contextlib import aclosing
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from streamctl.commands.acl.roles import is_later_addition, role_acls
from streamkeep import Admin, Producer
from streamkeep.admin.mirror_topics import create_mirror
from streamkeep.errors import AuthorizationFailedError
from streamkeep.mirror import MirrorOperationError
from streamkeep.mirror.config import Endpoint, LinkConfig
from streamkeep.mirror.link import Link
from streamkeep.mirror.logs.appending import MirrorAppends
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.failover import failover
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.sources.cluster import ClusterSource
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.tasks import cancel_and_wait
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange, NewTopic
from streamkeep_proto.v1.metadata_pb2 import TOPIC_MIRROR, TOPIC_WRITABLE
from tests.integration.authorization import world as worlds
from tests.integration.authorization.world import SETTINGS, World, simulated
from tests.simulated.backups import test_share_groups as shares
from tests.simulated.mirror_topics.mirror import eventually, frame
from tests.simulator.groups.story import few_offsets_partitions

CONFIG = LinkConfig(
    name="link", source=Endpoint("east:7101"), destination=Endpoint("west:7101"), topics=("shop.*",)
)


class West(World):
    """A second cluster in the same simulation. Its clients have machines of their own."""

    def machine_of(self, user):
        return super().machine_of(f"{user}-west")


async def grant(world, role):
    names = {"topic": ["shop."], "group": ["billing"]}
    await world.admin.add_acls(role_acls(role, "User:link", names, prefix=True, host="*"))
    await world.sleep(0.1)


async def copy_while(config, source, destination, work):
    async with aclosing(ClusterSource(source.client_of("link"), config)) as reader:
        link = asyncio.create_task(Link(config, reader, destination.client_of("link")).run())
        try:
            await work()
        finally:
            await cancel_and_wait(link)


async def offset_reaches(world, offset):
    async def check():
        found = (await world.admin.list_group_offsets(["billing"])).succeeded.get("billing", {})
        assert [each.offset for each in found.values()] == [offset]

    await eventually(check)


@simulated()
async def test_the_roles_allow_copying_a_failover_a_failback_and_a_switchover(east):
    identify = worlds._identify
    west = West(east.simulation, prefix="west-", broker_settings=SETTINGS, coordinator_settings=SETTINGS)
    with (
        patch(
            "tests.simulator.network.connection.CallInfo", lambda peer: identify(peer.replace(":west-", ":"))
        ),
        few_offsets_partitions(),
    ):
        await west.start()
        await east.admin.create_topic("shop.orders", partitions=1)
        await east.fill("shop.orders", 3)
        await east.admin.alter_group_offsets("billing", {("shop.orders", 0): 2})
        await grant(east, "mirror-source")
        await grant(west, "mirror-destination")
        async with Producer(east.client_of("link")) as producer:
            with pytest.raises(AuthorizationFailedError):
                await (await producer.send("shop.orders", b"v"))
        await copy_while(CONFIG, east, west, lambda: offset_reaches(west, 2))
        await east.fill("shop.orders")
        assert not (await failover(west.client_of("link"), "link")).warnings

        await grant(west, "mirror-source")
        await grant(east, "mirror-destination")
        report = await failback(CONFIG, east.client_of("link"), west.client_of("link"))
        assert [each.saved_records for each in report.partitions] == [1]

        async def switch_back():
            await west.admin.alter_group_offsets("billing", {("shop.orders", 0): 3})
            await offset_reaches(east, 3)
            await switchover(CONFIG.reversed(), west.client_of("link"), east.client_of("link"))

        await copy_while(CONFIG.reversed(), west, east, switch_back)
        states = [(await each.admin.describe_topic("shop.orders")).mirror.state for each in (east, west)]
        assert states == [TOPIC_WRITABLE, TOPIC_MIRROR]
    assert west.failures == []


@simulated()
async def test_the_roles_on_a_share_group_copy_its_progress_and_alter_configs_adds_its_configs(east):
    identify = worlds._identify
    west = West(east.simulation, prefix="west-", broker_settings=SETTINGS, coordinator_settings=SETTINGS)
    with (
        patch(
            "tests.simulator.network.connection.CallInfo", lambda peer: identify(peer.replace(":west-", ":"))
        ),
        few_offsets_partitions(),
    ):
        await west.start()
        await east.admin.create_topic("shop.orders", partitions=1)
        await east.fill("shop.orders", 10)
        source, copy = (SimpleNamespace(client=it.client_of("admin"), admin=it.admin) for it in (east, west))
        for group in ("g", "hidden"):
            await shares.configure(source, group, shares.LIMIT, creates_share_group=True)
            await shares.set_progress(source, group, "shop.orders")
        for world, role in ((east, "mirror-source"), (west, "mirror-destination")):
            names = {"topic": ["shop.orders"], "group": ["g"]}
            await world.admin.add_acls(role_acls(role, "User:link", names, prefix=False, host="*"))

        async def look():
            await west.sleep(10)
            assert (await west.admin.describe_queue("g.share.shop.orders")).partitions[0].lag == 3
            status = await west.admin.describe_mirror("link")
            assert "alter-configs" in str(status) and "groups-hidden" in [it.code for it in status.details]
            await west.allow("link", "alter-configs group *")
            await west.sleep(10)
            assert [await shares.configs(copy, each) for each in ("g", "hidden")] == [shares.LIMIT, {}]

        await copy_while(CONFIG, east, west, look)


@simulated()
async def test_appending_to_a_mirror_needs_write_and_alter_for_every_push(world):
    new = NewTopic(name="copy", partitions=1, mirror=MirrorChange(state=TOPIC_MIRROR, link="link"))
    topic_id = (await create_mirror(world.client_of("admin"), new)).topic_id
    await world.allow("ann", "write topic copy")
    async with aclosing(MirrorAppends(world.client_of("ann"))) as appends:
        with pytest.raises(AuthorizationFailedError, match="alter"):
            await appends.open(TopicPartition("copy", 0), topic_id, 1)
        await world.allow("ann", "alter topic copy")
        appender = await appends.open(TopicPartition("copy", 0), topic_id, 1)
        appender.append(frame(0, b"v"), 1)
        assert (await appender.flush()).end_offset == 1
        await world.revoke("ann", "write topic copy")
        await world.sleep(0.1)
        appender.append(frame(1, b"v"), 2)
        with pytest.raises(AuthorizationFailedError, match="write"):
            await appender.flush()


@pytest.mark.parametrize(
    ("side", "left"), [("west", None), ("west", "create"), ("east", "describe"), ("east", None)]
)
def test_roles_from_before_the_schema_registry_still_allow_a_switchover(side, left):
    simulated()(lambda east: switch_without_the_registry(east, side, left))()


async def switch_without_the_registry(east, side, left):
    """On one `side`, the link may do nothing to `__schemas` but the operation `left`."""
    identify = worlds._identify
    west = West(east.simulation, prefix="west-", broker_settings=SETTINGS, coordinator_settings=SETTINGS)
    with (
        patch(
            "tests.simulator.network.connection.CallInfo", lambda peer: identify(peer.replace(":west-", ":"))
        ),
        few_offsets_partitions(),
    ):
        await west.start()
        for topic in ("shop.orders", "__schemas"):
            await east.admin.create_topic(topic, partitions=1)
            await east.fill(topic, 3)
        await east.admin.alter_group_offsets("billing", {("shop.orders", 0): 2})
        for world in (east, west):
            await grant(world, "mirror-source")
            await grant(world, "mirror-destination")
        old = west if side == "west" else east
        await old.admin.remove_acls(filter(is_later_addition, await old.admin.list_acls()))
        if left:
            await old.allow("link", f"{left} topic __schemas")
        await old.sleep(0.1)

        async def switch():
            await offset_reaches(west, 2)
            clients = east.client_of("link"), west.client_of("link")
            with pytest.raises(MirrorOperationError, match="does not copy __schemas"):
                await switchover(CONFIG, *clients)
            assert (await west.admin.describe_mirror("link")).state == "degraded"
            report = await switchover(replace(CONFIG, exclude_topics=("__schemas",)), *clients)
            assert report.topics == ["shop.orders"]

        await copy_while(CONFIG, east, west, switch)


@simulated()
async def test_the_role_shows_a_healthy_link_and_a_hidden_mirror_is_not_called_uncopied(east):
    identify = worlds._identify
    west = West(east.simulation, prefix="west-", broker_settings=SETTINGS, coordinator_settings=SETTINGS)
    with (
        patch(
            "tests.simulator.network.connection.CallInfo", lambda peer: identify(peer.replace(":west-", ":"))
        ),
        few_offsets_partitions(),
    ):
        await west.start()
        for topic in ("shop.orders", "shop.refunds"):
            await east.admin.create_topic(topic, partitions=1)
        await east.admin.alter_group_offsets("billing", {("shop.orders", 0): 0})
        await grant(east, "mirror-source")
        await grant(west, "mirror-destination")
        await west.admin.add_acls(
            role_acls("mirror-destination", "User:ann", {"topic": ["shop.orders"]}, prefix=True, host="*")
        )

        async def ask():
            await offset_reaches(west, 0)
            assert (await Admin(west.client_of("link")).describe_mirror("link")).state == "running"
            status = await Admin(west.client_of("ann")).describe_mirror("link")
            assert [each.text for each in status.details if each.severity == "error"] == [
                "the mirrors of shop.refunds were deleted, or ACLs hide them from you"
            ]

        await copy_while(CONFIG, east, west, ask)
