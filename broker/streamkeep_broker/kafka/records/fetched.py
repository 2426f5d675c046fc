"""Converts stored batches (frames) to the record batches that Kafka's consumers read.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from typing import NamedTuple

from streamkeep_broker.kafka.records import compiled
from streamkeep_broker.kafka.records.batches import (
    APPEND_TIME,
    MAX_PRODUCER_EPOCH,
    NO_PRODUCER_EPOCH,
    NO_PRODUCER_ID,
    NO_SEQUENCE,
    NO_TIMESTAMP,
    BatchHeader,
    control_batch,
    pack_batch,
)
from streamkeep_broker.kafka.records.produced import STEP_ITEMS
from streamkeep_common.limits import MAX_RECORDS_BYTES
from streamkeep_common.records import (
    CODEC_MASK,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    FrameHeader,
    codec_of,
    compress,
    verify_records,
)
from streamkeep_common.records.frame import ABORT
from streamkeep_common.records.payload import open_records
from streamkeep_proto.v1.records_pb2 import Records


class FetchedBatch(NamedTuple):
    """A stored batch, converted to Kafka's format."""

    data: bytes
    trailing_gap: int = 0
    """How many offsets the batch covers after its last record, because compaction has removed theirs."""


def convert_frame(header: FrameHeader, payload: bytes) -> Generator[None, None, FetchedBatch]:
    """Convert a stored data batch to Kafka's format, yielding between steps so that other work can run.

    The stored checksum is verified first, because the Kafka batch gets a new checksum that would hide any
    corruption from the consumer. Raises CorruptBatchError for corrupt records, and InvalidBatchError or
    UnknownCodecError for records that cannot be decoded.
    """
    verify_records(header, payload)
    codec = codec_of(header.attributes)
    records = open_records(codec, payload, header.record_count, max_bytes=MAX_RECORDS_BYTES)
    offset_deltas = records.offset_deltas[:]
    writer = compiled.rows.RowWriter(
        _with_nulls(records.keys, records.null_keys),
        _with_nulls(records.values, records.null_values),
        records.timestamp_deltas[:],
        offset_deltas,
    )
    headers = (yield from _encode_headers(records)) if records.headers else {}
    rows = []
    for first in range(0, header.record_count, STEP_ITEMS):
        if first:
            yield
        rows.append(writer.write(first, min(first + STEP_ITEMS, header.record_count), headers))
    compressed = compress(codec, b"".join(rows))
    batch = pack_batch(header.base_offset, header.leader_epoch, _batch_header(header), compressed)
    return FetchedBatch(batch, header.last_offset_delta - offset_deltas[-1] if offset_deltas else 0)


def convert_marker(header: FrameHeader) -> bytes:
    """Convert a transaction marker to a control batch."""
    return control_batch(
        header.base_offset,
        header.leader_epoch,
        timestamp_ms=header.base_timestamp_ms,
        producer_id=header.producer_id,
        producer_epoch=min(header.producer_epoch, MAX_PRODUCER_EPOCH),
        commit=not header.attributes & ABORT,
    )


def empty_batch(header: FrameHeader) -> bytes:
    """Build a batch without records that moves a Kafka consumer to the end of the stored batch `header`."""
    # It covers only the last offset, because some clients advance by the base offset of an empty batch.
    fields = BatchHeader(
        0, 0, NO_TIMESTAMP, header.append_time_ms, NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE, 0
    )
    return pack_batch(header.next_offset - 1, header.leader_epoch, fields, b"")


def _with_nulls(column: Sequence[bytes], nulls: Sequence[int]) -> list[bytes | None]:
    items: list[bytes | None] = column[:]  # type: ignore[assignment]  # a new list, faster than list(column)
    for index in nulls:
        items[index] = None
    return items


def _encode_headers(records: Records) -> Generator[None, None, dict[int, bytes]]:
    encode, encoded, items = compiled.rows.encode_headers, {}, 0
    for entry in records.headers:
        names = entry.names[:]
        encoded[entry.index] = encode(names, entry.values[:], entry.null_values[:])
        items += 1 + len(names)
        if items >= STEP_ITEMS:
            items = 0
            yield
    return encoded


def _batch_header(header: FrameHeader) -> BatchHeader:
    attributes = header.attributes & (CODEC_MASK | TRANSACTIONAL)
    if header.leader_flags & LOG_APPEND_TIME:
        attributes |= APPEND_TIME
    if header.producer_id:
        producer = header.producer_id, min(header.producer_epoch, MAX_PRODUCER_EPOCH), header.base_sequence
    else:
        producer = NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE
    return BatchHeader(
        attributes,
        header.last_offset_delta,
        header.base_timestamp_ms,
        header.largest_timestamp_ms,
        *producer,
        header.record_count,
    )
