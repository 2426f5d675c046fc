"""A topic that cannot be backed up fails the command and health, but the others still get their backup."""

import pytest

from streamkeep.backup import BackupError
from tests.simulated.backups.test_health import fill, warnings
from tests.simulator.backups.world import few_partitions, started, with_a_bucket
from tests.simulator.simulation import run_simulation


async def check_that_only_good_is_saved(world, reason, faulty):
    await world.east.write("good", [b"b"])
    with pytest.raises(BackupError, match=f"{reason}.*all topics but {faulty} are in the partial backup"):
        await world.back_up(wait_s=20)
    newest = (await world.archive().list_backups())[-1]
    assert (newest.topics, newest.is_partial) == (["good"], True)
    await world.restore(name=newest.name)
    assert await world.west.values("good") == [[b"a", b"b"]]


@with_a_bucket
async def test_missing_objects_stop_no_other_topic(world):
    for topic in ("good", "bad", "worse"):
        await fill(world, topic)
    await world.back_up()
    for key in [each for each in world.bucket.objects if each.endswith(".log") and "/good-" not in each]:
        del world.bucket.objects[key]
    await world.sleep(2)
    await check_that_only_good_is_saved(world, "bad-0", "bad.*worse")
    assert list(await warnings(world.east)) == ["backup-failing"]
    with pytest.raises(BackupError, match="bad-0"):  # The partial one does not pass for the whole cluster.
        await world.restore(topics=["bad"])


def test_an_offline_partition_stops_no_other_topic():
    async def main(simulation):
        async with started(simulation, brokers=3) as world:
            east = world.east
            await fill(world, "good")
            await east.admin.create_topic("bad", partitions=1, replication_factor=1)
            await east.write("bad", [b"a"])
            whole = await world.back_up()
            east.cluster.brokers[(await east.admin.describe_topic("bad")).partitions[0].leader].kill()
            await world.sleep(30)
            await check_that_only_good_is_saved(world, "bad-0 has no leader", "bad")
            assert (await world.archive().find(None, topics=())).info.name == whole.name

    with few_partitions():
        run_simulation(1, main, max_time_s=600)
