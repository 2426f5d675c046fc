"""Starting a link late, and pausing one of its topics."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from streamkeep import errors
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from tests.simulated.mirror_operations.scenes import fail_over, move_from_kafka, topic_status
from tests.simulator.regions import in_two_regions, play


@in_two_regions
async def test_latest_leaves_out_old_records_but_none_of_a_compacted_or_a_newer_topic(regions):
    east, west, config = regions.east, regions.west, replace(regions.config("*"), start="latest")
    for topic, settings in (("t", {}), ("table", {"cleanup_policy": "compact"})):
        await east.admin.create_topic(topic, partitions=2, settings=settings)
        await east.write(topic, [b"old"] * 3, keys=[b"a", b"b", b"c"])
    await regions.stop_link(await regions.run_link(config))
    await east.admin.create_topic("u", partitions=1)
    for topic in ("t", "u"):
        await east.write(topic, [b"new"])
    await regions.run_link(config)
    found = [(await west.values(each))[0] for each in ("t", "table", "u")]
    assert found == [[b"new"], [b"old"] * 3, [b"new"]]
    assert (await topic_status(regions, config, skipped_offsets=3)).holes == 0
    report = await regions.operate(drill, config, dry_run=True)
    (warning,) = (await regions.operate(switchover, config, dry_run=True)).warnings
    assert (report.findings, report.warnings) == ([], [warning])
    assert warning.startswith("the destination lacks the first 3 offsets of t")


@in_two_regions
async def test_a_time_starts_at_its_first_record_or_at_the_batch_of_a_transaction(regions):
    east, now_ms = regions.east, regions.east.client.clock.now_ms()
    await east.admin.create_topic("t", partitions=3)
    values, times_ms = [b"early", b"late"], [now_ms - 2_000, now_ms]
    await east.write("t", values, timestamps_ms=times_ms)
    await east.write("t", [b"older"], partition=1, timestamps_ms=times_ms[:1])
    async with (await east.producer("p")).transaction() as transaction:
        await transaction.send_many("t", values, partition=1, timestamps_ms=times_ms)
    await east.write("t", [b"early"], partition=2, timestamps_ms=times_ms[:1])
    await regions.run_link(
        replace(regions.config("t"), start=datetime.fromtimestamp(now_ms / 1_000 - 1, UTC))
    )
    assert await regions.west.values("t") == [[b"late"], values, []]


@in_two_regions
async def test_a_paused_topic_is_reported_holds_up_no_other_and_catches_up_when_resumed(regions):
    east, west, config = regions.east, regions.west, regions.config("*")
    for topic in ("t", "u"):
        await east.admin.create_topic(topic, partitions=1)
    await regions.run_link(config)
    assert [await west.admin.pause_mirror("dr", ["t"]) for _ in range(2)] == [["t"], []]
    await regions.sleep(2)
    for topic in ("t", "u"):
        await east.write(topic, [b"new"])
    await regions.sleep(4)
    status = await west.admin.describe_mirror("dr")
    assert (status.state, [(each.state, each.lag_s > 3) for each in status.topics]) == (
        "degraded",
        [("paused", True), ("copying", False)],
    )
    assert (await west.values("t"), await west.values("u")) == ([[]], [[b"new"]])
    assert "t (paused)" in (await regions.operate(fail_over, config, dry_run=True)).warnings[0]
    for operation in (switchover, move_from_kafka):
        with pytest.raises(MirrorOperationError, match="paused"):
            await regions.operate(operation, config)
    with pytest.raises(errors.InvalidRequestError, match="typo is not a mirror"):
        await west.admin.resume_mirror("dr", ["t", "typo"])
    with pytest.raises(errors.InvalidRequestError, match="does not copy from Kafka"):
        await west.admin.skip_mirror_record("dr", "t", 0, 0)
    assert await west.admin.resume_mirror("dr", ["t"]) == ["t"]
    await regions.caught_up(config)
    assert await west.values("t") == [[b"new"]]


@pytest.mark.parametrize("state", ["paused", "source-gone"])
def test_a_topic_that_is_no_longer_copied_still_reports_its_holes(state):
    async def story(regions):
        east, config = regions.east, regions.config("t")
        await east.admin.create_topic("t", partitions=1)
        await east.write("t", [b"copied"])
        await regions.stop_link(await regions.run_link(config))
        for value in (b"deleted", b"kept"):
            await east.write("t", [value])
        await east.admin.delete_records({("t", 0): 2})
        await regions.run_link(config)
        await topic_status(regions, config, holes=1)
        await (
            regions.west.admin.pause_mirror("dr", ["t"])
            if state == "paused"
            else east.admin.delete_topic("t")
        )
        await regions.sleep(10)
        await topic_status(regions, config, state=state, holes=1, lost_offsets=1)

    play(story)


@in_two_regions
async def test_latest_applies_only_to_the_first_mirror_of_a_topic_that_was_there_at_first(regions):
    east, west, config = regions.east, regions.west, replace(regions.config("t"), start="latest")
    link = regions.start_link(config)
    await regions.sleep(4)
    await regions.stop_link(link)
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"new"])
    await regions.run_link(config)
    assert await west.values("t") == [[b"new"]]

    await east.admin.create_topic("u", partitions=1)
    link = await regions.run_link(config := replace(config, name="other", topics=("u",)))
    await east.write("u", [b"new"])
    for is_stopped in (False, True):
        if is_stopped:
            await regions.stop_link(link)
        await west.admin.delete_topic("u")
        await (regions.run_link if is_stopped else regions.caught_up)(config)
        assert await west.values("u") == [[b"new"]]
