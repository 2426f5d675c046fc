"""From when records age, and what a clock that is wrong from the start may delete."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest

from streamkeep_broker.log.directories.clock_note import CLOCK_NOTE_NAME
from streamkeep_broker.tier import uploading
from streamkeep_proto.v1.tier_pb2 import TierEntry
from tests.simulator.months.calendar import DAY_MS, HOUR_MS, MINUTE_MS
from tests.simulator.months.judge import ARCHIVE, AUDIT, ORDERS, TABLE
from tests.simulator.months.story import frequent_checks
from tests.simulator.months.world import TIERED, MonthsWorld
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import DATA

YEAR_MS = 365 * DAY_MS


class World(MonthsWorld):
    def check(self):
        """These tests change settings that the judge relies on."""

    async def write(self, topic, *, age_ms=0, key=b"k", value=b"x"):
        async with self.producer() as producer:
            await self.send(producer, (topic, 0), value, key=key, age_ms=age_ms)

    async def start_after(self, length_ms, topic=ORDERS):
        await self.let_pass(length_ms)
        await asyncio.sleep(3)
        return self.start_offset((topic, 0))

    async def restart(self, *, error_ms=0):
        for each in self.servers:
            each.kill()
        self.calendar.error_ms = error_ms
        await self.cluster.start()
        await self.until(self.is_in_sync, "the cluster starts")

    async def replace_disks(self):
        for number, host in self.cluster.brokers.items():
            host.kill()
            self.give_new_disk(host)
            await self.cluster.start_broker(number)
            await self.until(self.is_in_sync, "an empty broker catches up")


def play(scene):
    async def main(simulation):
        async with World(simulation).running() as world:
            await scene(world)

    with frequent_checks():
        run_simulation(1, main, max_time_s=200)


@pytest.mark.parametrize("topic", [ORDERS, ARCHIVE])
def test_a_backfill_gets_seven_days_from_its_arrival_wherever_it_is_copied(topic):
    async def scene(world):
        await world.write(topic, age_ms=YEAR_MS)
        assert await world.start_after(4 * DAY_MS, topic) == 0
        await world.replace_disks()
        assert await world.start_after(3 * DAY_MS - HOUR_MS, topic) == 0
        assert await world.start_after(2 * HOUR_MS, topic) == 1

    play(scene)


def test_an_object_of_an_earlier_release_ages_from_its_upload():
    def earlier_entry(*, arrival_ms, **fields):
        return TierEntry(**fields)

    async def scene(world):
        await world.write(ORDERS, age_ms=YEAR_MS)
        await world.let_pass(DAY_MS)
        with patch.object(uploading, "TierEntry", earlier_entry):
            await world.admin.alter_topic_settings(ORDERS, set=TIERED)
            await world.start_after(0)
            await world.let_pass(HOUR_MS)
            await world.until(lambda: any(each.log_start_offset for each in world.logs()), "an upload")
        assert await world.start_after(7 * DAY_MS - HOUR_MS) == 0
        assert await world.start_after(2 * HOUR_MS) == 1

    play(scene)


def test_compaction_neither_loses_nor_renews_an_arrival():
    async def scene(world):
        await world.write(ORDERS, age_ms=YEAR_MS)
        await world.write(ORDERS, age_ms=YEAR_MS)
        assert await world.start_after(4 * DAY_MS) == 0
        compacted = {"cleanup_policy": "compact,delete", "max_compaction_lag_ms": "1s"}
        await world.admin.alter_topic_settings(ORDERS, set=compacted)
        await world.until(lambda: sum(it.cleaning.removed_records for it in world.logs()) == 3, "compaction")
        assert await world.start_after(3 * DAY_MS - HOUR_MS) == 0
        assert await world.start_after(2 * HOUR_MS) == 2

    play(scene)


def test_a_retention_that_is_set_counts_from_the_timestamps():
    async def scene(world):
        await world.write(AUDIT, age_ms=4 * DAY_MS)
        assert await world.start_after(2 * HOUR_MS, AUDIT) == 1

    play(scene)


def test_records_whose_timestamps_stand_still_expire_while_more_arrive():
    async def scene(world):
        for days in range(0, 20, 4):
            await world.write(ORDERS, age_ms=YEAR_MS + days * DAY_MS)
            await world.let_pass(HOUR_MS)
            await world.let_pass(4 * DAY_MS - HOUR_MS)
        assert await world.start_after(0) == 3

    play(scene)


def test_an_arrival_by_a_clock_that_was_ahead_does_not_block_retention():
    async def scene(world):
        await world.restart(error_ms=YEAR_MS)
        await world.write(ORDERS)
        await world.restart()
        await world.let_pass(8 * DAY_MS)
        await world.write(ORDERS)
        assert await world.start_after(8 * DAY_MS) == 2

    play(scene)


def test_a_segment_begun_under_a_clock_that_was_ahead_ends_although_its_timestamps_stand_still():
    async def scene(world):
        await world.restart(error_ms=YEAR_MS)
        await world.write(ORDERS)
        await world.restart()
        for _ in range(2):
            await world.let_pass(8 * DAY_MS)
            await world.write(ORDERS, age_ms=YEAR_MS)
            await world.let_pass(HOUR_MS)
        assert await world.start_after(8 * DAY_MS) == 3

    play(scene)


@pytest.mark.parametrize("note", ["intact", "damaged"])
def test_a_wrong_clock_at_the_start_deletes_nothing_for_an_hour_even_on_full_disks(note):
    async def scene(world):
        await world.admin.alter_topic_settings(TABLE, set={"max_compaction_lag_ms": "1s"})
        for topic in (ORDERS, ARCHIVE, AUDIT):
            await world.write(topic)
        await world.write(TABLE, value=None)
        await world.write(TABLE, key=b"last")
        await world.start_after(2 * HOUR_MS)
        for host in world.cluster.brokers.values() if note == "damaged" else ():
            host.disk.flip_bit(Path(DATA, CLOCK_NOTE_NAME), 3, 1)
        for _ in range(2):
            await world.restart(error_ms=YEAR_MS)
            await world.write(TABLE, key=b"last")  # so that compaction runs
            await world.start_after(20 * MINUTE_MS)
        for host in world.cluster.brokers.values():
            host.disk.set_capacity(host.disk.used() * 101 // 100)
        await world.start_after(15 * MINUTE_MS)
        assert not any(each.start_offset or each.compacted.dropped_end for each in world.logs())
        for host in world.cluster.brokers.values():
            host.disk.set_capacity(1 << 40)
        assert await world.start_after(HOUR_MS) == 1
        await world.let_pass(DAY_MS)
        await world.until(lambda: any(each.compacted.dropped_end for each in world.logs()), "tombstones go")

    play(scene)


def test_brokers_that_restart_every_twenty_minutes_still_erase_on_time():
    async def scene(world):
        await world.write(AUDIT)
        await world.start_after(3 * DAY_MS - 30 * MINUTE_MS)
        for expected in (0, 1):
            await world.restart()
            assert await world.start_after(20 * MINUTE_MS, AUDIT) == expected

    play(scene)


@pytest.mark.parametrize("note", ["intact", "damaged"])
def test_a_clock_that_starts_behind_does_not_make_tombstones_look_old(note):
    async def scene(world):
        await world.write(TABLE, value=None)
        await world.write(TABLE, key=b"last")
        await world.start_after(2 * HOUR_MS)
        for host in world.cluster.brokers.values() if note == "damaged" else ():
            host.disk.flip_bit(Path(DATA, CLOCK_NOTE_NAME), 3, 1)
        await world.restart(error_ms=-YEAR_MS)
        for broker in world.brokers().values():
            (log,) = (each for each in broker.logs if each.topic == TABLE)
            await world.until(log.begin_segment, "a roll")
            broker.logs.request_flush(log)
        await world.start_after(MINUTE_MS)
        for each in world.servers:
            each.machine.clock.jump(YEAR_MS)
        await world.start_after(MINUTE_MS)
        await world.start_after(2 * HOUR_MS)
        assert not any(each.compacted.dropped_end for each in world.logs())
        await world.start_after(2 * DAY_MS)
        assert any(each.compacted.dropped_end for each in world.logs())

    play(scene)
