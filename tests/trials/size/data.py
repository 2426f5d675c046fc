"""Records that follow from their partition and offset, and are cheap to write and to check by the million."""

import random
from dataclasses import dataclass
from functools import cache
from itertools import cycle, islice

from streamkeep import Producer
from tests.trials.size.writer import batches_of

PERIOD = 4_999
"""Values repeat after this many offsets. Timestamps never repeat."""
CHUNK = 20_000


@cache
def _pool(value_bytes):
    rng = random.Random(value_bytes)
    return [rng.randbytes(value_bytes // 2).hex().encode() for _ in range(PERIOD)]


def key_of(number):
    return b"customer-%011d" % number


@dataclass(frozen=True)
class Data:
    """A topic with `records` in each partition. If there are fewer `keys`, the last records are updates."""

    topic: str
    first_ms: int
    records: int
    value_bytes: int
    partitions: int = 1
    keys: int = 0

    def __str__(self):
        size = f"{self.records * self.value_bytes / 2**20:,.0f} MiB"
        return f"{self.keys:,} keys" if self.keys else f"{self.partitions} x {size}"

    def value(self, partition, offset):
        return _pool(self.value_bytes)[(offset + partition) % PERIOD]

    def _values(self, partition, offsets):
        start = (offsets.start + partition) % PERIOD
        return list(islice(cycle(_pool(self.value_bytes)), start, start + len(offsets)))

    def _keys(self, offsets):
        return [key_of(each % self.keys) for each in offsets] if self.keys else None

    def _timestamps(self, offsets):
        return list(range(self.first_ms + offsets.start, self.first_ms + offsets.stop))

    async def write(self, bootstrap, start=0, end=None):
        end = self.records if end is None else end
        async with Producer(bootstrap) as producer:
            for first in range(start, end, CHUNK):
                offsets = range(first, min(first + CHUNK, end))
                columns = {"keys": self._keys(offsets), "timestamps_ms": self._timestamps(offsets)}
                for partition in range(self.partitions):
                    values = self._values(partition, offsets)
                    await (await producer.send_many(self.topic, values, partition=partition, **columns))

    async def check(self, bootstrap, start=0):
        """Assert that the topic has exactly the records from the offset `start` on."""
        ends = [start] * self.partitions
        async for batch in batches_of(bootstrap, self.topic):
            self.check_batch(batch, ends)
        assert ends == [self.records] * self.partitions, f"{self.topic} ends at {ends}, not at {self.records}"

    def check_batch(self, batch, ends):
        """Assert that the batch continues its partition's entry in `ends`, and advance that."""
        partition = batch.topic_partition.partition
        offsets = range(ends[partition], ends[partition] + len(batch.offsets))
        where = f"{batch.topic_partition}, {offsets}"
        assert (batch.offsets[0], batch.offsets[-1]) == (offsets[0], offsets[-1]), f"other offsets in {where}"
        assert list(batch.values) == self._values(partition, offsets), f"other values in {where}"
        assert list(batch.timestamps_ms) == self._timestamps(offsets), f"other timestamps in {where}"
        assert (batch.keys and list(batch.keys)) == self._keys(offsets), f"other keys in {where}"
        ends[partition] = offsets.stop
