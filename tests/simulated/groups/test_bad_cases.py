"""Groups in staged trouble: the real servers and the real SDK, in virtual time."""

import asyncio
import re
from types import SimpleNamespace

import pytest

from streamkeep import Admin, Consumer, Producer, TopicPartition
from streamkeep._cluster.routing import find_hosts
from streamkeep.errors import OffsetOutOfRangeError, UnknownGroupError
from streamkeep.groups.session import MemberSession
from streamkeep_common.topics import OFFSETS_TOPIC, partition_of_group
from tests.simulator.groups.story import few_offsets_partitions
from tests.simulator.seed_run import until
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

FIRST = TopicPartition("t", 0)


def on_cluster(story, *, nodes=1, records=100):
    """Run `story(cluster, client)` beside a topic `t` of one partition."""

    async def main(simulation):
        cluster = WholeCluster(simulation, coordinators=nodes, brokers=nodes)
        await cluster.start()
        async with cluster.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.create_topic("t", partitions=1)
            await (await producer.send_many("t", [b"x"] * records))
            await story(cluster, client)
        assert not cluster.failures

    with few_offsets_partitions():
        run_simulation(1, main)


class SlowMember:
    """Takes one record a second, on a machine of its own, and notes when."""

    def __init__(self, cluster, name, ends=None):
        self.read_at = []
        self.machine = cluster.simulation.machine(name)
        self.machine.spawn(self._read(cluster, ends))

    async def _read(self, cluster, ends):
        async with cluster.client(self.machine) as client, Consumer(client, group="g") as consumer:
            await consumer.subscribe("t")
            async for _ in consumer.records(until=ends) if ends else consumer:
                self.read_at.append(asyncio.get_running_loop().time())
                await self.machine.clock.sleep(1)


@pytest.mark.parametrize("ends", [None, {FIRST: 100}])
def test_a_deposed_host_cannot_keep_a_member_reading_beside_its_successor(ends):
    async def story(cluster, client):
        old = SlowMember(cluster, "old", ends)
        await until(lambda: old.read_at, 10, "the first member reads")
        host = (await find_hosts(client, ["g"], timeout_s=5))["g"].partition(":")[0]
        minority = ["old", host, "coordinator-1"]
        servers = [each.name for each in (*cluster.brokers.values(), *cluster.coordinators.values())]
        for inside in minority:
            for outside in ["new", "client", *servers]:
                if outside not in minority:
                    cluster.fabric.cut_both(inside, outside)
        new = SlowMember(cluster, "new")
        await until(lambda: len(new.read_at) > 15, 60, "the new host gives the partition away")
        assert old.read_at[-1] < new.read_at[0]

    on_cluster(story, nodes=3)


def test_members_read_on_while_all_coordinators_are_down():
    async def story(cluster, client):
        member = SlowMember(cluster, "member")
        await until(lambda: member.read_at, 10, "the member reads")
        for coordinator in cluster.coordinators.values():
            coordinator.kill()
        await until(lambda: len(member.read_at) >= 30, 30.5, "it reads without a pause")

    on_cluster(story, nodes=3)


@pytest.mark.parametrize("reset", ["error", "earliest"])
def test_a_committed_offset_below_the_log_start_is_an_error_unless_reset_says_otherwise(reset):
    async def story(cluster, client):
        async with Admin(client) as admin, Consumer(client, group="g", reset=reset) as consumer:
            (await admin.alter_group_offsets("g", {FIRST: 10})).values_or_raise()
            (await admin.delete_records({FIRST: 50})).values_or_raise()
            await consumer.subscribe("t")
            if reset == "error":
                with pytest.raises(OffsetOutOfRangeError):
                    await anext(consumer)
            else:
                assert (await anext(consumer)).offset == 50

    on_cluster(story)


def test_an_unknown_group_is_named_before_and_after_the_offsets_topic_exists():
    async def story(cluster, client):
        async with Admin(client) as admin:
            for _ in range(2):
                for ask in (admin.describe_groups, admin.delete_groups, admin.list_group_offsets):
                    with pytest.raises(UnknownGroupError, match="nobody"):
                        (await ask(["nobody"])).values_or_raise()
                await admin.alter_group_offsets("g", {FIRST: 10})

    on_cluster(story)


def test_a_thousand_partitions_are_divided_and_committed():
    async def story(cluster, client):
        async with Admin(client) as admin:
            await admin.create_topic("wide", partitions=1_000)
            members = [Consumer(client, group="g") for _ in range(3)]
            for member in members:
                await member.subscribe("wide")
                await until(member.assignment, 10, "it has partitions")
            await until(
                lambda: sorted(len(each.assignment()) for each in members) == [333, 333, 334], 10, "balance"
            )
            for member in members:
                await member.commit(dict.fromkeys(member.assignment(), 0))
            assert len((await admin.list_group_offsets(["g"])).values_or_raise()["g"]) == 1_000
            await asyncio.gather(*(member.close() for member in members))

    on_cluster(story)


def test_a_pattern_keeps_its_flags():
    async def story(cluster, client):
        async with Consumer(client, group="g") as consumer:
            with pytest.raises(ValueError, match="VERBOSE"):
                await consumer.subscribe(re.compile("t # the topic", re.VERBOSE))
            await consumer.subscribe(re.compile("T", re.IGNORECASE))
            await until(lambda: FIRST in consumer.assignment(), 10, "the pattern matches")

    on_cluster(story)


def test_tied_topics_that_are_not_in_lists_are_refused():
    async def story(cluster, client):
        async with Consumer(client, group="g") as consumer:
            with pytest.raises(TypeError, match="tied"):
                await consumer.subscribe(["left", "right"], tied=["left", "right"])

    on_cluster(story)


def test_reading_to_the_end_ends_when_the_rest_goes_to_another_member():
    async def story(cluster, client):
        async with Admin(client) as admin, Producer(client) as producer:
            await admin.create_topic("empty")
            await (await producer.send("t", b"in a second batch"))
            async with Consumer(client, group="g") as first, Consumer(client, group="g") as second:
                await first.subscribe(["t", "empty"])
                batches = first.batches(until={FIRST: 101})
                await anext(batches)
                await second.subscribe("t")
                await cluster.sleep(1)
                async with asyncio.timeout(1):
                    assert [batch async for batch in batches] == []

    on_cluster(story)


def test_tied_partitions_reach_their_next_owner_together():
    async def story(cluster, client):
        both = ["left", "right"]
        async with Admin(client) as admin, Producer(client) as producer:
            for name in both:
                await admin.create_topic(name, partitions=2)
            await (await producer.send("left", b"x", partition=1))
            async with Consumer(client, group="g") as first, Consumer(client, group="g") as second:
                await first.subscribe(both, tied=[both])
                await anext(first)
                await second.subscribe(both, tied=[both])
                await cluster.sleep(1)
                assert second.assignment() == [], "the first is busy with left-1"
                reading = asyncio.create_task(anext(first))
                await until(second.assignment, 1, "the unit is released")
                assert sorted(second.assignment()) == [("left", 1), ("right", 1)]
                reading.cancel()

    on_cluster(story)


def test_commits_do_not_fail_when_the_host_hands_over():
    async def story(cluster, client):
        async with Admin(client) as admin, Consumer(client, group="g") as consumer:
            await consumer.subscribe("t")
            await anext(consumer)
            hosts = set()
            for leader in (1, 2, 3, 1):
                replicas = sorted(cluster.brokers, key=lambda each: each != leader)
                plan = {(OFFSETS_TOPIC, partition_of_group("g")): replicas}
                await admin.reassign_partitions(plan)
                electing = asyncio.create_task(admin.elect_leaders(plan))
                for offset in range(30):
                    await consumer.commit({FIRST: offset})
                await electing
                hosts.add((await find_hosts(client, ["g"], timeout_s=5))["g"])
            assert len(hosts) == 3

    on_cluster(story, nodes=3)


def test_a_member_joins_although_its_stream_takes_seconds_to_open(monkeypatch):
    """As behind a firewall that drops packets to the record port, until the stream falls back to gRPC."""
    send_loop = MemberSession.send_loop

    async def speak_late(session, stream):
        async def send(request):
            await asyncio.sleep(3 if request.HasField("join") else 0)
            await stream.send(request)

        await send_loop(session, SimpleNamespace(send=send, half_close=stream.half_close))

    async def story(cluster, client):
        member = SlowMember(cluster, "member")
        await until(lambda: member.read_at, 20, "the member reads")

    monkeypatch.setattr(MemberSession, "send_loop", speak_late)
    on_cluster(story)


def test_an_idle_reader_leaves_a_hung_leader_as_soon_as_there_is_another():
    async def story(cluster, client):
        async with Consumer(client) as consumer, Producer(client) as producer, Admin(client) as admin:
            await consumer.assign([FIRST])
            await anext(consumer)
            await cluster.sleep(10)
            leader = cluster.brokers[(await admin.describe_topic("t")).partitions[0].leader]
            for other in (*cluster.brokers.values(), *cluster.coordinators.values()):
                cluster.fabric.cut_both(leader.name, other.name)
            cluster.fabric.cut_both(leader.name, "client")
            await (await producer.send("t", b"next"))
            assert (await asyncio.wait_for(anext(consumer), 0.6)).value == b"next"

    on_cluster(story, nodes=3, records=1)
