"""What a mirror link promises, between two simulated clusters."""

import asyncio
from contextlib import aclosing
from dataclasses import replace
from unittest.mock import patch

import pytest

from streamkeep import Acl, Consumer, Producer, TopicPartition, errors
from streamkeep.mirror.copying import copier
from streamkeep.mirror.link import Link, open_source
from streamkeep.mirror.logs.diverged import LogReader, save_tail
from streamkeep.mirror.logs.fetching import FrameFetcher
from streamkeep.mirror.operations.failover import failover
from streamkeep_common.records import FRAME_HEADER_BYTES
from tests.simulator.disk import SimDisk
from tests.simulator.regions import in_two_regions, play
from tests.support.waiting import eventually, until

FOLLOWS_WITHIN_S = 5
COMPACTED = {"cleanup_policy": "compact", "segment_bytes": "4096", "min_cleanable_ratio": "0.01"}


def numbered(first, end):
    return [b"%d" % number for number in range(first, end)]


async def frames(region, topic):
    """Return the stored frames of partition 0 without the two fields that a mirror changes."""
    partition = TopicPartition(topic, 0)
    end = (await region.admin.list_offsets({partition: "latest"})).values_or_raise()[partition].offset
    async with aclosing(LogReader(region.client)) as logs, aclosing(logs.frames(partition, 0, end)) as found:
        return [
            (header._replace(leader_epoch=0, header_crc32c=0), frame[FRAME_HEADER_BYTES:])
            async for header, frame in found
        ]


async def records(region, topic):
    return [[(each.offset, each.key, each.value) for each in part] for part in await region.records(topic)]


async def agree(regions, topic):
    async def check():
        assert await regions.west.records(topic) is not None
        assert await records(regions.west, topic) == await records(regions.east, topic)

    await eventually(check, 60)


async def status_of(regions, topic, **wanted):
    """Wait until a topic's status has these values, and return it."""

    async def check():
        found = {each.topic: each for each in (await regions.west.admin.describe_mirror("dr")).topics}[topic]
        assert {name: getattr(found, name) for name in wanted} == wanted
        return found

    return await eventually(check, FOLLOWS_WITHIN_S)


async def run_process(config, source, destination, links=None):
    async with open_source(config, source) as opened:
        link = Link(config, opened, destination)
        if links is not None:
            links.append(link)
        await link.run()


# --- following the source ---


@in_two_regions
async def test_frames_keep_every_byte_except_the_leader_epoch(regions):
    east = regions.east
    await east.admin.create_topic("t", partitions=2)
    await east.write("t", numbered(0, 5), keys=numbered(5, 10))
    await east.commit("t", b"committed")
    transaction = await (producer := await east.producer("other")).begin_transaction()
    await transaction.send("t", b"aborted", partition=0)
    await producer.flush()
    await transaction.abort()
    await regions.run_link(regions.config("t"))
    assert await frames(regions.west, "t") == await frames(east, "t")
    assert await regions.west.values("t") == [[*numbered(0, 5), b"committed"], [b"committed"]]


@in_two_regions
async def test_topics_partitions_settings_log_starts_and_offsets_follow_within_five_seconds(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("shop.a", partitions=1, settings={"segment_ms": 1_000_000})
    await east.write("shop.a", numbered(0, 10))
    await regions.run_link(replace(regions.config("shop.*"), exclude_groups=("private",)))
    await east.admin.create_topic("shop.b", partitions=1)
    await east.admin.create_topic("other", partitions=1)
    await east.admin.add_partitions("shop.a", 2)
    changes = {"retention_ms": 9_000_000, "min_insync_replicas": 1}
    await east.admin.alter_topic_settings("shop.a", set=changes, unset=["segment_ms"])
    await east.write("shop.a", [b"new"], partition=1)
    await east.admin.delete_records({("shop.a", 0): 4})
    for group in ("g", "private"):
        await east.admin.alter_group_offsets(group, {("shop.a", 0): 7})
    await east.admin.create_queue("jobs", "shop.a", start="latest")
    await regions.sleep(FOLLOWS_WITHIN_S)
    assert [each.name for each in await west.admin.list_topics(internal=False)] == ["shop.a", "shop.b"]
    assert await west.values("shop.a") == [numbered(4, 10), [b"new"]]
    settings = (await west.admin.describe_topic("shop.a")).settings
    assert {each.name: each.value for each in settings if not each.is_default} == {"retention_ms": "9000000"}
    assert [each.group for each in await west.admin.list_groups()] == ["__mirror.dr", "g", "jobs"]
    assert (await west.offset("shop.a"), await west.offset("shop.a", "jobs")) == (7, 10)
    assert await west.admin.list_queues() == ["jobs"]


@in_two_regions
async def test_a_group_is_left_alone_while_it_has_members_in_the_destination(regions):
    east, west = regions.east, regions.west
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", numbered(0, 10))
    await east.admin.alter_group_offsets("g", {("t", 0): 2})
    await regions.run_link(regions.config("t"))
    await regions.sleep(1)
    async with Consumer(west.client, group="g") as consumer:
        await consumer.subscribe(["t"])
        async for record in consumer:
            assert record.offset == 2
            break
        await east.admin.alter_group_offsets("g", {("t", 0): 9})
        await regions.sleep(FOLLOWS_WITHIN_S)
        assert (await west.admin.describe_mirror("dr")).active_groups == ("g",)
        assert await west.offset("t") != 9
    await regions.sleep(FOLLOWS_WITHIN_S)
    assert await west.offset("t") == 9


@in_two_regions
async def test_acls_follow_and_only_those_that_the_link_added_are_removed(regions):
    east, west = regions.east.admin, regions.west.admin
    copied, shared = Acl("User:a", "read", "topic", "t"), Acl("User:b", "read", "group", "g")
    await east.create_topic("t", partitions=1)
    await east.add_acls([copied, shared, Acl("User:a", "read", "topic", "other")])
    await west.add_acls([shared])
    config = replace(regions.config("t"), acls=True)
    link = await regions.run_link(config)
    await regions.sleep(FOLLOWS_WITHIN_S - 2)
    assert set(await west.list_acls()) == {copied, shared}
    await regions.stop_link(link)
    await east.remove_acls([copied, shared])
    regions.start("again", config, run_process)
    await regions.sleep(FOLLOWS_WITHIN_S)
    assert await west.list_acls() == [shared]


@in_two_regions
async def test_an_unrelated_topic_of_the_same_name_is_reported_and_left_alone(regions):
    for region, value in ((regions.east, b"east"), (regions.west, b"west")):
        await region.admin.create_topic("t", partitions=1)
        await region.write("t", [value])
    regions.start("link", regions.config("t", "typo"), run_process)
    await status_of(regions, "t", state="conflict")
    await status_of(regions, "typo", state="missing")
    assert (await regions.west.values("t"), await regions.west.state("t")) == ([[b"west"]], "writable")
    assert (await regions.west.admin.describe_mirror("dr")).state == "degraded"


# --- processes and failures ---


def test_processes_share_the_partitions_and_survive_kills_on_both_sides():
    async def story(regions):
        east, west, config, machines, links = regions.east, regions.west, regions.config("t"), [], []
        await east.admin.create_topic("t", partitions=4)
        for count in (1, 2):
            machines.append(
                regions.start(f"link-{count}", config, lambda *given: run_process(*given, links))[0]
            )
            await until(lambda: len(links) == len(machines))

        async def write(first):
            for partition in range(4):
                await east.write("t", numbered(first, first + 10), partition)

        await regions.sleep(2)
        await write(0)
        await agree(regions, "t")
        assert all(each.copied_bytes["t"] for each in links)
        for step, region in enumerate((east, west), start=1):
            writing = asyncio.create_task(write(10 * step))
            region.cluster.brokers[1].kill()
            await writing
            await region.cluster.start_broker(1)
        machines[[each.is_leader for each in links].index(True)].kill()
        await write(30)
        await regions.caught_up(config)
        assert await west.values("t") == [numbered(0, 40)] * 4
        await status_of(regions, "t", state="copying", cuts=0, holes=0, lag_records=0)

    play(story, brokers=3)


@in_two_regions
async def test_lag_stays_small_on_an_idle_topic_and_keeps_growing_while_nothing_is_copied(regions):
    west = regions.west.admin
    await regions.east.admin.create_topic("t", partitions=1)
    link = await regions.run_link(regions.config("t"))
    await regions.sleep(5)
    assert (await west.describe_mirror("dr")).lag_s < 2
    regions.east.cluster.brokers[1].kill()
    await regions.sleep(12)
    status = await west.describe_mirror("dr")
    assert (status.state, status.topics[0].state, status.lag_s >= 12) == ("degraded", "stopped", True)
    await regions.east.cluster.start_broker(1)
    await regions.sleep(FOLLOWS_WITHIN_S)
    status = await west.describe_mirror("dr")
    assert (status.state, status.lag_s < 2) == ("running", True)
    link[0].kill()
    await regions.sleep(15)
    status = await west.describe_mirror("dr")
    assert (status.state, status.lag_s >= 15) == ("stopped", True)


@in_two_regions
async def test_a_link_is_deleted_only_when_stopped_and_its_mirrors_only_on_request(regions):
    west = regions.west.admin
    await regions.east.admin.create_topic("t", partitions=1)
    link = await regions.run_link(regions.config("t"))
    with pytest.raises(errors.GroupNotEmptyError, match="link dr is running"):
        await west.delete_mirror("dr", delete_topics=True)
    await regions.stop_link(link)
    with pytest.raises(errors.InvalidRequestError, match="still has read-only mirrors: t"):
        await west.delete_mirror("dr")
    assert await west.delete_mirror("dr", delete_topics=True, validate_only=True) == ["t"]
    assert [each.name for each in await west.list_mirrors()] == ["dr"]
    assert await west.delete_mirror("dr", delete_topics=True) == ["t"]
    assert (await west.list_mirrors(), await west.list_groups()) == ([], [])
    with pytest.raises(errors.UnknownTopicError, match="no mirror link 'dr'"):
        await west.describe_mirror("dr")


@in_two_regions
async def test_readers_that_release_nothing_hold_no_more_than_the_budget_and_one_response_a_stream(regions):
    east, budget_bytes, value, count = regions.east, 100_000, bytes(200_000), 20
    await east.admin.create_topic("t", partitions=count)
    topic_id = (await east.admin.describe_topic("t")).topic_id
    async with aclosing(FrameFetcher(east.client, budget_bytes=budget_bytes)) as fetcher:
        partitions = [TopicPartition("t", number) for number in range(count)]
        readers = [await fetcher.read(each, topic_id, 0, wake=lambda: None) for each in partitions]
        for each in partitions:
            await east.write("t", [value], each.partition)
        await regions.sleep(1)
        assert budget_bytes < fetcher.held_bytes < 4 * (len(value) + 1_000)
        sizes = []

        def drain():
            for reader in readers:
                for chunk in (each for each in reader.take() if each.frames):
                    sizes.append(len(chunk.frames))
                    reader.release(len(chunk.frames))
            return len(sizes) == count

        await until(drain)
        assert fetcher.held_bytes == 0


# --- what happens at the source ---


@pytest.mark.parametrize("max_gap", [copier.MAX_GAP, 5])
def test_records_deleted_before_they_were_copied_are_counted_as_a_hole(max_gap, monkeypatch):
    async def story(regions):
        east, config = regions.east, regions.config("t")
        await east.admin.create_topic("t", partitions=1)
        for first in (0, 10):
            await east.write("t", numbered(first, first + 10))
        await east.admin.delete_records({("t", 0): 13})
        link = await regions.run_link(config)
        await agree(regions, "t")
        await status_of(regions, "t", holes=0, cuts=0)
        await regions.stop_link(link)
        for first in (20, 30):
            await east.write("t", numbered(first, first + 10))
        await east.admin.delete_records({("t", 0): 30})
        await regions.run_link(config)
        await agree(regions, "t")
        await status_of(regions, "t", state="copying", holes=1, lost_offsets=10)

    monkeypatch.setattr(copier, "MAX_GAP", max_gap)
    play(story)


async def update_until_compacted(regions, is_done):
    """Overwrite the key `filler` until compaction has left keys for which `is_done` is true."""

    async def check():
        for _ in range(5):
            await regions.east.write("t", [bytes(1_000)], keys=[b"filler"])
        await regions.sleep(8)
        assert is_done([key for _, key, _ in (await records(regions.east, "t"))[0]])

    await eventually(check)


async def latest_values(region):
    latest = {key: value for _, key, value in (await records(region, "t"))[0]}
    return {key: value for key, value in latest.items() if value is not None}


@in_two_regions
async def test_the_link_continues_inside_a_frame_that_compaction_has_joined(regions):
    east, config = regions.east, regions.config("t")
    await east.admin.create_topic("t", partitions=1, settings=COMPACTED)
    async with Producer(east.client) as producer:
        for key in (b"a", b"b", b"d"):
            await producer.send_and_wait("t", b"1", key=key)
        await regions.stop_link(await regions.run_link(config))
        for key in (b"b", b"c", b"b"):
            await producer.send_and_wait("t", b"2", key=key)
    await update_until_compacted(regions, lambda keys: keys.count(b"b") == 1)
    assert any(header.base_offset < 3 < header.next_offset for header, _ in await frames(east, "t"))
    await regions.run_link(config)
    assert await latest_values(regions.west) == await latest_values(east)
    await status_of(regions, "t", cuts=0)


@in_two_regions
async def test_a_partition_is_copied_again_if_the_source_dropped_a_tombstone_that_was_not_copied(regions):
    east, config = regions.east, regions.config("t")
    await east.admin.create_topic("t", partitions=1, settings={**COMPACTED, "delete_retention_ms": 1_000})
    await east.write("t", [b"1", b"1"], keys=[b"kept", b"deleted"])
    await regions.stop_link(await regions.run_link(config))
    await east.write("t", [None], keys=[b"deleted"])
    await update_until_compacted(regions, lambda keys: b"deleted" not in keys)
    await regions.run_link(config)
    assert (await latest_values(regions.west)).keys() == {b"kept", b"filler"}
    await status_of(regions, "t", state="copying", cuts=1)


@pytest.mark.parametrize("rewritten", [2, 8], ids=["shorter", "longer"])
def test_records_that_the_source_lost_in_an_unclean_election_are_saved_and_cut(rewritten):
    async def story(regions):
        east, config, settings = regions.east, regions.config("t"), {"min_insync_replicas": 1}
        await east.admin.create_topic("t", partitions=1, replication_factor=2, settings=settings)
        await east.write("t", numbered(0, 5))
        leader, follower = (await east.admin.describe_topic("t")).partitions[0].replicas
        east.cluster.brokers[follower].kill()
        await east.write("t", numbered(5, 10))
        await regions.stop_link(await regions.run_link(config))
        east.cluster.brokers[leader].kill()
        await east.cluster.start_broker(follower)

        async def elect():
            (await east.admin.elect_leaders([("t", 0)], unclean=True)).outcomes.values_or_raise()

        await eventually(elect)
        await east.write("t", [b"new"] * rewritten)
        await regions.run_link(config)
        assert await regions.west.values("t") == [numbered(0, 5) + [b"new"] * rewritten]
        assert await regions.west.values("t.diverged") == [numbered(5, 10)]
        await status_of(regions, "t", state="copying", cuts=1)
        assert "look for those in t.diverged" in str((await regions.west.admin.failover("dr")).warnings)

    play(story, brokers=3)


@in_two_regions
async def test_a_mirror_whose_source_epochs_have_expired_goes_on_from_the_stored_point(regions):
    east, config = regions.east, regions.config("t")
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", numbered(0, 5))
    link = await regions.run_link(config)
    await east.write("t", numbered(5, 8))
    await regions.sleep(0.1)
    await regions.stop_link(link)
    (await regions.west.admin.delete_groups(["__mirror.dr"])).values_or_raise()

    async def save_slowly(*arguments, **options):
        await regions.sleep(5)  # No point may count the records that are about to be truncated.
        return await save_tail(*arguments, **options)

    with patch.object(copier, "save_tail", save_slowly):
        await regions.run_link(config)
    assert await regions.west.values("t") == [numbered(0, 8)]
    assert await regions.west.values("t.diverged") == [numbered(5, 8)]


@in_two_regions
async def test_the_mirror_of_a_recreated_topic_is_kept_and_lags_until_an_operator_deletes_it(regions):
    east, west = regions.east, regions.west
    for topic in ("t", "u"):
        await east.admin.create_topic(topic, partitions=1)
    await east.write("t", [b"old"])
    await regions.run_link(regions.config("*"))
    await east.admin.delete_topic("t")
    await status_of(regions, "t", state="source-gone")
    await east.admin.create_topic("t", partitions=1)
    await east.write("t", [b"new", b"newer"])
    await regions.sleep(6)
    assert (await status_of(regions, "t", state="source-gone")).lag_s > 6
    assert (await status_of(regions, "u", state="copying")).lag_s < 2
    assert await west.values("t") == [[b"old"]]
    await west.admin.delete_topic("t")
    await agree(regions, "t")


@in_two_regions
async def test_another_cluster_at_the_source_address_is_refused(regions):
    east, config = regions.east, regions.config("t")
    with pytest.raises(errors.ClusterMismatchError, match="are the same cluster"):
        await regions.operate(run_process, replace(config, source=config.destination))
    await east.admin.create_topic("t", partitions=1)
    await regions.stop_link(await regions.run_link(config))
    for hosts in (east.cluster.coordinators, east.cluster.brokers):
        hosts[1].kill()
        hosts[1].disk = SimDisk(regions.simulation.rng("new disk"))
    await east.cluster.start()
    with pytest.raises(errors.ClusterMismatchError, match="copied topic t from cluster"):
        await regions.operate(run_process, config)


@in_two_regions
async def test_writes_to_the_old_source_after_a_failover_are_reported_and_not_copied(regions):
    await regions.east.admin.create_topic("t", partitions=1)
    await regions.run_link(regions.config("t"))
    await failover(regions.west.client, "dr")
    await regions.sleep(6)
    await status_of(regions, "t", state="promoted")
    await regions.east.write("t", [b"late"])
    await status_of(regions, "t", state="source-growing")
    assert await regions.west.values("t") == [[]]
