"""What changes in the destination is never shown as fine, even if the link has not noticed it."""

import itertools
from unittest.mock import patch

import pytest

from streamkeep import errors
from streamkeep.admin.mirror_topics import create_mirror
from streamkeep.mirror import planning
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.mirror.sources.cluster import ClusterSource, source_topic
from tests.simulated.mirror_operations.scenes import clear_away, fail_over, run_and_kill, said
from tests.simulator.regions import in_two_regions


async def two_mirrors(regions):
    for topic in "ab":
        await regions.east.admin.create_topic(topic, partitions=1)
        await regions.east.write(topic, [b"old"])
    config = regions.config("*")
    return config, await regions.run_link(config)


async def deleted(regions, _config):
    await regions.west.admin.delete_topic("b")


async def replaced_by_a_topic(regions, config):
    await deleted(regions, config)
    await regions.west.admin.create_topic("b", partitions=1)


async def replaced_by_an_empty_mirror(regions, config, topic="b"):
    await regions.west.admin.delete_topic(topic)
    source = source_topic(await regions.east.admin.describe_topic(topic))
    cluster_id = (await regions.east.admin.describe_cluster()).cluster_id
    await create_mirror(regions.west.client, planning.new_mirror(config.name, cluster_id, source))


async def promoted_and_deleted(regions, config):
    await regions.operate(fail_over, config, topics=["b"])
    await deleted(regions, config)


@pytest.mark.parametrize("link_is", ["running", "stopped", "cut off"])
@pytest.mark.parametrize(
    ("change", "state", "finding"),
    [
        (deleted, "creating", "topic-not-copied b"),
        (replaced_by_a_topic, "creating", "topic-not-copied b"),
        (replaced_by_an_empty_mirror, "recopying", "point-short b 0"),
        (promoted_and_deleted, "creating", "topic-not-copied b"),
    ],
)
def test_a_status_and_a_failover_report_a_mirror_that_is_gone(change, state, finding, link_is):
    async def check(regions, config):
        status = await regions.west.admin.describe_mirror(config.name)
        assert status.state != "running" and status.lag_s is None
        assert [(it.topic, it.state, it.lag_records) for it in status.topics[1:]] == [("b", state, None)]
        if link_is != "running":  # Otherwise it may have copied the topic again by now.
            assert finding in said(await regions.operate(fail_over, config, dry_run=True))
            assert finding in said(await regions.operate(fail_over, config))

    @in_two_regions
    async def story(regions):
        config, link = await two_mirrors(regions)
        if link_is == "stopped":
            await regions.stop_link(link)
        if link_is == "cut off":
            with patch.object(ClusterSource, "describe", side_effect=errors.UnavailableError("gone")):
                await change(regions, config)
                await regions.sleep(5)
                await check(regions, config)
        else:
            await change(regions, config)
            await check(regions, config)

    story()


@in_two_regions
async def test_a_repeated_failover_names_what_the_point_does_not_cover_wherever_it_was_killed(regions):
    for changes in itertools.count(1):
        for topic in f"a{changes}", f"b{changes}":
            await regions.east.admin.create_topic(topic, partitions=1)
            await regions.east.write(topic, [b"old"])
        config = regions.config("*", name=f"dr{changes}")
        link = await regions.run_link(config)
        await regions.stop_link(link)
        await replaced_by_an_empty_mirror(regions, config, f"b{changes}")
        was_killed = await run_and_kill(regions, fail_over, config, changes)
        for dry_run in (True, False):
            report = await regions.operate(fail_over, config, dry_run=dry_run)
            assert [each for each in said(report) if "point-short" in each] == [f"point-short b{changes} 0"]
        await clear_away(regions)
        if not was_killed:
            break
    assert changes > 4


@in_two_regions
async def test_a_failover_with_nothing_left_to_promote_still_reports_a_deleted_mirror(regions):
    config, link = await two_mirrors(regions)
    await regions.stop_link(link)
    await regions.operate(fail_over, config, topics=["a"])
    await deleted(regions, config)
    assert said(await regions.operate(fail_over, config)) == ["topic-not-copied b"]
    status = await regions.west.admin.describe_mirror(config.name)
    assert (status.state, [each.state for each in status.topics]) == ("promoted", ["promoted", "creating"])


@pytest.mark.parametrize("change", [deleted, replaced_by_a_topic])
def test_a_switchover_with_nothing_left_to_move_refuses_to_leave_a_topic_behind(change):
    @in_two_regions
    async def story(regions):
        config, link = await two_mirrors(regions)
        await regions.operate(switchover, config, topics=["a"])
        await regions.stop_link(link)
        await change(regions, config)
        for dry_run in (True, False):
            with pytest.raises(MirrorOperationError) as refused:
                await regions.operate(switchover, config, dry_run=dry_run)
            assert said(refused.value) == ["topic-not-copied b"]
        assert said(await regions.operate(switchover, config, topics=["a"])) == []

    story()


@in_two_regions
async def test_an_interrupted_switchover_is_finished_and_names_a_topic_that_it_leaves_behind(regions):
    config, link = await two_mirrors(regions)
    with patch("streamkeep.mirror.operations.switchover._demote"):
        await regions.operate(switchover, config)
    await regions.stop_link(link)
    await regions.east.admin.create_topic("c", partitions=1)
    report = await regions.operate(switchover, config)
    assert (report.topics, said(report)) == (["a", "b"], ["topic-not-copied c"])


@pytest.mark.parametrize("stored", list(planning.State))
def test_only_a_topic_that_the_link_has_given_up_may_vanish_from_its_status(stored):
    status = planning.StoredStatus(topics=[planning.StoredTopicStatus(topic="t", state=stored)])
    found = planning.reported(status, {})
    if stored in ("unselected", "promoted"):
        assert found == {}
    else:
        assert found["t"].state in ("creating", "missing", "conflict")
