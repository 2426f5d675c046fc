"""What an operator sees of a restored topic, and of the end of its hold on deletion."""

from streamkeep.backup import apply_retention, preview_retention
from tests.sim.backups.world import with_a_bucket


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
