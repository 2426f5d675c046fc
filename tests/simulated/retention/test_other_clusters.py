"""`retain_for` goes with a topic into mirrors and restores, and so do the records that it keeps."""

from dataclasses import replace
from unittest.mock import patch

from streamkeep.backup import apply_retention, preview_retention
from streamkeep.backup.restoring import _Restore
from streamkeep_broker.log.directories.directory import LogDirectory
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulator.backups.world import with_a_bucket

VALUES = [b"%d" % each for each in range(4)]
SETTLE_S = 6
DAY_MS = 86_400_000


async def half_read(world, **settings):
    """Leave four expired records, each in its own segment, of which the group has finished two."""
    await world.create_topic("t", 1, **{"retention_ms": "1s", "segment_ms": 1, "retain_for": "g"} | settings)
    for value in VALUES:
        await world.east.write("t", [value])
        await world.sleep(0.1)
    await commit(world.east, 2)


async def commit(region, offset):
    (await region.admin.alter_group_offsets("g", {("t", 0): offset})).values_or_raise()


async def left(world, topic="t"):
    await world.sleep(SETTLE_S)
    return (await world.west.values(topic))[0]


@with_a_bucket
async def test_a_mirror_follows_its_source_and_waits_for_the_group_after_a_failover(world):
    await half_read(world, tier="off")
    await world.run_link(config := world.config("t"))
    assert await left(world) == VALUES[2:]
    for value in (b"4", b"5"):
        await world.east.write("t", [value])
        await world.caught_up(config)
    assert not said(await world.operate(fail_over, config))
    assert await left(world) == [*VALUES[2:], b"4", b"5"]
    await commit(world.west, 5)
    assert await left(world) == [b"5"]


@with_a_bucket
async def test_a_mirror_keeps_tombstones_by_the_copied_offsets(world):
    compacted = {"cleanup_policy": "compact", "delete_retention_ms": "5s", "max_compaction_lag_ms": "1s"}
    await world.create_topic("t", 1, tier="off", retain_for="g", **compacted)
    await world.run_link(world.config("t"))
    await world.east.write("t", [b"old", None, b"last"], keys=[b"a", b"a", b"b"])
    await world.sleep(50)
    assert await left(world) == [None, b"last"]
    await commit(world.east, 3)
    await world.sleep(20)
    assert await left(world) == [b"last"]


@with_a_bucket
async def test_a_link_that_leaves_out_a_named_group_says_so(world):
    await half_read(world, tier="off")
    await world.run_link(config := replace(world.config("t"), exclude_groups=("g",)))
    assert await left(world) == VALUES[2:]
    assert said(await world.operate(fail_over, config)) == ["readers-apart t g"]
    assert await left(world) == VALUES[2:]


@with_a_bucket
async def test_the_end_of_a_restores_hold_deletes_only_what_the_group_has_finished(world):
    await half_read(world, retention_ms="20s")
    await world.back_up()
    assert "readers-apart t g" not in said(await world.restore())
    await world.sleep(20)
    assert await left(world) == VALUES
    assert [each.offsets for each in await preview_retention(world.west.client)] == [range(2)]
    await apply_retention(world.west.client)
    assert await left(world) == VALUES[2:]


@with_a_bucket
async def test_a_topic_that_is_restored_without_its_group_keeps_everything_and_says_so(world):
    await half_read(world, retention_ms="20s")
    await world.back_up()
    assert "readers-apart again g" in said(await world.restore(topics=["t"], rename_to="again"))
    await world.sleep(20)
    assert not await preview_retention(world.west.client)
    await apply_retention(world.west.client)
    assert await left(world, "again") == VALUES


async def pass_days(world, days):
    clocks = {}
    for region in (world.east, world.west):
        hosts = [*region.cluster.brokers.values(), *region.cluster.coordinators.values()]
        clocks |= {id(each): each for each in (region.client.clock, *(it.machine.clock for it in hosts))}
    for clock in clocks.values():
        clock.jump(days * DAY_MS)
    await world.sleep(SETTLE_S)


async def long_unread(world, *, link=None, **settings):
    """Leave two records that are past an unset retention and wait for the group, and two that are not."""
    await world.create_topic("t", 1, segment_ms=1, **settings)
    await commit(world.east, 0)
    if link is not None:
        await world.run_link(link)
    for number, value in enumerate(VALUES):
        await (pass_days(world, 8) if number == 2 else world.sleep(1))
        await world.east.write("t", [value])


def with_trusted_clocks(story):
    return patch("streamkeep_broker.log.retention_clock.TRUSTED_AFTER_S", 2.0)(with_a_bucket(story))


def filling_in_the_west(world):
    (broker,) = world.west.cluster.brokers.values()
    (directory,) = broker.machine.component.logs.directories
    return patch.object(LogDirectory, "min_free_to_wait_bytes", property(lambda it: (it is directory) << 60))


@with_trusted_clocks
async def test_a_filling_mirror_gives_up_what_its_source_keeps_beyond_retention_and_no_more(world):
    await long_unread(world, link=(config := world.config("t")), tier="off")
    await world.caught_up(config)
    await pass_days(world, 8)
    assert await left(world) == VALUES
    with filling_in_the_west(world):
        assert await left(world) == VALUES[2:]
    await world.east.write("t", [b"4"])
    await world.caught_up(config)
    assert await left(world) == [*VALUES[2:], b"4"]
    assert (await world.east.values("t"))[0] == [*VALUES, b"4"]


@with_trusted_clocks
async def test_a_restore_onto_a_filling_disk_gives_up_nothing(world):
    await long_unread(world)
    await world.back_up()
    rightly = _Restore.promote

    async def promote_late(*arguments):
        await world.sleep(SETTLE_S)
        await rightly(*arguments)

    with filling_in_the_west(world), patch.object(_Restore, "promote", promote_late):
        await world.restore()
        assert await left(world) == VALUES
