"""Commands in an unusual order, and links that run in both directions."""

from functools import partial

import pytest

from streamkeep.mirror.operations.failback import failback
from streamkeep.mirror.operations.plans import MirrorOperationError
from streamkeep_common.methods import INIT_PRODUCER
from streamkeep_proto.v1.broker_pb2 import InitProducerRequest
from tests.simulated.mirror_operations.scenes import disaster, fail_over, mirrored, move_from_kafka
from tests.simulator.regions import in_two_regions


@in_two_regions
async def test_a_failback_follows_the_later_failover_even_if_that_one_kept_fewer_records(regions):
    """The west is lost after a failback, before the reversed link has copied anything."""
    config, east, west = await disaster(regions), regions.east, regions.west
    await regions.operate(fail_over, config)
    await west.write("t", [b"west"])
    await regions.operate(failback, config)
    await regions.operate(fail_over, config.reversed(), keep_all=True)
    await east.write("t", [b"east"])
    with pytest.raises(MirrorOperationError, match="--reverse"):
        await regions.operate(failback, config)
    await regions.operate(failback, config.reversed())
    await regions.run_link(config)
    assert await east.values("t") == await west.values("t") == [[b"old", b"plain", b"east"], [b"old"]]
    assert (await west.values("t.diverged"))[0] == [b"early", b"late", b"west"]


@in_two_regions
async def test_a_failback_finds_its_direction_for_a_mirror_that_the_reversed_link_created(regions):
    config, link = await mirrored(regions)
    await regions.stop_link(link)
    await regions.operate(fail_over, config)
    await regions.east.admin.delete_topic("t")
    await regions.stop_link(await regions.run_link(config.reversed()))
    await regions.operate(fail_over, config.reversed())
    with pytest.raises(MirrorOperationError, match="--reverse"):
        await regions.operate(failback, config)
    assert (await regions.operate(failback, config.reversed())).topics == ["t"]


@in_two_regions
async def test_links_in_both_directions_do_not_copy_a_mirror_back_to_its_source(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("a", partitions=1)
    await regions.run_link(regions.config("*", name="out"))
    await east.admin.delete_topic("a")
    await west.admin.create_topic("b", partitions=1)
    back = regions.config("*", name="back").reversed()
    await regions.run_link(back, topics=["b"])
    assert await east.values("a") is None
    assert [each.topic for each in (await east.admin.describe_mirror("back")).topics] == ["b"]
    assert [each.topic for each in (await west.admin.describe_mirror("out")).topics] == ["a"]


@in_two_regions
async def test_a_failover_names_the_topics_that_the_link_was_not_copying(regions):
    east, west = regions.east, regions.west
    for topic in ("recreated", "good"):
        await east.admin.create_topic(topic, partitions=1)
    config = regions.config("*")
    await regions.run_link(config)
    await east.admin.delete_topic("recreated")
    for side, topic in ((east, "recreated"), (west, "taken"), (east, "taken")):
        await side.admin.create_topic(topic, partitions=1)
    while not any(each.state == "conflict" for each in (await west.admin.describe_mirror("dr")).topics):
        await regions.sleep(1)
    assert (await regions.operate(fail_over, config, topics=["good"], dry_run=True)).warnings == []
    planned = await regions.operate(fail_over, config, dry_run=True)
    assert (await regions.operate(fail_over, config)).warnings == planned.warnings
    assert planned.warnings == [
        "the link had stopped copying recreated (source-gone: the source topic was deleted and created "
        "again)",
        "the link has not copied taken (conflict: the destination has an unrelated topic of this name)",
    ]


@in_two_regions
async def test_producers_that_start_after_a_failover_share_no_id_with_those_of_the_old_source(regions):
    """A Kafka producer that is not restarted keeps its id, and could make another's batches look repeated."""

    async def new_ids(side):
        (address,) = (await side.admin.broker_addresses()).values()
        call = partial(side.client.call_broker, address, INIT_PRODUCER, InitProducerRequest(), timeout_s=5)
        return {(await call()).producer_id for _ in range(20)}

    old = await new_ids(regions.east)
    config, _ = await mirrored(regions)
    await regions.operate(fail_over, config)
    new = await new_ids(regions.west)
    await regions.operate(failback, config)
    assert len(old | new | await new_ids(regions.east)) == 60


@in_two_regions
async def test_a_switchover_from_kafka_leaves_no_selected_topic_behind(regions):
    """A Streamkeep cluster stands in for Kafka, since the switchover only uses the `Source` protocol."""

    for side, topic in ((regions.east, "t"), (regions.west, "taken"), (regions.east, "taken")):
        await side.admin.create_topic(topic, partitions=1)
    config = regions.config("*")
    await regions.run_link(config, topics=["t"])
    with pytest.raises(MirrorOperationError, match="has not copied taken"):
        await regions.operate(move_from_kafka, config)
    assert await regions.west.state("t") == "mirror"
    assert (await regions.operate(move_from_kafka, config, topics=["t"])).topics == ["t"]


@in_two_regions
async def test_a_switchover_from_kafka_refuses_a_recreated_topic_with_the_same_offsets(regions):
    east, config = regions.east, regions.config("*")
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"old"])
    await regions.run_link(config, topics=["t"])
    await east.admin.delete_topic("t")
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"new"])
    with pytest.raises(MirrorOperationError, match="deleted and created again"):
        await regions.operate(move_from_kafka, config)
    assert await regions.west.state("t") == "mirror"
