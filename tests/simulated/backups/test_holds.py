"""What an operator sees of a restored topic, and of the end of its hold on deletion."""

from streamkeep.backup import apply_retention, preview_retention
from streamkeep_proto.v1.coordinator_pb2 import AlterTopicSettings
from streamkeep_proto.v1.metadata_pb2 import HOLD_REBUILD, HOLD_RECOVERY
from tests.simulator.backups.world import with_a_bucket


@with_a_bucket
async def test_the_preview_counts_no_skipped_offsets_and_admits_what_it_cannot_know(world):
    west = world.west
    await world.create_topic("t", 1, retention_ms="10s", retention_bytes="1")
    await world.east.write("t", [b"a", b"b"])
    await world.back_up()
    await world.restore()
    await world.sleep(15)
    await west.write("t", [b"new"])
    found = [(each.code, each.offsets) for each in await preview_retention(west.client)]
    assert found == [("deletes-by-age", range(2)), ("deletes-by-size", None)]
    assert not await preview_retention(west.client, keep=True)
    west.cluster.brokers[1].kill()
    assert [each.code for each in await preview_retention(west.client)] == ["deletion-unknown"] * 2
    assert list(await apply_retention(west.client)) == ["t"]
    assert not await apply_retention(west.client)


@with_a_bucket
async def test_a_backup_carries_the_hold_of_a_recovery(world):
    topics = {"limited": {}, "table": {"cleanup_policy": "compact"}, "unlimited": {"retention_ms": "-1"}}
    for name, settings in topics.items():
        await world.create_topic(name, 1, **settings)
    await world.east.admin.alter_settings_of_topics(
        AlterTopicSettings(name=each, deletion_hold={"cause": HOLD_RECOVERY}) for each in topics
    )
    await world.back_up()
    await world.west.admin.create_topic("table", partitions=1)
    report = await world.restore()
    assert {each.topic for each in report.details if each.code == "settings-unchecked"} == set(topics)
    assert {it.deletion_hold.cause for it in await world.west.admin.describe_topics(topics)} == {
        HOLD_RECOVERY
    }


@with_a_bucket
async def test_the_preview_names_a_rebuilt_topic_that_was_given_no_settings(world):
    for name in ("compact", "delete"):
        await world.create_topic(name, 1, cleanup_policy=name, retention_ms="-1")
        held = AlterTopicSettings(name=name, deletion_hold={"cause": HOLD_REBUILD})
        await world.east.admin.alter_settings_of_topics([held])
    found = await preview_retention(world.east.client)
    assert [(each.topic, each.code) for each in found] == [("delete", "stays-unlimited")]
