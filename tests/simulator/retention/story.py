"""One seed: readers that stop, on untiered topics, while servers fail and disks fill; then a long pause."""

import asyncio
from contextlib import contextmanager
from unittest.mock import patch

from streamkeep_broker.groups import host, offsets
from streamkeep_broker.hosting.peers import Peers
from streamkeep_common.methods import FETCH_OFFSETS
from tests.simulator.retention import readers
from tests.simulator.retention.readers import GROUP, ORDERS, PARTITIONS, SINK, TABLE, Readers
from tests.simulator.seed_run import Result, run_story
from tests.simulator.tiers.faults import ServerFaults
from tests.simulator.tiers.world import TiersWorld, shortened
from tests.simulator.violation import require

OFFSETS_STAY = "the offsets of a named group never expire, and those of others do"
SILENT = "without the setting, brokers ask nothing"

FAULTS = 10
RESERVE_BYTES = 1 << 20
SETTINGS = {"min_free_bytes": str(RESERVE_BYTES), "offset_retention_ms": "60s"}
REQUIRED = (
    *readers.REQUIRED,
    "disk full",
    "long pause",
    "killed",
    "power cut",
    "disk replaced",
    "paused",
    "brokers parted",
)
"""Over a hundred seeds none of these may be zero."""


class Story(ServerFaults):
    async def play(self):
        reading = Readers(self.world)
        await reading.start(tier="off")
        faults = [self.crash, self.replace_disk, self.pause, self.cut_off, self.kill_coordinator]
        faults += [self.part_brokers, self.fill_disks, self.fill_disks]
        for _ in range(FAULTS):
            await asyncio.sleep(self.rng.uniform(0.5, 3))
            await self.rng.choice(faults)(self.rng.choice(list(self.cluster.brokers)))
        committed = await reading.finish()
        if self.world.simulation.seed % 4 == 1:  # The pause takes as long as all the rest.
            await self.outlast_offsets(committed)
        await self.remove_setting()

    async def part_brokers(self, number):
        self.note("brokers parted")
        link = f"broker-{number}", f"broker-{number % 3 + 1}"
        self.cluster.fabric.cut(*link)
        await asyncio.sleep(self.rng.uniform(1, 8))
        self.cluster.fabric.mend(*link)

    async def fill_disks(self, _number):
        self.note("disk full")
        hosts = self.rng.sample(list(self.cluster.brokers.values()), self.rng.randint(1, 3))
        for each in hosts:
            each.disk.set_capacity(each.disk.used() + RESERVE_BYTES // 2)
        await asyncio.sleep(self.rng.uniform(3, 8))
        for each in hosts:
            each.disk.set_capacity(1 << 40)

    async def outlast_offsets(self, committed):
        self.note("long pause")
        admin = self.world.admin
        (await admin.alter_group_offsets("passer-by", {PARTITIONS[0]: 0})).values_or_raise()
        await asyncio.sleep(70)
        found = (await admin.list_group_offsets([GROUP, SINK, "passer-by"])).succeeded
        offsets = {each: it.offset for each, it in found.get(GROUP, {}).items()}
        require(
            offsets == committed and found.get(SINK) and not found.get("passer-by"), OFFSETS_STAY, str(found)
        )

    async def remove_setting(self):
        for topic in (ORDERS, TABLE):
            await self.world.admin.alter_topic_settings(topic, unset=["retain_for"])
        await asyncio.sleep(2)
        with patch.object(Peers, "call", autospec=True, side_effect=Peers.call) as call:
            await asyncio.sleep(3)
        asked = [each for each in call.call_args_list if FETCH_OFFSETS in each.args]
        require(not asked, SILENT, str(asked))


@contextmanager
def frequent_expiry():
    with shortened(), patch.object(host, "EXPIRY_S", 2.0), patch.object(offsets, "MAX_IDLE_GROUPS", 0):
        yield


async def story(simulation):
    async with TiersWorld(simulation, **SETTINGS).running() as world:
        await Story(world).play()
    return Result.of(simulation)


def run_seed(seed, *, keep_trace=False):
    """Raises SeedFailedError."""
    return run_story(seed, story, shortened=frequent_expiry(), keep_trace=keep_trace, has_rows=True)
