"""Retention waits for the groups in a topic's `retain_for`, in one cluster."""

import asyncio
from datetime import timedelta
from unittest.mock import patch

import pytest

from streamkeep import CommittedOffset, Consumer, Producer, QueueConsumer
from streamkeep.errors import InvalidSettingError, StreamkeepError, UnavailableError
from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.services import retained_groups
from streamkeep_broker.tier.commits import Commits
from streamkeep_common.topics import PROVISIONAL_METADATA
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings
from streamkeep_proto.v1.metadata_pb2 import HOLD_REBUILD, HOLD_RECOVERY, HOLD_RESTORE
from tests.simulated.cluster.test_usage_metrics import scrape
from tests.simulator.retention import story
from tests.simulator.seeds import seeds
from tests.simulator.simulation import run_simulation
from tests.simulator.tiers.world import TiersWorld, shortened
from tests.support.kafka.share_session import ACCEPT, RawSession, subscribe
from tests.support.kafka.simulated import LISTENER, SimulatedClient

T = "t", 0
RECORD = b"x" * 3_000
"""It has a segment to itself."""
SETTLE_S = 8
RESERVE_BYTES = 1 << 20


class World(TiersWorld):
    async def fill(self, count=6, **settings):
        await self.create("t", **{"tier": "off", "retention_ms": "1s", "retain_for": "g"} | settings)
        await self.append(count)

    async def append(self, count, partition=0):
        async with self.producer() as producer:
            for _ in range(count):
                await producer.send_and_wait("t", RECORD, partition=partition)

    async def commit(self, offset, group="g", place=T):
        (await self.admin.alter_group_offsets(group, {place: offset})).values_or_raise()

    async def alter(self, **settings):
        await self.admin.alter_topic_settings("t", set=settings)

    async def start_offset(self, place=T):
        """Return where the partition starts once retention has had its turn."""
        await asyncio.sleep(SETTLE_S)
        return (await self.admin.list_offsets({place: "earliest"})).values_or_raise()[place].offset


def play(scene, *, brokers=1, **settings):
    async def main(simulation):
        async with World(simulation, brokers=brokers, **settings).running() as world:
            await scene(world)

    with shortened():
        run_simulation(1, main, max_time_s=150)


def simulated(**options):
    return lambda scene: lambda: play(scene, **options)


def on_disks_and_tiered(scene):
    @pytest.mark.parametrize("tier", ["off", "on"])
    def test(tier):
        play(lambda world: scene(world, tier))

    return test


@pytest.mark.parametrize("seed", [*seeds(1), 770002])  # That one creates topics while two disks are full.
def test_nothing_is_deleted_unread_under_faults(seed):
    assert story.run_seed(seed).counts["rows stored"]


@on_disks_and_tiered
async def test_the_slowest_group_decides_and_the_metrics_name_it(world, tier):
    await world.fill(retain_for="g,misspelt", tier=tier)
    await world.commit(4)
    assert await world.start_offset() == 0
    held = scrape(world, "retained_for_bytes")
    assert {name: size // len(RECORD) for name, size in held.items()} == {"g/t": 2, "misspelt/t": 6}
    assert scrape(world, "retain_for_unmatched") == {"g/t": 0, "misspelt/t": 1}
    assert world.log(1, "t").log_start_offset == (6 if tier == "on" else 0), "local retention does not wait"
    await world.alter(retain_for="g")
    assert await world.start_offset() == 4
    await world.alter(retain_for="")
    assert await world.start_offset() == 6
    assert not scrape(world, "retained_for_bytes") and not scrape(world, "retain_for_unmatched")


@on_disks_and_tiered
async def test_the_size_limit_and_requests_do_not_wait(world, tier):
    await world.fill(retention_bytes=4 * len(RECORD), tier=tier)
    assert await world.start_offset() == 2
    await world.admin.delete_records({T: 5})
    assert await world.start_offset() == 5


@simulated()
async def test_each_partition_waits_for_its_own_offset_and_so_does_a_new_one(world):
    with patch.object(retained_groups, "PARTITIONS_PER_CALL", 2):
        await world.fill()
        await world.commit(6)
        await world.admin.add_partitions("t", 3)
        for number in (1, 2):
            await world.append(2, number)
        await world.commit(1, place=("t", 2))
        assert [await world.start_offset(("t", number)) for number in range(3)] == [6, 0, 1]


@pytest.mark.parametrize(
    ("change", "start"),
    [
        (lambda world: world.commit(2), 2),
        (lambda world: world.commit(6), 6),
        (lambda world: world.commit(7), 0),
        (lambda world: world.commit(CommittedOffset(6, PROVISIONAL_METADATA)), 0),
        (lambda world: world.admin.delete_groups(["g"]), 0),
    ],
    ids=["reset backwards", "reset forwards", "beyond the end", "only a starting position", "deleted"],
)
def test_only_the_groups_current_offset_counts(change, start):
    async def scene(world):
        await world.fill(retention_ms="12s")
        await world.commit(4)
        assert await world.start_offset() == 0
        await change(world)
        assert await world.start_offset() == start

    play(scene)


@simulated()
async def test_a_host_that_does_not_answer_releases_nothing_and_refutes_no_name(world):
    await world.fill(retention_ms="12s")
    await world.commit(6)
    assert await world.start_offset() == 0
    with patch.object(GroupHost, "loaded_shards", return_value={}):
        assert await world.start_offset() == 0
        assert scrape(world, "retain_for_unmatched") == {"g/t": 0}
    assert await world.start_offset() == 6


@simulated()
async def test_a_suspended_broker_does_not_trust_what_it_knew(world):
    await world.fill(retention_ms="1h")
    await world.commit(6)
    await asyncio.sleep(2)
    process, log = world.cluster.brokers[1].machine.process, world.log(1, "t")
    process.pause()
    assert log.needed_from == 6
    await asyncio.sleep(retained_groups.FRESH_S)
    assert log.needed_from == 0
    process.resume()


@simulated(retention_check_ms="60s")
async def test_a_tiers_start_that_has_waited_for_the_coordinator_is_judged_again(world):
    await world.fill(tier="on")
    await world.commit(6)
    await asyncio.sleep(SETTLE_S)
    with patch.object(Commits, "send", side_effect=UnavailableError("not now")) as send:
        await world.until(
            lambda: send.called and send.call_args.args[0].changes[0].start_offset, "it expires"
        )
        await world.commit(2)
        await asyncio.sleep(retained_groups.INTERVAL_S + 1)
    assert await world.start_offset() == 2


@patch("streamkeep_broker.groups.host.EXPIRY_S", 2.0)
@patch("streamkeep_broker.groups.offsets.MAX_IDLE_GROUPS", 0)
@simulated(offset_retention_ms="60s")
async def test_an_idle_group_is_never_surplus_if_it_is_named_or_the_names_may_have_been_lost(world):
    await world.fill(1)
    await world.commit(0)
    causes = {"rebuilt": HOLD_REBUILD, "recovered": HOLD_RECOVERY, "restored": HOLD_RESTORE}
    for name, cause in causes.items():
        await world.admin.create_topic(name, partitions=1)
        held = AlterTopicSettings(name=name, deletion_hold={"cause": cause})
        await world.admin.alter_settings_of_topics([held])
        await world.commit(0, name, (name, 0))
    while "restored" in (kept := {each.group for each in await world.admin.list_groups()}):
        await asyncio.sleep(5)
    assert kept == {"g", "rebuilt", "recovered"}


@simulated()
async def test_a_hold_wins_and_outlasts_a_change_of_the_names(world):
    await world.fill()
    held = AlterTopicSettings(name="t", deletion_hold={"cause": HOLD_RECOVERY})
    await world.admin.alter_settings_of_topics([held])
    await world.commit(6)
    await world.alter(retain_for="")
    assert await world.start_offset() == 0


@pytest.mark.parametrize("kind", ["group", "queue"])
def test_a_commit_does_not_cover_the_offsets_that_an_unclean_election_uses_again(kind):
    async def finish(world, count):
        if kind == "queue":
            async with QueueConsumer(world.client, "t", queue="g") as queue:
                for _ in range(count):
                    await (await queue.take(1)).ack()
            return
        async with Consumer(world.client, group="g") as consumer:
            await consumer.subscribe("t")
            assert len([each async for each in consumer.records(until={T: count})]) == count
            await consumer.commit()

    async def scene(world):
        settings = {"segment_bytes": 4096, "min_insync_replicas": 1, "unclean_leader_election": "on"}
        settings["tier"] = "off"  # The new leader would otherwise continue after the uploaded records.
        await world.commit(0, "other", ((await world.admin.create_topic("other", partitions=1)).name, 0))
        await world.admin.create_topic("t", partitions=1, replication_factor=2, settings=settings)
        await world.append(2)
        leader, follower = world.image.partition(world.image.topic("t").topic_id, 0).replicas
        world.cluster.brokers[follower].kill()
        await world.append(3)
        await finish(world, 5)
        await asyncio.sleep(3)
        world.cluster.brokers[leader].kill()
        await world.cluster.start_broker(follower)
        await world.append(4)
        await world.alter(retain_for="g", retention_ms="1ms")
        await asyncio.sleep(SETTLE_S)
        assert await world.start_offset() == 2

    play(scene, brokers=3)


@simulated()
async def test_a_commit_before_a_last_marker_stays_in_range_and_counts_as_caught_up(world):
    await world.fill(2)
    async with world.producer(transactional_id="tx") as producer, producer.transaction() as transaction:
        await transaction.send("t", RECORD)
    await world.commit(3)
    assert await world.start_offset() == 2
    assert scrape(world, "retained_for_bytes") == {"g/t": 0}
    async with Consumer(world.client, group="g", idle_timeout_ms=2_000) as consumer:
        await consumer.subscribe("t")
        assert not [each async for each in consumer]
        await consumer.commit()
    assert await world.start_offset() == 4


@simulated(brokers=3, min_free_bytes=str(RESERVE_BYTES))
async def test_disks_that_a_reader_has_let_fill_recover_once_it_has_read(world):
    await world.fill(0, segment_bytes="64KiB")
    for host in world.cluster.brokers.values():
        host.disk.set_capacity(host.disk.used() + RESERVE_BYTES * 3)
    with pytest.raises(StreamkeepError, match=r"bytes free|is full"):
        async with Producer(world.client, compression="none", delivery_timeout_ms=8_000) as producer:
            while True:
                last = await producer.send_and_wait("t", RECORD * 30)
                await asyncio.sleep(0.5)
    assert [world.log(each, "t").start_offset for each in world.brokers()] == [0] * 3
    await world.commit(last.offset + 1)
    await asyncio.sleep(SETTLE_S)
    await world.append(1)
    await world.until(world.is_in_sync, "all replicas have room")


@simulated(brokers=3, min_free_bytes=str(RESERVE_BYTES))
async def test_a_full_follower_that_the_group_has_passed_frees_its_disk_unless_the_offset_is_wrong(world):
    await world.fill(5)
    async with world.producer() as producer:
        await producer.send("t", RECORD, timestamp_ms=world.client.clock.now_ms() + 600_000)
    await world.commit(0)
    full = world.leader("t") % 3 + 1
    disk = world.cluster.brokers[full].disk
    disk.set_capacity(disk.used() + RESERVE_BYTES // 2)
    await asyncio.sleep(2)
    await world.append(2)
    await world.commit(9)
    assert await world.start_offset() == world.log(full, "t").start_offset == 0
    await world.commit(7)
    assert await world.start_offset() == world.log(full, "t").start_offset == 5
    assert (world.log(full, "t").log_end_offset, world.log(full, "t").needed_from) == (6, 7)


@simulated(**LISTENER)
async def test_a_share_group_is_named_like_any_other(world):
    await world.fill(0)
    client = SimulatedClient(world.cluster.fabric, "broker-1:9092")
    session = RawSession(client, "g", "member", await subscribe({1: client}, "g", ["t"]))
    await world.append(4)
    assert await world.start_offset() == 0
    first, second, _, fourth = await session.take(4)
    assert not await session.settle([first, second, fourth], ACCEPT)
    assert await world.start_offset() == 2
    assert scrape(world, "retain_for_unmatched") == {"g/t": 0}


@simulated()
async def test_a_job_may_be_due_beyond_retention_only_in_a_named_queue(world):
    await world.fill(0, retain_for="")
    async with world.producer() as producer:
        with pytest.raises(ValueError, match="retain_for"):
            await producer.send_job("t", RECORD, due=timedelta(seconds=20))
        await world.alter(retain_for="g")
        await producer.send_job("t", RECORD, due=timedelta(seconds=20))
    async with QueueConsumer(world.client, "t", queue="unnamed") as queue:
        assert not await queue.take(timeout_ms=5_000)
    assert (await world.admin.describe_queue("unnamed")).dead == 1
    async with QueueConsumer(world.client, "t", queue="g") as queue:
        assert not await queue.take(timeout_ms=5_000)
        assert not (await world.admin.describe_queue("g")).problems
        (job,) = await queue.take(timeout_ms=20_000)
        await job.ack()
    assert await world.start_offset() == 1


@simulated()
async def test_neither_the_defaults_nor_internal_topics_take_names(world):
    await world.fill(0)
    await world.commit(0)
    named = {"retain_for": "g"}
    with pytest.raises(InvalidSettingError, match="cannot be a default"):
        await world.admin.alter_topic_defaults(set=named)
    with pytest.raises(InvalidSettingError, match="internal"):
        await world.admin.alter_topic_settings("__consumer_offsets", set=named)
    with pytest.raises(InvalidSettingError, match="internal"):
        await world.admin.create_topic("__schemas", settings=named)
    await world.admin.alter_topic_defaults(set={"retain_for": ""})
    assert not world.image.defaults.cluster
