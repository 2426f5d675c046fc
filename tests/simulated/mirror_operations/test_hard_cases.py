"""Operations on logs that were compacted, truncated or corrupted, and what applications find afterwards."""

import asyncio
import copy
from contextlib import aclosing
from types import SimpleNamespace

import pytest

from streamkeep import CommittedOffset, Consumer, QueueConsumer, TopicPartition
from streamkeep.connect.tasks.sink_consumer import SinkInput
from streamkeep.mirror.comparison.records import has_same_records
from streamkeep.mirror.logs import diverged
from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep.mirror.operations.switchover import switchover
from streamkeep.streams.runtime.offset_copies import OffsetCopies
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint
from tests.simulated.mirror_operations.scenes import (
    AFTER_FAILOVER,
    disaster,
    fail_over,
    mirrored,
    move_from_kafka,
)
from tests.simulator.regions import in_two_regions

T0 = TopicPartition("t", 0)


@in_two_regions
async def test_saving_finds_the_beginning_of_a_transaction_far_before_the_cut(regions):
    east = regions.east
    await east.admin.create_topic("t", partitions=1)
    transaction = await (await east.producer("long")).begin_transaction()
    await (await transaction.send("t", b"first", key=b"k", headers=[("h", None)], timestamp_ms=5))
    await east.write("t", [b"kept"] * 10_000)
    await (await transaction.send("t", None))
    await transaction.commit()
    for _ in range(2):
        assert await diverged.save_tail(east.client, "t", 0, 10_001, 10_003, label="cut") == 2
    (saved,) = await east.records("t.diverged")
    assert [(each.key, each.value) for each in saved] == [(b"k", b"first"), (None, None)]
    assert (saved[0].timestamp_ms, saved[0].headers[0][0]) == (5, "h")


@in_two_regions
async def test_a_failback_notices_that_the_source_has_lost_records_below_the_branch(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"shared"])
    broker = east.cluster.brokers[1]
    broker.kill()
    old_disk = copy.deepcopy(broker.disk)
    await east.cluster.start_broker(1)
    await east.write("t", [b"forgotten"] * 3)
    config = regions.config("t")
    await regions.stop_link(await regions.run_link(config))
    broker.kill()
    await regions.operate(fail_over, config)
    broker.disk = old_disk
    await east.cluster.start_broker(1)
    await east.write("t", [b"other"] * 5)
    assert await east.values("t") == [[b"shared", *[b"other"] * 5]]
    assert await west.values("t") == [[b"shared", *[b"forgotten"] * 3]]
    await regions.operate(failback, config)
    await regions.run_link(config.reversed())
    assert await east.values("t") == await west.values("t")
    assert await east.values("t.diverged") == [[b"other"] * 5]


@in_two_regions
async def test_a_source_that_was_compacted_beyond_the_branch_gets_its_old_values_back(regions):
    east, west = regions.east, regions.west
    settings = {"cleanup_policy": "compact", "segment_ms": "1s", "min_cleanable_ratio": "0"}
    await east.admin.create_topic("t", partitions=1, settings=settings)
    await east.write("t", [b"old"], keys=[b"k"])
    config = regions.config("t")
    await regions.stop_link(await regions.run_link(config))
    await regions.operate(fail_over, config)
    await east.write("t", [b"lost"], keys=[b"k"])
    while b"old" in (await east.values("t"))[0]:
        await regions.sleep(5)
        await east.write("t", [b"tick"], keys=[b"tick"])
    report = await regions.operate(failback, config)
    assert report.partitions[0].kept_offset == 0
    assert "only the destination has some records of t-0" in report.warnings[0]
    await regions.run_link(config.reversed())
    assert await east.values("t") == await west.values("t") == [[b"old"]]
    assert (await east.values("t.diverged"))[0][0] == b"lost"


@in_two_regions
async def test_shared_records_survive_the_loss_of_the_live_cluster_right_after_a_failback(regions):
    """`plain` follows the first record of a transaction that was open at the failover."""
    config = await disaster(regions)
    await regions.operate(fail_over, config)
    assert (await regions.operate(failback, config)).warnings == []
    await regions.operate(fail_over, config.reversed(), keep_all=True)
    assert await regions.east.values("t") == AFTER_FAILOVER


@in_two_regions
async def test_a_failback_reports_the_shared_records_that_it_cuts_from_a_compacted_topic(regions):
    east = regions.east
    await east.admin.create_topic("t", partitions=1, settings={"cleanup_policy": "compact"})
    await east.write("t", [b"old"], keys=[b"a"])
    transaction = await (await east.producer("slow")).begin_transaction()
    await (await transaction.send("t", b"early", key=b"b"))
    await east.write("t", [b"plain"], keys=[b"c"])
    config = regions.config("t")
    await regions.stop_link(await regions.run_link(config))
    await regions.operate(fail_over, config)
    await transaction.commit()
    report = await regions.operate(failback, config)
    assert [(each.kept_offset, each.saved_records) for each in report.partitions] == [(1, 1)]
    assert "only the destination has some records of t-0" in report.warnings[0]
    await regions.run_link(config.reversed())
    assert await east.values("t") == [[b"old", b"plain"]]


@in_two_regions
async def test_a_failback_rewinds_the_groups_whose_offsets_new_records_reuse(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"shared"] * 2)
    config = regions.config("t")
    await regions.stop_link(await regions.run_link(config))
    await east.write("t", [b"lost"] * 5)
    for group, offset in {"ahead": 7, "behind": 1, "busy": 7, "__mirror.other": 7}.items():
        await east.admin.alter_group_offsets(group, {T0: offset})
    await regions.operate(fail_over, config, skip=1)
    await west.write("t", [b"new"] * 9)
    async with Consumer(east.client, group="busy") as busy:
        await busy.subscribe(["t"])
        while not (await east.admin.describe_groups(["busy"]))["busy"].members:
            await regions.sleep(0.1)
        planned = await regions.operate(failback, config, dry_run=True)
        assert await east.offset("t", "ahead") == 7
        assert await regions.operate(failback, config) == planned
    assert [await east.offset("t", each) for each in ("ahead", "behind", "__mirror.other")] == [2, 1, 7]
    assert (planned.groups, planned.active_groups) == (["ahead"], ["busy"])


@in_two_regions
async def test_the_comparison_notices_a_different_record(regions):
    for policy in ("delete", "compact"):
        for side, value in ((regions.east, b"one"), (regions.west, b"two")):
            await side.admin.create_topic(policy, partitions=1, settings={"cleanup_policy": policy})
            await side.write(policy, [value], keys=[b"k"], timestamps_ms=1)
        topic, point = (
            await regions.east.admin.describe_topic(policy),
            PartitionPoint(stable_offset=1, end_offset=1),
        )
        compared = (topic, TopicPartition(policy, 0), point)
        async with (
            aclosing(diverged.LogReader(regions.east.client)) as east,
            aclosing(diverged.LogReader(regions.west.client)) as west,
        ):
            assert await has_same_records(east, east, *compared)
            assert not await has_same_records(east, west, *compared)


@in_two_regions
async def test_offset_backups_sinks_and_queues_continue_after_a_failover(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("t", partitions=1)
    await east.admin.create_topic("app.offsets", partitions=1)
    await east.write("t", [b"done", b"next"])
    async with QueueConsumer(east.client, "t", queue="jobs") as queue:
        await (await queue.take(1)).ack()
    copies = OffsetCopies(east.client, "app")
    await copies.fill({T0: CommittedOffset(0)})
    write = copies.as_write({T0: CommittedOffset(1)})
    await east.write(write.topic, write.values, keys=write.keys)
    config = regions.config("*")
    await regions.run_link(config)
    await regions.operate(fail_over, config)

    assert await OffsetCopies(west.client, "app").fill({T0: None}) == {T0: CommittedOffset(1)}
    async with Consumer(west.client, group="sink") as consumer:
        sink = SinkInput(consumer, west.client.clock, west.client.metadata.view)
        await sink.join(SimpleNamespace(topics=["t"], topic_pattern=""))
        await sink.poll(10)
        assert (
            sink.newly_assigned[T0].partition.topic_id
            == (await east.admin.describe_topic("t")).topic_id.hex()
        )
    async with QueueConsumer(west.client, "t", queue="jobs") as queue:
        assert (await queue.take()).values == [b"next"]


@in_two_regions
async def test_a_source_that_cannot_be_frozen_must_stand_still(regions):
    """A Streamkeep cluster stands in for Kafka, since the switchover only uses the `Source` protocol."""
    (config, _), east, west = await mirrored(regions), regions.east, regions.west

    moving = asyncio.create_task(regions.operate(move_from_kafka, config))
    await regions.sleep(5)
    await east.write("t", [b"late"])
    with pytest.raises(MirrorOperationError, match="still using t"):
        await moving
    assert await west.state("t") == "mirror"
    assert (await regions.operate(move_from_kafka, config)).groups == ["g"]
    await west.write("t", [b"new"])
    assert [(each.offset, each.value) for each in (await west.records("t"))[0]] == [
        (0, b"old"),
        (2, b"late"),
        (3, b"new"),
    ]


@in_two_regions
async def test_the_steps_of_an_operation_do_not_grow_with_the_number_of_partitions(regions):
    """Every message takes 25 ms, so handling 100 partitions in turn would take 5 s for each step."""
    east, clock = regions.east, regions.east.client.clock
    await east.admin.create_topic("t", partitions=100)
    await east.commit("t", b"old", offset=1, partitions=range(100))
    config = regions.config("t")
    await regions.run_link(config)
    regions.simulation.fabric.weather.latency_s = (0.025, 0.025)
    assert (await regions.operate(switchover, config)).pause_ms < 5_000
    await regions.run_link(config.reversed())
    began_s = clock.monotonic()
    await regions.operate(fail_over, config.reversed())
    assert clock.monotonic() - began_s < 5
