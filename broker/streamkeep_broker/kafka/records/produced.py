"""Validates a batch from a Kafka producer and converts it to the format that the log stores.

One Kafka batch becomes one stored batch with the same codec, so offsets and sequence numbers need no
translation. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import NamedTuple

from streamkeep_broker.kafka.records import compiled
from streamkeep_broker.kafka.records.batches import (
    APPEND_TIME,
    CONTROL,
    HEADER_BYTES,
    NO_PRODUCER_ID,
    NO_TIMESTAMP,
    TRANSACTIONAL,
    BatchHeader,
    decompress_rows,
)
from streamkeep_common.errors import (
    BatchTooLargeError,
    InvalidBatchError,
    InvalidTimestampError,
    UnknownProducerError,
)
from streamkeep_common.limits import (
    MAX_BATCH_BYTES,
    MAX_HEADERS_PER_BATCH,
    MAX_HEADERS_PER_RECORD,
    MAX_RECORDS_BYTES,
    MAX_RECORDS_PER_BATCH,
)
from streamkeep_common.records import CODEC_MASK, FRAME_HEADER_BYTES, Codec, codec_of, compress, records_crc
from streamkeep_common.records.check import ConvertedRecords, check_timestamp_range
from streamkeep_common.records.codec_frames import check_codec_frame
from streamkeep_proto.v1.records_pb2 import RecordBatch, Records

STEP_ITEMS = 2_000
"""How many records and headers are converted from Kafka's format before other tasks get to run."""


class ProducedBatch(NamedTuple):
    """A Kafka producer's batch after conversion to the log's format, ready for `Partition.append`."""

    batch: RecordBatch
    """The header fields. The records are in `payload`."""
    payload: bytes
    converted: ConvertedRecords
    is_verbatim: bool
    """Whether Kafka consumers can be sent the producer's original bytes, which saves converting back."""


def convert_produced(
    header: BatchHeader, batch: bytes | memoryview, *, now_ms: int
) -> Generator[None, None, ProducedBatch]:
    """Convert a producer's Kafka batch to the log's format, yielding between steps so other work can run.

    `header` comes from `unpack_batch_header`. Records without a timestamp get `now_ms`. Raises
    BatchTooLargeError, InvalidBatchError, InvalidTimestampError, UnknownCodecError or UnknownProducerError.
    """
    _check_header(header)
    codec, records = codec_of(header.attributes), bytes(batch[HEADER_BYTES:])
    reader = compiled.rows.RowReader(
        decompress_rows(codec, records), header.record_count, MAX_HEADERS_PER_RECORD
    )
    try:
        while reader.read(STEP_ITEMS) and reader.header_count <= MAX_HEADERS_PER_BATCH:
            yield
    except ValueError as error:
        raise InvalidBatchError(f"the records are malformed: {error}") from None
    if reader.header_count > MAX_HEADERS_PER_BATCH:
        raise InvalidBatchError(f"the batch has more than {MAX_HEADERS_PER_BATCH} headers")
    times = _timestamps(header.base_timestamp_ms, reader.timestamp_deltas, now_ms)
    payload = _payload(codec, reader, times.deltas)
    converted = ConvertedRecords(len(batch), times.min_ms, reader.null_keys[0] if reader.null_keys else None)
    is_verbatim = (
        not times.has_replacements
        and header.base_timestamp_ms >= 0
        and times.max_ms == header.max_timestamp_ms
        and not header.attributes & ~(CODEC_MASK | TRANSACTIONAL)
        and _is_portable(codec, records)
    )
    return ProducedBatch(_envelope(header, times, payload), payload, converted, is_verbatim)


def _check_header(header: BatchHeader) -> None:
    count = header.record_count
    if header.attributes & CONTROL:
        raise InvalidBatchError("a producer must not send control batches")
    if header.attributes & APPEND_TIME:
        raise InvalidTimestampError("a producer must not set the timestamp type to LogAppendTime")
    if count > MAX_RECORDS_PER_BATCH:  # producers split a batch that is too large
        raise BatchTooLargeError(f"the batch has {count} records; the limit is {MAX_RECORDS_PER_BATCH}")
    if count < 1 or header.last_offset_delta != count - 1:
        raise InvalidBatchError(
            f"the last offset delta is {header.last_offset_delta} for {count} records; "
            "a batch needs at least one record, and a delta of one less than its record count"
        )
    if header.producer_id == NO_PRODUCER_ID and not header.attributes & TRANSACTIONAL:
        return
    if header.producer_id == 0:
        raise UnknownProducerError("producer id 0 was not issued by this cluster")
    if min(header.producer_id, header.producer_epoch, header.base_sequence) < 0:
        raise InvalidBatchError(
            f"invalid combination of producer id {header.producer_id}, epoch {header.producer_epoch}, "
            f"sequence {header.base_sequence}"
        )


class _Timestamps(NamedTuple):
    """A batch's timestamps in the log's format: the first timestamp, and each record's delta from it.

    `deltas` is empty if all timestamps are equal.
    """

    first_ms: int
    min_ms: int
    max_ms: int
    deltas: list[int]
    has_replacements: bool = False


def _timestamps(base_ms: int, deltas: list[int], now_ms: int) -> _Timestamps:
    distinct = set(deltas)  # Usually there are few, and one pass is faster than two.
    min_ms, max_ms = base_ms + min(distinct), base_ms + max(distinct)
    if min_ms == NO_TIMESTAMP:
        replaced = [now_ms if base_ms + delta == NO_TIMESTAMP else base_ms + delta for delta in deltas]
        return _timestamps(0, replaced, now_ms)._replace(has_replacements=True)
    check_timestamp_range(min_ms, max_ms)
    first = deltas[0]
    if min_ms == max_ms:
        deltas = []
    elif first:
        deltas = [delta - first for delta in deltas]
    return _Timestamps(base_ms + first, min_ms, max_ms, deltas)


def _payload(codec: Codec, reader: compiled.rows.RowReader, timestamp_deltas: list[int]) -> bytes:
    has_keys = len(reader.null_keys) < len(reader.timestamp_deltas)
    pieces = reader.keys + reader.values if has_keys else reader.values
    null_keys = reader.null_keys if has_keys else []
    if timestamp_deltas or null_keys or reader.null_values:
        numbers = Records(
            timestamp_deltas=timestamp_deltas, null_keys=null_keys, null_values=reader.null_values
        )
        pieces.append(numbers.SerializeToString())
    records = b"".join(pieces + reader.headers if reader.headers else pieces)
    payload = compress(codec, records)
    if len(records) > MAX_RECORDS_BYTES or FRAME_HEADER_BYTES + len(payload) > MAX_BATCH_BYTES:
        raise BatchTooLargeError(
            f"the batch is too large: {len(records)} bytes uncompressed and {len(payload)} bytes as stored"
        )
    return payload


def _envelope(header: BatchHeader, times: _Timestamps, payload: bytes) -> RecordBatch:
    attributes, count = header.attributes & (CODEC_MASK | TRANSACTIONAL), header.record_count
    producer_id, epoch, sequence = (0, 0, 0) if header.producer_id == NO_PRODUCER_ID else header[4:7]
    produced = (attributes, count - 1, count, times.first_ms, times.max_ms, producer_id, epoch, sequence)
    return RecordBatch(
        attributes=attributes,
        last_offset_delta=count - 1,
        record_count=count,
        base_timestamp_ms=times.first_ms,
        max_timestamp_ms=times.max_ms,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
        records_crc32c=records_crc(produced, payload),
    )


def _is_portable(codec: Codec, records: bytes) -> bool:
    """Whether every consumer's library can decompress the records as the producer compressed them."""
    try:
        check_codec_frame(codec, records)
    except InvalidBatchError:
        return False
    return True
