"""`make allocations`: compressed batches cannot make a process allocate or keep what they expand to.

tracemalloc counts every thread of the process, so these bounds are checked apart from the test suite.
"""

import tracemalloc

import pytest

from streamkeep_common.errors import InvalidBatchError
from streamkeep_common.limits import MIB
from streamkeep_common.records import Codec, compress, decompress
from streamkeep_common.records.frame import produced_values, records_crc
from tests.support.broker.clients import item, make_batch
from tests.unit.broker.world import TOPIC, OneBroker, simulated

COMPRESSED = [codec for codec in Codec if codec is not Codec.NONE]
TEXT = b"departure delayed by weather; " * 1_000


@pytest.mark.parametrize("codec", COMPRESSED)
def test_a_bomb_is_refused_without_allocating_what_it_holds(codec: Codec) -> None:
    bomb = compress(codec, bytes(64 * MIB))
    tracemalloc.start()
    try:
        with pytest.raises(InvalidBatchError, match="more than"):
            decompress(codec, bomb, max_bytes=2 * MIB)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 6 * MIB


@pytest.mark.parametrize("codec", COMPRESSED)
def test_an_ordinary_batch_does_not_allocate_the_bound(codec: Codec) -> None:
    frame = compress(codec, TEXT)
    tracemalloc.start()
    try:
        decompress(codec, frame, max_bytes=64 * MIB)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1 * MIB


@simulated
async def test_a_refused_batch_is_not_kept_as_it_was_opened_while_it_waits_for_its_turn(
    world: OneBroker,
) -> None:
    await world.start(broker={"disk_stall_ms": "60000"})
    producer = world.producer()
    bomb = make_batch([bytes(40 * MIB)], codec=Codec.ZSTD)
    bomb.records *= 2
    bomb.records_crc32c = records_crc(produced_values(bomb), bomb.records)
    world.machine.workers.stall()
    tracemalloc.start()
    try:
        await producer.send(item(TOPIC, make_batch([b"a"])), item(TOPIC, bomb))
        await producer.receive()
        assert not producer.results
        assert tracemalloc.get_traced_memory()[0] < MIB
    finally:
        tracemalloc.stop()
