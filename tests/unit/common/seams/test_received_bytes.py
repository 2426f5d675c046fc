"""A connection's bytes are read as they were sent, however they were divided."""

import random

import pytest

from streamkeep_common.seams.tcp.received_bytes import SMALL_CHUNK_BYTES, ReceivedBytes

SIZES = [0, 1, 2, 12, SMALL_CHUNK_BYTES - 1, SMALL_CHUNK_BYTES, 3 * SMALL_CHUNK_BYTES]


@pytest.mark.parametrize("seed", range(10))
def test_reads_of_any_size_equal_those_of_one_buffer(seed):
    rng, received, model = random.Random(seed), ReceivedBytes(), b""
    for _ in range(500):
        if rng.random() < 0.5:
            received.add(chunk := rng.randbytes(rng.choice(SIZES)))
            model += chunk
        else:
            size = min(len(model), rng.choice([*SIZES, len(model)]))
            taken = received.take(size)
            assert type(taken) is bytes and taken == model[:size]
            model = model[size:]
        assert received.size == len(model)


def test_single_bytes_do_not_each_get_a_chunk():
    received = ReceivedBytes()
    for _ in range(10 * (SMALL_CHUNK_BYTES - 1)):
        received.add(b"x")
    assert len(received._chunks) == 10
