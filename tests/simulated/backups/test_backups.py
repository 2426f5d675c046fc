"""A backup restores whole, an unreadable object is named, and a restore overwrites nothing.

make sim WORLD=backups SEEDS=300 FROM=0
"""

import asyncio
from dataclasses import replace
from unittest.mock import patch

import pytest

from streamctl.reports.health import ClusterState, problems
from streamkeep import Consumer, Producer, QueueConsumer
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.admin.settings import overrides_in, source_name
from streamkeep.backup import (
    Archive,
    BackupError,
    apply_retention,
    copy_backup,
    creating,
    restore_backup,
    tiers,
    verify_backup,
)
from streamkeep_broker.tier import pointers
from streamkeep_broker.tier.state import TierState
from streamkeep_common.errors import UnavailableError
from streamkeep_common.image.access import Acl, Quota
from streamkeep_common.mirroring import read_only_error
from streamkeep_common.seams.bucket import BucketUnavailableError
from streamkeep_common.tier import keeping, manifests
from streamkeep_proto.v1.coordinator_pb2 import LeaseBackupRequest
from streamkeep_proto.v1.raft_pb2 import DescribeQuorumResponse
from tests.simulator.backups.story import run_seed
from tests.simulator.backups.world import with_a_bucket
from tests.simulator.bucket import SimBucket
from tests.simulator.seeds import seeds
from tests.support.waiting import eventually


@pytest.mark.parametrize("seed", seeds(1))
def test_every_backup_restores_its_point_exactly(seed):
    run_seed(seed, has_bad_bucket=False)


@pytest.mark.parametrize("seed", seeds(1))
def test_backups_in_a_bucket_that_is_merely_bad_succeed_and_restore_whole(seed):
    assert run_seed(seed, has_bad_bucket=True).counts["backup with fresh objects"]


async def three_objects(world):
    """Back up a, b and c in one object each, and return the backups and the objects' names."""
    await world.create_topic("t", 1)
    backups = []
    for value in (b"a", b"b", b"c"):
        await world.east.write("t", [value])
        backups.append(await world.back_up())
    return backups, sorted(name for name in world.bucket.objects if name.endswith(".log"))


@with_a_bucket
async def test_a_restore_brings_back_queues_and_access_rules_but_no_passwords_and_only_reads(world):
    east, west = world.east, world.west
    await world.create_topic("jobs", 1)
    await east.write("jobs", [b"done", b"waiting", b"also done"])
    async with QueueConsumer(east.client, "jobs", queue="q") as queue:
        for job in [(await queue.take(1))[0] for _ in range(3)]:
            await (job.release() if job.value == b"waiting" else job.ack())
    await east.admin.create_user("ann", "a long enough password")
    await east.admin.set_quota(quota := Quota(principal="User:ann", requests_per_s=100))
    await east.admin.add_acls([acl := Acl("User:ann", "read", "topic", "jobs")])
    with pytest.raises(BackupError, match="no topic matches other"):
        await world.back_up(topics=["other"])
    await world.back_up(topics=["jobs"])
    before = dict(world.bucket.objects)
    planned = await world.restore(dry_run=True)
    assert await west.values("jobs") is None
    assert await world.restore() == planned
    assert (planned.topics, planned.groups, planned.users) == (["jobs"], ["q"], ["ann"])
    assert (await west.admin.list_acls(), await west.admin.list_quotas()) == ([acl], [quota])
    async with QueueConsumer(west.client, "jobs", queue="q") as queue:
        assert [each.value for each in await queue.take(3)] == [b"waiting"]
    assert (await world.restore()).unchanged_topics == ["jobs"]
    assert world.bucket.objects == before
    await east.admin.delete_topic("jobs")
    await world.restore(east, topics=["jobs"])
    async with QueueConsumer(east.client, "jobs", queue="q") as queue:
        assert [each.value for each in await queue.take(3)] == [b"waiting"]


@with_a_bucket
async def test_a_restore_undoes_a_deletion_and_never_overwrites_a_topic(world):
    east = world.east
    (first, second, _), _ = await three_objects(world)
    with pytest.raises(BackupError, match="never overwrites a topic, and the cluster has t"):
        await world.restore(east)
    await world.restore(east, topics=["t"], rename_to="then", at_ms=second.time_ms - 1)
    await world.restore(east, topics=["t"], rename_to="later", name=first.name, latest=True)
    with pytest.raises(BackupError, match="no backup as old as that"):
        await world.restore(east, at_ms=first.time_ms - 1)
    await east.admin.delete_topic("t")
    await world.restore(east, topics=["t"])
    found = [(await east.values(each))[0] for each in ("then", "later", "t")]
    assert found == [[b"a"], [b"a", b"b", b"c"], [b"a", b"b", b"c"]]
    await east.write("t", [b"d"])
    await world.back_up(topics=["t"])
    await world.restore(topics=["t"])
    assert await world.west.values("t") == [[b"a", b"b", b"c", b"d"]]


@with_a_bucket
async def test_a_missing_or_damaged_object_is_named_and_skipped_only_on_request(world):
    _, (_, second, third) = await three_objects(world)
    copy = SimBucket(world.simulation.rng("copy"), url="s3://copy")
    await copy_backup(world.archive(), world.archive(copy))
    del world.bucket.objects[second]
    world.bucket.flip_bit(third, 110)
    missing, damaged = (await verify_backup(world.archive())).problems
    assert "offsets 1 to 1 of t-0" in missing and f"{second} is missing" in missing and third in damaged
    for refused in (world.back_up, world.restore):
        with pytest.raises(BackupError, match=second):
            await refused()
    assert await world.west.values("t") is None
    world.bucket.objects[second] = copy.objects[second]
    with pytest.raises(BackupError, match=third):
        await world.restore()
    assert await world.west.state("t") == "mirror"
    (unfinished,) = await world.west.admin.describe_topics(["t"])
    (notice,) = problems(ClusterState(DescribeQuorumResponse(), [], [unfinished], {}))
    assert notice.kind == "restore" and "neither read nor written (t)" in notice.problem
    assert "backup restore" in read_only_error("t", unfinished.mirror).advice
    assert (await world.restore(skip_missing=True)).missing == [damaged]
    del world.bucket.objects[second]
    assert (await world.restore(topics=["t"], rename_to="gaps", skip_missing=True)).missing == [
        missing,
        damaged,
    ]
    assert [await world.west.values(each) for each in ("t", "gaps")] == [[[b"a", b"b"]], [[b"a"]]]
    await world.restore(bucket=copy, topics=["t"], rename_to="whole")
    assert await world.west.values("whole") == [[b"a", b"b", b"c"]]


@with_a_bucket
async def test_a_damaged_backup_is_listed_and_never_replaced_by_an_older_one(world):
    backups, _ = await three_objects(world)
    world.bucket.flip_bit(next(each for each in world.bucket.objects if backups[-1].name in each), 50)
    assert [each.name for each in await world.archive().list_backups() if each.problem] == [backups[-1].name]
    with pytest.raises(BackupError, match="checksum is wrong"):
        await world.restore()


@patch.object(keeping, "NEWEST_BACKUP_MS", 0)
@with_a_bucket
async def test_a_backup_is_whole_until_it_expires_and_is_then_listed_as_lost_and_removed(world):
    copy = SimBucket(world.simulation.rng("copy"), url="s3://copy")
    await world.enable_tier(world.east, delete_delay_ms=20_000)
    (first, *_), _ = await three_objects(world)
    assert first.expires_ms == first.time_ms + 20_000
    await copy_backup(world.archive(), world.archive(copy), first.name)
    (await world.east.admin.delete_records({("t", 0): 2})).values_or_raise()
    await world.sleep((first.expires_ms - world.east.client.clock.now_ms()) / 1_000 - 1)
    assert not (await verify_backup(world.archive(), first.name)).problems
    assert not any(each.problem for each in await world.archive().list_backups())
    await world.sleep(15)
    assert "has expired" in (await world.archive().list_backups())[0].problem
    assert "has expired" in (await world.restore(dry_run=True)).warnings[0]
    newest = await world.back_up()
    assert await world.archive().list_backups() == [newest]
    assert await world.archive(copy).list_backups() == [replace(first, expires_ms=None)]
    await world.restore(bucket=copy)
    assert await world.west.values("t") == [[b"a"]]


@with_a_bucket
async def test_a_backup_that_cannot_finish_says_why_and_lets_records_be_deleted_again(world):
    await world.create_topic("t", 1)
    await world.east.write("t", [b"a", b"b"])
    world.bucket.is_down = True
    with pytest.raises(BackupError, match="t-0 had not been uploaded"):
        await world.back_up(wait_s=3)
    (await world.east.admin.delete_records({("t", 0): 1})).values_or_raise()
    world.bucket.is_down = False
    await world.back_up()
    await world.restore()
    assert await world.west.values("t") == [[b"b"]]


@with_a_bucket
async def test_deleted_records_stay_deleted_in_a_tiered_topic_even_if_a_backup_is_being_made(world):
    east = world.east
    await world.create_topic("t", 1)
    await east.write("t", [b"a", b"b", b"c"])
    await world.back_up()
    (await east.admin.delete_records({("t", 0): 2})).values_or_raise()
    await world.back_up()
    await world.restore(east, topics=["t"], rename_to="quiet")
    await tiers.lease(east.client, LeaseBackupRequest(lease_id=bytes(range(16)), duration_ms=600_000))
    with pytest.raises(UnavailableError, match="deleted records below offset 2"):
        await world.restore(east, topics=["t"], rename_to="leased")
    await tiers.lease(east.client, LeaseBackupRequest(lease_id=bytes(range(16))))
    await world.restore(east, topics=["t"], rename_to="leased")
    assert [await east.values(each) for each in ("quiet", "leased")] == [[[b"c"]], [[b"c"]]]


@with_a_bucket
async def test_deleted_records_stay_deleted_if_the_power_fails_just_after_a_restore(world):
    await world.create_topic("t", 1)
    await world.east.write("t", [b"a", b"b", b"c"])
    await world.back_up()
    (await world.east.admin.delete_records({("t", 0): 2})).values_or_raise()
    await world.back_up()
    await world.restore()
    world.west.cluster.brokers[1].cut_power()
    await world.west.cluster.start_broker(1)
    assert await world.west.values("t") == [[b"c"]]


@with_a_bucket
async def test_a_backup_completes_if_a_deletion_has_overtaken_the_first_pointer(world):
    east, change_of = world.east, pointers.Pointers._change

    def overtaken(self, tier, leading):
        change = change_of(self, tier, leading)
        if change is not None and tier.state is TierState.LOCAL:
            change.start_offset = 1
        return change

    await world.create_topic("t", 1, tier="off")
    await east.write("t", [b"a", b"b", b"c"])
    (await east.admin.delete_records({("t", 0): 2})).values_or_raise()
    await tiers.lease(east.client, LeaseBackupRequest(lease_id=bytes(range(16)), duration_ms=600_000))
    with patch.object(pointers.Pointers, "_change", overtaken):
        await east.admin.alter_topic_settings("t", set={"tier": "on"})
        await world.back_up(wait_s=10)
    await world.restore()
    assert await world.west.values("t") == [[b"c"]]


@with_a_bucket
async def test_the_latest_records_include_those_of_partitions_that_were_added_after_the_backup(world):
    east = world.east
    await world.create_topic("t", 1)
    await east.write("t", [b"done", b"waiting"])
    async with QueueConsumer(east.client, "t", queue="q") as queue:
        await (await queue.take(1))[0].ack()
    first = await world.back_up()
    await east.admin.add_partitions("t", 3)
    await east.write("t", [b"added"], partition=2)
    await world.back_up()
    report = await world.restore(name=first.name, latest=True)
    assert "partitions were added to t" in report.warnings[0] and report.groups == ["q"]
    assert await world.west.values("t") == [[b"done", b"waiting"], [], [b"added"]]
    await world.restore(name=first.name, topics=["t"], rename_to="exact")
    assert await world.west.values("exact") == [[b"done", b"waiting"]]


@with_a_bucket
async def test_a_backup_warns_of_the_topics_that_acls_hide(world):
    describe_topics, list_topics = creating.describe_topics, ClusterAdmin.list_topics

    async def without_the_secret(client, wanted):
        return await describe_topics(client, lambda each: "secret" not in each.name and wanted(each))

    async def visible(admin):
        return [each for each in await list_topics(admin) if "secret" not in each.name]

    await world.create_topic("t", 1)
    await world.create_topic("secret", 1)
    await world.east.admin.add_acls([Acl("User:ann", "read", "topic", "t")])
    assert not (await world.back_up()).warnings
    with (
        patch.object(creating, "describe_topics", without_the_secret),
        patch.object(ClusterAdmin, "list_topics", visible),
    ):
        (warning,) = (await world.back_up()).warnings
        assert "secret" in warning and (await world.east.admin.describe_tier()).last_attempt == "failed"
        assert not (await world.back_up(exclude=["secret"])).warnings
        await world.east.admin.create_topic("local-secret", partitions=1, settings={"tier": "off"})
        (warning,) = (await world.back_up(exclude=["secret"])).warnings
        assert "tier=off" in warning
        assert not (await world.back_up(topics=["t"])).warnings


async def health_notices(region):
    found = problems(ClusterState(DescribeQuorumResponse(), [], await region.admin.describe_topics(), {}))
    return [each.problem for each in found if each.kind == "restore"]


@with_a_bucket
async def test_restored_records_stay_until_their_retention_is_applied_and_health_says_so(world):
    east = world.east
    await world.create_topic("t", 1, retention_ms="10s", retention_bytes="1MiB")
    await east.write("t", [b"a"])
    await world.back_up()
    await world.sleep(15)
    report = await world.restore(east, topics=["t"], rename_to="again")
    assert "`streamctl backup apply-retention again`" in report.warnings[-1]
    await world.sleep(15)
    assert await east.values("again") == [[b"a"]] and "apply-retention" in (await health_notices(east))[0]
    await world.back_up()
    assert "again" in (await world.restore()).warnings[-1]
    limits = {"retention_ms": "10000", "retention_bytes": "1048576"}
    assert (
        await apply_retention(east.client)
        == await apply_retention(world.west.client, ["again"], keep=True)
        == {"again": limits}
    )
    settings = [await each.admin.describe_topic_settings("again") for each in (east, world.west)]
    assert [each["retention_ms"].value for each in settings] == ["10000", "-1"]
    assert not await health_notices(east)
    with pytest.raises(BackupError, match="no restore has suspended"):
        await apply_retention(east.client, ["again"])


@pytest.mark.parametrize(("settings", "source"), [({}, "default"), ({"retention_ms": "7d"}, "topic")])
def test_a_restore_leaves_the_retention_unset_exactly_if_it_was(settings, source):
    @with_a_bucket
    async def story(world):
        east = world.east
        await east.admin.create_topic("t", partitions=1, settings={"tier": "on", **settings})
        await east.write("t", [b"a"])
        await world.back_up()
        await world.restore(east, topics=["t"], rename_to="again")
        assert (await east.admin.describe_topic("again")).deletion_hold.cause
        await apply_retention(east.client)
        retention = (await east.admin.describe_topic_settings("again"))["retention_ms"]
        assert (retention.value, source_name(retention)) == ("604800000", source)

    story()


@with_a_bucket
async def test_a_restore_that_a_running_group_would_stop_changes_nothing(world):
    east = world.east
    for topic in ("t", "other"):
        await world.create_topic(topic, 1)
    await east.write("t", [b"a", b"b"])
    await east.admin.alter_group_offsets("g", {("t", 0): 1})
    await world.back_up()
    await east.admin.delete_topic("t")
    async with Consumer(east.client, group="g") as consumer:
        await consumer.subscribe(["other"])
        for dry_run in (True, False):
            with pytest.raises(BackupError, match=r"g \(consumers are running"):
                await world.restore(east, topics=["t"], dry_run=dry_run)
    assert await east.values("t") is None
    await world.restore(east, topics=["t"])
    assert await east.offset("t") == 1


@with_a_bucket
async def test_a_half_restored_topic_cannot_be_read_and_a_commit_in_it_does_not_count(world):
    west = world.west
    _, (_, _, third) = await three_objects(world)
    await world.east.admin.alter_group_offsets("g", {("t", 0): 1})
    await world.back_up()
    intact = world.bucket.objects[third]
    world.bucket.flip_bit(third, 110)
    with pytest.raises(BackupError, match=third):
        await world.restore()
    assert "incomplete" in str((await west.admin.list_offsets({("t", 0): "latest"}))["t", 0])
    async with Consumer(west.client) as consumer:
        await consumer.assign({("t", 0): 0})
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(consumer.next_batches(), 3)
    await west.admin.alter_group_offsets("g", {("t", 0): 2})
    world.bucket.objects[third] = intact
    await world.restore()
    assert (await west.values("t"), await west.offset("t")) == ([[b"a", b"b", b"c"]], 1)


@with_a_bucket
async def test_topics_that_never_had_a_record_are_replaced_and_an_emptied_one_is_not(world):
    east, west, counts = world.east, world.west, {"fewer": 1, "same": 2, "more": 3}
    for topic, count in counts.items():
        await world.create_topic(topic, 2, segment_bytes="1MiB")
        await east.write(topic, [b"a"])
        await west.admin.create_topic(topic, partitions=count, settings={"max_batch_bytes": "4096"})
    await world.back_up()
    same = await west.admin.describe_topic("same")
    await west.write("more", [b"gone"])
    await west.admin.delete_records({("more", 0): 1})
    with pytest.raises(BackupError, match="the cluster has more"):
        await world.restore()
    await west.admin.delete_topic("more")
    await west.admin.create_topic("more", partitions=3)
    await world.restore()
    for topic in counts:
        old, new = [await each.admin.describe_topic(topic) for each in (east, west)]
        assert await west.values(topic) == [[b"a"], []] and new.mirror.origin_id == old.topic_id
        assert overrides_in(new).keys() == {"segment_bytes", "retention_bytes"}
    assert (await west.admin.describe_topic("same")).topic_id == same.topic_id


@with_a_bucket
async def test_a_partial_backup_is_never_taken_for_a_whole_one(world):
    vault = SimBucket(world.simulation.rng("copy"), url="s3://copy")
    for topic in ("t", "scratch"):
        await world.create_topic(topic, 1)
    first = await world.back_up(exclude=["t"])
    assert first.is_partial and "it lacks t" in (await world.restore(dry_run=True)).warnings[0]
    whole = await world.back_up(topics=["t", "scratch"])
    counted_ms = (await world.east.admin.describe_tier()).last_backup_ms
    newer = await world.back_up(topics=["scratch"])
    assert (await world.east.admin.describe_tier()).last_backup_ms == counted_ms
    copied = await copy_backup(world.archive(), world.archive(vault))
    assert (copied.backup.name, [each.item for each in copied.details]) == (whole.name, [newer.name])
    chosen = [(await world.restore(topics=each, dry_run=True)).backup for each in ([], ["t"], ["scratch"])]
    assert chosen == [whole, whole, newer]


@with_a_bucket
async def test_a_copy_into_the_clusters_bucket_puts_objects_back_and_keeps_the_expiry(world):
    vault = SimBucket(world.simulation.rng("copy"), url="s3://copy")
    (*_, backup), (lost, *_) = await three_objects(world)
    await copy_backup(world.archive(), world.archive(vault))
    del world.bucket.objects[lost]
    assert (await copy_backup(world.archive(vault), world.archive())).backup == backup
    assert lost in world.bucket.objects and (await world.archive().list_backups())[-1] == backup
    del world.bucket.objects[next(each for each in world.bucket.objects if backup.name in each)]
    with pytest.raises(BackupError, match="would delete the copy"):
        await copy_backup(world.archive(vault), world.archive())


@with_a_bucket
async def test_a_backup_with_chained_manifests_is_copied_and_restored_also_without_them(world):
    vault = SimBucket(world.simulation.rng("copy"), url="s3://copy")
    with patch.object(manifests, "FEWEST_IN_BASE", 1):
        await three_objects(world)
    await copy_backup(world.archive(), world.archive(vault))
    base, _ = sorted(each for each in vault.objects if each.endswith(".manifest"))
    await world.restore(bucket=vault)
    del vault.objects[base]
    with pytest.raises(BackupError, match="--skip-missing"):
        await world.restore(bucket=vault, topics=["t"], rename_to="found")
    assert not (await world.restore(bucket=vault, topics=["t"], rename_to="found", skip_missing=True)).missing
    assert [await world.west.values(each) for each in ("t", "found")] == [[[b"a", b"b", b"c"]]] * 2


@with_a_bucket
async def test_a_backup_has_the_libraries_topics_and_a_restore_names_their_users(world):
    east = world.east
    about = b'{"sources": ["in"], "sinks": ["out"], "internal": {"app.count.state": {}}}'
    source = b'{"definition": {"name": "shop", "connector": "postgres"}}'
    own = ["__connect", "__connect_offsets", "app.about", "app.count.state", "app.offsets", "out", "q.dead"]
    for topic in (*own, "in"):
        await east.admin.create_topic(topic, partitions=1)
    await east.admin.create_topic("__schemas", partitions=1, settings={"tier": "off"})
    await east.admin.create_queue("q", "in")
    async with Producer(east.client) as producer:
        await producer.send("app.about", about, key=b"topology")
        await producer.send("__connect", source, key=b"connector/shop")
    (warning,) = (await world.back_up(exclude=["__schemas", "app.*"])).warnings
    assert "only a part of the Streams application app" in warning
    assert (await world.back_up()).topics == sorted([*own, "in"])
    for topics, expected in (
        ([], {("application-whole", "app"), ("postgres-source-rewound", "shop")}),
        (["in"], {("application-divided", "app"), ("source-not-rewound", "shop")}),
    ):
        details = (await world.restore(topics=topics, dry_run=True)).details
        assert {
            (it.code, it.group or it.item) for it in details if (it.group or it.item) in ("app", "shop")
        } == expected


@pytest.mark.parametrize("command", ["enable --lost", "repair"])
def test_the_offsets_that_a_restore_has_skipped_are_not_listed_as_gone(command):
    async def story(world):
        east = world.east
        await three_objects(world)
        await east.admin.delete_topic("t")
        await world.restore(east)
        await east.write("t", [b"d", b"e"])
        await east.admin.alter_topic_settings("t", set={"tier_upload_ms": "1s", "local_retention_bytes": "0"})

        async def is_released():
            assert (await east.admin.describe_tier()).partitions[0].local_start_offset == 10_000_005

        await eventually(is_released, 60)
        for name in [each for each in world.bucket.objects if each.endswith(".log")]:
            del world.bucket.objects[name]
        if command == "repair":
            plan = await east.admin.repair_tier(validate_only=True)
            report = await east.admin.repair_tier(plan=plan)
        else:
            plan = await east.admin.enable_tier(world.bucket.url, lost=True, validate_only=True)
            report = await east.admin.enable_tier(world.bucket.url, lost=True)
        assert report == plan
        assert [it.offsets for it in report.details if it.offsets] == [
            range(3),
            range(10_000_003, 10_000_005),
        ]
        assert (await east.admin.describe_tier()).partitions[0].start_offset == 10_000_005

    with_a_bucket(story)()


@with_a_bucket
async def test_a_restore_outlasts_slow_downloads_and_broken_connections_and_repeats_no_download(world):
    _, objects = await three_objects(world)
    get, asked = world.bucket.get, []

    async def slow_get(key):
        if key in objects:
            asked.append(key)
            await world.sleep(2)
            if len(asked) == 1:
                raise BucketUnavailableError("the download broke off")
            world.simulation.fabric.break_connections("west-client", "west-broker-1")
        return await get(key)

    client = world.west.client
    with patch.object(world.bucket, "get", slow_get), patch.object(client, "request_timeout_s", 1):
        await restore_backup(
            client, Archive(world.bucket, retry_ms=1_000, clock=client.clock, rng=client.rng)
        )
    assert asked == [objects[0], *objects]
    assert await world.west.values("t") == [[b"a", b"b", b"c"]]


@with_a_bucket
async def test_a_copy_without_recheck_reads_only_the_objects_that_are_new_or_have_the_wrong_size(world):
    vault = SimBucket(world.simulation.rng("copy"), url="s3://copy")
    backups, (whole, short, _) = await three_objects(world)
    await copy_backup(world.archive(), world.archive(vault), backups[1].name)
    vault.objects[short] = vault.objects[short][:-1]
    with patch.object(vault, "get", wraps=vault.get) as get:
        assert (await copy_backup(world.archive(), world.archive(vault), recheck=False)).objects == 3
    assert whole not in [each.args[0] for each in get.call_args_list]
    assert not (await verify_backup(world.archive(vault))).problems


@with_a_bucket
async def test_a_backup_reports_the_offsets_that_have_been_uploaded(world):
    shown = []
    await three_objects(world)
    await world.back_up(on_upload=lambda *each: shown.append(each))
    assert shown[-1] == (3, 3)
