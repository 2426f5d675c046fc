"""A switchover loses and repeats nothing, and never leaves both sides writable."""

import asyncio
import itertools
from contextlib import suppress
from unittest.mock import patch

import pytest

from streamkeep import Consumer, Producer, errors
from streamkeep.mirror import codes
from streamkeep.mirror.operations.drill import drill
from streamkeep.mirror.operations.failover import Promotion
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import cancel_switchover, switchover
from streamkeep.mirror.progress.state import store
from tests.simulated.mirror_operations.scenes import fail_over, mirrored
from tests.simulator.regions import in_two_regions


@in_two_regions
async def test_every_acknowledged_record_is_there_once_and_offsets_continue(regions):
    (config, _), east, west = await mirrored(regions), regions.east, regions.west
    acknowledged = [b"old"]

    async def write():
        async with Producer(east.client) as producer:
            with suppress(errors.ReadOnlyTopicError):
                for number in itertools.count():
                    await producer.send_and_wait("t", b"%d" % number, partition=0)
                    acknowledged.append(b"%d" % number)
                    await regions.sleep(0.05)

    writing = asyncio.create_task(write())
    assert (await regions.operate(switchover, config, dry_run=True)).topics == ["t"]
    assert await east.state("t") == "writable"
    report = await regions.operate(switchover, config)
    await writing
    assert (report.groups, report.details, report.pause_ms < 2_000) == (["g"], [], True)
    await west.write("t", [b"new"])
    records = (await west.records("t"))[0]
    assert [each.value for each in records] == [*acknowledged, b"new"]
    assert records[-1].offset == records[-2].offset + 1
    await regions.run_link(config.reversed())
    assert await east.values("t") == await west.values("t")
    assert (await east.admin.describe_topic("t")).mirror.last_cut_version == 0
    assert (await regions.operate(switchover, config)).unchanged_topics == ["t"]


@in_two_regions
async def test_a_group_with_members_or_a_dead_link_leaves_the_source_writable(regions):
    config, link = await mirrored(regions)
    async with Consumer(regions.east.client, group="g") as consumer:
        await consumer.subscribe("t")
        await anext(consumer)
        with pytest.raises(MirrorOperationError, match="still have members in the source cluster: g"):
            await regions.operate(switchover, config)
    await regions.stop_link(link)
    with pytest.raises(MirrorOperationError, match="is not running"):
        await regions.operate(switchover, config)
    assert (await regions.east.admin.describe_topic("t")).mirror.version == 0


@in_two_regions
async def test_a_link_that_dies_after_the_freeze_cancels_the_switchover(regions):
    config, link = await mirrored(regions)

    def progress(message):
        if message.startswith("freezing"):
            link[0].kill()

    with pytest.raises(MirrorOperationError, match="writable again"):
        await regions.operate(switchover, config, progress=progress)
    await regions.east.write("t", [b"more"])
    assert await regions.west.state("t") == "mirror"


@in_two_regions
async def test_a_transaction_that_stays_open_is_aborted(regions):
    config, _ = await mirrored(regions)
    transaction = await (await regions.east.producer("slow")).begin_transaction()
    await (await transaction.send("t", b"open", partition=0))
    report = await regions.operate(switchover, config)
    assert report.warnings == ["the open transactions of slow were aborted"]
    with pytest.raises(errors.TransactionAbortedError):
        await transaction.commit()
    await regions.west.write("t", [b"new"])
    assert await regions.west.values("t") == [[b"old", b"new"], [b"old"]]


@in_two_regions
async def test_a_cancellation_that_races_with_the_promotion_leaves_one_side_writable(regions):
    outcomes, prepare = set(), Promotion.prepare

    async def prepare_slowly(promotion, promoting, *arguments):
        await regions.sleep(1 if promoting[0].name == "t6" else 0)  # The last cancellation surely wins.
        return await prepare(promotion, promoting, *arguments)

    for number, delay_s in enumerate((0, 0.004, 0.008, 0.012, 0.02, 0.05, 0.1)):
        topic, promoting = f"t{number}", asyncio.Event()
        config, link = await mirrored(regions, topic)

        def progress(message, promoting=promoting):
            if message.startswith("making"):
                promoting.set()

        async def cancel(*arguments, promoting=promoting, delay_s=delay_s):
            await promoting.wait()
            await regions.sleep(delay_s)
            await cancel_switchover(*arguments)

        racing = [
            regions.operate(switchover, config, progress=progress),
            regions.start("other", config, cancel)[1],
        ]
        with patch.object(Promotion, "prepare", prepare_slowly):
            results = await asyncio.gather(*racing, return_exceptions=True)
        for result in results:
            assert not isinstance(result, Exception) or isinstance(result, errors.StreamkeepError)
        outcomes.add((await regions.east.state(topic), await regions.west.state(topic)))
        await regions.stop_link(link)
    assert ("writable", "writable") not in outcomes
    assert outcomes >= {("writable", "mirror"), ("mirror", "writable")}


@in_two_regions
async def test_a_drill_passes_leaves_nothing_behind_and_reports_what_is_wrong(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("table", partitions=1, settings={"cleanup_policy": "compact"})
    await east.write("table", [b"1", b"2", None, b"3"], keys=[b"a", b"b", b"b", b"a"])
    await east.admin.create_topic("t", partitions=2)
    await east.commit("t", b"old", offset=1)
    config = regions.config("*")
    link = await regions.run_link(config)
    before = [[each.name for each in await side.admin.list_topics()] for side in (east, west)]
    report = await regions.operate(drill, config)
    assert (report.findings, report.compared_partitions) == ([], 3)
    assert None not in (report.lag_ms, report.failover_ms, report.failback_ms, report.switchover_pause_ms)
    assert [[each.name for each in await side.admin.list_topics()] for side in (east, west)] == before

    await regions.stop_link(link)
    await east.admin.create_topic("new", partitions=1)
    await east.admin.alter_topic_settings("t", set={"retention_ms": "1h"})
    await west.admin.alter_group_offsets("g", {("t", 0): 0})
    assert (await regions.operate(drill, config, dry_run=True)).findings == [
        "link dr is not running, or did not catch up with t, table within 10 s",
        "the link has not copied new (creating)",
        "topic t has retention_ms=3600000, but its mirror has 604800000",
        "group g does not have the source's offsets in t-0",
    ]


@in_two_regions
async def test_a_warning_about_the_demotion_of_the_source_is_reported_once_despite_retries(regions):
    config, _ = await mirrored(regions)
    failures = [errors.UnavailableError("not now")] * 2

    aborted = codes.TRANSACTIONS_ABORTED(item="late")

    async def seed(*arguments):
        if failures:
            raise failures.pop()
        await store(*arguments)

    with (
        patch("streamkeep.mirror.operations.failback.end_transactions", return_value=[aborted]),
        patch("streamkeep.mirror.operations.failback.store", seed),
    ):
        report = await regions.operate(switchover, config)
    assert (report.warnings, report.groups) == (["the open transactions of late were aborted"], ["g"])


@pytest.mark.parametrize("partition", [0, 1], ids=["read in the source", "not yet read there"])
def test_a_stopped_group_that_would_skip_records_refuses_it_before_any_change(partition):
    @in_two_regions
    async def story(regions):
        (config, _), east, west = await mirrored(regions), regions.east, regions.west
        await east.write("t", [b"unprocessed"] * 3, partition)
        await regions.caught_up(config)
        await west.admin.alter_group_offsets("g", {("t", partition): 5})
        ahead = [("group-ahead", partition, range(1 - partition, 5))]
        with pytest.raises(MirrorOperationError, match="group g has read further") as refusal:
            await regions.operate(switchover, config)
        assert (await east.admin.describe_topic("t")).mirror.version == 0
        plans = [await regions.operate(each, config, dry_run=True) for each in (switchover, fail_over)]
        for found in (refusal.value, *plans):
            assert [(it.code, it.partition, it.offsets) for it in found.details] == ahead
            assert (
                f"`streamctl group reset g t:{partition} --to-offset {1 - partition}`"
                in found.details[0].text
            )
        async with Consumer(west.client, group="g", idle_timeout_ms=500) as moved:
            await moved.subscribe("t")
            _ = [each async for each in moved]
            assert (await regions.operate(switchover, config)).topics == ["t"]

    story()
