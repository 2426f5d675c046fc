"""No move between clusters decides from a listing that lacks a group."""

from contextlib import contextmanager
from unittest.mock import patch

import pytest

from streamkeep.errors import IncompleteListingError
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.switchover import switchover
from streamkeep_broker.services.groups import GroupsService
from streamkeep_common.topics import partition_of_group
from tests.simulated.mirror_operations.scenes import fail_over, mirrored
from tests.simulator.regions import in_two_regions
from tests.support.waiting import eventually

LIST_GROUPS = GroupsService.list_groups
UNHOSTED = set()


async def list_unless_unhosted(service, request, call):
    """Answer as a broker does that does not lead the partition which `unhosted` has chosen."""
    answer = await LIST_GROUPS(service, request, call)
    groups = [each for each in answer.groups if partition_of_group(each.group) not in UNHOSTED]
    partitions = [each for each in answer.partitions if each not in UNHOSTED]
    return type(answer)(error=answer.error, groups=groups, partitions=partitions, loading=answer.loading)


@pytest.fixture(autouse=True)
def brokers_that_can_lack_a_partition():
    with patch.object(GroupsService, "list_groups", list_unless_unhosted):
        yield


@contextmanager
def unhosted(group):
    UNHOSTED.add(partition_of_group(group))
    try:
        yield
    finally:
        UNHOSTED.clear()


@in_two_regions
async def test_a_failback_waits_for_a_group_that_it_may_have_to_rewind(regions):
    east, config = regions.east, regions.config("t")
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"shared"] * 2)
    await regions.stop_link(await regions.run_link(config))
    await east.write("t", [b"lost"] * 5)
    await east.admin.alter_group_offsets("ahead", {("t", 0): 7})
    await regions.operate(fail_over, config, skip=1)
    await regions.west.write("t", [b"new"] * 9)
    with unhosted("ahead"):
        for dry_run in (True, False):
            with pytest.raises(IncompleteListingError):
                await regions.operate(failback, config, dry_run=dry_run)
    assert await east.state("t") != "mirror"
    assert (await regions.operate(failback, config)).groups == ["ahead"]
    assert await east.offset("t", "ahead") == 2


@in_two_regions
async def test_a_switchover_waits_for_a_group_that_may_skip_records_and_the_link_names_the_cluster(regions):
    (config, _), east, west = await mirrored(regions), regions.east, regions.west
    await west.admin.alter_group_offsets("ahead", {("t", 0): 50})

    async def names_the_cluster():
        status = await west.admin.describe_mirror(config.name)
        assert "cannot compare the clusters: in the destination: groups and queues" in str(status)

    with unhosted("ahead"):
        with pytest.raises(IncompleteListingError):
            await regions.operate(switchover, config)
        await eventually(names_the_cluster, 120)
    assert (await east.admin.describe_topic("t")).mirror.version == 0
    report = await regions.operate(switchover, config)
    assert ("group-leftover", "ahead") in [(each.code, each.group) for each in report.details]
