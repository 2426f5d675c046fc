"""One seed: months pass with default settings, while readers stop and return, and servers and clocks fail."""

import asyncio
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import takewhile
from unittest.mock import patch

from streamkeep_broker.groups import host
from streamkeep_broker.log import maintenance
from tests.simulator.months.calendar import DAY_MS, HOUR_MS, MINUTE_MS
from tests.simulator.months.judge import (
    ARCHIVE,
    AUDIT,
    ENDS,
    NOT_REFUSED,
    ON_TIME,
    ORDERS,
    PARTITIONS,
    RETENTION_MS,
    TABLE,
    WAITING_MS,
)
from tests.simulator.months.readers import Group, Queue, ShareGroup
from tests.simulator.months.world import CHECK_S, MonthsWorld
from tests.simulator.recovery.restores import small_internal_topics
from tests.simulator.seed_run import Result, run_story
from tests.simulator.violation import require

STEPS = 8
ORDER = bytes(40_000)
SMALL_ORDER = bytes(10_000)

REQUIRED = (
    *("killed", "power cut", "disk replaced", "brokers parted", "clock jumped", "started with a wrong clock"),
    *("backfill", "disk filling", "given up for a disk", "limit reached", "loss in health"),
    *(f"{each} deleted after waiting" for each in (ORDERS, ARCHIVE, TABLE)),
    *(f"{each} overtaken" for each in ("group", "queue", "share group")),
    "explicit retention overtook a reader",
)
"""Over a hundred seeds none of these may be zero."""


class Story:
    def __init__(self, world):
        self.world, self.rng, self.note = world, world.rng, world.note
        self.cluster, self.calendar, self.judge = world.cluster, world.calendar, world.judge
        self._returns_ms = {}
        self._has_wrong_arrivals = False

    async def play(self):
        for kind in self.rng.sample((Group, Queue, ShareGroup), self.rng.randint(1, 3)):
            reader = kind(self.world)
            await reader.start()
            self.judge.readers.append(reader)
            self._stop(reader)
        events = [self.crash, self.replace_disk, self.part_brokers, self.jump_clock, self.start_wrong]
        events += [self.fill_disks] * 2 + [self.pass_days] * 5
        for _ in range(STEPS):
            await self.write()
            await self.rng.choice(events)()
            await self.check_explicit_retention()
            for reader in self.judge.readers:
                if self._returns_ms[reader] <= self.calendar.now_ms():
                    await reader.catch_up()
                    self._stop(reader)
        await self.end_waiting()

    def _stop(self, reader):
        self._returns_ms[reader] = self.calendar.now_ms() + self.rng.choice((1, 10, 25, 33, 50)) * DAY_MS

    async def write(self, *, is_misdated=False):
        world, rng = self.world, self.rng
        age_ms = rng.choice((0, 0, 0, 5, 60, 400)) * DAY_MS
        if age_ms:
            self.note("backfill")
        async with world.producer() as producer:
            send = partial(world.send, producer, is_misdated=is_misdated)
            await asyncio.gather(
                *(
                    send(each, ORDER if each[0] == ORDERS else b"x", age_ms=age_ms)
                    for each in PARTITIONS
                    if each[0] != TABLE
                ),
                *(send((TABLE, 0), value, key=b"%d" % rng.randrange(20)) for value in (None, bytes(500))),
            )

    async def check_explicit_retention(self):
        world, start = self.world, self.judge.explicit_start()
        await world.until(lambda: world.start_offset((AUDIT, 0)) >= start, ON_TIME, lambda: f"below {start}")

    async def end_waiting(self):
        world, ledgers = self.world, self.judge.ledgers
        ends = {each: max(ledgers[each]) + 1 for each in PARTITIONS if each[0] in (ORDERS, ARCHIVE)}
        if self._has_wrong_arrivals:  # Only a later segment shows when those records have really arrived.
            for _ in range(2):
                await world.let_pass(8 * DAY_MS)
                await self.write()
        if self.rng.random() < 0.5:
            for reader in self.judge.readers:
                await reader.catch_up()
        else:
            await world.let_pass(WAITING_MS)
        await world.let_pass(RETENTION_MS + DAY_MS)
        await world.until(
            lambda: all(world.start_offset(each) >= end for each, end in ends.items()), ENDS, world.logs
        )
        world.check()

    # --- what happens while the days pass ---

    async def pass_days(self):
        await self.world.let_pass(self.rng.uniform(2, 14) * DAY_MS)

    async def _recover(self):
        """Wait for the replicas, and outlast the hour in which brokers doubt their clocks."""
        await self.world.until(self.world.is_in_sync, "replicas catch up")
        await self.world.let_pass(2 * HOUR_MS)

    def _stop_server(self, server):
        self.world.check()
        is_killed = self.rng.random() < 0.5
        self.note("killed" if is_killed else "power cut")
        server.kill() if is_killed else server.cut_power()

    async def crash(self):
        number = self.rng.choice(list(self.cluster.brokers))
        self._stop_server(self.cluster.brokers[number])
        await self.pass_days()
        await self.cluster.start_broker(number)
        await self._recover()

    async def replace_disk(self):
        self.note("disk replaced")
        number = self.rng.choice(list(self.cluster.brokers))
        self._stop_server(self.cluster.brokers[number])
        self.world.give_new_disk(self.cluster.brokers[number])
        await self.cluster.start_broker(number)
        await self._recover()
        await self.pass_days()

    async def part_brokers(self):
        """A leader cannot ask some host how far its readers are."""
        self.note("brokers parted")
        link = [f"broker-{each}" for each in self.rng.sample(list(self.cluster.brokers), 2)]
        self.cluster.fabric.cut(*link)
        await self.pass_days()
        self.cluster.fabric.mend(*link)
        await self._recover()

    async def jump_clock(self):
        self.note("clock jumped")
        clock = self.rng.choice(self.world.servers).machine.clock
        await self._correct_within_an_hour([clock], self._draw_error_ms(), is_off=False)

    async def start_wrong(self):
        """All servers start with the same wrong time, so that none can notice it."""
        self.note("started with a wrong clock")
        for server in self.world.servers:
            self._stop_server(server)
        error_ms = self.calendar.error_ms = self._draw_error_ms()
        await self.cluster.start_coordinator()
        await asyncio.gather(*map(self.cluster.launch_broker, self.cluster.brokers))
        self.calendar.error_ms = 0
        await self.world.until(self.world.is_in_sync, "the cluster starts")
        clocks = [each.machine.clock for each in self.world.servers]
        await self._correct_within_an_hour(clocks, error_ms, is_off=True)

    def _draw_error_ms(self):
        return self.rng.choice((365, 365, -365)) * DAY_MS

    async def _correct_within_an_hour(self, clocks, error_ms, *, is_off):
        for each in () if is_off else clocks:
            each.jump(error_ms)
        await self.world.let_pass(5 * MINUTE_MS)
        if error_ms > 0:  # A clock that is behind refuses the records as being from the future.
            self._has_wrong_arrivals = True
            await self.write(is_misdated=True)
        await self.world.let_pass(45 * MINUTE_MS)
        for each in clocks:
            each.jump(-error_ms)
        await self.world.let_pass(MINUTE_MS)
        await self._recover()

    async def fill_disks(self):
        """Leave some disks less room than the next records need, but enough if nothing waited."""
        await self.pass_days()
        numbers = self.rng.sample(list(self.cluster.brokers), self.rng.randint(1, 3))
        brokers = [self.world.brokers()[each] for each in numbers]
        count = min(map(self._overdue_bytes, brokers)) * 4 // 5 // len(SMALL_ORDER)
        if not count:
            return
        self.note("disk filling")
        self.judge.disk_is_filling()
        disks = [self.cluster.brokers[each].disk for each in numbers]
        for each in disks:
            each.set_capacity(each.used() * 5 // 4)
        await asyncio.sleep(1)  # for the brokers to measure that
        async with self.world.producer() as producer:
            for _ in range(min(count, 25)):
                await self.world.send(producer, (ORDERS, self.rng.randrange(2)), SMALL_ORDER)
                await asyncio.sleep(0.05)
                full = [it.reason for each in brokers for it in each.logs.directories if it.is_full]
                require(not full, NOT_REFUSED, str(full))
        for each in disks:
            each.set_capacity(1 << 40)
        await asyncio.sleep(1)
        self.judge.disk_is_filling()

    def _overdue_bytes(self, broker):
        """Return the size of the segments that the broker would not have if nothing waited."""
        size = 0
        for log in (each.log for each in broker.partitions if each.log.topic == ORDERS):
            overdue = takewhile(
                lambda it, named=(ORDERS, log.partition): self.judge.is_overdue(
                    named, range(it.base_offset, it.next_offset)
                ),
                log.segments,
            )
            size += sum(each.size for each in overdue)
        return size


@contextmanager
def frequent_checks():
    with small_internal_topics(), ExitStack() as stack:
        stack.enter_context(patch.object(host, "EXPIRY_S", CHECK_S))
        stack.enter_context(patch.object(maintenance, "CLOCK_NOTE_MS", CHECK_S * 1000))
        yield


async def story(simulation):
    async with MonthsWorld(simulation).running() as world:
        await Story(world).play()
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=frequent_checks(), keep_trace=keep_trace, has_rows=True)
