"""A scattered read downloads little, and readers that move forward still need few requests."""

from functools import partial

import pytest

from streamkeep import Producer
from streamkeep_broker.log.background import indexing
from streamkeep_broker.tier import remote_log, uploading
from streamkeep_common.records.frame import unpack_header
from tests.simulator.backups.world import few_partitions, started
from tests.simulator.simulation import run_simulation
from tests.support.waiting import eventually

BLOCK_BYTES, BLOCKS, RECORDS = 64_000, 8, 480


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(uploading, "BLOCK_BYTES", BLOCK_BYTES)
    monkeypatch.setattr(remote_log, "SCATTERED_BYTES", BLOCK_BYTES // 8)


def costs(*patterns):
    """Read each list of offsets with an empty cache, and return the sizes of the downloads for each."""

    async def story(simulation):
        async with started(simulation) as world:
            await world.create_topic("t", 1, tier_upload_ms="20s", local_retention_ms="1s")
            rng, get_range, found = simulation.rng("values"), world.bucket.get_range, []
            async with Producer(world.east.client) as producer:
                for _ in range(RECORDS):
                    await producer.send_and_wait("t", rng.randbytes(900))
            tiers = world.east.cluster.brokers[1].machine.component.tiers
            (tier,) = (each for each in tiers if each.log.topic == "t")

            async def is_released():
                assert tier.log.log_start_offset == RECORDS

            async def counted(name, start, end):
                found[-1].append(end - start)
                return await get_range(name, start, end)

            def read(offset, wake):
                return tier.remote.read(offset, max_bytes=1, end_offset=RECORDS, wake=wake)[0]

            await eventually(is_released, 90)
            world.bucket.get_range = counted
            for offsets in patterns:
                found.append([])
                for offset in offsets:
                    piece = await tier.remote.wait_for(partial(read, offset))
                    assert (unpack_header(piece.data).base_offset, piece.next_offset) == (offset, offset + 1)
                await world.sleep(1)
                for download in list(tiers.downloads._all.values()):
                    tiers.downloads._drop(download)
            return found

    with few_partitions():
        return run_simulation(1, story)


def test_scattered_reads_get_sections_and_forward_readers_get_blocks():
    scattered, *forward = costs([300, 0, 301, 479, 70, 140, 200], range(0, RECORDS, 5), range(RECORDS))
    assert len(scattered) <= 8 and max(scattered) <= BLOCK_BYTES / 16
    for sizes in forward:
        assert len(sizes) <= 1 + remote_log.DENSE_SECTIONS + BLOCKS
        assert sum(sizes) <= BLOCKS * BLOCK_BYTES


def test_an_object_without_sections_costs_a_block_and_nothing_in_advance(monkeypatch):
    monkeypatch.setattr(indexing, "SECTIONS_PER_BLOCK", 1)
    ((_index, *blocks),) = costs([300, 10])
    assert len(blocks) == 2
