"""Offsets without records, and segments that are gone on purpose, are no damage to a broker that starts."""

from unittest.mock import patch

from streamkeep import Producer
from streamkeep_broker.log.directories.open_logs import OpenLogs
from tests.simulated.mirror_operations.scenes import fail_over
from tests.simulator.backups.world import few_partitions, started
from tests.simulator.simulation import run_simulation

SMALL = {"segment_bytes": "4096"}
RECORDS = 12


def play(story):
    async def main(simulation):
        async with started(simulation, compaction_check_ms="500", checkpoint_ms="500") as world:
            await story(world)

    with few_partitions():
        run_simulation(1, main, max_time_s=600)


async def fill(region):
    """Every other record replaces an earlier one."""
    async with Producer(region.client, compression="none") as producer:
        for number in range(RECORDS):
            await producer.send_and_wait("t", b"." * 1500, key=b"%d" % (number % 2 * number), partition=0)


async def restarted_log(world, region):
    """Kill the broker and start it again. Return the topic's log, whose closed segments were all checked."""
    add, logs = OpenLogs.add, []

    def noting_add(*arguments):
        logs.append(add(*arguments))
        assert not logs[-1].defects
        assert not logs[-1].hole_at_start
        return logs[-1]

    await world.sleep(5)
    region.cluster.brokers[1].kill()
    with patch.object(OpenLogs, "add", noting_add):
        await region.cluster.start_broker(1)
    (log,) = [each for each in logs if each.topic == "t"]
    assert len(log.segments) > 2
    return log


def test_a_compacted_log_its_mirror_and_the_offsets_that_a_failover_has_skipped():
    async def story(world):
        settings = SMALL | {"cleanup_policy": "compact", "min_cleanable_ratio": "0.01"}
        await world.east.admin.create_topic("t", partitions=1, settings=settings)
        await fill(world.east)
        assert (await restarted_log(world, world.east)).compacted.compacted_end
        await world.stop_link(await world.run_link(config := world.config("t")))
        assert (await restarted_log(world, world.west)).compacted.compacted_end
        await world.operate(fail_over, config)
        await fill(world.west)
        assert (await restarted_log(world, world.west)).segments[-2].base_offset > 2 * RECORDS

    play(story)


def test_a_tiered_log_and_its_restored_copy():
    async def story(world):
        await world.create_topic("t", 1, **SMALL, local_retention_bytes="10000", tier_upload_ms="1000")
        await fill(world.east)
        await world.back_up()
        assert (await restarted_log(world, world.east)).segments[0].base_offset > 0
        await world.restore()
        await fill(world.west)
        await restarted_log(world, world.west)

    play(story)


def test_a_log_whose_first_records_were_deleted_up_to_the_middle_of_a_segment():
    async def story(world):
        await world.east.admin.create_topic("t", partitions=1, settings=SMALL)
        await fill(world.east)
        await world.east.admin.delete_records({("t", 0): 3})
        log = await restarted_log(world, world.east)
        assert 0 < log.segments[0].base_offset < log.log_start_offset

    play(story)
