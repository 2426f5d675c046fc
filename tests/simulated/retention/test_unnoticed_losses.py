"""Whatever ends the waiting for a reader, somebody is told, and nothing ends it for no gain."""

import asyncio
from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamctl.reports.retention import survey
from streamkeep import Consumer, QueueConsumer
from streamkeep.errors import DiskFullError, OffsetOutOfRangeError
from streamkeep_broker.groups.consumer_protocol import encode_subscription
from tests.simulated.retention.test_known_readers import MIB, simulated, stop_before_a_commit
from tests.simulated.retention.test_named_groups import T
from tests.support.kafka.group_member import RawMember
from tests.support.kafka.simulated import LISTENER, SimulatedClient


async def notices(world, code):
    found = await check_health(Cluster(world.client, world.admin, warn=pytest.fail))
    return [each.problem for each in found if each.health_kind.code == code]


async def first_offset(world):
    async with Consumer(world.client, group="g") as consumer:
        await consumer.subscribe("t")
        return (await anext(aiter(consumer))).offset


@simulated("unset", "set", "Kafka", "in one partition", "in an added partition", **LISTENER)
async def test_a_group_that_has_never_committed_is_told_when_it_is_overtaken(world, case):
    await world.fill(0, **{"retention_ms": "1d"} if case == "set" else {})
    if case == "in one partition":
        await world.admin.add_partitions("t", 2)
        await world.commit(0)
    if case == "Kafka":
        await world.commit(0, "first")  # This creates the topic of the offsets.
        await world.admin.delete_groups(["first"])
        client = SimulatedClient(world.cluster.fabric, "broker-1:9092")
        member = await RawMember(client, "g", metadata=encode_subscription(["t"])).start()
        assert not await member.leave()
    else:
        await stop_before_a_commit(world)
    if case == "in an added partition":
        await world.pass_days(1)
        await world.admin.add_partitions("t", 2)
    await world.append(3, partition=int("partition" in case))
    await world.pass_days(2 if case == "set" else 38)
    (loss,) = await notices(world, "reader-overtaken")
    assert "has lost up to 3 records of topic t" in loss
    with pytest.raises(OffsetOutOfRangeError, match="to offset 2 were deleted"):
        await first_offset(world)


@simulated()
async def test_a_group_that_has_never_committed_is_waited_for_however_late_the_records_come(world):
    await world.fill(2)
    await world.admin.delete_records({T: 2})
    await stop_before_a_commit(world)
    await world.pass_days(100)
    await world.append(3)
    await world.pass_days(36)
    assert not await notices(world, "reader-overtaken"), "it has not lost what had gone before it came"
    assert await first_offset(world) == 2


@simulated()
async def test_a_group_that_deletes_what_it_has_read_during_the_check_has_lost_nothing(world):
    await world.fill(3)
    await world.commit(1)
    leaders = survey._leaders

    async def after_a_purge(*arguments):
        await world.commit(3)
        await world.admin.delete_records({T: 3})
        return await leaders(*arguments)

    with patch.object(survey, "_leaders", after_a_purge):
        assert not await notices(world, "reader-overtaken")


@simulated("out of reach", "within reach", min_free_bytes="0")
async def test_a_topics_own_minimum_of_free_space_ends_the_waiting_only_if_that_helps(world, minimum):
    await world.fill(0)
    await world.commit(0)
    await world.write("t", 30)
    disk = world.cluster.brokers[1].disk
    disk.set_capacity(disk.used() + 4 * MIB)
    await world.fill(0, "careful", min_free_bytes="5MiB" if minimum == "within reach" else "1GiB")
    await world.pass_days(8)
    if minimum == "within reach":
        assert 0 < await world.start_offset() < 30
        await world.write("careful", 1)
    else:
        assert await world.start_offset() == 0
        with pytest.raises(DiskFullError):
            logs = world.cluster.brokers[1].machine.component.logs
            logs.check_appendable(world.log(1, "careful"))


@simulated(brokers=3, min_free_bytes="0")
async def test_health_says_what_a_follower_has_given_up_and_then_that_it_is_lost(world):
    await world.fill(0)
    await world.commit(0)
    await world.write("t", 20)
    await world.pass_days(8)
    leader = world.leader("t")
    small = world.image.topic("t").partitions[0].replicas[1]
    disk = world.cluster.brokers[small].disk
    disk.set_capacity(disk.used() + MIB // 10)
    await world.until(lambda: world.log(small, "t").start_offset, "the follower makes room")
    await asyncio.sleep(2)
    disk.set_capacity(1 << 40)
    lacking = world.log(small, "t").start_offset
    await world.pass_days(4)
    assert await world.start_offset() == 0
    (warning,) = await notices(world, "reader-near-loss")
    assert f"{lacking} unread records of topic t if broker {small} takes over" in warning
    world.cluster.brokers[leader].kill()
    await asyncio.sleep(15)
    await world.cluster.start_broker(leader)
    assert await world.start_offset() == lacking
    (loss,) = await notices(world, "reader-overtaken")
    assert f"has lost up to {lacking} records" in loss


@simulated("discarded", "forgotten")
async def test_health_names_the_queue_whose_dead_letters_wait(world, fate):
    await world.fill(3, retention_ms="-1")
    await world.fill(0, "letters")
    async with QueueConsumer(world.client, "t", queue="q", dead_letters="letters") as queue:
        for _ in range(3):
            await (await queue.take(1)).reject()
    await world.pass_days(25)
    assert await world.start_offset(("letters", 0)) == 0
    (holder,) = await notices(world, "reader-keeps-records")
    assert "keeps 3 records" in holder and "`streamctl queue discard q`" in holder
    assert "3 unfinished records in topic letters" in "".join(await notices(world, "reader-near-loss"))
    if fate == "discarded":
        await world.admin.discard_dead_letters("q")
    else:
        await world.pass_days(13)
    assert await world.start_offset(("letters", 0)) == 3
    assert (await world.admin.describe_queue("q")).expired == (3 if fate == "forgotten" else 0)


@simulated()
async def test_health_knows_the_size_of_what_waits_only_in_the_bucket(world):
    await world.fill(tier="on")
    await world.commit(2)
    await world.pass_days(8)
    assert await world.start_offset() == 2 and not world.log(1, "t").size_bytes
    (holder,) = await notices(world, "reader-keeps-records")
    assert "keeps 4 records (about 12." in holder
