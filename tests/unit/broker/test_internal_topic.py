"""State that brokers keep in an internal topic: replayed by whoever leads, and never taken back."""

from __future__ import annotations

import asyncio
from typing import Any, cast
from unittest.mock import AsyncMock, Mock

import pytest

from streamkeep_broker.hosting.internal_topic import InternalTopic
from streamkeep_broker.replication.partition import Partition
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common.errors import NotEnoughReplicasAfterAppendError, NotEnoughReplicasError, NotLeaderError
from tests.support.broker.logs import append_values
from tests.unit.broker.cluster import TOPIC, Cluster, Node, replicated
from tests.unit.broker.replication.led import Led, image


class KeptState:
    """Keys and values of the partitions that are led, and what was heard in order."""

    topic = "flights"

    def __init__(self) -> None:
        self.events: list[tuple[Any, ...]] = []
        self.values: dict[bytes | None, bytes | None] = {}

    def elected(self, partition: int, log) -> None:
        self.log = log
        self.events.append(("elected", partition, log.leader_epoch))

    def replay(self, partition: int, records) -> None:
        assert self.events[-1][0] == "elected"
        self.values.update(records)

    async def restore(self, partition: int) -> None:
        assert self.events[-1][0] == "elected"

    def loaded(self, partition: int) -> None:
        self.events.append(("loaded", partition))

    def resigned(self, partition: int) -> None:
        self.events.append(("resigned", partition))
        self.values.clear()


def keep_state(node: Node) -> tuple[InternalTopic, KeptState]:
    """In the topic `flights` of the broker's."""
    state = KeptState()
    topic = InternalTopic(
        state,
        partitions=node.broker.partitions,
        leadership_check=node.broker._services.leadership_check,
        clock=node.machine.clock,
        on_failure=node.cluster.failures.append,
    )
    node.machine.process.call(topic.start)
    return topic, state


@replicated
async def test_the_next_leader_knows_all_that_was_acknowledged_to_the_last(cluster: Cluster) -> None:
    await cluster.start()
    topics = {node.id: keep_state(node) for node in cluster.nodes.values()}
    first = cluster.leader
    _, state = topics[first.id]
    await cluster.until(lambda: state.events == [("elected", 0, 1), ("loaded", 0)])
    offsets = [state.log.append([(b"a", b"1"), (b"b", b"1")])]
    offsets.append(state.log.append([(b"a", b"2"), (b"b", None)]))
    assert await asyncio.gather(*offsets) == [0, 2]
    assert [node.partition.log.flushed_end_offset for node in cluster.nodes.values()] == [4, 4, 4]
    first.kill()
    await cluster.until(lambda: cluster.image.leader not in (0, first.id))
    _, state = topics[cluster.leader.id]
    await cluster.until(lambda: ("loaded", 0) in state.events)
    assert state.values == {b"a": b"2", b"b": None}


@replicated
async def test_who_leads_no_more_hears_so_and_appends_nothing(cluster: Cluster) -> None:
    await cluster.start()
    _, state = keep_state(cluster.leader)
    await cluster.until(lambda: ("loaded", 0) in state.events)
    cluster.coordinator.stand(cluster.image, leader=cluster.followers[0].id)
    await cluster.until(lambda: state.events[-1] == ("resigned", 0))
    with pytest.raises(NotLeaderError):
        await state.log.append([(b"a", b"1")])
    assert all(node.partition.log.log_end_offset == 0 for node in cluster.nodes.values())


@replicated
async def test_an_append_with_too_few_in_sync_is_refused(cluster: Cluster) -> None:
    await cluster.start()
    _, state = keep_state(cluster.leader)
    await cluster.until(lambda: ("loaded", 0) in state.events)
    for follower in cluster.followers:
        follower.kill()
    await cluster.in_sync(cluster.leader.id)
    with pytest.raises((NotEnoughReplicasError, NotEnoughReplicasAfterAppendError)):
        await state.log.append([(b"a", b"1")])


@replicated
async def test_a_topic_that_is_deleted_is_led_no_more(cluster: Cluster) -> None:
    await cluster.start()
    _, state = keep_state(cluster.leader)
    cluster.coordinator.remove_topic(TOPIC)
    await cluster.until(lambda: state.events[-1] == ("resigned", 0))


class Only(list[Partition]):
    """The partitions that a test has in its hand, as the only ones of its broker."""

    on_leadership: list[Any]


def start_in(world: Led, *others: Led) -> tuple[InternalTopic, KeptState]:
    partitions = Only(each.partition for each in (world, *others))
    world.partition.on_leadership = partitions.on_leadership = []
    failures: list[Exception] = []
    state = KeptState()
    topic = InternalTopic(
        state,
        partitions=cast(Partitions, partitions),
        leadership_check=None,
        clock=world.clock,
        on_failure=failures.append,
    )
    topic.start()
    return topic, state


async def turns() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


async def test_what_is_above_the_high_watermark_is_not_replayed_and_keeps_the_state_from_being_loaded() -> (
    None
):
    """Another leader may never have had it."""
    world = Led()
    append_values(world.log, [b"old"])
    world.flush()
    world.apply(image())
    _, state = start_in(world)
    await turns()
    assert (state.events, state.values) == ([("elected", 0, 1)], {})
    for follower_id in (2, 3):
        world.follow(follower_id)
    await turns()
    assert (state.events, state.values) == ([("elected", 0, 1), ("loaded", 0)], {b"": b"old"})


async def test_partitions_that_load_together_leave_the_event_loop_time_for_heartbeats() -> None:
    worlds, batches = [Led() for _ in range(3)], 2_000
    for number, world in enumerate(worlds):
        world.log.partition = number
        for _ in range(batches):
            append_values(world.log, [b"about as long as a committed offset"])
        world.flush()
        world.apply(image())
        for follower_id in (2, 3):
            world.follow(follower_id)
    _, state = start_in(*worlds)
    state.replay, state.restore = Mock(), AsyncMock()
    replayed = []
    while state.restore.call_count < len(worlds):
        await asyncio.sleep(0)
        replayed.append(state.replay.call_count - sum(replayed))
        assert len(replayed) < batches, "the loads do not end"
    first, *later = filter(None, replayed)
    assert sum(replayed) == batches * len(worlds)
    assert first <= 600 * len(worlds) and max(later) <= 600


async def test_a_new_epoch_of_the_same_leader_begins_anew() -> None:
    world = Led()
    world.apply(image(isr=(1,)))
    _, state = start_in(world)
    await turns()
    world.apply(image(isr=(1,), leader_epoch=2, partition_epoch=2))
    await turns()
    assert state.events == [
        ("elected", 0, 1),
        ("loaded", 0),
        ("resigned", 0),
        ("elected", 0, 2),
        ("loaded", 0),
    ]


async def test_who_stopped_hears_nothing_more() -> None:
    world = Led()
    world.apply(image())
    topic, state = start_in(world)
    await topic.stop()
    world.apply(image(leader=2, leader_epoch=2, partition_epoch=2))
    await turns()
    assert state.events == [("elected", 0, 1)]
