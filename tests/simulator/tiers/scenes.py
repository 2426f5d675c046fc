"""Scripted stories for the rules of tiered storage that random faults would rarely reach.

Each takes a running `TiersWorld`, and raises InvariantError if its promise is broken.
"""

import asyncio
from contextlib import suppress
from errno import ENOSPC
from unittest.mock import patch

from streamkeep.errors import CorruptLogError, InvalidSettingError, UnavailableError
from streamkeep_broker.tier.partition_tier import RECHECK_S
from streamkeep_common import methods
from streamkeep_common.errors import from_proto, raise_if_error
from streamkeep_common.tier.names import ManifestName
from streamkeep_proto.v1 import coordinator_pb2 as coordinator
from streamkeep_proto.v1 import metadata_pb2 as metadata
from streamkeep_proto.v1.broker_pb2 import EPOCH_END, DeleteRecordsRequest, FetchRequest, ListOffsetsRequest
from streamkeep_proto.v1.errors_pb2 import NONE, OFFSET_OUT_OF_RANGE
from streamkeep_proto.v1.tier_pb2 import DescribeUploadsRequest, UploadNowRequest
from tests.simulator.bucket import SimBucket
from tests.simulator.seed_run import Result, run_story
from tests.simulator.tiers.judge import BACKUPS, HEALTHY, KEPT, NO_WAIT, SAME, WHOLE
from tests.simulator.tiers.world import COMPACTED, DELAY_S, TiersWorld, shortened
from tests.simulator.violation import require

T = "t"
FIRST = T, 0
LEASE_ID = b"l" * 16


def play(scene, seed=0):
    """Raises SeedFailedError."""

    async def story(simulation):
        async with TiersWorld(simulation).running() as world:
            await scene(world)
        return Result.of(simulation)

    return run_story(seed, story, shortened=shortened())


async def offloaded(world, records=100, **settings):
    await world.create(T, **settings)
    await world.write(T, records)
    await world.offload(T)


def leader_address(world):
    return f"broker-{world.leader(T)}:7201"


async def status(world):
    return await world.call(methods.DESCRIBE_UPLOADS, DescribeUploadsRequest(), leader_address(world))


async def elect(world, number):
    """Make a replica that is in sync the leader, by killing the leaders before it."""
    while (leader := world.leader(T)) != number:
        await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
        others = [each for each in world.cluster.brokers if each != number]
        for each in others:
            world.cluster.brokers[each].kill()
        await world.until(lambda old=leader: world.leader(T) not in (0, old), NO_WAIT, "a leader is elected")
        for each in others:
            await world.cluster.start_broker(each)


async def readers_wait_out_an_outage(world):
    await offloaded(world)
    await world.read_all(T)
    world.bucket.is_down = True
    reading = asyncio.ensure_future(world.read_all(T))
    await world.write(T, 100)
    await asyncio.sleep(10)
    (uploads,) = (await status(world)).partitions
    assert uploads.overdue_ms > 5_000 and uploads.pending_bytes and "refused" in uploads.problem
    assert "refused" in (await status(world)).bucket_problem
    world.bucket.is_down = False
    await reading
    await world.offload(T)
    (uploads,) = (await status(world)).partitions
    assert not uploads.pending_bytes and not uploads.problem


async def a_disk_that_refuses_a_new_segment_is_reported_and_the_sealed_ones_are_uploaded(world):
    await world.create(T, tier_upload_ms="1h")
    world.bucket.is_down = True
    await world.write(T, 100)
    await world.write(T, 1)
    log = world.log(world.leader(T), T)
    with patch.object(type(log), "begin_segment", side_effect=OSError(ENOSPC, "No space left on device")):
        request = UploadNowRequest(partitions=[{"topic_id": log.topic_id, "end_offset": -1}])
        await world.call(methods.UPLOAD_NOW, request, leader_address(world))
        world.bucket.is_down = False
        await world.until(lambda: world.pointer(T).end_offset == log.segments[-1].base_offset, "an upload")
        await asyncio.sleep(2)
        (uploads,) = (await status(world)).partitions
        assert uploads.overdue_ms and "No space left" in uploads.problem
    await world.until(lambda: world.pointer(T).end_offset == 101, "the rest is uploaded")


async def a_replaced_broker_leads_from_the_end_of_the_tier(world):
    await offloaded(world)
    await world.admin.alter_topic_settings(T, set={"tier_upload_ms": "1h"})
    producers = set(world.log(world.leader(T), T).producers.by_id)
    await world.write(T, 3)
    number = world.leader(T) % 3 + 1
    world.cluster.brokers[number].kill()
    world.replace_disk(number)
    await world.cluster.start_broker(number)
    await world.until(lambda: world.log(number, T) and world.log(number, T).log_end_offset == 103, NO_WAIT)
    assert world.log(number, T).log_start_offset == world.pointer(T).end_offset == 100
    require(producers <= set(world.log(number, T).producers.by_id), SAME, "it does not know the producers")
    await elect(world, number)
    await world.read_all(T)


async def the_tier_wins_an_unclean_election(world):
    """The elected replica lacks a whole transaction, of which the tier has the records but not the marker."""
    await world.create(T, unclean_leader_election="on", min_insync_replicas="1", tier_upload_ms="1h")
    async with world.producer(transactional_id="a") as producer:
        async with producer.transaction() as transaction:
            await world.send(transaction, T, 1)
        behind = world.leader(T) % 3 + 1
        world.cluster.brokers[behind].kill()
        async with producer.transaction() as transaction:
            await world.send(transaction, T, 100)
    await world.until(lambda: world.pointer(T).end_offset > 60 and world.pointer(T).outcomes, "an upload")
    await asyncio.sleep(2)
    end, others = world.pointer(T).end_offset, [each for each in world.cluster.brokers if each != behind]
    for number in others:
        world.cluster.brokers[number].kill()
    await world.cluster.start_broker(behind)
    await world.until(lambda: world.leader(T) == behind, NO_WAIT, "the replica is elected")
    for offset in range(end, 103):
        world.judge.ledgers[FIRST].pop(offset, None)
    async with world.producer() as producer:
        offset = (await (await producer.send(T, b"new", partition=0))).offset
    require(offset >= end, KEPT, f"offset {offset} was given away again")
    require(not world.log(behind, T).transactions.open, SAME, "a committed transaction is open")
    await world.read_all(T)


async def a_broker_with_another_bucket_uploads_nothing(world):
    await world.create(T)
    number, other = world.leader(T) % 3 + 1, SimBucket(world.rng)
    world.cluster.brokers[number].kill()
    world.cluster.broker_seams["open_bucket"] = other.open
    await world.cluster.start_broker(number)
    world.cluster.broker_seams["open_bucket"] = world.bucket.open
    await elect(world, number)
    await world.write(T, 100)
    await asyncio.sleep(5)
    require(not other.objects, WHOLE, "objects went to the wrong bucket")
    problem = (await status(world)).bucket_problem
    assert "another bucket" in problem and "--lost" in problem
    await world.read_all(T)


async def a_recreated_topic_outlives_its_predecessor(world):
    settings = {"tier": "on", "tier_upload_ms": "1s", "local_retention_bytes": "0"}
    request = coordinator.CreateTopicsRequest(
        topics=[{"name": T, "partitions": 1, "topic_id": b"i" * 16, "settings": settings}]
    )
    for is_last in (False, True):
        raise_if_error((await world.call(methods.CREATE_TOPICS, request)).outcomes[0].error)
        await world.admin.wait_until_ready(T)
        await world.write(T, 20)
        await world.offload(T)
        if not is_last:
            await world.admin.delete_topic(T)
            world.judge.ledgers.clear()
            await asyncio.sleep(1)
    await world.until(lambda: not world.image.deleted_folders, "a deleted topic's folder is emptied")
    await world.check_no_orphans()
    await world.read_all(T)


async def deletions_need_no_bucket_and_leave_it_later(world):
    await offloaded(world)
    world.bucket.is_down = True
    await world.write(T, 100)
    await asyncio.sleep(5)
    assert (await world.admin.delete_records({FIRST: 150}))[FIRST].log_start_offset == 150
    await world.read_all(T, start=150)
    old = world.keys(".log")
    world.bucket.is_down = False
    await world.until(lambda: not set(old) & set(world.bucket.objects), "deleted records leave the bucket")
    await world.read_all(T, start=150)


async def uploads_resume_after_deletions_while_they_were_off(world):
    await offloaded(world)
    for before_offset, local_bytes in ((50, "-1"), (251, "0")):
        await world.admin.alter_topic_settings(T, set={"tier": "off", "local_retention_bytes": local_bytes})
        end = world.pointer(T).end_offset
        await world.write(T, 100)
        await asyncio.sleep(2)
        assert world.pointer(T).end_offset == end
        await world.admin.delete_records({FIRST: before_offset})
        await world.read_all(T, start=before_offset)
        await world.admin.alter_topic_settings(T, set={"tier": "on"})
        await world.until(lambda old=end: world.pointer(T).end_offset == old + 100, "uploads resume")
        await world.read_all(T, start=before_offset)


async def a_consumers_epoch_is_checked_in_the_bucket(world):
    await offloaded(world)
    await elect(world, world.leader(T) % 3 + 1)
    await world.write(T, 100)
    await world.offload(T)
    named = {"topic_id": world.image.topic(T).topic_id}
    question = ListOffsetsRequest(partitions=[named | {"position": EPOCH_END, "epoch": 1}])
    (found,) = (await world.call(methods.LIST_OFFSETS, question, leader_address(world))).offsets
    assert (found.offset, found.leader_epoch) == (100, 1)
    channel = world.simulation.machine("consumer").network.dial(leader_address(world))
    for offset, code in ((100, NONE), (150, OFFSET_OUT_OF_RANGE)):
        stream = channel.open(methods.FETCH)
        await stream.send(
            FetchRequest(start=[named | {"offset": offset, "last_read_epoch": 1, "credit_bytes": 1}])
        )
        answers = []
        while not any(each.error.code or each.data.batches for each in answers):
            answers = (await stream.receive()).partitions
        assert answers[0].error.code == code
    await channel.close()


async def the_end_of_the_records_is_found_behind_uploaded_markers(world):
    await world.create(T)
    async with world.producer(transactional_id="a") as producer, producer.transaction() as transaction:
        await world.send(transaction, T, 5)
    await world.until(lambda: world.log(world.leader(T), T).log_start_offset == 6, "the marker is released")
    for _ in range(2):
        assert (await world.admin.list_offsets({FIRST: "latest"}, skip_markers=True))[FIRST].offset == 5


async def damage_is_named_and_blames_no_replica(world):
    await offloaded(world)
    world.judge.expects_damage = True
    key = world.keys(".log")[1]
    intact = world.bucket.objects[key]
    for damage in (intact[:150] + b"?" + intact[151:], intact[:-1], None):
        world.bucket.objects[key] = damage
        if damage is None:
            del world.bucket.objects[key]
        try:
            await world.read(T)
        except CorruptLogError as error:
            require(key in str(error) and not world.damaged, HEALTHY, f"{error}; damaged: {world.damaged}")
        else:
            require(False, HEALTHY, "a damaged object was read")
        assert key in (await status(world)).partitions[0].read_problem
        await asyncio.sleep(11)
    world.bucket.objects[key] = intact
    await world.read_all(T)
    assert not (await status(world)).partitions[0].read_problem


async def deleting_the_records_of_a_missing_object_ends_the_problem(world):
    await offloaded(world)
    world.judge.expects_damage = True
    del world.bucket.objects[world.keys(".log")[1]]
    with suppress(CorruptLogError):
        await world.read(T)
    assert (await status(world)).partitions[0].read_problem
    assert (await world.admin.delete_records({FIRST: 100})).succeeded
    assert not (await status(world)).partitions[0].read_problem


async def a_problem_lasts_until_every_missing_object_is_back(world):
    await offloaded(world)
    world.judge.expects_damage = True
    removed = {key: world.bucket.objects.pop(key) for key in world.keys(".log")[:2]}
    for key in removed:
        with suppress(CorruptLogError):
            await world.read(T, start=int(key.rpartition("/")[2].partition("-")[0]))
    for key in reversed(removed):
        await asyncio.sleep(2 * RECHECK_S)
        assert key in (await status(world)).partitions[0].read_problem
        world.bucket.objects[key] = removed[key]
    await asyncio.sleep(2 * RECHECK_S)
    assert not (await status(world)).partitions[0].read_problem


async def a_new_replica_knows_that_the_uploaded_records_were_compacted(world):
    """Otherwise `records count` would take offsets for records, and a link would miss the compaction."""
    await world.create(T, **COMPACTED)
    for _ in range(6):
        await world.write(T, 20, key=b"k")
        await asyncio.sleep(3)
    leader = world.leader(T)
    await world.until(lambda: world.log(leader, T).compacted.compacted_end, "the log is compacted")
    world.judge.ledgers[FIRST] = {
        119: world.judge.ledgers[FIRST][119]
    }  # only the key's last record must stay
    await world.admin.alter_topic_settings(T, set={"cleanup_policy": "delete"})
    await world.offload(T)
    compacted_end, new = world.log(leader, T).compacted.compacted_end, leader % 3 + 1
    world.cluster.brokers[new].kill()
    world.replace_disk(new)
    await world.cluster.start_broker(new)
    await world.until(lambda: (log := world.log(new, T)) and log.log_start_offset == 120, "it has caught up")
    await asyncio.sleep(2)
    found = world.log(new, T).compacted.compacted_end
    require(found == compacted_end, SAME, f"it is compacted up to {found}, not {compacted_end}")


async def nothing_is_deleted_beside_a_clone(world):
    await offloaded(world)
    folder, generation = world.keys(".log")[0].rpartition("/")[0], world.pointer(T).generation
    theirs = ManifestName(
        generation + 2, "b" * 16, "a" * 16, world.cluster.coordinators[1].disk.now_ms() + 10**6
    )
    world.bucket.objects[f"{folder}/{theirs}"] = b"the clone's manifest"
    for _ in range(3):
        await world.write(T, 10)
        await world.offload(T)
    await asyncio.sleep(2 * DELAY_S)
    require(f"{folder}/{theirs}" in world.bucket.objects, WHOLE, "the clone's manifest was swept")
    assert "another cluster" in (await status(world)).partitions[0].sweep_problem
    await world.admin.delete_topic(T)
    await asyncio.sleep(2 * DELAY_S)
    require(f"{folder}/{theirs}" in world.bucket.objects, WHOLE, "the clone's folder was emptied")


async def a_clone_that_shows_in_one_folder_protects_the_idle_ones(world):
    await world.create("busy", partitions=3)
    for number in range(3):
        await world.write("busy", 10, partition=number)
        await world.offload("busy", number)
    folders = {each.rpartition("/")[0] for each in world.keys(".log")}
    await offloaded(world)
    idle = {each for each in world.keys(".log") if each.rpartition("/")[0] not in folders}
    await world.admin.delete_records({FIRST: 50})
    for generation in range(100, 140):
        theirs = ManifestName(generation, "b" * 16, "a" * 16, world.cluster.coordinators[1].disk.now_ms())
        world.bucket.objects.update({f"{each}/{theirs}": b"the clone's manifest" for each in folders})
        await asyncio.sleep(1)
        if generation == 116:
            await world.admin.delete_topic(T)
        elif generation == 130:  # The broker that empties folders forgets what it has seen.
            world.cluster.brokers[1].kill()
            await world.cluster.start_broker(1)
            await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
            await world.admin.elect_leaders()
    require(idle <= set(world.keys(".log")), WHOLE, "objects that the clone needs were deleted")
    await world.until(lambda: idle.isdisjoint(world.keys(".log")), "deletion resumes once the clone is gone")


async def compaction_waits_for_the_upload(world):
    await world.create(T, **COMPACTED)
    await world.write(T, 60, key=b"gone")
    await world.until(lambda: world.pointer(T).end_offset == 60, "an upload")
    world.bucket.is_down = True
    await world.write(T, 1, key=b"gone", tombstone=True)
    await world.write(T, 200, key=b"kept")
    await asyncio.sleep(8)
    log = world.log(world.leader(T), T)
    require(log.compacted.cleaned_end <= 60, WHOLE, "a tombstone was compacted before it was uploaded")
    world.bucket.is_down = False
    await world.until(lambda: log.compacted.dropped_end > 60, "the tombstone is dropped")
    assert log.log_start_offset == 0


async def only_a_topic_that_is_whole_on_disk_becomes_compacted(world):
    await offloaded(world)
    try:
        await world.admin.alter_topic_settings(T, set=COMPACTED)
    except InvalidSettingError:
        await world.admin.delete_records({FIRST: 100})
    else:
        require(False, KEPT, "records that are only in the bucket were given up")
    for policy in ("compact", "delete"):
        await world.admin.alter_topic_settings(T, set={"cleanup_policy": policy})
        await world.write(T, 1, key=policy.encode())
    await world.offload(T)
    await world.read_all(T, start=100)


async def change_mirror(world, state, **fields):
    topic = world.image.topic(T)
    change = {
        "topic_id": topic.topic_id,
        "expected_version": topic.mirror_version,
        "link": "dr",
        "state": state,
    }
    response = await world.call(
        methods.ALTER_MIRRORS, coordinator.AlterMirrorsRequest(changes=[change | fields])
    )
    raise_if_error(response.error)
    await asyncio.sleep(2)


async def a_mirror_uploads_only_below_its_limit(world):
    await world.create(T)
    world.bucket.is_down = True
    await world.write(T, 100)
    await change_mirror(world, metadata.TOPIC_FROZEN)
    await change_mirror(world, metadata.TOPIC_MIRROR)
    world.bucket.is_down = False
    await asyncio.sleep(20)
    require(world.pointer(T).end_offset == 0, WHOLE, "records that a failover may abort were uploaded")
    assert "restore point" in (await status(world)).partitions[0].problem


async def a_cut_takes_records_out_of_the_tier(world):
    await world.create(T)
    for records in (10, 90):
        await world.write(T, records)
    await world.offload(T)
    await change_mirror(world, metadata.TOPIC_FROZEN)
    await change_mirror(world, metadata.TOPIC_MIRROR, cuts=[{"offset": 10}])
    await change_mirror(world, metadata.TOPIC_WRITABLE, promotions=[{"offset": 10}])
    for offset in range(10, 100):
        del world.judge.ledgers[FIRST][offset]
    require(len(await world.read_all(T)) == 10, SAME, "void records came back")
    await world.write(T, 50)
    await world.offload(T)
    assert len(await world.read_all(T)) == 60


async def a_log_that_a_cut_empties_knows_of_the_uploaded_markers(world):
    """Otherwise `records count` would take markers and aborted records for records."""
    await world.create(T)
    async with world.producer(transactional_id="a") as producer, producer.transaction() as transaction:
        await world.send(transaction, T, 5)
    await world.write(T, 90)
    await world.offload(T)
    await change_mirror(world, metadata.TOPIC_FROZEN)
    await change_mirror(world, metadata.TOPIC_MIRROR, cuts=[{"offset": 6}])
    assert [each.markers_end for each in (await world.admin.replica_sizes())[FIRST].values()] == [6, 6, 6]


async def a_backups_lease_keeps_every_record(world):
    await world.create(T, tier_upload_ms="1h", retention_bytes="1", local_retention_bytes="-2")
    await world.until(lambda: world.pointer(T).topic_id, "the pointer is created")
    lease = coordinator.LeaseBackupRequest(lease_id=LEASE_ID, duration_ms=60_000)
    raise_if_error((await world.call(methods.LEASE_BACKUP, lease)).error)
    await world.write(T, 100)
    named = {"topic_id": world.image.topic(T).topic_id}
    await world.call(
        methods.UPLOAD_NOW, UploadNowRequest(partitions=[named | {"end_offset": -1}]), leader_address(world)
    )
    await asyncio.sleep(4)
    deletion = DeleteRecordsRequest(partitions=[named | {"before_offset": 50}])
    (deleted,) = (await world.call(methods.DELETE_RECORDS, deletion, leader_address(world))).partitions
    pointer = world.pointer(T)
    is_whole = (pointer.start_offset, pointer.end_offset, world.log(world.leader(T), T).log_start_offset) == (
        0,
        100,
        0,
    )
    require(is_whole, BACKUPS, f"records were removed during a backup: {pointer}")
    assert isinstance(from_proto(deleted.error), UnavailableError)
    await world.call(
        methods.LEASE_BACKUP, coordinator.LeaseBackupRequest(lease_id=LEASE_ID, is_complete=True)
    )
    await world.until(lambda: world.pointer(T).start_offset > 50, "retention resumes")
    assert world.image.tier_store.last_backup_ms
    await world.check_no_orphans()


SCENES = (
    readers_wait_out_an_outage,
    a_disk_that_refuses_a_new_segment_is_reported_and_the_sealed_ones_are_uploaded,
    a_replaced_broker_leads_from_the_end_of_the_tier,
    the_tier_wins_an_unclean_election,
    a_broker_with_another_bucket_uploads_nothing,
    a_recreated_topic_outlives_its_predecessor,
    deletions_need_no_bucket_and_leave_it_later,
    uploads_resume_after_deletions_while_they_were_off,
    a_consumers_epoch_is_checked_in_the_bucket,
    the_end_of_the_records_is_found_behind_uploaded_markers,
    damage_is_named_and_blames_no_replica,
    deleting_the_records_of_a_missing_object_ends_the_problem,
    a_problem_lasts_until_every_missing_object_is_back,
    a_new_replica_knows_that_the_uploaded_records_were_compacted,
    nothing_is_deleted_beside_a_clone,
    a_clone_that_shows_in_one_folder_protects_the_idle_ones,
    compaction_waits_for_the_upload,
    only_a_topic_that_is_whole_on_disk_becomes_compacted,
    a_mirror_uploads_only_below_its_limit,
    a_cut_takes_records_out_of_the_tier,
    a_log_that_a_cut_empties_knows_of_the_uploaded_markers,
    a_backups_lease_keeps_every_record,
)
