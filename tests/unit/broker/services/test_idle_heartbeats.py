"""Idle fetch streams and group members cost little, and their heartbeats and timeouts still come in time."""

import asyncio
from itertools import pairwise
from unittest.mock import patch

import pytest

from streamkeep_broker.metadata.session import Session
from streamkeep_broker.streaming import idle_heartbeats
from streamkeep_broker.streaming.limits import IDLE_AFTER_S, SLOW_HEARTBEAT_S
from streamkeep_proto.v1.broker_pb2 import FetchRequest
from tests.simulator.clock import SimClock
from tests.simulator.network.stream import SimServerStream
from tests.simulator.simulation import run_simulation
from tests.support.broker.clients import item, make_batch
from tests.support.group_world import GroupWorld
from tests.unit.broker.services.test_fetch_pace import seconds_until_heard
from tests.unit.broker.world import TOPIC, simulated


def test_heartbeats_share_wake_ups_and_none_is_late():
    times_s = [[] for _ in range(1_000)]

    async def story(simulation):
        heartbeats, now_s = idle_heartbeats.IdleHeartbeats(), simulation.loop.time
        beats = [lambda own=own: own.append(now_s()) for own in times_s]
        for beat in beats:
            beat()
            heartbeats.add(beat)
            await asyncio.sleep(0.002)
        for beat in beats[:10]:
            heartbeats.remove(beat)
        await asyncio.sleep(5 * SLOW_HEARTBEAT_S)

    run_simulation(1, story)
    assert all(len(own) <= 2 for own in times_s[:10]) and all(len(own) >= 6 for own in times_s[10:])
    assert max(after - before for own in times_s for before, after in pairwise(own)) < SLOW_HEARTBEAT_S + 0.01
    assert len({round(own[3], 2) for own in times_s[10:]}) <= 2 * SLOW_HEARTBEAT_S / idle_heartbeats.EARLY_S


def send_at_once(stream, message):
    """Imitate a direct connection."""
    with pytest.raises(StopIteration):
        stream.send(message).send(None)
    return True


async def check_an_idle_stream(world):
    await world.start()
    fetcher = world.fetcher()
    await fetcher.start(TOPIC)
    await fetcher.stream.send(FetchRequest(allows_slow_heartbeats=True))

    async def go_idle():
        for _ in range(round(IDLE_AFTER_S * 5)):
            assert await seconds_until_heard(world, fetcher) <= SLOW_HEARTBEAT_S + 0.1
        assert await seconds_until_heard(world, fetcher) >= SLOW_HEARTBEAT_S - 0.1

    await go_idle()
    await world.producer().produce(item(TOPIC, make_batch([b"a"])))
    assert await seconds_until_heard(world, fetcher) <= 0.1 and fetcher.values(1) == [b"a"]
    await go_idle()
    with patch.object(Session, "unconfirmed", new=True):
        assert await seconds_until_heard(world, fetcher) <= SLOW_HEARTBEAT_S + 0.1
        assert fetcher.responses[-1].leadership_unconfirmed
        assert await seconds_until_heard(world, fetcher) <= 0.5


@simulated
async def test_an_idle_stream_hears_of_records_and_of_doubts(world):
    await check_an_idle_stream(world)


@simulated
async def test_an_idle_direct_connection_hears_of_records_and_of_doubts(world):
    with patch.object(SimServerStream, "send_at_once", send_at_once, create=True):
        await check_an_idle_stream(world)


@pytest.mark.parametrize("timeout_s", [2, 10, 30])
async def test_a_silent_member_is_removed_by_its_latest_session_timeout(timeout_s):
    world = GroupWorld(SimClock())
    world.set_topic("t", 1)
    member = world.member("a", "t")
    member.join()
    member.consumers.tick()
    member.request.session_timeout_ms = timeout_s * 1_000
    with patch.object(member, "end"):  # Its earlier stream is the same object.
        member.join()
    group, joined_s = world.group(), world.clock.monotonic()
    for silent_s in (timeout_s - 0.5, timeout_s):
        assert group.members
        with patch.object(world.clock, "monotonic", return_value=joined_s + silent_s):
            member.consumers.tick()
    assert not group.members
