"""Where nobody has set a retention, it waits for every reader that the cluster knows, unless a disk fills."""

import asyncio
from itertools import product
from unittest.mock import patch

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.group_resets import plan_deletion
from streamctl.reports.health import check_health
from streamkeep import Consumer, Producer, QueueConsumer
from streamkeep.errors import OffsetOutOfRangeError, UnavailableError
from streamkeep_broker.groups.consumer_protocol import encode_subscription
from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.log.directories.directory import LogDirectory
from streamkeep_broker.tier import uploading
from streamkeep_common.methods import LIST_READERS
from streamkeep_common.topics import OFFSETS_TOPIC
from tests.simulated.retention.test_named_groups import RECORD, SETTLE_S, T, World
from tests.simulator.simulation import run_simulation
from tests.simulator.tiers.world import shortened
from tests.support.kafka.group_member import RawMember
from tests.support.kafka.share_session import ACCEPT, RawSession, subscribe
from tests.support.kafka.simulated import LISTENER, SimulatedClient

DAY_MS = 86_400_000
MIB = 1 << 20
LARGE = b"x" * 100_000


class Days(World):
    async def fill(self, count=6, name="t", **settings):
        settings = {"segment_bytes": "4096", "tier": "off", "tier_upload_ms": "3s"} | settings
        await self.admin.create_topic(name, partitions=1, settings=settings)
        async with self.producer() as producer:
            for _ in range(count):
                await producer.send_and_wait(name, RECORD)

    async def pass_days(self, days):
        await asyncio.sleep(SETTLE_S)
        hosts = [*self.cluster.brokers.values(), *self.cluster.coordinators.values()]
        for clock in (self.client.clock, *(each.machine.clock for each in hosts if each.machine)):
            clock.jump(days * DAY_MS)
        await asyncio.sleep(SETTLE_S)

    async def write(self, topic, count):
        async with Producer(self.client, compression="none") as producer:
            for _ in range(count):
                await producer.send_and_wait(topic, LARGE)
                await asyncio.sleep(0.05)

    async def replica(self, broker, place=T):
        return (await self.admin.replica_sizes())[place][broker]


def simulated(*cases, brokers=1, **settings):
    def play(scene, *case):
        async def main(simulation):
            async with Days(simulation, brokers=brokers, **settings).running() as world:
                await scene(world, *case)

        with (
            shortened(),
            patch("streamkeep_broker.log.retention_clock.TRUSTED_AFTER_S", 2.0),
            patch("streamkeep_broker.groups.host.EXPIRY_S", 2.0),
        ):
            run_simulation(1, main, max_time_s=300)

    def with_cases(scene):
        @pytest.mark.parametrize("case", cases)
        def test(case):
            play(scene, case)

        return test

    return with_cases if cases else lambda scene: lambda: play(scene)


@simulated("off", "on")
async def test_records_wait_for_the_slowest_reader_for_thirty_days_beyond_the_seven(world, tier):
    await world.fill(tier=tier)
    await world.commit(4, "fast")
    await world.commit(1, "slow")
    await world.pass_days(6)
    assert await world.start_offset() == 0
    await world.pass_days(2)
    assert await world.start_offset() == 1
    assert world.log(1, "t").log_start_offset == (6 if tier == "on" else 1), "a bucket relieves the disks"
    await world.admin.delete_groups(["slow"])
    await world.pass_days(28)
    assert await world.start_offset() == 4
    await world.pass_days(2)
    assert await world.start_offset() == 6


@simulated("off", "on")
async def test_a_topic_without_readers_keeps_seven_days(world, tier):
    await world.fill(tier=tier)
    await world.fill(name="other")
    await world.commit(0, place=("other", 0))
    await world.commit(0, "__mirror.link")
    await world.pass_days(8)
    assert await world.start_offset() == 6


@simulated("topic", "cluster")
async def test_a_retention_that_is_set_waits_for_nobody_and_the_reader_is_told(world, where):
    await world.fill()
    await world.commit(2)
    if where == "topic":
        await world.alter(retention_ms="7d")
    else:
        await world.admin.alter_topic_defaults(set={"retention_ms": "7d"})
    await world.pass_days(8)
    assert await world.start_offset() == 6
    await world.pass_days(100)
    async with Consumer(world.client, group="g") as consumer:
        await consumer.subscribe("t")
        with pytest.raises(OffsetOutOfRangeError, match=r"offset 2 of t-0 .* to offset 5 were deleted"):
            await anext(aiter(consumer))


@simulated()
async def test_a_named_reader_is_waited_for_beyond_the_thirty_days(world):
    await world.fill(retain_for="named")
    await world.commit(4, "named")
    await world.commit(2, "known")
    await world.pass_days(8)
    assert await world.start_offset() == 2
    await world.pass_days(100)
    assert await world.start_offset() == 4


@simulated()
async def test_a_reader_needs_all_of_a_partition_in_which_it_has_no_valid_offset(world):
    await world.fill()
    await world.admin.add_partitions("t", 3)
    for number in (1, 2):
        await world.append(2, number)
    for group, offsets in {"a": {0: 6, 1: 2, 2: 1}, "b": {0: 6, 2: 3}}.items():
        for number, offset in offsets.items():
            await world.commit(offset, group, ("t", number))
    await world.pass_days(8)
    assert [await world.start_offset(("t", number)) for number in range(3)] == [6, 0, 0]


@simulated()
async def test_a_member_that_has_never_committed_is_a_reader(world):
    await world.fill()
    async with Consumer(world.client, group="g") as consumer:
        await consumer.subscribe("t")
        await world.pass_days(8)
        assert not (await world.admin.list_group_offsets(["g"]))["g"]
        assert await world.start_offset() == 0


async def stop_before_a_commit(world):
    async with Consumer(world.client, group="g", idle_timeout_ms=1_000) as consumer:
        await consumer.subscribe("t")
        assert not [each async for each in consumer]
        await consumer.commit()


@simulated("alone", "beside another topic", "Kafka", **LISTENER)
async def test_a_group_that_has_stopped_before_its_first_commit_is_a_reader(world, case):
    await world.fill(0)
    if case == "beside another topic":
        await world.fill(0, "other")
        await world.commit(0, place=("other", 0))
    if case == "Kafka":
        await world.commit(0, "first")  # This creates the topic of the offsets.
        await world.admin.delete_groups(["first"])
        client = SimulatedClient(world.cluster.fabric, "broker-1:9092")
        member = await RawMember(client, "g", metadata=encode_subscription(["t"])).start()
        assert not await member.leave()
    else:
        await stop_before_a_commit(world)
    await world.append(3)
    await world.pass_days(36)
    assert await world.start_offset() == 0
    assert [each.uncommitted_topics for each in await world.admin.list_groups()] == [["t"]]
    await world.pass_days(2)
    assert await world.start_offset() == 3
    assert (await world.admin.list_group_offsets(["g"]))["g"][T].offset == 0, "so it learns of its loss"


@simulated()
async def test_health_names_a_group_without_offsets_and_the_command_that_releases_its_records(world):
    await world.fill(0)
    await stop_before_a_commit(world)
    await world.append(3)
    await world.pass_days(8)
    assert await world.start_offset() == 0
    operator = Cluster(world.client, world.admin, warn=pytest.fail)
    (notice,) = (each for each in await check_health(operator) if each.kind == "retention")
    assert "keeps 3 records" in notice.problem and notice.command.endswith("group delete-offsets g t")
    await world.admin.delete_group_offsets("g", await plan_deletion(operator, "g", ["t"]))
    assert await world.start_offset() == 3


@simulated()
async def test_a_group_stores_nothing_that_the_last_release_cannot_load_before_the_upgrade(world):
    await world.fill(0)
    with patch("streamkeep_broker.groups.offsets.UNCOMMITTED_TOPICS_FEATURE_LEVEL", 1_000):
        await stop_before_a_commit(world)
    assert [each.uncommitted_topics for each in await world.admin.list_groups()] == [[]]


@simulated("queue", "share group", **LISTENER)
async def test_records_wait_from_the_first_unfinished_job_on(world, kind):
    await world.fill(0)
    if kind == "queue":
        await world.append(4)
        async with QueueConsumer(world.client, "t", queue="g") as queue:
            for _ in range(2):
                await (await queue.take(1))[0].ack()
    else:
        client = SimulatedClient(world.cluster.fabric, "broker-1:9092")
        session = RawSession(client, "g", "member", await subscribe({1: client}, "g", ["t"]))
        await world.append(4)
        first, second, _, fourth = await session.take(4)
        assert not await session.settle([first, second, fourth], ACCEPT)
    await world.pass_days(8)
    assert await world.start_offset() == 2


@simulated()
async def test_a_worker_is_told_of_the_jobs_that_retention_has_taken(world):
    await world.fill(0)
    async with QueueConsumer(world.client, "t", queue="g") as queue:
        assert not await queue.take(timeout_ms=1_000)
    await world.append(3)
    await world.pass_days(38)
    with patch("streamkeep.queues.notices._logger") as logger:
        async with QueueConsumer(world.client, "t", queue="g") as queue:
            assert not await queue.take(timeout_ms=1_000)
    assert "deleted 3 jobs" in logger.warning.call_args.args[-1]


@simulated("unreachable", "loading")
async def test_a_host_that_does_not_answer_may_have_a_reader(world, fault):
    await world.fill()
    await world.commit(6)
    rightly = Peers.call

    async def call(peers, broker_id, method, request):
        if method is LIST_READERS:
            raise UnavailableError("not now")
        return await rightly(peers, broker_id, method, request)

    faults = {
        "unreachable": patch.object(Peers, "call", call),
        "loading": patch.object(GroupHost, "loaded_shards", return_value={}),
    }
    with faults[fault]:
        await world.pass_days(8)
        assert await world.start_offset() == 0
    assert await world.start_offset() == 6


@simulated()
async def test_a_broker_with_nothing_to_delete_asks_nobody(world):
    await world.fill(tier="on")
    await world.fill(name="plain")
    await world.commit(0)
    with patch.object(GroupHost, "loaded_shards") as asked:
        await world.pass_days(6)
    assert not asked.called


@simulated("unset", "set")
async def test_tombstones_wait_unless_their_retention_is_set(world, retention):
    settings = {"delete_retention_ms": "1d"} if retention == "set" else {}
    await world.fill(0, cleanup_policy="compact", min_cleanable_ratio="0.01", **settings)
    async with world.producer() as producer:
        for key, value in [(b"a", RECORD), (b"a", None), (b"b", RECORD), (b"b", RECORD), (b"b", RECORD)]:
            await producer.send_and_wait("t", value, key=key)
    await world.commit(1)
    for days, is_past_limit in [(2, False), (28, False), (2, True)]:
        await world.pass_days(days)
        assert bool((await world.replica(1)).tombstones_dropped_end) == (is_past_limit or retention == "set")


@simulated("behind", "new", "waited for")
async def test_only_a_group_that_may_have_missed_a_tombstone_is_warned(world, group):
    await world.fill(0, cleanup_policy="compact", min_cleanable_ratio="0.01")
    await world.commit(0)
    async with world.producer() as producer:
        for key, value in [(b"a", RECORD), (b"a", None), (b"b", RECORD), (b"b", RECORD), (b"b", RECORD)]:
            await producer.send_and_wait("t", value, key=key)
    await world.commit(0 if group == "new" else 1)
    await world.pass_days(2 if group == "waited for" else 32)
    with patch("streamkeep.consumer.fetch_link._logger") as logger:
        async with Consumer(world.client, group="g") as consumer:
            await consumer.subscribe("t")
            values = [each.value async for each in consumer.records(until={T: 5})]
    assert (None in values) == (group == "waited for")
    assert logger.warning.call_count == (group == "behind")


@simulated()
async def test_tombstones_go_once_they_are_read_although_a_named_reader_stands_still(world):
    await world.fill(0, cleanup_policy="compact", min_cleanable_ratio="0.01", retain_for="named")
    async with world.producer() as producer:
        for key, value in [(b"a", None), (b"b", RECORD), (b"c", RECORD), (b"d", RECORD), (b"e", RECORD)]:
            await producer.send_and_wait("t", value, key=key)
            await world.commit(0, "named")
    await world.commit(0)
    await world.pass_days(2)
    await world.commit(3, "named")
    await world.pass_days(2)
    assert not (await world.replica(1)).tombstones_dropped_end
    await world.commit(5)
    await world.pass_days(2)
    assert (await world.replica(1)).tombstones_dropped_end


@simulated("leader", "follower", brokers=3, min_free_bytes=str(MIB // 2), retention_check_ms="5s")
async def test_a_filling_disk_gives_up_the_oldest_records_before_it_refuses_a_producer(world, role):
    for name in ("t", "younger", "named", "busy"):
        await world.fill(0, name, retain_for="g" if name == "named" else "")
        await world.commit(0, place=(name, 0))
    for name in ("named", "t", "younger"):
        await world.write(name, 20)
        await world.pass_days(1)
    await world.pass_days(8)
    small = world.leader("t") if role == "leader" else world.leader("t") % 3 + 1
    disk = world.cluster.brokers[small].disk
    disk.set_capacity(disk.used() + 2 * MIB)
    await asyncio.sleep(2)
    assert world.log(small, "t").start_offset == 0
    with patch.object(LogDirectory, "_become_full") as became_full:
        await world.write("busy", 18)
    assert not became_full.called
    starts = {name: world.log(small, name).start_offset for name in ("t", "younger", "named")}
    assert 0 < starts["t"] < 20 and starts["younger"] == starts["named"] == 0
    assert (await world.replica(small)).given_up_end == starts["t"]
    assert await world.start_offset() == (starts["t"] if role == "leader" else 0)
    assert world.is_in_sync()


@simulated(
    *product(["leader", "follower"], ["tier is off", "bucket is down", "bucket fails after the upload"]),
    brokers=3,
    min_free_bytes=str(MIB // 2),
)
async def test_records_that_cannot_wait_in_the_bucket_fill_no_disk(world, case):
    role, fault = case
    is_uploaded = fault == "bucket fails after the upload"
    await world.fill(1, tier="on")
    await world.fill(0, "busy", tier="off")
    await world.commit(0)
    await world.until(lambda: world.pointer("t").end_offset == 1, "records are uploaded")
    if fault == "tier is off":
        await world.alter(tier="off")
    world.bucket.is_down = fault == "bucket is down"
    with patch.object(uploading, "OBJECT_BYTES", MIB), patch.object(uploading, "BLOCK_BYTES", MIB):
        await world.write("t", 20)
        await world.until(lambda: not is_uploaded or world.pointer("t").end_offset == 21, "all are uploaded")
    world.bucket.is_down = fault != "tier is off"
    await world.pass_days(8)
    small = world.leader("t") if role == "leader" else world.leader("t") % 3 + 1
    disk = world.cluster.brokers[small].disk
    disk.set_capacity(disk.used() + 2 * MIB)
    with patch.object(LogDirectory, "_become_full") as became_full:
        for _ in range(18):
            await world.write("busy", 1)
            await asyncio.sleep(2)
    assert not became_full.called
    assert 1 < world.log(small, "t").log_start_offset < 21
    assert (await world.start_offset() == 0) == is_uploaded, "what the bucket has goes on waiting there"
    assert world.is_in_sync()


@simulated(min_free_bytes="0", retention_check_ms="1h")
async def test_a_filling_disk_first_deletes_what_nobody_waits_for(world):
    for name, settings in {"t": {}, "read": {}, "limited": {"retention_ms": "1d"}}.items():
        await world.fill(0, name, **settings)
        await world.write(name, 10)
        await world.commit(10 if name == "read" else 0, place=(name, 0))
    await world.pass_days(8)
    disk = world.cluster.brokers[1].disk
    disk.set_capacity(disk.used() + len(LARGE))
    assert [await world.start_offset((name, 0)) for name in ("t", "read", "limited")] == [0, 10, 10]


@simulated(min_free_bytes=str(MIB // 2))
async def test_a_filling_disk_removes_the_files_of_records_whose_waiting_has_just_ended(world):
    for name in ("t", "busy"):
        await world.fill(0, name)
    await world.write("t", 20)
    await world.commit(0)
    await world.pass_days(8)
    disk = world.cluster.brokers[1].disk
    disk.set_capacity(disk.used() + 2 * MIB)
    await world.commit(20)
    assert await world.start_offset() == 20
    with patch.object(LogDirectory, "_become_full") as became_full:
        await world.write("busy", 18)
    assert not became_full.called


@simulated()
async def test_only_surplus_idle_groups_lose_their_offsets(world):
    await world.fill(1, retention_ms="-1")
    names = [f"throwaway-{number}" for number in range(12)]
    with patch("streamkeep_broker.groups.offsets.MAX_IDLE_GROUPS", 1):
        for _ in range(2):
            async with Consumer(world.client, group="monthly", idle_timeout_ms=1_000) as consumer:
                await consumer.subscribe("t")
                _ = [each async for each in consumer]
                await consumer.commit()
        for name in names:
            await world.commit(1, name)
        await world.pass_days(6)
        assert len(await world.admin.list_groups()) == len(names) + 1
        await world.pass_days(2)
        kept = [each.group for each in await world.admin.list_groups()]
    assert "monthly" in kept and len(kept) <= len(world.image.topic(OFFSETS_TOPIC).partitions)
