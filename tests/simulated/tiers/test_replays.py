"""A replay downloads little more than it reads, at any speed and whether or not its blocks fit the cache."""

import pytest

from streamkeep import Admin, Consumer, Producer
from streamkeep_broker.tier import blocks, remote_log, uploading
from streamkeep_common.errors import CorruptLogError
from tests.simulator.bucket import SimBucket
from tests.simulator.simulation import run_simulation
from tests.simulator.whole_cluster import WholeCluster

BLOCK_BYTES, PARTITIONS, RECORDS = 16_000, 8, 40


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(uploading, "BLOCK_BYTES", BLOCK_BYTES)
    monkeypatch.setattr(uploading, "OBJECT_BYTES", 2 * BLOCK_BYTES)
    monkeypatch.setattr(blocks, "MIN_PART_BYTES", BLOCK_BYTES // 64)
    monkeypatch.setattr(remote_log, "SCATTERED_BYTES", BLOCK_BYTES // 8)


def replay(*, cached_blocks, pause_s, window_bytes, damage=lambda data: data):
    """Read a topic that is only in the bucket, and return the ratio of downloaded to uploaded bytes."""

    async def story(simulation):
        world = WholeCluster(simulation, broker_settings={"retention_check_ms": "1s"})
        bucket = SimBucket(simulation.rng("bucket"))
        world.broker_seams["open_bucket"] = bucket.open
        await world.start()
        tiers = world.brokers[1].machine.component.tiers
        tiers.downloads._limit_bytes = cached_blocks * BLOCK_BYTES
        values = [world.rng.randbytes(world.rng.randrange(2_000)) for _ in range(RECORDS)]
        async with world.client() as client, Admin(client) as admin, Producer(client) as producer:
            await admin.enable_tier(bucket.url)
            settings = {"tier": "on", "tier_upload_ms": "5s", "local_retention_ms": "1s"}
            await admin.create_topic("t", partitions=PARTITIONS, settings=settings)
            for value in values:
                for partition in range(PARTITIONS):
                    await producer.send("t", value, partition=partition)
                await producer.flush()
            await world.sleep(20)
            logs = {key: damage(data) for key, data in bucket.objects.items() if key.endswith(".log")}
            bucket.objects.update(logs)
            tiers.store.downloaded_bytes = 0  # the objects were verified before their release
            async with Consumer(client, fetch_buffer_bytes=PARTITIONS * window_bytes) as consumer:
                partitions = await consumer.partitions_for("t")
                await consumer.assign(dict.fromkeys(partitions, "earliest"))
                read = [[] for _ in partitions]
                async for record in consumer.records(until=await consumer.end_offsets(partitions)):
                    read[record.partition].append(record.value)
                    await world.sleep(pause_s)
        assert read == [values] * PARTITIONS
        return tiers.store.downloaded_bytes / sum(map(len, logs.values()))

    return run_simulation(1, story)


@pytest.mark.parametrize(
    ("cached_blocks", "pause_s", "window_bytes"),
    [(64, 0.7, 4_000), (4, 0.1, 500), (12, 0.1, 12_000), (2, 0, 4_000)],
)
def test_a_replay_downloads_at_most_half_as_much_again(cached_blocks, pause_s, window_bytes):
    assert 1 <= replay(cached_blocks=cached_blocks, pause_s=pause_s, window_bytes=window_bytes) <= 1.5


@pytest.mark.parametrize("position", [2, 20, 150])
def test_damage_in_part_of_a_block_is_named(position):
    def damage(data):
        return data[:position] + bytes([data[position] ^ 1]) + data[position + 1 :]

    with pytest.raises(CorruptLogError, match=r"\.log in the bucket is damaged"):
        replay(cached_blocks=1, pause_s=0, window_bytes=4_000, damage=damage)
