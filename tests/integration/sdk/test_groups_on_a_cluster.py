"""Consumers and the group that the shipping brokers host: what is read, by whom, and how often."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import pytest

from streamkeep import Admin, Client, Consumer, Producer, TopicPartition
from streamkeep._cluster.routing import find_hosts
from streamkeep.errors import UnknownMemberError
from streamkeep.testing import AsyncCluster, Cluster
from streamkeep_proto.v1.groups_pb2 import GROUP_STABLE
from tests.support.waiting import until

PARTITIONS = 6


@pytest.fixture
async def cluster() -> AsyncIterator[AsyncCluster]:
    async with Cluster(brokers=3) as cluster:
        yield cluster


class Member:
    """One consumer with a client of its own; it commits before it lets go of something."""

    def __init__(
        self, cluster: AsyncCluster, topic: str, seen: Counter[tuple[int, int]], **options: Any
    ) -> None:
        self.client = Client(cluster.bootstrap)
        self.consumer = Consumer(self.client, group="g", **options)
        self.seen = seen
        self.own: Counter[tuple[int, int]] = Counter()
        self.task = asyncio.ensure_future(self._read(topic))

    async def _read(self, topic: str) -> None:
        async def commit(_partitions: list[TopicPartition]) -> None:
            await self.consumer.commit()

        await self.consumer.subscribe(topic, on_revoked=commit, on_lost=lambda _: None)
        async for record in self.consumer:
            self.seen[record.partition, record.offset] += 1
            self.own[record.partition, record.offset] += 1

    async def leave(self) -> None:
        """As a program that ends."""
        self.task.cancel()
        await asyncio.gather(self.task, return_exceptions=True)
        await self.consumer.close()
        await self.client.close()

    async def die(self) -> None:
        """As kill -9 ends it: nothing is said any more."""
        self.task.cancel()
        await asyncio.gather(self.task, return_exceptions=True)
        await self.client.connections.close()


async def produce(cluster: AsyncCluster, topic: str, count: int) -> None:
    async with Producer(cluster.bootstrap) as producer:
        for partition in range(PARTITIONS):
            await (await producer.send_many(topic, [b"x"] * count, partition=partition))


async def test_members_that_come_and_go_read_every_record_once(cluster: AsyncCluster) -> None:
    topic = await cluster.topic(partitions=PARTITIONS)
    seen: Counter[tuple[int, int]] = Counter()
    members = [Member(cluster, topic, seen)]
    written = 0
    for step in ("join", "join", "leave", "join", "leave", "leave"):
        await produce(cluster, topic, 50)
        written += 50 * PARTITIONS
        if step == "join":
            members.append(Member(cluster, topic, seen))
        else:
            await members.pop(0).leave()
        await until(lambda written=written: len(seen) == written)  # type: ignore[misc]
    assert set(seen.values()) == {1}
    await members.pop().leave()


async def test_what_a_dead_member_had_not_committed_is_read_by_the_others(cluster: AsyncCluster) -> None:
    topic = await cluster.topic(partitions=PARTITIONS)
    seen: Counter[tuple[int, int]] = Counter()
    dead = Member(cluster, topic, seen, session_timeout_ms=120_000)  # Its closed connection must be noticed.
    living = Member(cluster, topic, seen)
    await until(lambda: all(len(_assigned(each)) == PARTITIONS // 2 for each in (dead, living)))
    await produce(cluster, topic, 50)
    await until(lambda: len(seen) == 50 * PARTITIONS)
    await dead.consumer.commit()
    await produce(cluster, topic, 20)
    await until(lambda: len(seen) == 70 * PARTITIONS)
    await dead.die()
    await until(lambda: len(_assigned(living)) == PARTITIONS)
    await produce(cluster, topic, 1)
    await until(lambda: len(seen) == 71 * PARTITIONS)
    twice = {each for each, times in seen.items() if times > 1}
    assert twice == {each for each in dead.own if each[1] >= 50}
    await living.leave()
    await dead.consumer.close()


async def test_the_hosts_death_moves_nothing_and_commits_go_on(cluster: AsyncCluster) -> None:
    topic = await cluster.topic(partitions=PARTITIONS)
    seen: Counter[tuple[int, int]] = Counter()
    members = [Member(cluster, topic, seen) for _ in range(2)]
    await until(lambda: all(len(_assigned(each)) == PARTITIONS // 2 for each in members))
    before = [_assigned(each) for each in members]
    await produce(cluster, topic, 10)
    await until(lambda: len(seen) == 10 * PARTITIONS)
    async with Admin(cluster.bootstrap) as admin:
        host = (await find_hosts(members[0].client, ["g"], timeout_s=5))["g"]
        brokers = {each.address: each.broker_id for each in (await admin.describe_cluster()).brokers}
        await cluster.kill_broker(brokers[str(host)])
        for each in members:
            await each.consumer.commit()
        info = (await admin.describe_groups(["g"])).values_or_raise()["g"]
        assert (info.state, len(info.members)) == (GROUP_STABLE, 2)
        places = (await admin.list_group_offsets(["g"])).values_or_raise()["g"]
        assert {place.offset for place in places.values()} == {10} and len(places) == PARTITIONS
    await produce(cluster, topic, 10)
    await until(lambda: len(seen) == 20 * PARTITIONS)
    assert set(seen.values()) == {1} and [_assigned(each) for each in members] == before
    for each in members:
        await each.leave()


async def test_a_program_that_stopped_processing_gives_its_partitions_to_others(
    cluster: AsyncCluster,
) -> None:
    topic = await cluster.topic(partitions=PARTITIONS)
    await produce(cluster, topic, 10)
    async with Consumer(cluster.bootstrap, group="g", max_processing_ms=300) as slow:
        await slow.subscribe(topic)
        await anext(slow)
        seen: Counter[tuple[int, int]] = Counter()
        other = Member(cluster, topic, seen)
        await until(lambda: len(seen) == 10 * PARTITIONS)
        with pytest.raises(UnknownMemberError, match="max_processing_ms=300"):
            await slow.commit()
        await other.leave()


def _assigned(member: Member) -> list[TopicPartition]:
    return sorted(member.consumer.assignment()) if member.consumer.member._fetcher is not None else []
