"""Fetch sessions, in virtual time. `make trial NAME=kafka-differential` compares them with Kafka's."""

import asyncio
import random
from unittest.mock import patch

import pytest

from streamkeep_broker.kafka.data_path.fetch import Fetch
from streamkeep_broker.kafka.fetch_state import sessions
from streamkeep_broker.kafka.fetch_state.readers import READER_LIFETIME_REQUESTS
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.records import FETCH, PRODUCE, ForgottenTopic
from tests.support.kafka.batches import FETCH_BY_NAME, fetch_request, produce_request, rows_by_offset
from tests.unit.broker.kafka.test_records import ONE, followers, simulated

LONG_MS = 5_000


class Session:
    def __init__(self, client):
        self.client, self.id, self.epoch, self.error = client, 0, 0, 0

    async def fetch(self, offsets=(), *, forgotten=(), topic="t", **fields):
        """Return the response's partitions by number."""
        fields = {"session_id": self.id, "session_epoch": self.epoch} | fields
        request = fetch_request(topic, dict(offsets), **fields)
        request.forgotten_topics_data = [ForgottenTopic(topic="t", partitions=forgotten)]
        response = await self.client.call(FETCH, request, FETCH_BY_NAME.max_version)
        self.error = response.error_code
        if fields["session_epoch"] >= 0:
            self.id, self.epoch = response.session_id, self.epoch + 1 if response.session_id else 0
        return {each.partition_index: each for topic in response.responses for each in topic.partitions}


async def write(world, partition):
    request = produce_request("t", ONE)
    request.topic_data[0].partition_data[0].index = partition
    client = world.connect()
    await client.call(PRODUCE, request)
    await client.close()


def offsets_of(found):
    return {number: list(rows_by_offset(each.records)) for number, each in found.items()}


@simulated(partitions=20)
async def test_an_idle_partition_is_neither_read_nor_reported_until_it_changes(world, client):
    session = Session(client)
    assert len(await session.fetch(dict.fromkeys(range(20), 0))) == 20
    with patch.object(Fetch, "_open", side_effect=AssertionError):
        for _ in range(2 * READER_LIFETIME_REQUESTS + 1):
            assert await session.fetch() == {}
    waiting = asyncio.create_task(session.fetch(max_wait_ms=LONG_MS))
    await world.sleep(1)
    await write(world, 7)
    async with asyncio.timeout(1):
        assert offsets_of(await waiting) == {7: [0]}
    assert offsets_of(await session.fetch()) == {7: [0]}
    assert await session.fetch({7: 1}) == {}


@pytest.mark.parametrize("seed", range(3))
@simulated(partitions=4)
async def test_a_session_returns_the_records_that_a_full_request_would(world, client, seed):
    session, rng, wanted, ends = Session(client), random.Random(seed), {0: 0}, [0] * 4
    await session.fetch(wanted)
    for _ in range(60):
        for partition in rng.sample(range(4), rng.randrange(2)):
            await write(world, partition)
            ends[partition] += 1
        if rng.random() < 0.3:  # A request outside the session must not take its wake-ups.
            await session.fetch(wanted, session_id=0, session_epoch=-1)
        moved = {each: max(0, ends[each] - rng.choice((0, 0, 1))) for each in rng.sample(range(4), 1)}
        forgotten = [each for each in (1, 2, 3) if each not in moved and rng.random() < 0.1]
        wanted = {each: offset for each, offset in (wanted | moved).items() if each not in forgotten}
        found = offsets_of(await session.fetch(moved, forgotten=forgotten))
        expected = {each: list(range(at, ends[each])) for each, at in wanted.items() if at < ends[each]}
        assert {each: offsets for each, offsets in found.items() if offsets} == expected
        assert found.keys() <= wanted.keys()


@simulated(brokers=3)
async def test_a_waiting_request_learns_that_an_idle_partition_has_moved(world, client):
    session = Session(client)
    await session.fetch({0: 0})
    waiting = asyncio.create_task(session.fetch(max_wait_ms=LONG_MS))
    await world.admin.reassign_partitions({("t", 0): followers(world)})
    assert (await waiting)[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert (await session.fetch())[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


@simulated()
async def test_an_idle_partition_is_authorized_again_after_the_metadata_has_changed(world, client):
    session = Session(client)
    await session.fetch({0: 0})
    await world.admin.create_topic("other", partitions=1)
    with patch("streamkeep_broker.kafka.call.Call.check", return_value=ErrorCode.TOPIC_AUTHORIZATION_FAILED):
        assert (await session.fetch())[0].error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED


@simulated()
async def test_a_session_is_unknown_to_another_connection(world, client):
    session = Session(client)
    await session.fetch({0: 0})
    session.client = world.connect()
    assert await session.fetch() == {} and session.error == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    assert list(await session.fetch({0: 0})) == [0] and session.id


@patch.object(sessions, "MAX_PARTITIONS", 3)
@simulated(partitions=4)
async def test_clients_beyond_the_limit_are_served_without_a_session_until_there_is_room(world, client):
    first, second = Session(client), Session(world.connect())
    await first.fetch({0: 0, 1: 0})
    assert list(await second.fetch({0: 0, 1: 0})) == [0, 1] and not second.id
    assert await second.fetch({0: 0}, topic="x" * 300) and not second.id
    await first.fetch({2: 0, 3: 0})
    assert first.error == ErrorCode.FETCH_SESSION_ID_NOT_FOUND
    await first.fetch({0: 0, 1: 0})
    await client.close()
    await world.sleep(1)
    await second.fetch({0: 0, 1: 0})
    assert second.id


@patch.object(sessions, "MAX_SESSION_PARTITIONS", 2)
@simulated()
async def test_a_session_cannot_grow_beyond_the_size_of_a_request(world, client):
    session = Session(client)
    await session.fetch({0: 0, 1: 0})
    assert await session.fetch({2: 0}) == {} and session.error == ErrorCode.FETCH_SESSION_ID_NOT_FOUND


@simulated(partitions=3)
async def test_a_forgotten_partition_loses_its_reader(world, client):
    session = Session(client)
    await session.fetch({0: 0, 1: 0, 2: 0})
    for _ in range(2 * READER_LIFETIME_REQUESTS + 1):
        await session.fetch(forgotten=[1, 2])
    assert sum(each.readers for each in world.broker.replicas.partitions if each.log.topic == "t") == 1
