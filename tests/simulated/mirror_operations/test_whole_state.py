"""Group offsets, work queues and ACLs move with the writers, or the command says that they do not."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from streamkeep import Acl, Consumer, QueueConsumer
from streamkeep.admin.mirror_topics import alter_mirrors
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from streamkeep_proto.v1.coordinator_pb2 import MirrorChange
from streamkeep_proto.v1.metadata_pb2 import CUT_DIVERGED, TOPIC_MIRROR
from tests.simulated.mirror_operations.scenes import fail_over, mirrored, said
from tests.simulator.regions import in_two_regions

FOLLOWS_S = 3
RULE = Acl("User:contractor", "read", "topic", "t")


@in_two_regions
async def test_the_link_follows_a_reset_but_never_rewinds_a_group_that_has_committed_in_the_mirror(regions):
    (config, _), east, west = await mirrored(regions), regions.east, regions.west

    async def after(side, offset):
        await side.admin.alter_group_offsets("g", {("t", 0): offset})
        await regions.sleep(FOLLOWS_S)
        return await west.offset("t")

    await east.write("t", [b"more"] * 10)
    steps = ((east, 0), (west, 5), (east, 3), (east, 7), (east, 2))
    assert [await after(*each) for each in steps] == [0, 5, 5, 7, 7]
    await regions.operate(switchover, config, keep_ahead=True)
    assert await after(west, 1) == 1
    await regions.run_link(config.reversed())
    await regions.sleep(FOLLOWS_S)
    assert await east.offset("t") == 1


@in_two_regions
async def test_a_switchover_refuses_before_any_change_unless_a_busy_group_has_moved_already(regions):
    (config, _), east, west = await mirrored(regions), regions.east, regions.west
    await west.admin.create_topic("other", partitions=1)
    async with Consumer(west.client, group="g", idle_timeout_ms=500) as consumer:
        await consumer.subscribe("other")
        assert not [each async for each in consumer]
        await east.admin.alter_group_offsets("g", {("t", 0): 0})
        with pytest.raises(MirrorOperationError, match="members in the destination cluster"):
            await regions.operate(switchover, config)
        assert (await east.admin.describe_topic("t")).mirror.version == 0
        await consumer.subscribe("t")
        assert [each async for each in consumer]
        await consumer.commit()
        assert (await regions.operate(switchover, config)).active_groups == ["g"]


@in_two_regions
async def test_a_switchover_names_the_groups_that_the_link_file_leaves_out(regions):
    config, _ = await mirrored(regions)
    plan = await regions.operate(switchover, replace(config, exclude_groups=("g",)), dry_run=True)
    assert plan.warnings == ["the link file leaves out the groups g, so their offsets do not move"]


async def work(region):
    done = []
    async with QueueConsumer(region.client, "jobs", queue="q", delay_ms=0) as queue:
        while jobs := await queue.take(1, timeout_ms=1_000):
            done += (each.value for each in jobs)
            await (jobs.reject("bad") if done[-1] == b"bad" else jobs.ack())
    return done


@pytest.mark.parametrize("cause", ["reset", "truncation"])
def test_the_link_sets_an_idle_queue_again_that_has_fallen_back_in_the_mirror(cause):
    @in_two_regions
    async def story(regions):
        east, west, config = regions.east, regions.west, regions.config("*")
        await east.admin.create_topic("jobs", partitions=1)
        for value in (b"a", b"b", b"c"):
            await east.write("jobs", [value])
        assert len(await work(east)) == 3
        await regions.run_link(config)
        await regions.sleep(FOLLOWS_S)
        if cause == "reset":
            await west.admin.alter_group_offsets("q", {("jobs", 0): 1})
        else:
            topic = await west.admin.describe_topic("jobs")
            change = MirrorChange(topic_id=topic.topic_id, expected_version=topic.mirror.version)
            change.state, change.link = TOPIC_MIRROR, config.name
            change.cuts.add(partition=0, offset=1, kind=CUT_DIVERGED)
            await alter_mirrors(west.client, [change])
        await regions.sleep(5 * FOLLOWS_S)
        assert await west.offset("jobs", "q") == 3

    story()


async def busy_queue(regions):
    """Mirror a paused queue with a job for later, finished jobs behind it, and a discarded dead letter."""
    east, config = regions.east, regions.config("*")
    await east.admin.create_topic("jobs", partitions=1)
    await east.write("jobs", [b"later"], timestamps_ms=[east.client.clock.now_ms() + 1_800_000])
    await east.write("jobs", [b"done", b"bad"])
    assert await work(east) == [b"done", b"bad"]
    assert await east.admin.discard_dead_letters("q") == 1
    await east.admin.pause_queue("q")
    await east.write("jobs", [b"waiting"])
    await regions.run_link(config)
    return config


@pytest.mark.parametrize("operation", [switchover, fail_over])
def test_a_queue_keeps_its_finished_jobs_its_pause_and_its_handled_dead_letters(operation):
    @in_two_regions
    async def story(regions):
        config, west = await busy_queue(regions), regions.west
        assert (await regions.operate(operation, config)).warnings == []
        assert ((await west.admin.describe_queue("q")).is_paused, await west.admin.redrive_queue("q")) == (
            True,
            0,
        )
        await west.admin.resume_queue("q")
        assert await work(west) == [b"waiting"]

    story()


@in_two_regions
async def test_the_copy_of_a_queue_follows_a_new_definition(regions):
    config, east, west = await busy_queue(regions), regions.east, regions.west
    await regions.sleep(FOLLOWS_S)
    await east.admin.redefine_queue("q", order="key", dead_letters="other")
    await regions.sleep(FOLLOWS_S)
    assert (await regions.operate(fail_over, config)).warnings == []
    original, copy = [await each.admin.describe_queue("q") for each in (east, west)]
    assert (copy.definition, copy.waiting, copy.acknowledged, copy.dead) == (original.definition, 1, 1, 0)


@in_two_regions
async def test_handled_letters_that_a_link_leaves_out_only_warn_and_follow_once_it_selects_them(regions):
    east = regions.east
    await east.admin.create_topic("jobs", partitions=1)
    await east.write("jobs", [b"bad"])
    await work(east)
    assert await east.admin.discard_dead_letters("q") == 1
    for pattern, warnings in (("jobs", ["dead-letters-apart q.dead q"]), ("*", [])):
        link = await regions.run_link(config := regions.config(pattern))
        assert said(await regions.operate(drill, config, dry_run=True)) == warnings
        await regions.stop_link(link)
    await regions.operate(fail_over, config)
    assert await regions.west.admin.redrive_queue("q") == 0


@in_two_regions
async def test_a_plan_warns_of_a_queue_that_cannot_move_whole(regions):
    config = await busy_queue(regions)
    with patch("streamkeep.mirror.operations.switchover.WHOLE_QUEUE_BYTES", 1):
        plan = await regions.operate(switchover, config, topics=["jobs"], dry_run=True)
    repeated, apart = plan.warnings
    assert "finished jobs may run again" in repeated and "do not move with their queues" in apart


async def with_rule(regions, *holders):
    for side in holders:
        await side.admin.add_acls([RULE])
    await regions.east.admin.create_topic("t", partitions=1)
    config = replace(regions.config("t"), acls=True)
    link = await regions.run_link(config)
    await regions.sleep(FOLLOWS_S)
    return config, link


@pytest.mark.parametrize("is_shared", [False, True])
def test_a_rule_that_is_revoked_after_a_failover_stays_revoked(is_shared):
    @in_two_regions
    async def story(regions):
        east, west = regions.east, regions.west
        config, _ = await with_rule(regions, east, *[west] * is_shared)
        await regions.operate(fail_over, config)
        await west.admin.remove_acls([RULE])
        await regions.operate(failback, config)
        await regions.run_link(config.reversed())
        await regions.operate(switchover, config.reversed())
        await regions.caught_up(config)
        await regions.sleep(FOLLOWS_S)
        assert await east.admin.list_acls() == await west.admin.list_acls() == []

    story()


@in_two_regions
async def test_a_failback_names_a_revocation_that_the_link_never_copied(regions):
    config, link = await with_rule(regions, regions.east)
    await regions.stop_link(link)
    await regions.east.admin.remove_acls([RULE])
    await regions.operate(fail_over, config)
    (warning,) = (await regions.operate(failback, config, dry_run=True)).warnings
    assert warning.endswith(f"remove those that were revoked: {RULE}")


@in_two_regions
async def test_failover_and_failback_name_a_revoked_rule_that_the_destination_had_before_the_link(regions):
    config, _ = await with_rule(regions, regions.east, regions.west)
    await regions.east.admin.remove_acls([RULE])
    await regions.sleep(FOLLOWS_S)
    (warning,) = (await regions.operate(fail_over, config)).warnings
    assert warning.endswith(f"until you remove them: {RULE}")
    (warning,) = (await regions.operate(failback, config, dry_run=True)).warnings
    assert warning.endswith(f"remove those that were revoked: {RULE}")


@in_two_regions
async def test_a_grant_that_a_failover_has_lost_is_named_by_the_failback_and_by_the_next_failover(regions):
    config, link = await with_rule(regions)
    await regions.stop_link(link)
    await regions.east.admin.add_acls([RULE])
    await regions.operate(fail_over, config)
    (warning,) = (await regions.operate(failback, config)).warnings
    assert warning.startswith("these ACLs were never copied") and warning.endswith(str(RULE))
    await regions.run_link(config.reversed())
    await regions.sleep(FOLLOWS_S)
    (warning,) = (await regions.operate(fail_over, config.reversed(), dry_run=True)).warnings
    assert warning.endswith(f"until you remove them: {RULE}")


@in_two_regions
async def test_a_switchover_names_a_group_that_was_deleted_in_the_source(regions):
    config, _ = await mirrored(regions)
    await regions.sleep(FOLLOWS_S)
    await regions.east.admin.delete_groups(["g"])
    (warning,) = (await regions.operate(switchover, config, dry_run=True)).warnings
    assert warning.startswith("the groups or queues g have offsets that only the destination has")


@in_two_regions
async def test_a_failover_without_a_restore_point_warns_that_the_acls_may_be_stale(regions):
    config, link = await with_rule(regions, regions.east)
    await regions.operate(switchover, config)
    await regions.stop_link(link)
    await regions.west.admin.remove_acls([RULE])
    warnings = (await regions.operate(fail_over, config.reversed(), keep_all=True)).warnings
    assert [each for each in warnings if each.startswith("the link had not copied the latest ACLs")]
    assert await regions.east.admin.list_acls() == [RULE]
