"""Builds transaction markers, and identifies the aborted batches that read-committed consumers skip."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence

from streamkeep_common.records.compacted import NO_TIMESTAMP
from streamkeep_common.records.frame import (
    ABORT,
    CONTROL,
    TRANSACTIONAL,
    FrameHeader,
    produced_values,
    records_crc,
)
from streamkeep_proto.v1.records_pb2 import MARKER_ABORT, MARKER_COMMIT, RecordBatch, Records

AbortedRanges = Sequence[tuple[int, int, int]]
"""A list of aborted transactions as (producer id, first offset, abort marker's offset), in marker order."""


def marker_batch(
    producer_id: int, producer_epoch: int, *, commit: bool, now_ms: int, next_sequence: int = 0
) -> RecordBatch:
    """Return the control batch that commits or aborts the producer's transaction.

    It has no maximum timestamp, so it affects neither retention nor lookups by time. `next_sequence` is
    the sequence number that the producer's next batch must have.
    """
    batch = RecordBatch(
        attributes=CONTROL | TRANSACTIONAL | (0 if commit else ABORT),
        base_timestamp_ms=now_ms,
        max_timestamp_ms=NO_TIMESTAMP,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=next_sequence,
        records=Records(marker=MARKER_COMMIT if commit else MARKER_ABORT).SerializeToString(),
    )
    batch.records_crc32c = records_crc(produced_values(batch), batch.records)
    return batch


class AbortedBatches:
    """Tells whether a batch belongs to one of the given aborted transactions: `batch in aborted`."""

    def __init__(self, transactions: AbortedRanges) -> None:
        self._bounds: dict[int, list[int]] = {}
        for producer_id, first_offset, marker_offset in transactions:
            self._bounds.setdefault(producer_id, []).extend((first_offset, marker_offset))

    def __contains__(self, batch: RecordBatch | FrameHeader) -> bool:
        # One producer's transactions never overlap, so an offset after an odd number of bounds is in one.
        bounds = self._bounds.get(batch.producer_id, ())
        return bool(batch.attributes & TRANSACTIONAL) and bisect_right(bounds, batch.base_offset) % 2 == 1
