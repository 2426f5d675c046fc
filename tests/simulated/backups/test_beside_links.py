"""What a restore leaves for a link to carry, and what a failover leaves for backups and for the operator."""

from streamkeep.admin.mirror_topics import create_mirror
from streamkeep.backup import apply_retention, restore_backup
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.cluster.test_lost_metadata import lose_metadata, rebuilt, recovered
from tests.simulated.mirror_operations.scenes import disaster, fail_over, mirrored, said
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.recovery.copies import take_copy
from tests.simulator.regions import in_two_regions

FOLLOWS_S = 8


async def restored(world, *topics):
    for topic in topics:
        await world.create_topic(topic, partitions=1, retention_ms="1h")
        await world.east.write(topic, [b"old"])
    await world.back_up()
    await world.east.admin.delete_topics(topics)
    await world.operate(
        lambda _config, east, _west: restore_backup(east, world.archive(client=east)), world.config("*")
    )


@with_a_bucket
async def test_a_link_carries_a_hold_and_its_end(world):
    await restored(world, "ended", "failed", "switched")
    await world.run_link(config := world.config("*"))
    await apply_retention(world.east.client, ["ended"])
    await world.sleep(FOLLOWS_S)
    assert "retention-held switched" in said(await world.operate(switchover, config, topics=["switched"]))
    assert "retention-held failed" in said(await world.operate(fail_over, config))
    applied = await apply_retention(world.west.client)
    assert {name: each["retention_ms"] for name, each in applied.items()} == dict.fromkeys(
        ("failed", "switched"), "3600000"
    )


@in_two_regions
async def test_a_hold_reaches_an_existing_mirror(regions):
    await mirrored(regions)
    await lose_metadata(regions.east.cluster, rebuilt)
    await regions.sleep(FOLLOWS_S)
    assert (await regions.west.admin.describe_topic("t")).deletion_hold.cause


@in_two_regions
async def test_a_recovered_source_that_is_told_to_keep_everything_is_not_taken_for_rebuilt(regions):
    config, _ = await mirrored(regions)
    await lose_metadata(regions.east.cluster, recovered, take_copy(regions.east.cluster.coordinators[1]))
    await regions.sleep(FOLLOWS_S)
    await apply_retention(regions.east.client, ["t"], keep=True)
    await regions.sleep(FOLLOWS_S)
    assert (await regions.west.admin.describe_topic_settings("t"))["retention_ms"].value == "-1"
    assert said(await regions.west.admin.describe_mirror(config.name)) == []


def test_a_mirror_that_lacks_its_sources_hold_is_named(monkeypatch):
    async def create_without_hold(client, topic):
        topic.ClearField("deletion_hold")
        return await create_mirror(client, topic)

    monkeypatch.setattr("streamkeep.mirror.copying.leader.create_mirror", create_without_hold)
    monkeypatch.setattr("streamkeep.mirror.planning.hold_change", lambda _source, _mirror: None)

    @with_a_bucket
    async def story(world):
        await restored(world, "t")
        await world.run_link(config := world.config("t"))
        await world.sleep(FOLLOWS_S)
        assert (await world.west.admin.describe_mirror("dr")).state == "running"
        assert "hold-not-copied t" in said(await world.operate(fail_over, config))

    story()


@with_a_bucket
async def test_an_admin_that_knew_a_topic_before_its_restore_sets_its_offsets(world):
    await restored(world, "t")
    (await world.east.admin.alter_group_offsets("g", {("t", 0): 1})).values_or_raise()
    assert await world.east.offset("t") == 1


@with_a_bucket
async def test_saved_records_are_backed_up_even_if_the_bucket_comes_later(world):
    config = await disaster(world)
    await world.operate(fail_over, config)
    await world.operate(failback, config)
    assert (await world.back_up()).topics == ["t.diverged"]
    assert "t.diverged" in (await world.west.admin.enable_tier(world.bucket.url)).topics


@in_two_regions
async def test_a_group_that_a_failover_left_ahead_is_named_until_the_topic_is_copied_again(regions):
    (config, _), west = await mirrored(regions), regions.west
    await west.admin.alter_group_offsets("g", {("t", 0): 2})
    for _ in range(2):
        assert "group-ahead t 0 g" in said(await regions.operate(fail_over, config))
        assert "group-ahead t 0 g" in said(await west.admin.describe_mirror(config.name))
    await west.admin.alter_group_offsets("g", {("t", 0): 1})
    await regions.operate(failback, config, keep_source=True)
    await regions.caught_up(config)
    await regions.operate(switchover, config)
    assert "group-ahead t 0 g" not in said(await west.admin.describe_mirror(config.name))


@in_two_regions
async def test_a_drill_warns_of_different_defaults(regions):
    await regions.east.admin.alter_topic_defaults(set={"retention_ms": "30d"})
    config, _ = await mirrored(regions)
    report = await regions.operate(drill, config, dry_run=True)
    assert (said(report), report.findings) == (["defaults-differ retention_ms"], [])
