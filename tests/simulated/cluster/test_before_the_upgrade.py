"""Three coordinators at the oldest feature level, as a cluster is during and after its rolling restart."""

from unittest.mock import patch

import pytest

from streamkeep import Acl, Admin, Consumer, Producer, Quota
from streamkeep_broker.services.groups import GroupsService
from streamkeep_common.errors import UnsupportedFeatureError
from streamkeep_common.image.features import MIN_FEATURE_LEVEL
from streamkeep_coordinator.metadata import cluster as first_records
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster


async def subscribe(client):
    async with Consumer(client, group="readers") as consumer:
        await consumer.subscribe("events")


async def start_transactions(client):
    async with Producer(client, transactional_id="writer"):
        pass


NEED_A_LEVEL = {
    "subscribe": subscribe,
    "reset": lambda client: Admin(client).alter_group_offsets("readers", {("events", 0): 0}),
    "transactions": start_transactions,
    "user": lambda client: Admin(client).create_user("shop", "a password"),
    "acl": lambda client: Admin(client).add_acls([Acl("User:shop", "read", "topic", "events")]),
    "quota": lambda client: Admin(client).set_quota(Quota("User:shop", connections=1)),
}


def run_on_old_cluster(story):
    async def run(simulation):
        cluster = WholeCluster(simulation, coordinators=3)
        await cluster.start()
        async with cluster.client() as client:
            await Admin(client).create_topic("events", partitions=1)
            await story(client)

    with patch.object(first_records, "MAX_FEATURE_LEVEL", MIN_FEATURE_LEVEL):
        run_simulation(1, run)


@pytest.mark.parametrize("attempt", NEED_A_LEVEL.values(), ids=NEED_A_LEVEL)
def test_a_refusal_comes_at_once_and_names_the_command_that_helps(attempt):
    async def story(client):
        began_s = client.clock.monotonic()
        with pytest.raises(UnsupportedFeatureError, match="streamctl cluster upgrade"):
            await attempt(client)
        assert client.clock.monotonic() - began_s < 1
        await Admin(client).upgrade_features()
        await attempt(client)

    run_on_old_cluster(story)


def test_an_upgrade_that_a_process_cannot_follow_is_refused_by_its_name():
    async def story(client):
        with pytest.raises(UnsupportedFeatureError, match=r"coordinator 1 .* not 99"):
            await Admin(client).upgrade_features(99)

    run_on_old_cluster(story)


def test_brokers_are_not_asked_for_groups_which_they_may_not_know():
    """`cluster health` lists groups, and scripts wait for it between the restarts of an upgrade."""

    async def story(client):
        assert await Admin(client).list_groups() == []

    with patch.object(GroupsService, "list_groups", side_effect=AssertionError("an older broker was asked")):
        run_on_old_cluster(story)
