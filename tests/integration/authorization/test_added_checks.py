"""What commands look up on the side does not make them fail."""

import asyncio
from unittest.mock import patch

from streamctl.cluster import Cluster
from streamctl.commands.streams.resetting import check_steps
from streamctl.reports.health import check_health
from streamctl.reports.problems import faults
from streamkeep import Admin
from streamkeep.streams.topology.about import VERSION, About, InternalTopic
from tests.integration.authorization.world import simulated


def cluster_of(world, user):
    return Cluster(client := world.client_of(user), Admin(client), warn=lambda _: None)


async def create_application(world):
    for topic in ("app.about", "app.offsets", "app.n.keyed"):
        await world.admin.create_topic(topic, partitions=1)
    await world.admin.alter_group_offsets("app", {("orders", 0): 0})


@simulated()
async def test_a_cluster_stays_healthy_if_its_applications_cannot_be_checked(world):
    await create_application(world)
    with patch("streamctl.reports.application_health.application_notices", lambda *_: asyncio.Future()):
        found = await check_health(cluster_of(world, "admin"))
    assert not faults(found)
    assert ["cannot be checked" in each.problem for each in found if each.kind == "application"] == [True]


@simulated()
async def test_a_step_can_be_reset_by_someone_who_may_not_read_its_records(world):
    await create_application(world)
    await world.fill("app.n.keyed")
    await world.allow("op", "delete topic *", "delete group *")
    about = About(VERSION, ["orders"], [], {"app.n.keyed": InternalTopic("n", ["action read"], [])}, "", "")
    (known,) = await check_steps(cluster_of(world, "admin"), "app", about, ["n"])
    (unknown,) = await check_steps(cluster_of(world, "op"), "app", about, ["n"])
    assert "wait in app.n.keyed are lost" in known and "could not be looked for" in unknown
