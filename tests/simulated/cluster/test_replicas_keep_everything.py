"""What is acknowledged stays through troubles that are rarer, or last longer, than those of random seeds."""

from __future__ import annotations

from pathlib import Path

import pytest

from streamkeep import Admin, Client, Producer
from streamkeep.errors import EligibleLeadersNotAvailableError
from tests.simulated.cluster.stories import BROKERS, TOPIC, acknowledged, read, with_cluster, write
from tests.simulator.whole_cluster import WholeCluster
from tests.trials.replication.status import all_in_sync, leader_when_in_sync, topic_when

DAY_MS = 24 * 3_600_000


def test_a_clock_that_was_wrong_on_a_follower_costs_no_record_when_that_leads() -> None:
    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        async with Producer(client) as producer:
            await acknowledged(await write(producer, range(20)))
        leader = await leader_when_in_sync(admin, TOPIC)
        heir, other = (each for each in BROKERS if each != leader)
        machine = cluster.brokers[heir].machine
        assert machine is not None
        machine.clock.jump(8 * DAY_MS)
        await cluster.sleep(2)
        machine.clock.jump(-8 * DAY_MS)
        for each in (other, leader):
            cluster.brokers[each].kill()
            await cluster.sleep(1)
        await topic_when(admin, TOPIC, lambda topic: topic.partitions[0].leader == heir)
        for each in (other, leader):
            await cluster.start_broker(each)
        await topic_when(admin, TOPIC, all_in_sync)
        assert await read(client) == list(range(20))

    with_cluster(story, retention_check_ms="500")


def test_a_clock_that_was_wrong_on_the_leader_costs_no_record() -> None:
    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        async with Producer(client) as producer:
            await acknowledged(await write(producer, range(20)))
        leader = cluster.brokers[await leader_when_in_sync(admin, TOPIC)].machine
        assert leader is not None
        leader.clock.jump(8 * DAY_MS)
        await cluster.sleep(60)
        leader.clock.jump(-8 * DAY_MS)
        await cluster.sleep(2)
        assert await read(client) == list(range(20))

    with_cluster(story, retention_check_ms="500")


def test_a_clock_that_is_set_ahead_while_an_answer_is_lost_stores_no_record_twice() -> None:
    """The broker must know the producer still when it asks again."""

    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        async with Producer(client) as producer:
            await acknowledged(await write(producer, range(5)))
            leader = cluster.brokers[await leader_when_in_sync(admin, TOPIC)]
            cluster.fabric.cut(leader.name, "client")
            waiting = await write(producer, [5])
            await cluster.sleep(0.5)
            assert leader.machine is not None
            leader.machine.clock.jump(2 * DAY_MS)
            await cluster.sleep(2)
            cluster.fabric.break_connections("client", leader.name)
            cluster.fabric.heal()
            await acknowledged(waiting)
        assert await read(client) == list(range(6))

    with_cluster(story, retention_check_ms="500")


def test_a_topic_is_not_called_flushed_while_somebody_is_away_who_may_have_lost_what_was_not() -> None:
    """Its machine has lost power: when it is back it would be believed to have everything on disk."""

    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        await admin.alter_topic_settings(TOPIC, set={"durability": "os"})
        leader = await leader_when_in_sync(admin, TOPIC)
        away, crashed = (each for each in BROKERS if each != leader)
        cluster.brokers[away].kill()
        await topic_when(admin, TOPIC, lambda topic: away not in topic.partitions[0].isr)
        async with Producer(client) as producer:
            await acknowledged(await write(producer, range(50)))
        cluster.brokers[crashed].cut_power()
        await topic_when(admin, TOPIC, lambda topic: crashed not in topic.partitions[0].isr)
        with pytest.raises(EligibleLeadersNotAvailableError, match=f"broker {crashed}"):
            await admin.alter_topic_settings(TOPIC, set={"durability": "fsync"})
        cluster.brokers[leader].kill()
        for each in (crashed, leader, away):
            await cluster.start_broker(each)
            await cluster.sleep(5)
        await topic_when(admin, TOPIC, all_in_sync)
        await admin.alter_topic_settings(TOPIC, set={"durability": "fsync"})
        assert await read(client) == list(range(50))

    with_cluster(story)


def test_a_topic_made_while_a_broker_is_down_outlives_the_loss_of_another_one_later() -> None:
    """It had two replicas for good, and took no writes when the next broker died."""

    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        cluster.brokers[3].kill()
        await topic_when(admin, TOPIC, lambda topic: 3 not in topic.partitions[0].isr)
        await admin.delete_topic(TOPIC)
        made = await admin.create_topic(TOPIC, partitions=1)
        assert (made.replication_factor, made.min_insync_replicas) == (3, 2)
        async with Producer(client) as producer:
            await acknowledged(await write(producer, range(20)))
            await cluster.start_broker(3)
            leader = await leader_when_in_sync(admin, TOPIC)
            cluster.brokers[leader].kill()
            await acknowledged(await write(producer, range(20, 40)))
        assert await read(client) == list(range(40))

    with_cluster(story)


def test_of_all_that_die_at_once_the_one_that_lost_power_does_not_lead_though_it_is_back_last() -> None:
    """The others kept what was not flushed, and had left the in-sync set one by one as they came back."""

    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        await admin.alter_topic_settings(TOPIC, set={"durability": "os", "min_insync_replicas": "1"})
        leader = await leader_when_in_sync(admin, TOPIC)
        async with Producer(client) as producer:
            for number in range(50):
                await acknowledged(await write(producer, [number]))
        killed = [each for each in BROKERS if each != leader]
        for each in killed:
            cluster.brokers[each].kill()
        cluster.brokers[leader].cut_power()
        for each in (*killed, leader):
            await cluster.start_broker(each)
            await cluster.sleep(0.05)
        await topic_when(admin, TOPIC, all_in_sync)
        assert await read(client) == list(range(50))

    with_cluster(story)


def test_an_election_by_force_takes_the_live_replica_that_has_most() -> None:
    """The last one in sync has lost its disk, so the partition waits for that, though a whole copy lives."""

    async def story(cluster: WholeCluster, client: Client, admin: Admin) -> None:
        await admin.alter_topic_settings(TOPIC, set={"min_insync_replicas": "1"})
        await leader_when_in_sync(admin, TOPIC)
        first, emptied, whole = (await admin.describe_topic(TOPIC)).partitions[0].replicas
        cluster.brokers[first].kill()
        await topic_when(admin, TOPIC, lambda topic: first not in topic.partitions[0].isr)
        async with Producer(client) as producer:
            await acknowledged(await write(producer, range(50)))
        for each in (emptied, whole):
            cluster.brokers[each].kill()
        cluster.brokers[emptied].disk.remove_tree(Path("/data"))
        for each in (whole, emptied, first):
            await cluster.start_broker(each)
        await cluster.sleep(5)
        assert not (await admin.describe_topic(TOPIC)).partitions[0].leader
        await admin.elect_leaders([(TOPIC, 0)], unclean=True)
        await topic_when(admin, TOPIC, all_in_sync)
        assert await read(client) == list(range(50))

    with_cluster(story)


def test_a_broker_that_gets_an_empty_disk_copies_all_of_its_many_replicas_anew() -> None:
    """They get their new directory while it is still making logs, which it does in turns."""

    async def story(cluster: WholeCluster, _client: Client, admin: Admin) -> None:
        host = cluster.brokers[3]
        host.kill()
        await topic_when(admin, TOPIC, lambda topic: 3 not in topic.partitions[0].isr)
        host.disk.remove_tree(Path("/data"))
        await cluster.start_broker(3)
        await topic_when(admin, TOPIC, all_in_sync)

    with_cluster(story, partitions=100)
