"""Comparing unequally compacted replicas may take any time, as long as the brokers keep reading."""

import asyncio
import hashlib

import pytest

from streamkeep import Admin, Producer
from streamkeep_broker.log.background.tasks import LAST_VALUES, carry_out
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

KEYS, TIMEOUT_S, TIMESTAMP_MS = 3_000, 10, 1_700_000_000_000


class SlowHashing:
    def __init__(self, disk, step_s, map_bytes):
        self.disk, self.step_s, self.map_bytes, self.running = disk, step_s, map_bytes, 0

    async def do(self, task):
        if task["kind"] == LAST_VALUES:
            task["task"]["map_bytes"] = self.map_bytes
        self.running += 1
        try:
            for result in carry_out(self.disk, task, pace=lambda _size: None):
                await asyncio.sleep(self.step_s if task["kind"] == LAST_VALUES else 0)
                yield result
        finally:
            self.running -= 1

    async def close(self):
        pass


def verify(step_s, on_progress=None):
    """Return the result, and the hash that brokers of every version must give."""

    async def story(simulation):
        settings, last = {"compaction_check_ms": "1s"}, {}
        world = WholeCluster(simulation, brokers=2, broker_settings=settings)
        await world.start_coordinator()
        for number, map_bytes in ((1, 2**24), (2, 2**16)):
            work = SlowHashing(world.brokers[number].disk, step_s, map_bytes)
            world.broker_seams["heavy_work"] = work
            await world.start_broker(number)
            settings.update(compaction_check_ms="1d")
        async with world.client() as client, Admin(client) as admin, Producer(client) as producer:
            compacted = {"cleanup_policy": "compact", "segment_bytes": "1MiB"}
            await admin.create_topic("t", partitions=1, replication_factor=2, settings=compacted)
            for offset in range(2 * KEYS):
                key, value = b"%d" % world.rng.randrange(2 * KEYS), world.rng.randbytes(500)
                await producer.send("t", value if offset % 9 else None, key=key, timestamp_ms=TIMESTAMP_MS)
                hashed = hashlib.sha256(b"%d %d %d " % (offset, TIMESTAMP_MS, len(key)) + key + value)
                last[key] = int.from_bytes(hashed.digest()) if offset % 9 else 0
            await producer.flush()
            await world.sleep(5)
            (found,) = await admin.verify_replicas(["t"], on_progress=on_progress)
            await world.sleep(1)
            assert not work.running, "an abandoned hash would block compaction"
        return found, (sum(last.values()) % 2**256).to_bytes(32)

    return run_simulation(1, story)


@pytest.fixture(autouse=True)
def short_timeout(monkeypatch):
    monkeypatch.setattr("streamkeep.admin.hashing.HASH_TIMEOUT_S", TIMEOUT_S)


def test_a_hash_that_outlasts_the_timeout_finishes_whether_or_not_the_keys_fit_in_memory():
    reports = []
    found, expected = verify(TIMEOUT_S - 2, lambda *each: reports.append(each))
    assert found.identical and not found.seen_wrong
    assert found.replicas[2].sha256 == expected
    done = [each for each, _ in reports]
    assert done == sorted(done) and len(set(done)) > 10 and done[-1] == reports[-1][1]


def test_a_hash_that_stops_is_reported_and_abandoned():
    found, _ = verify(10_000)
    assert "no progress in hashing" in str(found.replicas[2])
