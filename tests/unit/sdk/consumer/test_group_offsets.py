"""Where a group begins, and what its consumers commit."""

from __future__ import annotations

import asyncio
import re
from datetime import timedelta
from typing import Any

import pytest

from streamkeep import CommittedOffset, Producer
from streamkeep.errors import (
    GroupNotEmptyError,
    OffsetMetadataTooLargeError,
    OffsetOutOfRangeError,
    PartitionNotOwnedError,
    UnknownTopicError,
)
from tests.unit.sdk.members import Reading, member
from tests.unit.sdk.numbered_records import numbered, produce, read
from tests.unit.sdk.world import World, in_world


def test_commits_in_the_background_leave_out_what_the_program_is_busy_with() -> None:
    async def story(world: World) -> None:
        (partition,) = world.cluster.create_topic("t")
        offsets = world.cluster.groups.group("g").offsets
        async with world.client() as client:
            await produce(client, "t", 30)
            async with member(client, commit_interval_ms=1_000) as consumer:
                await consumer.subscribe("t")
                await read(consumer, 5)
                await world.sleep(1.5)
                assert offsets[partition.topic_id, 0].offset == 4
                await consumer.commit()
                await world.sleep(1.5)
                assert offsets[partition.topic_id, 0].offset == 5, "the program has said so itself"
                await anext(consumer.batches())
                await world.sleep(1.5)
                assert offsets[partition.topic_id, 0].offset == 5
                await anext(consumer)
            assert offsets[partition.topic_id, 0].offset == 10

    in_world(story)


@pytest.mark.parametrize(("start", "first"), [("earliest", 0), ("latest", 30), (timedelta(seconds=10), 20)])
def test_a_group_without_a_place_begins_where_the_program_says(start: Any, first: int) -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, member(client, start=start) as consumer:
            now_ms = client.clock.now_ms()
            async with Producer(client) as producer:
                times = [now_ms - 30_000 + 1_000 * number + 500 for number in range(30)]
                await (await producer.send_many("t", numbered(0, 30), timestamps_ms=times))
            await consumer.subscribe("t")
            await world.until(lambda: bool(consumer.assignment()))
            await produce(client, "t", 1)
            assert (await anext(consumer)).offset == first

    in_world(story)


def test_what_comes_after_the_subscription_is_read_from_its_beginning() -> None:
    """From the end on, records that were written before the group heard of a partition would be left out."""

    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        group = world.cluster.groups.group("g")
        async with world.client() as client, member(client, start="latest") as consumer:
            await produce(client, "t", 3)
            await consumer.subscribe([re.compile("t.*")])
            reading = Reading(consumer)
            await world.until(lambda: bool(consumer.assignment()))
            world.cluster.create_topic("ts")
            world.cluster.add_partition("t")
            await produce(client, "ts", 3)
            await produce(client, "t", 2, partition=1)
            group.rebalance()
            await world.until(lambda: len(reading.got) == 5)
            assert sorted(reading.got) == [(0, 0), (0, 1), (0, 2), (1, 0), (1, 1)]
            await reading.stop()

    in_world(story)


def test_a_group_that_must_have_a_place_says_where_it_has_none() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client, member(client, start="error") as consumer:
            await produce(client, "t", 3)
            await consumer.subscribe("t")
            with pytest.raises(OffsetOutOfRangeError, match="group 'g' has no committed offset for t-0"):
                await anext(consumer)
            await consumer.seek(("t", 0), 1)
            assert (await anext(consumer)).offset == 1

    in_world(story)


def test_offsets_that_are_refused_are_told_by_commit() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t", partitions=2)
        async with world.client() as client, member(client) as consumer, member(client) as other:
            await consumer.subscribe("t")
            await other.subscribe("t")
            reading = Reading(consumer)
            await world.until(lambda: len(other.assignment()) == len(consumer.assignment()) == 1)
            await consumer.commit({consumer.assignment()[0]: CommittedOffset(7, "by hand")})
            place = (await consumer.committed())[consumer.assignment()[0]]
            assert place is not None and (place.offset, place.metadata) == (7, "by hand")
            with pytest.raises(PartitionNotOwnedError, match="not assigned"):
                await consumer.commit({other.assignment()[0]: 7})
            world.cluster.groups.commit_errors.append(OffsetMetadataTooLargeError("too long"))
            with pytest.raises(OffsetMetadataTooLargeError):
                await consumer.commit({consumer.assignment()[0]: 8})
            with pytest.raises(ValueError, match="must not be negative"):
                await consumer.commit({consumer.assignment()[0]: -1})
            await reading.stop()

    in_world(story)


def test_who_was_assigned_its_partitions_commits_while_the_group_has_no_members() -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client:
            await produce(client, "t", 10)
            async with member(client, commit_interval_ms=10_000) as consumer:
                await consumer.assign([("t", 0)])
                await read(consumer, 5)
                await consumer.commit()
                await read(consumer, 3)
            async with member(client) as consumer:
                await consumer.assign([("t", 0)])
                assert consumer.position(("t", 0)) == 7
                await consumer.assign([("t", 0)], start="earliest")
                assert consumer.position(("t", 0)) == 0
                async with member(client) as other:
                    await other.subscribe("t")
                    with pytest.raises(GroupNotEmptyError):
                        await consumer.commit({("t", 0): 1})

    in_world(story)


@pytest.mark.parametrize("how", ["positions", "explicit", "automatic"])
def test_offsets_of_an_assigned_topic_are_not_committed_to_its_recreated_namesake(how: str) -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        (kept,) = world.cluster.create_topic("kept")
        offsets = world.cluster.groups.group("g").offsets
        async with world.client() as client:
            await produce(client, "t", 10)
            async with member(client, commit_interval_ms=60_000 if how == "automatic" else None) as consumer:
                await consumer.assign([("t", 0), ("kept", 0)])
                await read(consumer, 5)
                await consumer.seek(("kept", 0), 0)
                world.cluster.delete_topic("t")
                (recreated,) = world.cluster.create_topic("t")
                await consumer.partitions_for("t")
                if how != "automatic":
                    with pytest.raises(UnknownTopicError):
                        await consumer.commit({("t", 0): 5, ("kept", 0): 0} if how == "explicit" else None)
            assert (recreated.topic_id, 0) not in offsets
            assert (kept.topic_id, 0) in offsets

    in_world(story)


def test_subscribing_ends_the_automatic_commits_of_a_manual_assignment(caplog: Any) -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        async with world.client() as client:
            await produce(client, "t", 10)
            async with member(client, commit_interval_ms=1_000) as consumer:
                await consumer.assign([("t", 0)])
                await consumer.assign([])
                await consumer.subscribe("t")
                await read(consumer, 5)
                await world.sleep(3)
            assert not [task for task in asyncio.all_tasks() if "commit_regularly" in repr(task)]

    in_world(story)
    assert "not committed" not in caplog.text


@pytest.mark.parametrize("topics", [[], 5])
def test_a_rejected_subscription_keeps_the_previous_rebalance_hooks(topics: Any) -> None:
    async def story(world: World) -> None:
        world.cluster.create_topic("t")
        revoked: list[Any] = []
        async with world.client() as client:
            await produce(client, "t", 1)
            async with member(client) as consumer:
                await consumer.subscribe("t", on_revoked=revoked.extend)
                await read(consumer, 1)
                with pytest.raises((ValueError, TypeError)):
                    await consumer.subscribe(topics)
        assert revoked == [("t", 0)]

    in_world(story)
