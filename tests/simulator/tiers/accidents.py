"""Scripted stories in which the metadata, the disks or the bucket's objects are lost or set back.

Each takes a running `TiersWorld`, and raises InvariantError if its promise is broken.
"""

import asyncio
from contextlib import suppress
from unittest.mock import patch

import pytest

from streamkeep import AtTime
from streamkeep.backup import apply_retention, preview_retention
from streamkeep.errors import InvalidRequestError, TimedOutError
from streamkeep_broker.replication.reports import ReplicaReports
from streamkeep_broker.tier.audit import AUDIT_S
from streamkeep_broker.tier.partition_tier import PartitionTier
from streamkeep_common import methods
from streamkeep_common.seams.bucket import BucketDeniedError
from streamkeep_proto.v1.broker_pb2 import EPOCH_END, ListOffsetsRequest
from streamkeep_proto.v1.metadata_pb2 import TOPIC_FROZEN, TOPIC_MIRROR
from tests.simulator.bucket import SimBucket
from tests.simulator.tiers.judge import HANDS_OFF, KEPT, LISTED, NO_WAIT, SAME, WHOLE
from tests.simulator.tiers.scenes import FIRST, T, change_mirror, elect, leader_address, offloaded
from tests.simulator.tiers.world import COMPACTED, DELAY_S, PATIENCE_MS
from tests.simulator.violation import require


async def state(world):
    (found,) = (await world.admin.describe_tier([T])).partitions
    return found.state


async def goes_on(world, start=0):
    """Require that the partition has all its records, and is uploaded and swept like any other."""
    await world.read_all(T, start=start)
    await world.write(T, 10)
    end = max(world.judge.ledgers[FIRST]) + 1
    await world.until(lambda: world.pointer(T).end_offset == end, WHOLE, "it is uploaded")
    await world.read_all(T, start=start)
    await world.check_no_orphans()
    status = await world.admin.describe_tier()
    require(status.is_healthy, WHOLE, str(status))


async def waits_until(world, choose):
    """Require that a writer and a reader of the bucket's records wait, until `choose` is called."""
    clients = [asyncio.ensure_future(each) for each in (world.write(T, 5), world.read(T, start=0))]
    await asyncio.sleep(2 * DELAY_S)
    require(not any(each.done() for each in clients), HANDS_OFF, f"a client has not waited: {clients}")
    require(not (await world.admin.describe_tier()).is_healthy, HANDS_OFF, "the status is green")
    await choose()
    await asyncio.gather(*clients)


async def a_recovered_cluster_waits_and_then_adopts_the_newest_manifest(world):
    await offloaded(world)
    copy = world.copy(disks=False)
    await world.write(T, 100)
    await world.offload(T)
    await world.recover(copy)
    with pytest.raises(InvalidRequestError, match="tier adopt"):
        await world.admin.enable_tier(world.bucket.url)
    await waits_until(world, world.adopt)
    require(world.pointer(T).end_offset >= 200, KEPT, "the pointer lacks offsets that have left the disks")
    await goes_on(world)


async def restored_disks_lose_no_acknowledged_record_when_the_bucket_is_adopted(world):
    await offloaded(world)
    copy = world.copy(disks=True)
    await world.write(T, 100)
    await world.offload(T)
    await world.recover(copy)
    writing = asyncio.ensure_future(world.write(T, 5))
    await asyncio.sleep(5)
    await world.adopt()
    await writing
    require(len(world.judge.ledgers[FIRST]) == 205, KEPT, "offsets were given away again")
    await goes_on(world)


async def restored_disks_that_ignore_the_bucket_undo_a_deletion_and_leave_its_folder_alone(world):
    await offloaded(world)
    await world.create("local", local_retention_bytes="-1")
    await world.create("doomed")
    for topic in ("local", "doomed"):
        await world.write(topic, 20)
    await world.offload("doomed")
    copy = world.copy(disks=True)
    await world.admin.delete_records({("local", 0): 20})
    await world.write(T, 20)
    await world.offload(T)
    await world.recover(copy)
    world.judge.ledgers.update(copy[1])
    await world.read_all("local")
    await world.admin.alter_topic_settings("doomed", set={"tier": "off"})  # or its deletion would wait
    await world.admin.delete_topic("doomed")
    await waits_until(world, world.ignore)
    await world.until(lambda: not world.image.deleted_folders, "the deleted topic is forgotten")
    for key in [each for each in world.bucket.objects if each.startswith(world.judge.foreign)]:
        del world.bucket.objects[key]
    await world.read_all("local")
    await goes_on(world)


async def an_old_copy_finds_its_objects_although_its_manifest_was_swept(world):
    await offloaded(world)
    copy, manifest = world.copy(disks=True), world.pointer(T).manifest
    while world.keys(manifest):
        await world.write(T, 100)
        await asyncio.sleep(DELAY_S)
    await world.recover(copy)
    world.judge.ledgers.update(copy[1])
    world.judge.expects_damage = True
    await world.ignore()
    await world.until(lambda: world.pointer(T).folder, KEPT, "it moves to the new folder")
    world.judge.expects_damage = False
    await goes_on(world)


async def newer_disks_keep_what_they_released_when_the_bucket_is_ignored(world):
    await offloaded(world)
    copy = world.copy(disks=False)
    await world.write(T, 100)
    await world.offload(T)
    await world.recover(copy)
    await world.ignore()
    await goes_on(world)


async def led_by_the_replica_that_has_most(world, *, more_records=1):
    """Upload 100 records. Only the leader keeps those after the first 40, as its segment is longer."""
    # The leader has its segment for only a moment otherwise, unless it runs an earlier release.
    world.patches.enter_context(patch.object(PartitionTier, "roll_if_uploaded", lambda _: None))
    await offloaded(world, 40, segment_bytes="1000000")
    await world.admin.alter_topic_settings(T, set={"tier_upload_ms": "1h", "local_retention_bytes": "-1"})
    await asyncio.sleep(1)
    copy, keeper = world.copy(disks=False), world.leader(T)
    first, second = (each for each in world.cluster.brokers if each != keeper)
    await world.write(T, 60)
    await elect(world, first)
    await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
    assert all(world.log(each, T).begin_segment() for each in (first, second))
    await world.write(T, more_records)
    await world.admin.alter_topic_settings(T, set={"local_retention_bytes": "0"})
    await world.until(
        lambda: all(world.log(it, T).log_start_offset == 100 for it in (first, second)), "release"
    )
    await world.admin.alter_topic_settings(T, set={"local_retention_bytes": "-1"})
    await elect(world, keeper)
    await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
    assert world.log(keeper, T).log_start_offset == 40
    return copy, keeper, first


async def a_follower_has_every_record(world, number, start):
    """Elect it before the leader can upload anything else."""
    world.bucket.is_down = True
    await elect(world, number)
    world.bucket.is_down = False
    await world.read_all(T, start=start)


async def what_only_followers_released_is_kept_when_the_bucket_is_ignored(world):
    copy, keeper, follower = await led_by_the_replica_that_has_most(world)
    await world.recover(copy)
    await elect(world, keeper)
    await world.ignore()
    await world.until(lambda: world.pointer(T).cluster_epoch == world.image.cluster_epoch, "it is settled")
    await a_follower_has_every_record(world, follower, 0)


async def what_only_the_leader_has_survives_an_election_after_a_lost_bucket(world):
    _, _, follower = await led_by_the_replica_that_has_most(world)
    (gone,) = await lose_the_bucket(world)
    require(gone.offsets == range(40), LISTED, str(gone))
    await until_started_over(world)
    await a_follower_has_every_record(world, follower, 40)


async def lose_the_bucket(world):
    for key in list(world.bucket.objects):
        world.lose(key)
    world.judge.is_held = False
    return (await world.admin.enable_tier(world.bucket.url, lost=True, timeout_ms=PATIENCE_MS)).details


async def what_only_the_leader_has_survives_a_recovery_that_has_lost_the_bucket(world, *, rebuilds=False):
    copy, keeper, follower = await led_by_the_replica_that_has_most(world)
    await world.recover(None if rebuilds else copy)
    await elect(world, keeper)
    losing = asyncio.ensure_future(lose_the_bucket(world))
    async with asyncio.timeout(60):
        while world.pointer(T).cluster_epoch != world.image.cluster_epoch:  # the first such pointer counts
            await asyncio.sleep(0.001)
    world.bucket.is_down = True
    await elect(world, follower)
    world.bucket.is_down = False
    (gone,) = await losing
    require(gone.offsets == range(40), LISTED, str(gone))
    await world.read_all(T, start=40)


async def what_only_the_leader_has_survives_a_rebuild_that_has_lost_the_bucket(world):
    await what_only_the_leader_has_survives_a_recovery_that_has_lost_the_bucket(world, rebuilds=True)


async def a_new_leader_gives_up_no_more_of_a_lost_bucket_than_was_listed(world):
    _, keeper, follower = await led_by_the_replica_that_has_most(world)
    rightly = world.admin._change_bucket

    async def after_an_election(*arguments, **options):
        await elect(world, follower)
        await rightly(*arguments, **options)

    with patch.object(world.admin, "_change_bucket", after_an_election):
        found = await lose_the_bucket(world)
    await asyncio.sleep(DELAY_S)
    require(not world.pointer(T).start_offset, LISTED, f"{found} left {world.pointer(T)}")
    assert [each.code for each in found] == ["not-repaired"]
    await elect(world, keeper)
    require(await world.repair({FIRST: range(40)}) == {FIRST: set(range(40))}, LISTED, "not all are listed")
    await a_follower_has_every_record(world, follower, 40)


async def deleted_before_their_upload(world):
    """Upload 40 records, and delete them together with 20 more. Return a copy from before those 20."""
    await offloaded(world, 40, segment_bytes="1000000")
    await world.admin.alter_topic_settings(T, set={"tier_upload_ms": "1h"})
    await world.admin.delete_records({FIRST: 40})
    copy = world.copy(disks=False)
    await world.write(T, 20)
    await world.admin.delete_records({FIRST: 60})
    await world.write(T, 5)
    await asyncio.sleep(1)
    return copy


async def records_that_were_deleted_before_their_upload_hold_up_no_recovery(world):
    await world.recover(await deleted_before_their_upload(world))
    await world.adopt()
    await world.admin.alter_topic_settings(T, set={"tier_upload_ms": "1s"})
    await goes_on(world, start=60)


async def records_that_were_deleted_before_their_upload_hold_up_no_rebuild(world):
    await deleted_before_their_upload(world)
    await world.recover()
    await world.ignore()
    await world.admin.alter_topic_settings(T, set={"tier_upload_ms": "1s"})
    await goes_on(world, start=60)


async def records_whose_manifest_is_lost_do_not_count_as_deleted_after_a_rebuild(world):
    await offloaded(world, 40, segment_bytes="1000000")
    await world.write(T, 20)
    await world.offload(T)
    await asyncio.sleep(1)
    (key,), leader = world.keys(world.pointer(T).manifest), world.leader(T)
    world.lose(key)
    await world.recover()
    await elect(world, leader)
    world.judge.is_held = False
    with suppress(TimedOutError):
        await world.admin.ignore_bucket(timeout_ms=10_000)
    (found,) = (await world.admin.describe_tier([T])).partitions
    require(found.start_offset == 0 and "neither in the bucket nor on disk" in found.detail, KEPT, str(found))


async def what_only_the_leader_has_survives_an_election_after_a_repair(world):
    _, _, follower = await led_by_the_replica_that_has_most(world)
    for key in world.entries(T):
        world.lose(key)
    repairing = asyncio.ensure_future(world.repair({FIRST: range(40)}))
    await until_started_over(world)
    await repairing
    await a_follower_has_every_record(world, follower, 40)


async def a_repair_does_not_release_the_segment_that_it_closes_to_upload_it_again(world):
    await led_by_the_replica_that_has_most(world, more_records=0)
    world.lose(list(world.entries(T))[-1])
    require(not await world.repair({}), LISTED, "records on disk were given up")
    await world.read_all(T)


async def a_new_bucket_gets_the_released_segment_that_is_closed_to_upload_it_again(world):
    _, _, follower = await led_by_the_replica_that_has_most(world, more_records=0)
    (gone,) = await lose_the_bucket(world)
    require(gone.offsets == range(40), LISTED, str(gone))
    await until_started_over(world)
    await a_follower_has_every_record(world, follower, 40)


async def until_started_over(world):
    async with asyncio.timeout(60):
        while not world.pointer(T).start_offset:  # the first such pointer counts
            await asyncio.sleep(0.001)
    require(world.pointer(T).end_offset >= 100, KEPT, f"followers start above {world.pointer(T)}")


async def recovered_with_a_late_starter(world):
    """Recover an empty pointer and two logs of 40 records. The third log is newer, and has released them."""
    await world.create(T, segment_bytes="1000000", tier_upload_ms="1h")
    await world.until(lambda: world.image.topic(T).tiers, "the first pointer")
    await world.admin.alter_topic_settings(T, set={"tier": "off"})
    await world.write(T, 40)
    await asyncio.sleep(1)
    copy, keeper = world.copy(disks=True), world.leader(T)
    late = keeper % 3 + 1
    assert world.log(late, T).begin_segment()
    await world.admin.alter_topic_settings(T, set={"tier": "on", "tier_upload_ms": "1s"})
    await world.until(lambda: world.log(late, T).stored_start_offset == 40, "it leaves the disks")
    host = world.cluster.brokers[late]
    await world.recover(([each for each in copy[0] if each[0] is not host], copy[1]))
    return keeper, late


async def a_follower_that_missed_the_choice_copies_what_the_bucket_lacks(world):
    _, late = await recovered_with_a_late_starter(world)
    world.cluster.brokers[late].kill()
    leader = world.leader(T)
    if leader != late:  # it would remember the follower's start
        world.cluster.brokers[leader].kill()
        await world.cluster.start_broker(leader)
    await world.ignore()
    await world.write(T, 1)
    await world.cluster.start_broker(late)
    await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
    await a_follower_has_every_record(world, late, 0)


async def with_no_objects_left(world):
    keeper, late = await recovered_with_a_late_starter(world)
    for key in (*world.keys(".log"), *world.keys(".manifest")):
        world.lose(key)
    await elect(world, keeper)
    await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
    return keeper, late


async def settled_without_the_late_starter(world):
    """Leave the pointer empty and all brokers down. The leader has not heard of an eligible replica."""
    keeper, late = await with_no_objects_left(world)
    for each in (6 - keeper - late, late, keeper):
        world.cluster.brokers[each].kill()
        await asyncio.sleep(10)
    await world.cluster.start_broker(keeper)
    await world.adopt()
    assert late in world.image.topic(T).partitions[0].elr and not world.pointer(T).end_offset
    world.cluster.brokers[keeper].kill()
    return late


async def the_others_bring_back_what_it_lacks(world, late):
    await asyncio.sleep(20)
    require(not world.pointer(T).start_offset, KEPT, f"broker {late} has deleted what it lacks")
    for each in sorted(world.cluster.brokers.keys() - {late}):
        await world.cluster.start_broker(each)
    await world.until(lambda: world.is_in_sync() and not world.log(late, T).log_start_offset, KEPT, "a copy")
    assert world.damaged
    world.damaged.clear()
    await a_follower_has_every_record(world, late, 0)


async def an_unheard_replica_that_is_elected_over_an_empty_pointer_deletes_nothing(world):
    late = await settled_without_the_late_starter(world)
    await world.cluster.start_broker(late)
    await the_others_bring_back_what_it_lacks(world, late)


async def a_mirrors_replica_that_is_elected_over_an_empty_pointer_deletes_nothing(world):
    keeper, late = await with_no_objects_left(world)
    await change_mirror(world, TOPIC_FROZEN)
    await change_mirror(world, TOPIC_MIRROR)
    await world.adopt()
    for each in (6 - keeper - late, keeper):
        world.cluster.brokers[each].kill()
    await the_others_bring_back_what_it_lacks(world, late)


async def a_leader_with_a_gap_does_not_empty_the_followers_that_can_fill_it(world):
    _, late = await with_no_objects_left(world)
    await change_mirror(world, TOPIC_FROZEN)
    await change_mirror(world, TOPIC_MIRROR)
    await world.adopt()
    with patch.object(ReplicaReports, "_unreported", return_value=[]):  # its report is slow
        await elect(world, late)
        await asyncio.sleep(5)
    starts = [world.log(each, T).log_start_offset for each in world.cluster.brokers]
    require(sorted(starts) == [0, 0, 40], KEPT, f"the logs start at {starts}")
    world.cluster.brokers[late].kill()
    await world.cluster.start_broker(late)
    await world.until(lambda: world.is_in_sync() and world.leader(T) != late, NO_WAIT, "another one leads")
    await world.read_all(T)
    world.damaged.clear()


async def what_no_replica_has_above_an_empty_pointer_is_given_up_only_by_a_repair(world):
    late = await settled_without_the_late_starter(world)
    for each in world.cluster.brokers:
        if each != late:
            world.replace_disk(each)
        await world.cluster.start_broker(each)
    await world.until(lambda: len(world.damaged) > 1, NO_WAIT, "replicas find the gap")
    await asyncio.sleep(2)
    require(len(world.damaged) <= 3, NO_WAIT, "replicas resign in turn for ever")
    require(await world.repair({FIRST: range(40)}) == {FIRST: set(range(40))}, LISTED, "not all are listed")
    await world.write(T, 5)
    await world.read_all(T, start=40)
    world.damaged.clear()


async def a_deletion_beyond_an_empty_manifest_holds_up_no_recovery(world):
    await offloaded(world, 40, segment_bytes="1000000")
    await world.admin.alter_topic_settings(T, set={"tier_upload_ms": "1h"})
    copy = world.copy(disks=False)
    await world.admin.delete_records({FIRST: 40})
    await asyncio.sleep(2 * DELAY_S)
    await world.write(T, 25)
    await world.admin.delete_records({FIRST: 60})
    await asyncio.sleep(1)
    world.judge.expects_damage = True  # the copy's manifest may have been swept
    await world.recover(copy)
    await world.adopt()
    await world.read_all(T, start=60)


async def outdated_settings_delete_nothing_until_the_hold_ends(world):
    outdated = {
        T: {"retention_ms": "5s"},
        "sized": {"retention_bytes": "4096"},
        "local": {"retention_ms": "5s", "tier": "off"},
        "table": {**COMPACTED, "tier": "off"},
    }
    for topic, settings in outdated.items():
        await world.create(topic, **settings)
    copy = world.copy(disks=False)
    for topic in outdated:
        await world.admin.alter_topic_settings(topic, set={"cleanup_policy": "none"})
        await asyncio.sleep(1)
        await world.write(topic, 120, key=b"k")
    await world.recover(copy)
    await world.adopt()
    await world.offload(T)
    await asyncio.sleep(10)
    await world.admin.delete_records({(each, 0): 1 for each in (T, "local")})
    for topic in outdated:
        await world.read_all(topic, start=int(topic in (T, "local")))
    shown = {each.topic: (each.code, each.offsets) for each in await preview_retention(world.client)}
    assert shown == {
        **dict.fromkeys((T, "local"), ("deletes-by-age", range(1, 120))),
        "sized": ("deletes-by-size", None),
        "table": ("compaction-resumes", None),
    }, shown
    await apply_retention(world.client)
    await world.until(
        lambda: (
            all(world.log(1, each).start_offset > 1 for each in (T, "sized", "local"))
            and world.log(1, "table").compacted.cleaned_end
        ),
        "the settings apply after the hold",
    )


async def a_rebuild_knows_the_bucket_from_the_logs_and_a_queue_keeps_its_jobs(world):
    await offloaded(world)
    await world.admin.create_queue("q", T)
    await world.create("table", **COMPACTED)
    await world.write("table", 5, key=b"k")
    await world.until(lambda: world.pointer("table").end_offset == 5, "an upload")
    await asyncio.sleep(1)
    await world.recover()
    await asyncio.sleep(5)
    earliest = (await world.admin.list_offsets({FIRST: "earliest"}))[FIRST].offset
    require(earliest == 0, KEPT, f"the records below {earliest} count as deleted")

    async def enable():
        queue = await world.admin.describe_queue("q")
        require(not queue.expired, KEPT, f"jobs are lost: {queue}")
        world.judge.is_held = False
        await world.admin.enable_tier(world.bucket.url)

    await waits_until(world, enable)
    await asyncio.sleep(5)
    require((await world.admin.describe_queue("q")).backlog == 105, KEPT, "the queue has lost jobs")
    assert world.image.tier_store.delete_delay_ms == DELAY_S * 1000
    for topic in (T, "table"):
        await world.admin.alter_topic_settings(topic, set={"tier_upload_ms": "1s"})
    await goes_on(world)


async def a_log_remembers_its_tier_when_the_recovered_metadata_does_not(world):
    await world.create(T, tier="off")
    copy = world.copy(disks=False)
    await world.admin.alter_topic_settings(T, set={"tier": "on"})
    await world.write(T, 100)
    await world.offload(T)
    await world.recover(copy)
    await waits_until(world, world.adopt)
    await world.read_all(T)


async def a_topic_that_is_created_after_a_recovery_needs_no_bucket(world):
    await world.recover(world.copy(disks=False))
    await world.adopt()
    world.bucket.is_down = True
    await world.create(T)
    async with asyncio.timeout(5):
        await world.write(T, 5)


async def a_lost_object_is_noticed_and_its_records_stay_on_disk_until_it_is_uploaded_again(world):
    await offloaded(world)
    await world.admin.alter_topic_settings(T, set={"local_retention_bytes": "-1"})
    await world.write(T, 100)
    await world.until(lambda: world.pointer(T).end_offset == 200, "an upload")
    world.lose(list(world.entries(T))[-2])
    await asyncio.sleep(2 * AUDIT_S)
    require(await state(world) == "unreadable", WHOLE, "nobody has noticed")
    await world.admin.alter_topic_settings(T, set={"local_retention_bytes": "0"})
    await asyncio.sleep(5)
    require(not await world.repair({}), LISTED, "records on disk were given up")
    await world.offload(T)
    await goes_on(world)


async def a_repair_keeps_the_objects_around_those_that_are_gone(world):
    await world.create(T)
    async with world.producer(transactional_id="a") as producer:
        for commits in (False, True) * 6:
            transaction = await producer.begin_transaction()
            await world.send(transaction, T, 14, is_visible=commits)
            await (transaction.commit() if commits else transaction.abort())
    await world.offload(T)
    entries, lost = list(world.entries(T).items()), set()
    for key, entry in (entries[0], entries[3]):
        world.lose(key)
        lost.update(range(entry.base_offset, entry.end_offset))
    world.bucket.flip_bit(entries[5][0], 110)
    lost.update(range(entries[5][1].base_offset, entries[5][1].end_offset))
    before = world.pointer(T)
    assert {each.code for each in (await world.admin.repair_tier()).details} == {"not-repaired"}
    require(world.pointer(T).manifest == before.manifest, LISTED, "records were given up without a plan")
    require(await world.repair({FIRST: lost}, deep=True) == {FIRST: lost}, LISTED, "not all are listed")
    await goes_on(world, start=entries[0][1].end_offset)


async def a_lost_manifest_or_marker_loses_no_record(world):
    await offloaded(world)
    for ending in (".marker", ".manifest"):
        for key in world.keys(ending):
            world.lose(key)
        await elect(world, world.leader(T) % 3 + 1)
        require(not await world.repair({}), LISTED, "intact objects were given up")
    await goes_on(world)


async def a_lost_bucket_is_replaced_with_what_the_disks_have(world):
    await offloaded(world)
    await world.admin.alter_topic_settings(T, set={"local_retention_bytes": "-1"})
    await world.write(T, 100)
    await world.until(lambda: world.pointer(T).end_offset == 200, "an upload")
    (gone,) = await lose_the_bucket(world)
    require(gone.offsets == range(100), LISTED, str(gone))
    await world.until(lambda: world.pointer(T).folder, WHOLE, "it starts over")
    world.judge.expects_damage = False
    await goes_on(world, start=100)


async def the_failed_downloads_from_a_lost_bucket_do_not_count_against_the_next(world):
    await world.create(T, local_retention_bytes="-1", segment_bytes="1000000")
    await world.write(T, 5)
    await world.until(lambda: world.pointer(T).end_offset == 5, "an upload")
    world.bucket.is_down = True
    await elect(world, world.leader(T) % 3 + 1)
    await world.until(world.is_in_sync, NO_WAIT, "replicas catch up")
    await world.until(lambda: world.brokers()[world.leader(T)].tiers.downloads.outage, "a download fails")
    for key in list(world.bucket.objects):
        world.lose(key)
    world.bucket.is_down = False
    await world.admin.enable_tier(world.bucket.url, lost=True, timeout_ms=5_000)
    await world.read_all(T)


async def nothing_is_uploaded_into_an_empty_mount_point(world):
    await offloaded(world)
    mounted = dict(world.bucket.objects)
    world.judge.expects_damage = True
    world.bucket.objects.clear()
    await world.write(T, 100)
    await asyncio.sleep(6)
    require(not world.bucket.objects, WHOLE, "objects went where the marker is not")
    world.bucket.objects.update(mounted)
    world.judge.expects_damage = False
    await goes_on(world)


async def a_deleted_topic_that_cannot_leave_the_bucket_is_reported(world):
    await offloaded(world)
    with patch.object(SimBucket, "delete", side_effect=BucketDeniedError("Access Denied")):
        await world.admin.delete_topic(T)
        await asyncio.sleep(2 * DELAY_S)
        status = await world.admin.describe_tier()
        assert not status.is_healthy and "Access Denied" in status.sweep_problem
    await world.check_no_orphans()
    await asyncio.sleep(DELAY_S)
    assert (await world.admin.describe_tier()).is_healthy


async def recent_records_are_found_by_epoch_and_time_without_the_bucket(world):
    await offloaded(world)
    epoch = world.pointer(T).last_epoch
    await asyncio.sleep(10)
    world.bucket.is_down = True
    await elect(world, world.leader(T) % 3 + 1)
    await world.write(T, 1)
    asked = {"topic_id": world.image.topic(T).topic_id, "position": EPOCH_END, "epoch": epoch}
    (found,) = (
        await world.call(methods.LIST_OFFSETS, ListOffsetsRequest(partitions=[asked]), leader_address(world))
    ).offsets
    require((found.offset, found.leader_epoch) == (100, epoch), SAME, str(found))
    recently = AtTime(world.judge.ledgers[FIRST][100].timestamp_ms)
    assert (await world.admin.list_offsets({FIRST: recently}))[FIRST].offset == 100


async def a_timestamp_in_the_future_keeps_no_segment_on_disk(world):
    await world.create(T, local_retention_bytes="-1", local_retention_ms="1s", timestamp_after_max_ms="-1")
    async with world.producer() as producer:
        await (await producer.send(T, b"later", timestamp_ms=world.client.clock.now_ms() + 10**9))
    await world.until(lambda: world.pointer(T).released_offset == 1, "it leaves the disks", within_s=20)


ACCIDENTS = (
    a_recovered_cluster_waits_and_then_adopts_the_newest_manifest,
    restored_disks_lose_no_acknowledged_record_when_the_bucket_is_adopted,
    restored_disks_that_ignore_the_bucket_undo_a_deletion_and_leave_its_folder_alone,
    an_old_copy_finds_its_objects_although_its_manifest_was_swept,
    newer_disks_keep_what_they_released_when_the_bucket_is_ignored,
    what_only_followers_released_is_kept_when_the_bucket_is_ignored,
    what_only_the_leader_has_survives_an_election_after_a_lost_bucket,
    what_only_the_leader_has_survives_a_recovery_that_has_lost_the_bucket,
    what_only_the_leader_has_survives_a_rebuild_that_has_lost_the_bucket,
    a_new_leader_gives_up_no_more_of_a_lost_bucket_than_was_listed,
    records_that_were_deleted_before_their_upload_hold_up_no_recovery,
    records_that_were_deleted_before_their_upload_hold_up_no_rebuild,
    records_whose_manifest_is_lost_do_not_count_as_deleted_after_a_rebuild,
    what_only_the_leader_has_survives_an_election_after_a_repair,
    a_repair_does_not_release_the_segment_that_it_closes_to_upload_it_again,
    a_new_bucket_gets_the_released_segment_that_is_closed_to_upload_it_again,
    a_follower_that_missed_the_choice_copies_what_the_bucket_lacks,
    an_unheard_replica_that_is_elected_over_an_empty_pointer_deletes_nothing,
    a_mirrors_replica_that_is_elected_over_an_empty_pointer_deletes_nothing,
    a_leader_with_a_gap_does_not_empty_the_followers_that_can_fill_it,
    what_no_replica_has_above_an_empty_pointer_is_given_up_only_by_a_repair,
    a_deletion_beyond_an_empty_manifest_holds_up_no_recovery,
    outdated_settings_delete_nothing_until_the_hold_ends,
    a_rebuild_knows_the_bucket_from_the_logs_and_a_queue_keeps_its_jobs,
    a_log_remembers_its_tier_when_the_recovered_metadata_does_not,
    a_topic_that_is_created_after_a_recovery_needs_no_bucket,
    a_lost_object_is_noticed_and_its_records_stay_on_disk_until_it_is_uploaded_again,
    a_repair_keeps_the_objects_around_those_that_are_gone,
    a_lost_manifest_or_marker_loses_no_record,
    a_lost_bucket_is_replaced_with_what_the_disks_have,
    the_failed_downloads_from_a_lost_bucket_do_not_count_against_the_next,
    nothing_is_uploaded_into_an_empty_mount_point,
    a_deleted_topic_that_cannot_leave_the_bucket_is_reported,
    recent_records_are_found_by_epoch_and_time_without_the_bucket,
    a_timestamp_in_the_future_keeps_no_segment_on_disk,
)
