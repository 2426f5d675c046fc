"""Copies and comparisons that take long. A quota makes a few records stand for gigabytes."""

import asyncio

import pytest

from streamkeep import Quota
from streamkeep.mirror.comparison.records import record_differences
from streamkeep.mirror.operations.steps import stored_state
from tests.simulated.mirror_operations.scenes import fail_over, said
from tests.simulator.regions import play

RECORD_BYTES, RECORDS = 20_000, 20


async def with_history(region, **settings):
    await region.admin.create_topic("history", partitions=1, replication_factor=1, settings=settings)
    for number in range(RECORDS):
        await region.write("history", [region.cluster.rng.randbytes(RECORD_BYTES)], keys=[b"%d" % number])


async def read_a_record_a_second(region):
    await region.admin.set_quota(Quota(principal="User:*", fetch_bytes_per_s=RECORD_BYTES))


def test_a_first_copy_leaves_the_other_topics_protected_and_then_joins_their_points():
    async def story(regions):
        east, config = regions.east, regions.config("payments", "history")
        await east.admin.create_topic("payments", partitions=1, replication_factor=1)
        await with_history(east)  # on the other broker
        await regions.stop_link(await regions.run_link(regions.config("payments")))
        await read_a_record_a_second(east)
        regions.start_link(config)
        await regions.sleep(8)
        await east.commit("payments", b"paid", partitions=[0])
        await regions.sleep(3)
        for topics, finding in ((["payments"], "copy-unfinished history"), ([], "point-short history 0")):
            plan = await regions.operate(fail_over, config, topics=topics, dry_run=True)
            assert finding in said(plan)
            assert [it.kept_offset for it in plan.partitions if it.topic_partition.topic == "payments"] == [2]
        while "history" not in (points := (await stored_state(regions.west.client, "dr")).points):
            await east.write("history", [b"more"])
            await regions.sleep(0.5)
        assert points["history"].asked_ms == points["payments"].asked_ms

    play(story, brokers=2)


def test_a_resumed_topic_leaves_the_others_protected_while_it_catches_up():
    async def story(regions):
        east, west, config = regions.east, regions.west, regions.config("payments", "history")
        for topic in config.topics:
            await east.admin.create_topic(topic, partitions=1, replication_factor=1)
        await regions.run_link(config)
        await west.admin.pause_mirror("dr", ["history"])
        await regions.sleep(3)
        for _ in range(RECORDS):
            await east.write("history", [east.cluster.rng.randbytes(RECORD_BYTES)])
        await read_a_record_a_second(east)
        await west.admin.resume_mirror("dr", ["history"])
        await regions.sleep(10)
        history, payments = (await west.admin.describe_mirror("dr")).topics
        assert payments.lag_s < 3 and history.lag_s > 10
        assert "point-older history" in said(await regions.operate(fail_over, config, dry_run=True))
        await regions.caught_up(config)
        assert "point-older history" not in said(await regions.operate(fail_over, config, dry_run=True))

    play(story, brokers=2)


@pytest.mark.parametrize("policy", ["delete", "compact,delete"])
def test_a_comparison_goes_on_after_broken_connections_and_when_retention_overtakes_it(policy):
    async def story(regions):
        east, west, shown = regions.east, regions.west, [(0, RECORDS)]
        await with_history(east, cleanup_policy=policy)
        await regions.stop_link(await regions.run_link(regions.config("history")))
        await read_a_record_a_second(east)
        mirrors, state = [await west.admin.describe_topic("history")], await stored_state(west.client, "dr")
        comparing = asyncio.create_task(
            record_differences(east.client, west.client, mirrors, state, lambda *each: shown.append(each))
        )
        for offset in (4, 8, 12, 16):
            await regions.sleep(1)
            assert not comparing.done()
            (await east.admin.delete_records({("history", 0): offset})).values_or_raise()
            await regions.sleep(1)
            regions.simulation.fabric.break_connections("east-client", "east-broker-1")
        assert await comparing == {("history", 0): None}
        assert shown == sorted(shown) and shown[-1] == (RECORDS, RECORDS) and len(shown) > 5

    play(story)


def test_a_comparison_outlasts_a_restart_that_takes_longer_than_the_request_timeout():
    async def story(regions):
        east, west = regions.east, regions.west
        await with_history(east)
        await regions.stop_link(await regions.run_link(regions.config("history")))
        await read_a_record_a_second(east)
        mirrors, state = [await west.admin.describe_topic("history")], await stored_state(west.client, "dr")
        east.client.request_timeout_s = 2
        comparing = asyncio.create_task(record_differences(east.client, west.client, mirrors, state))
        await regions.sleep(3)
        east.cluster.brokers[1].cut_power()
        await regions.sleep(25)
        await east.cluster.start_broker(1)
        assert await comparing == {("history", 0): None}

    play(story)
