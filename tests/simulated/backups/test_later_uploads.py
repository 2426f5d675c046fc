"""A restore that names no backup brings back what was uploaded since, or stops if that is not consistent."""

import json
from contextlib import suppress
from unittest.mock import patch

import pytest

from streamkeep import Producer
from streamkeep.backup import BackupError, copy_backup, restoring
from tests.simulated.backups.test_replacements import items, new_vault
from tests.simulator.backups.world import with_a_bucket


async def upload(world, topic, *values):
    await world.east.write(topic, list(values))
    await world.sleep(5)


async def backed_up(world, *topics):
    await world.east.admin.alter_topic_defaults(set={"tier_upload_ms": "1s"})
    for topic in topics:
        await world.create_topic(topic, 1)
        await world.east.write(topic, [b"early"])
    return (await world.back_up()).name


async def commit(world, *topics):
    async with Producer(world.east.client, transactional_id="shop") as producer, producer.transaction():
        for topic in topics:
            await producer.send(topic, b"late")
    await world.sleep(5)


def topics_of(report, code):
    return [each.topic for each in report.details if each.code == code]


@with_a_bucket
async def test_later_records_and_topics_come_back_but_not_those_that_were_deleted_before(world):
    await backed_up(world, "t", "idle", "deleted")
    await world.east.admin.delete_topic("deleted")
    await world.sleep(5)
    await world.back_up()
    await world.create_topic("new", 1)
    for topic in ("t", "new"):
        await upload(world, topic, b"late")
    report = await world.restore()
    assert report.topics == ["idle", "new", "t"] and topics_of(report, "later-uploads") == ["new", "t"]
    assert topics_of(report, "settings-lost") == ["new"]
    assert [await world.west.values(each) for each in ("t", "new")] == [[[b"early", b"late"]], [[b"late"]]]
    assert (await world.west.admin.describe_topic("new")).deletion_hold.cause
    assert (await world.restore()).unchanged_topics == report.topics


@with_a_bucket
async def test_a_later_topic_keeps_its_partitions_although_the_last_ones_are_empty(world):
    await backed_up(world, "t")
    await world.create_topic("new", 4)
    async with Producer(world.east.client) as producer:
        await producer.send("new", b"late", partition=1)
    await world.sleep(5)
    assert not topics_of(await world.restore(), "partitions-unknown")
    assert await world.west.values("new") == [[], [b"late"], [], []]


@with_a_bucket
async def test_a_name_a_time_and_a_copy_stay_exact(world):
    name, vault = await backed_up(world, "t"), new_vault(world)
    await copy_backup(world.archive(), vault)
    await upload(world, "t", b"late")
    choices = {"name": name}, {"at_ms": world.west.client.clock.now_ms()}, {"bucket": vault.bucket}
    for number, options in enumerate(choices):
        await world.restore(topics=["t"], rename_to=f"t{number}", **options)
        assert await world.west.values(f"t{number}") == [[b"early"]]


@with_a_bucket
async def test_later_transactions_need_a_choice_but_earlier_ones_and_the_registrys_do_not(world):
    await backed_up(world, "a", "b", "__schemas")
    await commit(world, "a", "b")
    name = (await world.back_up()).name
    await upload(world, "a", b"plain")
    await commit(world, "__schemas")
    assert topics_of(await world.restore(dry_run=True), "later-uploads") == ["__schemas", "a"]
    await commit(world, "a", "b")
    with pytest.raises(BackupError, match="a, b may include only parts of transactions") as caught:
        await world.restore()
    assert "--latest" in caught.value.advice and f"--name {name}" in caught.value.advice
    assert not await world.west.admin.list_topics()
    assert items(await world.restore(latest=True), "latest-records")
    assert await world.west.values("b") == [[b"early", b"late", b"late"]]


@with_a_bucket
async def test_a_connectors_later_offsets_and_a_reused_name_need_a_choice(world):
    await backed_up(world, "t", "__connect_offsets")
    await upload(world, "__connect_offsets", b"late")
    await world.east.admin.delete_topic("t")
    await world.create_topic("t", 1)
    await upload(world, "t", b"another")
    with pytest.raises(BackupError, match=r"__connect_offsets may .* names t are of other topics"):
        await world.restore()


@with_a_bucket
async def test_an_application_goes_back_to_the_backup_while_its_input_goes_on(world):
    await world.create_topic("app.about", 1)
    about = {"internal": ["app.sum.state"], "sources": ["in"], "sinks": ["out"]}
    async with Producer(world.east.client) as producer:
        await producer.send("app.about", json.dumps(about).encode(), key=b"topology")
    await backed_up(world, "in", "out", "app.sum.state", "app.offsets")
    await upload(world, "in", b"late")
    await commit(world, "out", "app.sum.state", "app.offsets")
    assert topics_of(await world.restore(), "later-uploads") == ["in"]
    assert await world.west.values("out") == [[b"early"]]


@pytest.mark.parametrize("is_exact", [False, True])
def test_an_interrupted_restore_is_finished_as_it_was_begun(is_exact):
    async def story(world):
        name = await backed_up(world, "t")
        await commit(world, "t")
        with patch.object(restoring._Restore, "promote", side_effect=TimeoutError), suppress(TimeoutError):
            await world.restore(name=name, latest=not is_exact)
        await world.restore()
        assert await world.west.values("t") == [[b"early"] if is_exact else [b"early", b"late"]]

    with_a_bucket(story)()


@pytest.mark.parametrize("suffix", [".manifest", ".log"])
def test_a_damaged_later_upload_stops_the_restore_and_names_the_ways_on(suffix):
    async def story(world):
        name = await backed_up(world, "t")
        before = set(world.bucket.objects)
        await upload(world, "t", b"late")
        (key,) = (each for each in world.bucket.objects.keys() - before if each.endswith(suffix))
        world.bucket.objects[key] = b"damaged"
        with pytest.raises(BackupError) as caught:
            await world.restore()
        assert "--skip-missing" in caught.value.advice and f"--name {name}" in caught.value.advice
        report = await world.restore(skip_missing=True)
        assert topics_of(report, "objects-unlisted") + topics_of(report, "object-skipped") == ["t"]
        assert await world.west.values("t") == [[b"early"]]

    with_a_bucket(story)()
