"""A deleted topic comes back by its identity, from a backup or from its manifests alone."""

from uuid import UUID

import pytest

from streamkeep import Producer
from streamkeep.admin.settings import overrides_in
from streamkeep.backup import BackupError, apply_retention, preview_retention
from tests.simulator.backups.world import with_a_bucket
from tests.support.waiting import eventually


def items(report, code):
    return [each.item or each.partition for each in report.details if each.code == code]


async def uploaded(world, end_offset, topic="t"):
    async def is_there():
        assert (await world.east.admin.describe_tier([topic])).partitions[0].uploaded_end_offset >= end_offset

    await eventually(is_there, 30)


async def deleted(world, values, *, topic="t", is_backed_up=False, partitions=1, **settings):
    """Create a topic, upload each value in an object of its own, delete the topic, and return its id."""
    await world.create_topic(topic, partitions, tier_upload_ms="1s", **settings)
    await world.east.client.metadata.refresh(at_once=True)
    for count, value in enumerate(values, start=1):
        await world.east.write(topic, [value], keys=[value])
        await uploaded(world, count, topic)
    if is_backed_up:
        await world.back_up()
    topic_id = (await world.east.admin.describe_topic(topic)).topic_id
    await world.east.admin.delete_topic(topic)
    return str(UUID(bytes=topic_id))


@with_a_bucket
async def test_the_plan_shows_every_topic_that_had_the_name_and_each_can_be_chosen(world):
    ids = {it: await deleted(world, [it.encode()], is_backed_up=it != "c") for it in "abc"}
    with pytest.raises(BackupError, match="--topic-id"):
        await world.restore(dry_run=True)
    for options in ({"latest": True}, {"topics": ["t"]}):
        plan = await world.restore(dry_run=True, **options)
        assert items(plan, "name-reused") == [ids["b"]]
        assert set(items(plan, "namesake")) == {ids["a"], ids["c"]}
    for name, topic_id in ids.items():
        report = await world.restore(topics=["t"], topic_id=topic_id, rename_to=name)
        assert (await world.west.values(name), report.is_from_manifests) == ([[name.encode()]], name == "c")
    for options in (
        {"from_manifests": True},
        {"topic_id": UUID(int=1)},
        {"topic_id": ids["a"], "name": plan.backup.name},
        {"topic_id": ids["c"], "at_ms": plan.backup.time_ms},
    ):
        with pytest.raises(BackupError) as refused:
            await world.restore(topics=["t"], **options)
        assert all(f"--topic-id {each}" in refused.value.advice for each in ids.values())


@with_a_bucket
async def test_a_topic_that_later_backups_lack_comes_from_the_last_that_has_it_unless_that_is_damaged(world):
    await world.create_topic("other", 1)
    await deleted(world, [b"a"], is_backed_up=True)
    await deleted(world, [b"b"], topic="unsaved")
    await world.back_up()
    for topics, reason in ((["t", "unsaved"], "separately"), (["typo"], "typo is in no backup")):
        with pytest.raises(BackupError, match=reason):
            await world.restore(topics=topics)
    (name,) = items(await world.restore(topics=["t"]), "earlier-backup")
    world.bucket.flip_bit(next(each for each in world.bucket.objects if name in each), 50)
    with pytest.raises(BackupError, match="checksum is wrong"):
        await world.restore(world.east, topics=["t"])
    await world.restore(world.east, topics=["t"], from_manifests=True)
    assert await world.west.values("t") == await world.east.values("t") == [[b"a"]]


@with_a_bucket
async def test_manifests_bring_back_no_aborted_or_unfinished_transaction(world):
    east = world.east
    await world.create_topic("t", 1, tier_upload_ms="1s")
    async with Producer(east.client, transactional_id="tx") as producer:
        for value in (b"committed", b"aborted", b"divided"):
            transaction = await producer.begin_transaction()
            await (await transaction.send("t", value))
            if value == b"divided":
                await world.sleep(5)
                await east.admin.alter_topic_settings("t", set={"tier_upload_ms": "1h"})
            await (transaction.abort() if value == b"aborted" else transaction.commit())
    await uploaded(world, 5)
    await east.admin.alter_topic_settings("t", set={"tier": "off"})  # so that the last marker is lost
    await east.admin.delete_topic("t")
    report = await world.restore(east, topics=["t"], latest=True)
    assert [it.offsets for it in report.details if it.code == "commit-not-uploaded"] == [range(4, 5)]
    await east.write("t", [b"new"])
    assert await east.values("t") == [[b"committed", b"new"]]


@with_a_bucket
async def test_a_restore_from_manifests_can_be_resumed_and_holds_the_retention(world):
    east = world.east
    await deleted(world, [b"a", b"b"])
    last = max(each for each in world.bucket.objects if each.endswith(".log"))
    world.bucket.flip_bit(last, 110)
    with pytest.raises(BackupError, match=last):
        await world.restore(east, topics=["t"])
    world.bucket.flip_bit(last, 110)
    assert items(await world.restore(east, topics=["t"]), "settings-lost")
    await east.admin.alter_topic_settings("t", set={"tier_upload_ms": "1s"})
    await uploaded(world, 2)
    assert (await world.restore(east, topics=["t"])).unchanged_topics == ["t"]
    assert [each.code for each in await preview_retention(east.client)] == ["stays-unlimited"]
    assert await apply_retention(east.client) == {"t": {"retention_ms": "-1", "retention_bytes": "-1"}}
    assert await east.values("t") == [[b"a", b"b"]]


@with_a_bucket
async def test_an_empty_successor_supplies_what_manifests_lack_and_a_table_stays_compacted(world):
    east = world.east
    await deleted(world, [b"a"], partitions=2)
    await deleted(world, [b"b"], topic="table", cleanup_policy="compact")
    await world.create_topic("t", 2, retention_ms="1s", segment_bytes="1MiB")
    assert items(await world.restore(east, topics=["t", "table"]), "not-uploaded") == [1]
    await world.sleep(10)
    assert [await east.values(each) for each in ("t", "table")] == [[[b"a"], []], [[b"b"]]]
    settings = [overrides_in(await east.admin.describe_topic(each)) for each in ("t", "table")]
    assert "segment_bytes" in settings[0] and settings[1]["cleanup_policy"] == "compact"
    assert (await apply_retention(east.client, dry_run=True))["t"]["retention_ms"] == "1000"


@with_a_bucket
async def test_an_earlier_manifest_replaces_a_damaged_one_only_on_request(world):
    await deleted(world, [b"a", b"b"])
    world.bucket.flip_bit(newest := max(it for it in world.bucket.objects if it.endswith(".manifest")), 20)
    with pytest.raises(BackupError, match=newest):
        await world.restore(topics=["t"])
    assert items(await world.restore(topics=["t"], skip_missing=True), "objects-unlisted") == [0]
    assert await world.west.values("t") == [[b"a"]]


@with_a_bucket
async def test_a_shorter_delete_delay_is_warned_of_and_shows_in_the_list(world):
    async def warnings(delay_ms):
        report = await world.east.admin.enable_tier(world.bucket.url, delete_delay_ms=delay_ms)
        return [each.code for each in report.details]

    async def lasts(expected_ms):
        (backup,) = await world.archive().list_backups()
        assert backup.expires_ms - backup.time_ms == expected_ms

    assert await warnings(900_000) == []
    await world.create_topic("t", 1)
    await world.back_up()
    assert await warnings(300_000) == ["delay-shortened"]
    await eventually(lambda: lasts(300_000), 5)
    assert await warnings(600_000) == []
    await eventually(lambda: lasts(600_000), 5)
