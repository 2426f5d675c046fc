"""A queue's counts leave out the offsets that failovers and restores have skipped, in every cluster."""

from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.console import sampler
from streamctl.reports.group_health import lag_of
from streamctl.reports.groups import describe_group
from streamctl.reports.retention.survey import survey
from streamkeep import Producer, TopicPartition
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.regions import in_two_regions
from tests.support.waiting import eventually


async def send_three(region, partition=0):
    async with Producer(region.client) as producer:
        for _ in range(3):
            await (await producer.send("jobs", b"job", partition=partition))


async def has_backlog(region, backlog, *, may_count_gaps=False):
    async def check():
        info = await region.admin.describe_queue("q")
        assert (info.backlog, info.may_count_gaps) == (backlog, may_count_gaps)

    await eventually(check, 30)


async def fail_over_and_back(regions):
    """Leave three jobs on each side of a gap, and return the config of the link from west to east."""
    for topic in ("jobs", "q.dead"):
        await regions.east.admin.create_topic(topic, partitions=1)
    await regions.east.admin.create_queue("q", "jobs")
    await send_three(regions.east)
    await regions.stop_link(await regions.run_link(config := regions.config("jobs", "q.dead")))
    await regions.operate(fail_over, config)
    await send_three(regions.west)
    await regions.operate(failback, config)
    await regions.run_link(config.reversed())
    return config.reversed()


@pytest.mark.parametrize("way_back", [switchover, fail_over])
def test_a_backlog_stays_exact_on_the_way_back(way_back):
    @in_two_regions
    async def story(regions):
        config = await fail_over_and_back(regions)
        await has_backlog(regions.east, 6)
        await regions.operate(way_back, config)
        await send_three(regions.east)
        await has_backlog(regions.east, 9)
        await has_backlog(regions.west, 6)

    story()


@with_a_bucket
async def test_a_backlog_stays_exact_when_a_restored_topic_is_backed_up_and_restored(world):
    await world.create_topic("jobs", 1)
    await world.east.admin.create_queue("q", "jobs")
    for backlog in (3, 6):
        await send_three(world.east)
        await world.back_up()
        await world.east.admin.delete_groups(["q"])
        for topic in await world.east.admin.list_topics():
            if not topic.internal:
                await world.east.admin.delete_topic(topic.name)
        await world.restore(world.east)
        await has_backlog(world.east, backlog)
        await world.east.admin.alter_topic_settings("jobs", set={"tier": "on"})


@in_two_regions
async def test_a_link_reports_the_gap_of_an_added_partition(regions):
    await fail_over_and_back(regions)
    await regions.west.admin.add_partitions("jobs", 2)
    await regions.sleep(1)
    await send_three(regions.west, partition=1)
    await has_backlog(regions.east, 9)


@in_two_regions
async def test_a_groups_lag_leaves_out_the_gap_and_the_links_group_is_no_reader(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("jobs", partitions=1)
    await send_three(east)
    (await east.admin.alter_group_offsets("g", {("jobs", 0): 2})).values_or_raise()
    await regions.stop_link(await regions.run_link(config := regions.config("jobs")))
    await regions.operate(fail_over, config)
    cluster = Cluster(west.client, west.admin, print)
    for lag in (1, 4):
        in_console = {each.info.group: each.lag for each in (await sampler._read(cluster)).groups}
        assert (await describe_group(cluster, "g")).lag == in_console["g"] == lag
        await send_three(west)
    assert [each.name for each in await survey(cluster, await west.admin.describe_topics(["jobs"]))] == ["g"]


def test_a_group_is_not_behind_because_of_a_gap_before_its_first_new_record():
    name, gap = TopicPartition("t", 0), range(5, 10_000_005)
    lag = lag_of({name: 5}, {name: gap.stop + 2}, {name: gap.stop}, None, {name: [gap]})
    assert (lag.records, lag.is_behind) == (2, False)


@in_two_regions
async def test_dead_letters_that_are_not_scanned_yet_are_counted_without_the_gap(regions):
    with patch("streamkeep_broker.groups.queues.dispatcher.Dispatcher._scan_letters"):
        await fail_over_and_back(regions)
        await regions.west.write("q.dead", [b"letter"] * 2)

        async def check():
            assert [(await it.admin.describe_queue("q")).dead for it in (regions.east, regions.west)] == [
                2,
                2,
            ]

        await eventually(check, 30)
