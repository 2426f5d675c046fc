"""A failover keeps transactions whole, and a failback saves everything that the failover left behind."""

import pytest

from streamkeep import errors
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import DEFAULT_SKIP, MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import (
    AFTER_FAILOVER,
    CUT_FROM_MIRROR,
    CUT_FROM_SOURCE,
    disaster,
    fail_over,
    mirrored,
)
from tests.simulator.regions import in_two_regions


@in_two_regions
async def test_a_failover_goes_back_to_whole_transactions_and_saves_what_it_cuts(regions):
    config, west = await disaster(regions), regions.west
    regions.east.cluster.brokers[1].kill()
    regions.east.cluster.coordinators[1].kill()
    planned = await regions.operate(fail_over, config, dry_run=True)
    assert (await west.state("t"), await west.values("t.diverged")) == ("mirror", None)
    report = await regions.operate(fail_over, config)
    assert report == planned
    assert (report.topics, report.groups, report.saved_records, report.warnings) == (["t"], ["g"], 3, [])
    assert (await west.values("t"), await west.offset("t")) == (AFTER_FAILOVER, 1)
    assert await west.values("t.diverged") == CUT_FROM_MIRROR
    headers = dict((await west.records("t.diverged"))[0][0].headers)
    assert (headers["diverged.partition"], headers["diverged.offset"]) == (b"0", b"2")
    await west.commit("t", b"new")
    assert [each[-1].offset for each in await west.records("t")] == [4 + DEFAULT_SKIP, 4 + DEFAULT_SKIP]
    again = await regions.operate(fail_over, config)
    assert (again.topics, again.unchanged_topics) == ([], ["t"])


@in_two_regions
async def test_keep_all_cuts_nothing_but_still_aborts_open_transactions(regions):
    config, west = await disaster(regions), regions.west
    report = await regions.operate(fail_over, config, keep_all=True, skip=0)
    await west.write("t", [b"new"], partition=1)
    assert await west.values("t") == [[b"old", b"early", b"plain", b"late"], [b"old", b"late", b"new"]]
    assert (await west.records("t"))[1][-1].offset == 6
    assert (report.saved_records, await west.values("t.diverged")) == (0, None)


@in_two_regions
async def test_after_failback_and_switchover_every_committed_record_is_in_the_topic_or_saved(regions):
    config, east, west = await disaster(regions), regions.east, regions.west
    with pytest.raises(MirrorOperationError, match="no failover to fail back from"):
        await regions.operate(failback, config)
    await regions.operate(fail_over, config)
    await west.commit("t", b"new", offset=7)
    with pytest.raises(MirrorOperationError, match="failback` first"):
        await regions.operate(switchover, config)
    planned = await regions.operate(failback, config, dry_run=True)
    assert await east.state("t") == "writable"
    assert await regions.operate(failback, config) == planned
    assert (await east.values("t.diverged"), planned.saved_records) == (CUT_FROM_SOURCE, 4)
    with pytest.raises(errors.ReadOnlyTopicError):
        await east.write("t", [b"refused"])
    await regions.run_link(config.reversed())
    await regions.operate(switchover, config.reversed())
    await east.commit("t", b"home")
    await regions.run_link(config)
    expected = [[*each, b"new", b"home"] for each in AFTER_FAILOVER]
    assert (await east.values("t"), await west.values("t"), await east.offset("t")) == (expected, expected, 7)


@in_two_regions
async def test_a_failback_in_the_wrong_direction_is_refused(regions):
    config, link = await mirrored(regions)
    await regions.operate(switchover, config)
    await regions.stop_link(link)
    await regions.operate(fail_over, config.reversed(), keep_all=True)
    with pytest.raises(MirrorOperationError, match="--reverse"):
        await regions.operate(failback, config)
    assert await regions.east.state("t") == "writable"
    await regions.operate(failback, config.reversed())
    assert await regions.west.state("t") == "mirror"


@in_two_regions
async def test_a_failback_refuses_a_recreated_topic_and_one_with_more_partitions(regions):
    config, _ = await mirrored(regions)
    await regions.operate(fail_over, config)
    await regions.east.admin.add_partitions("t", 3)
    await regions.east.write("t", [b"third"], partition=2)
    with pytest.raises(MirrorOperationError, match="3 partitions"):
        await regions.operate(failback, config)
    await regions.west.admin.add_partitions("t", 3)
    assert (await regions.operate(failback, config, dry_run=True)).saved_records == 1
    await regions.east.admin.delete_topic("t")
    await regions.east.admin.create_topic("t", partitions=2)
    with pytest.raises(MirrorOperationError, match="not the topic that the destination has copied"):
        await regions.operate(failback, config)


@in_two_regions
async def test_a_failover_of_one_topic_leaves_the_others_and_unknown_names_are_refused(regions):
    for topic in ("a", "b"):
        await regions.east.admin.create_topic(topic, partitions=1)
    config = regions.config("*")
    await regions.run_link(config)
    with pytest.raises(MirrorOperationError, match="does not mirror c"):
        await regions.operate(fail_over, config, topics=["a", "c"])
    with pytest.raises(MirrorOperationError, match="no topics of a mirror link named other"):
        await regions.operate(fail_over, regions.config("*", name="other"))
    await regions.operate(fail_over, config, topics=["a"])
    await regions.east.write("b", [b"copied"])
    await regions.caught_up(config)
    assert (await regions.west.state("a"), await regions.west.values("b")) == ("writable", [[b"copied"]])


@in_two_regions
async def test_without_a_restore_point_a_failover_needs_keep_all(regions):
    config, link = await mirrored(regions)
    await regions.stop_link(link)
    await regions.west.admin.delete_topic("__mirror.dr-t")
    with pytest.raises(MirrorOperationError, match="--keep-all"):
        await regions.operate(fail_over, config)
    assert await regions.west.state("t") == "mirror"
    report = await regions.operate(fail_over, config, keep_all=True)
    assert "does not cover t-0, t-1" in report.warnings[0]
    assert await regions.west.values("t") == [[b"old"], [b"old"]]
