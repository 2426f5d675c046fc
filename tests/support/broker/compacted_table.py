"""A compacted log and what it must still say: the last value of each key."""

from __future__ import annotations

import itertools
import random
from collections.abc import Sequence

from streamkeep_broker.log.manager import LogManager
from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.records import Codec, RecordColumns, decode_batch
from streamkeep_common.settings import TopicSettings
from streamkeep_proto.v1.records_pb2 import LogSegment, RecordBatch
from tests.simulator.clock import EPOCH_MS
from tests.support.broker.host import TOPIC_ID, Host, until_flushed
from tests.support.record_batches import encode_batch

Record = tuple[bytes, bytes | None]

NEVER = 3_600_000
"""As compaction_check_ms: a test says itself when to compact."""


class Table:
    """Appends records and remembers them."""

    def __init__(self, manager: LogManager, log: PartitionLog, *, seed: int = 0) -> None:
        self.manager = manager
        self.log = log
        self.rng = random.Random(seed)
        self.written: dict[int, Record] = {}
        """By offset."""
        self.sequences: dict[int, int] = {}

    async def write(
        self,
        records: Sequence[Record],
        *,
        producer_id: int = 1,
        codec: Codec = Codec.NONE,
        time_ms: int = EPOCH_MS,
        leader_epoch: int = 1,
        headers: dict[int, list[tuple[str, bytes]]] | None = None,
        committed: bool = True,
    ) -> None:
        """One batch, flushed."""
        sequence = self.sequences.get(producer_id, 0)
        batch = encode_batch(
            keys=[key for key, _ in records],
            values=[value for _, value in records],
            timestamps_ms=time_ms,
            headers=headers,
            codec=codec,
            producer_id=producer_id,
            producer_epoch=0,
            base_sequence=sequence,
        )
        self.sequences[producer_id] = sequence + len(records)
        log = self.log
        self.written.update(enumerate(records, start=log.log_end_offset))
        self.manager.append(log, batch, batch.records, leader_epoch=leader_epoch, now_ms=time_ms)
        self.manager.request_flush(log)
        await until_flushed(log)
        if committed:
            log.advance_high_watermark(log.log_end_offset)

    async def restart(self, host: Host, *, power_cut: bool = False) -> None:
        """Crash, and start with what the disk holds, all of which counts as committed."""
        host.die(power_cut=power_cut)
        self.manager = await host.start(compaction_check_ms=NEVER)
        settings, self.log = self.log.settings, self.manager.get(*self.log.key)
        self.log.settings = settings
        assert not self.log.defects
        self.log.advance_high_watermark(self.log.log_end_offset)

    async def write_much(self, batches: int, *, keys: int, records: int = 20, producers: int = 3) -> None:
        """Random records, some of them tombstones."""
        for number in range(batches):
            chosen = [b"key %d" % self.rng.randrange(keys) for _ in range(records)]
            values = [None if self.rng.random() < 0.1 else self.rng.randbytes(30) for _ in chosen]
            codec = self.rng.choice([Codec.NONE, Codec.LZ4, Codec.ZSTD])
            producer_id = 1 + number % producers
            await self.write(list(zip(chosen, values, strict=True)), producer_id=producer_id, codec=codec)

    def last_values(self) -> dict[bytes, bytes]:
        """What was written last of each key that was not deleted."""
        latest = {key: value for _, (key, value) in sorted(self.written.items())}
        return {key: value for key, value in latest.items() if value is not None}

    async def compact(self, passes: int = 1) -> None:
        """So that all segments but the one that is written are looked at."""
        for _ in range(passes):
            await self.seal()
            await self.manager.cleaner.clean_due()

    async def seal(self) -> None:
        """Close the segment that is written."""
        if self.log.begin_segment():
            self.manager.request_flush(self.log)
            while len(self.log.sealed_segments()) < len(self.log.segments) - 1:
                await self.manager.cleaner._clock.sleep(0.01)

    async def check(self) -> None:
        """Every record that is left is one that was written there, and no last value is missing."""
        left = {}
        for columns in await read_columns(self.log):
            keys = columns.keys or [None] * len(columns)
            for offset, key, value in zip(columns.offsets, keys, columns.values, strict=True):
                if offset >= self.log.log_start_offset:
                    assert self.written[offset] == (key, value)
                    left[offset] = (key, value)
        latest = {key: value for _, (key, value) in sorted(left.items())}
        assert {key: value for key, value in latest.items() if value is not None} == self.last_values()


async def read_batches(log: PartitionLog) -> list[RecordBatch]:
    """All batches, as a reader gets them; none begins above where the last one ended."""
    batches: list[RecordBatch] = []
    offset = log.log_start_offset
    while offset < log.log_end_offset:
        data, offset = await log.read(offset, max_bytes=10_000, end_offset=log.log_end_offset)
        batches += LogSegment.FromString(data).batches
    for batch, following in itertools.pairwise(batches):
        assert batch.base_offset + batch.last_offset_delta + 1 == following.base_offset
    return batches


async def read_columns(log: PartitionLog) -> list[RecordColumns]:
    return [decode_batch(batch) for batch in await read_batches(log)]


def make_table(manager: LogManager, partition: int = 0, **settings: object) -> Table:
    """Of a new compacted log with small segments."""
    texts = {"cleanup_policy": "compact", "segment_bytes": "16384", "min_cleanable_ratio": "0.01"}
    texts |= {name: str(value) for name, value in settings.items()}
    log = manager.create(TOPIC_ID, "t", partition, manager.directories[0].id, TopicSettings.of(texts))
    log.owner.leads = True
    return Table(manager, log)
