import random

import pytest

from streamkeep.connect import Batching, Partition, Record
from streamkeep.connect.records import size_of
from streamkeep.connect.tasks.sink_consumer import PartitionBuffer
from streamkeep.consumer.records import ConsumedBatch


@pytest.mark.parametrize("max_records", [1, 256, 257, 10_000])
@pytest.mark.parametrize("max_bytes", [0, 7, 1_000, 10**6])
def test_a_buffer_returns_its_records_unchanged_in_the_shortest_ranges_that_reach_a_limit(
    max_records, max_bytes
):
    rng, buffer, expected = random.Random(1), PartitionBuffer(Partition("t", 3, "id"), None), []
    for keys, headers in [(None, {}), ([b"key", None] * 250, {4: [("h", b"v")]})]:
        offsets, values = range(buffer.end, buffer.end + 1_000, 2), rng.choices([None, b"", b"value"], k=500)
        buffer.add(
            ConsumedBatch(buffer.key, offsets, range(500), keys, values, headers, 0, offsets.stop, 0), 0
        )
        buffer.end = offsets.stop
        expected += [
            Record("t", values[i], keys and keys[i], i, headers.get(i, ()), 3, offsets[i]) for i in range(500)
        ]

    def is_full(records):
        return len(records) >= max_records or size_of(list(records)) >= max_bytes

    while span := buffer.due(Batching(max_records, max_bytes), 0, forced=True):
        taken, buffer.start = buffer.take(span), span.end
        assert (list(taken), taken[0]) == (expected[: len(taken)], expected[0])
        del expected[: len(taken)]
        assert is_full(taken) or not expected
        assert len(taken) == 1 or not is_full(taken[:-1])
    assert (expected, buffer.bytes) == ([], 0)
