"""What concerns thousands of topics goes in pieces: who is busy for an election timeout is active no more."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from streamkeep_common.methods import ALTER_TOPIC_SETTINGS, CREATE_TOPICS, DESCRIBE_CLUSTER
from streamkeep_coordinator import session_manager
from streamkeep_coordinator.services import admin
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterTopicSettings,
    AlterTopicSettingsRequest,
    CreateTopicsRequest,
    DescribeClusterRequest,
    NewTopic,
    SessionRequest,
)
from tests.unit.coordinator.members import Members, simulate_members, until
from tests.unit.coordinator.world import OneCoordinator, simulate


async def metadata_index(world: OneCoordinator) -> int:
    answer = await world.client.call(DESCRIBE_CLUSTER, DescribeClusterRequest(), timeout_s=5)
    return answer.metadata_index


async def is_fenced(world: OneCoordinator, broker_id: int) -> bool:
    answer = await world.client.call(DESCRIBE_CLUSTER, DescribeClusterRequest(), timeout_s=5)
    return next(broker.fenced for broker in answer.brokers if broker.broker_id == broker_id)


def test_a_dead_broker_gives_up_its_topics_piece_by_piece_and_is_fenced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(session_manager, "TOPICS_AT_A_TIME", 2)

    async def scenario(world: OneCoordinator) -> None:
        brokers = await world.live_brokers(2)
        names = "abcdefghi"
        await world.create(*names, partitions=2, replicas=2)
        before = await metadata_index(world)
        brokers[0].machine.kill()
        async with asyncio.timeout(20):
            while any([(await world.partition(name, n)).leader != 2 for name in names for n in (0, 1)]):
                await asyncio.sleep(0.1)
            while not await is_fenced(world, 1):
                await asyncio.sleep(0.1)
        assert await metadata_index(world) - before == 5, "four pieces, and the fence with the last one"

    simulate(scenario)


def test_a_broker_that_is_back_before_all_its_topics_are_passed_on_is_not_fenced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(session_manager, "TOPICS_AT_A_TIME", 1)

    async def scenario(world: OneCoordinator) -> None:
        first, _ = await world.live_brokers(2)
        names = [f"t{number:02}" for number in range(60)]
        await world.create(*names, replicas=2)
        led = [name for name in names if (await world.partition(name)).leader == 1]
        first.beating.cancel()
        first.stream.cancel()
        async with asyncio.timeout(5):
            while all([(await world.partition(name)).leader == 1 for name in led[:3]]):
                pass
        await first.join()
        await asyncio.sleep(2)
        assert any([(await world.partition(name)).leader == 1 for name in led])
        assert not await is_fenced(world, 1)

    simulate(scenario)


def test_a_broker_that_stops_hands_over_its_topics_piece_by_piece(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session_manager, "TOPICS_AT_A_TIME", 2)

    async def scenario(world: OneCoordinator) -> None:
        first, _ = await world.live_brokers(2)
        names = "abcdefghi"
        await world.create(*names, partitions=2, replicas=2)
        before = await metadata_index(world)
        first.beating.cancel()
        first.heartbeat.wants_shutdown = True
        async with asyncio.timeout(5):
            while not (await first.beat()).status.may_shut_down:
                pass
        assert [(await world.partition(name, n)).leader for name in names for n in (0, 1)] == [2] * 18
        assert await metadata_index(world) - before == 5

    simulate(scenario)


def test_many_topics_are_made_in_several_steps_and_all_are_answered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(admin, "PARTITIONS_PER_COMMAND", 4)

    async def scenario(world: OneCoordinator) -> None:
        await world.live_brokers(1)
        before = await metadata_index(world)
        names = "abcdefg"
        assert [each.name for each in (await world.create(*names, partitions=2)).outcomes] == list(names)
        assert await metadata_index(world) - before == 4
        assert await world.topic_names() == list(names)

    simulate(scenario)


def test_a_broker_that_goes_before_all_is_handed_over_leaves_nothing_without_a_leader(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(session_manager, "TOPICS_AT_A_TIME", 1)

    async def scenario(world: OneCoordinator) -> None:
        first, _ = await world.live_brokers(2)
        names = [f"t{number:02}" for number in range(60)]
        await world.create(*names, replicas=2)
        first.beating.cancel()
        first.heartbeat.wants_shutdown = True
        await first.stream.send(SessionRequest(heartbeat=first.heartbeat))
        await asyncio.sleep(0.005)
        first.machine.kill()
        await asyncio.sleep(0.2)  # less than the grace after which it would be fenced
        assert {(await world.partition(name)).leader for name in names} == {2}

    simulate(scenario)


def note_what_goes_aside(members: Members, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The names of the commands that are worked out on another thread from now on."""
    aside: list[str] = []

    def run(work: Any) -> Any:
        aside.append(work.args[0].func.__name__)
        return members[1].planner.run(work)

    monkeypatch.setattr(members[1].controller, "_planner", SimpleNamespace(run=run))
    return aside


def test_what_happens_to_a_broker_with_many_replicas_is_worked_out_on_another_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(session_manager, "REPLICAS_IN_A_SHORT_COMMAND", 1)

    async def scenario(members: Members) -> None:
        aside = note_what_goes_aside(members, monkeypatch)
        first, second = await members.live_brokers(2)
        request = CreateTopicsRequest(topics=[NewTopic(name="t", partitions=2, replication_factor=2)])
        await members[1].client.call(CREATE_TOPICS, request, timeout_s=5)
        first.heartbeat.full_directory_ids.extend(first.register.directory_ids)
        await asyncio.sleep(1)
        assert aside == ["report_directories"]
        second.kill()
        await until(lambda: members.fenced() == [2])
        await members.broker(2, incarnation=2).join()
        assert aside == ["report_directories", "fence_broker", "register_broker", "unfence_broker"]

    simulate_members(scenario)


def test_settings_of_several_topics_are_worked_out_there_too(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario(members: Members) -> None:
        aside = note_what_goes_aside(members, monkeypatch)
        for names in ("a", "ab"):
            request = AlterTopicSettingsRequest(topics=[AlterTopicSettings(name=name) for name in names])
            await members[1].client.call(ALTER_TOPIC_SETTINGS, request, timeout_s=5)
        assert aside == ["alter_topic_settings"]

    simulate_members(scenario)
