"""A listing of groups is whole, or says what it lacks."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.completion import _group_names
from streamctl.reports.affected_jobs import (
    group_deletion_warnings,
    record_deletion_warnings,
    topic_deletion_warnings,
)
from streamctl.reports.groups import list_groups, unknown_group
from streamctl.reports.health import check_health
from streamctl.reports.retention.survey import survey
from streamkeep import Admin, TopicPartition
from streamkeep.errors import IncompleteListingError
from streamkeep_broker.services.groups import GroupsService
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.simulator.seeds import seeds
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

NAMES = [f"g{number:02}" for number in range(12)]


def play(seed, test, *, names=NAMES):
    """The offsets are created on one broker, so that each partition has a single replica."""

    async def story(simulation):
        servers = WholeCluster(simulation, brokers=2)
        await servers.start_coordinator()
        await servers.start_broker(1)
        async with servers.client() as client:
            admin = Admin(client, request_timeout_ms=5_000)
            await admin.create_topic("t", partitions=1)
            for name in names:
                (await admin.alter_group_offsets(name, {("t", 0): 0})).values_or_raise()
            await test(servers, Cluster(client, admin, warn=print))

    run_simulation(seed, story)


async def kill(servers, admin, number):
    servers.brokers[number].kill()
    while not any(it.fenced for it in (await admin.describe_cluster()).brokers if it.broker_id == number):
        await asyncio.sleep(1)


async def lose_host_of(servers, admin, group):
    """Return the groups that are still hosted."""
    await servers.start_broker(2)
    lost = partition_of_group(group)
    await admin.reassign_partitions({(OFFSETS_TOPIC, lost): [2]})
    await admin.wait_until_moved((OFFSETS_TOPIC, lost))
    await kill(servers, admin, 2)
    return [each for each in NAMES if partition_of_group(each) != lost]


@pytest.mark.parametrize("seed", seeds(1))
def test_one_partition_without_a_leader_fails_what_decides_and_is_named_by_what_shows(seed):
    async def test(servers, cluster):
        admin = cluster.admin
        hosted = await lose_host_of(servers, admin, "g00")
        with pytest.raises(
            IncompleteListingError, match=f"partition {partition_of_group('g00')} of"
        ) as raised:
            await admin.list_groups()
        assert raised.value.retriable and [each.group for each in raised.value.groups] == hosted
        for deciding in (admin.list_queues(), survey(cluster, await admin.describe_topics(["t"]))):
            with pytest.raises(IncompleteListingError):
                await deciding
        for confirmation in (
            topic_deletion_warnings(cluster, ["t"]),
            record_deletion_warnings(cluster, {TopicPartition("t", 0): 1}),
            group_deletion_warnings(cluster, hosted),
        ):
            assert "may be missing" in (await confirmation)[0]

        gaps = []
        assert [each.group for each in await list_groups(replace(cluster, on_gap=gaps.append))] == hosted
        assert len(gaps) == 1
        assert await _group_names(cluster) == hosted
        assert "does not exist" in (await unknown_group(cluster, "other")).message
        unchecked = [each for each in await check_health(cluster) if "unchecked" in each.code]
        assert [each.code for each in unchecked] == ["groups-unchecked"]

        listing = asyncio.ensure_future(admin.list_groups(timeout_ms=120_000))
        await servers.start_broker(2)
        assert [each.group for each in await listing] == NAMES

    play(seed, test)


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("names", [[], ["g"]])
def test_without_brokers_only_a_cluster_that_never_had_a_group_lists_none(seed, names):
    async def test(servers, cluster):
        await kill(servers, cluster.admin, 1)
        if names:
            with pytest.raises(IncompleteListingError, match="any partition"):
                await cluster.admin.list_groups()
        else:
            assert await cluster.admin.list_groups() == []

    play(seed, test, names=names)


@pytest.mark.parametrize("seed", seeds(1))
def test_a_silent_broker_that_hosts_no_groups_does_not_matter_even_beside_brokers_of_the_last_release(seed):
    current = GroupsService.list_groups

    async def released(self, request, call):
        answer = await current(self, request, call)
        if not request.lists_configured:
            answer.ClearField("partitions")
        return answer

    async def test(servers, cluster):
        await servers.start_broker(2)
        servers.brokers[2].cut_power()
        assert [each.group for each in await cluster.admin.list_groups(timeout_ms=0)] == NAMES

    with patch.object(GroupsService, "list_groups", released):
        play(seed, test)
