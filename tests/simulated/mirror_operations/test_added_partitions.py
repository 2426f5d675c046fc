"""A partition that is added after a failover reuses no offset of the lost cluster's partition."""

from unittest.mock import patch

import pytest

from streamkeep import QueueConsumer, errors
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import DEFAULT_SKIP
from streamkeep.mirror.operations.switchover import switchover
from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.replication.leading.leadership import Leadership
from tests.simulated.mirror_operations.scenes import fail_over, mirrored
from tests.simulator.regions import in_two_regions, play


async def grown_while_the_link_was_down(regions, **options):
    config, link = await mirrored(regions)
    await regions.stop_link(link)
    await regions.east.admin.add_partitions("t", 3)
    await regions.east.write("t", [b"east"] * 3, partition=2)
    await regions.operate(fail_over, config, **options)
    await regions.west.admin.add_partitions("t", 3)
    return config


async def new_offset(region, partition=2):
    await region.write("t", [b"new"], partition=partition)
    return (await region.records("t"))[partition][-1].offset


@in_two_regions
async def test_its_records_follow_a_gap_that_queues_pass_and_a_failback_copies(regions):
    config, east, west = await grown_while_the_link_was_down(regions), regions.east, regions.west
    assert await new_offset(west) == DEFAULT_SKIP + 2
    assert (await west.admin.list_offsets({("t", 2): "earliest"}))["t", 2].offset == 0
    async with QueueConsumer(west.client, "t", queue="q") as queue:
        while b"new" not in (jobs := await queue.take()).values:
            await jobs.ack()
        await jobs.ack()
    report = await regions.operate(failback, config)
    assert (report.saved_records, report.warnings) == (3, [])
    await regions.run_link(config.reversed())
    assert (await east.values("t"))[2] == [b"new"]


@in_two_regions
async def test_the_gap_of_a_second_failover_lies_above_the_first(regions):
    config = await grown_while_the_link_was_down(regions)
    await regions.operate(failback, config)
    await regions.west.admin.add_partitions("t", 4)
    lost = await new_offset(regions.west, 3)
    await regions.operate(fail_over, config.reversed(), keep_all=True)
    await regions.east.admin.add_partitions("t", 4)
    assert await new_offset(regions.east, 3) >= lost + DEFAULT_SKIP


@in_two_regions
async def test_there_is_no_gap_after_a_failover_that_skips_nothing(regions):
    await grown_while_the_link_was_down(regions, skip=0)
    assert await new_offset(regions.west) == 0


@in_two_regions
async def test_there_is_no_gap_after_a_switchover(regions):
    await regions.operate(switchover, (await mirrored(regions))[0])
    await regions.west.admin.add_partitions("t", 3)
    assert await new_offset(regions.west) == 0


@pytest.mark.parametrize("is_followed", [False, True])
def test_the_gap_survives_a_leader_that_dies_before_it_is_replicated(is_followed):
    async def story(regions):
        west, (config, link) = regions.west, await mirrored(regions)
        await regions.stop_link(link)
        await regions.operate(fail_over, config)
        await west.admin.add_partitions("t", 3)
        topic = await west.admin.describe_topic("t")
        leader = west.cluster.brokers[topic.partitions[2].leader]
        while not (found := leader.machine.component.partitions.find(topic.topic_id, 2)) or not found.leads:
            await regions.sleep(0.0001)
        await regions.sleep(0.1 * is_followed)
        leader.kill()
        first = await new_offset(west)
        await west.cluster.start_broker(topic.partitions[2].leader)
        while len((await west.admin.describe_topic("t")).partitions[2].isr) < 3:
            await regions.sleep(0.5)
        assert (first, await new_offset(west)) == (DEFAULT_SKIP + 2, DEFAULT_SKIP + 3)

    play(story, brokers=3)


@in_two_regions
async def test_a_queue_counts_the_jobs_of_a_partition_that_an_earlier_release_added_without_a_gap(regions):
    with patch.object(Leadership, "_skip_to", lambda self, _: setattr(self, "_lacks_gap", False)):
        await grown_while_the_link_was_down(regions)
        assert await new_offset(regions.west) == 0
    async with QueueConsumer(regions.west.client, "t", queue="q"):
        await regions.west.admin.pause_queue("q")
        await regions.sleep(2)
        before = (await regions.west.admin.describe_queue("q")).backlog
        await regions.west.write("t", [b"job"] * 3, partition=2)
        await regions.sleep(2)
        assert (await regions.west.admin.describe_queue("q")).backlog == before + 3
        await regions.west.admin.delete_records({("t", 2): 4})
        await regions.sleep(2)
        assert (await regions.west.admin.describe_queue("q")).expired >= 3


@in_two_regions
async def test_a_deletion_that_ends_within_the_gap_expires_no_job(regions):
    await grown_while_the_link_was_down(regions)
    await new_offset(regions.west)
    await regions.west.admin.create_queue("q", "t")
    await regions.west.admin.pause_queue("q")
    async with QueueConsumer(regions.west.client, "t", queue="q"):
        await regions.sleep(2)
        await regions.west.admin.delete_records({("t", 2): 4})
        await regions.sleep(2)
        assert (await regions.west.admin.describe_queue("q")).expired == 0


@pytest.mark.parametrize("refusal", [errors.DiskFullError, errors.DiskStalledError])
def test_no_record_precedes_a_gap_that_the_disk_has_refused(refusal):
    @in_two_regions
    async def story(regions):
        config, link = await mirrored(regions)
        await regions.stop_link(link)
        await regions.operate(fail_over, config)
        with patch.object(LogManager, "append_frames", side_effect=refusal("not now")) as refused:
            await regions.west.admin.add_partitions("t", 3)
            while not refused.called:
                await regions.sleep(0.1)
        assert await new_offset(regions.west) == DEFAULT_SKIP + 2

    story()
