"""Random transactions written to a log, and what a read-committed reader must get of them."""

from streamkeep_common.records import decode_batch
from streamkeep_common.records.markers import AbortedBatches, marker_batch
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.support.record_batches import encode_batch

PRODUCERS = (1, 2, 3)
PLAIN_PRODUCER = 9


class History:
    """Every batch takes one offset, so `events[offset]` is (producer, key) or (producer, commit)."""

    def __init__(self, rng, *, keys=8):
        self.events = []
        self._rng, self._keys = rng, keys

    def any_batch(self, now_ms, value=b"v" * 200):
        producer = self._rng.choice((*PRODUCERS, PLAIN_PRODUCER))
        if producer != PLAIN_PRODUCER and self._rng.random() < 0.5 / producer:
            return self.marker(producer, now_ms, commit=self._rng.random() < 0.5)
        return self.record(producer, b"%d" % self._rng.randrange(self._keys), now_ms, value)

    def record(self, producer, key, now_ms, value=b"v" * 200):
        self.events.append((producer, key))
        return encode_batch(
            keys=[key],
            values=[value],
            timestamps_ms=now_ms,
            producer_id=producer,
            producer_epoch=self._epoch(producer),
            base_sequence=0,
            transactional=producer != PLAIN_PRODUCER,
        )

    def marker(self, producer, now_ms, *, commit):
        self.events.append((producer, commit))
        return marker_batch(producer, self._epoch(producer), commit=commit, now_ms=now_ms)

    def _epoch(self, producer):
        return sum(who == producer and isinstance(what, bool) for who, what in self.events)

    def stable(self, high_watermark):
        """The last stable offset, and the keys of the committed records below it by offset."""
        committed, undecided = {}, {producer: {} for producer in PRODUCERS}
        for offset, (producer, what) in enumerate(self.events[:high_watermark]):
            if isinstance(what, bool):
                committed |= undecided[producer] if what else {}
                undecided[producer] = {}
            else:
                undecided.get(producer, committed)[offset] = what
        end = min((min(records) for records in undecided.values() if records), default=high_watermark)
        return end, {offset: key for offset, key in sorted(committed.items()) if offset < end}


async def read_committed(log, *, max_bytes=1_000):
    """Keys by offset."""
    found, offset, end = {}, log.log_start_offset, log.last_stable_offset
    while offset < end:
        (data, offset), ranges = await log.read_with_aborted(offset, max_bytes=max_bytes, end_offset=end)
        assert data
        for batch in LogSegment.FromString(data).batches:
            if batch.record_count and batch not in AbortedBatches(ranges):
                columns = decode_batch(batch)
                found.update(zip(columns.offsets, columns.keys, strict=True))
    return found
