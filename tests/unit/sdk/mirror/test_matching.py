"""The search for the offset at which a restored source has left its mirror."""

import random

from streamkeep import TopicPartition
from streamkeep.mirror.comparison.matching import Matcher
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.mirror.sources.source import SourcePartition
from streamkeep_common.records import unpack_header
from streamkeep_common.records.compacted import Stamp, compacted_frame


class Log:
    """Either side of a comparison: `values` by offset, in batches of `width` offsets that end at `bounds`."""

    def __init__(self, values, bounds, width):
        self.by_offset = []
        for bound in bounds:
            while (start := len(self.by_offset)) < bound:
                end = min(start + width, bound)
                kept = {at: values[at] for at in range(start, end) if at in values}
                columns = {"keys": [b"k"] * len(kept), "timestamps_ms": [1] * len(kept)}
                frame = compacted_frame(
                    start, end, Stamp(1, 1), offsets=list(kept), values=list(kept.values()), **columns
                )
                self.by_offset += [frame] * (end - start)

    async def frames(self, _partition, offset, _end_offset):
        yield unpack_header(self.by_offset[offset]), self.by_offset[offset]

    async def log_start(self, _partition):
        return 0

    async def read(self, _partition, offset, **_options):
        self.take = lambda: [Chunk(offset, offset + 1, self.by_offset[offset])]
        return self

    def close(self):
        del self.take


async def divergence(source, mirror, parted_at, widths):
    """Both logs have the same records at the given offsets, and five different ones from `parted_at`."""
    end = parted_at + 5
    logs = [
        Log(
            dict.fromkeys(offsets, b"same") | dict.fromkeys(range(parted_at, end), own),
            (parted_at, end),
            width,
        )
        for offsets, own, width in zip((source, mirror), (b"new", b"lost"), widths, strict=True)
    ]
    return await Matcher(*logs, SourcePartition(TopicPartition("t", 0), b"", "")).divergence(0, end)


async def test_no_record_that_both_logs_have_is_cut_whatever_gaps_they_have():
    rng = random.Random(1)
    for _ in range(200):
        source, mirror = (set(rng.sample(range(100), rng.choice([0, 5, 30, 100]))) for _ in range(2))
        found = await divergence(source, mirror, 100, rng.choices([1, 3, 7, 50], k=2))
        assert max(source & mirror, default=-1) < found <= 100


async def test_a_gap_that_both_logs_have_is_kept():
    assert await divergence(range(10), range(10), 1_000, (10, 10)) == 1_000
