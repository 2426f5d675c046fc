"""Formats a stored record batch as text and as JSON fields, for `log dump`. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

from streamctl.formats.json_text import JsonFields, bytes_fields, header_fields
from streamkeep_common.records.codecs import codec_of
from streamkeep_common.records.decode import RecordColumns, decode_batch
from streamkeep_common.records.frame import ABORT, CONTROL, TRANSACTIONAL
from streamkeep_proto.v1.records_pb2 import RecordBatch

_EPOCH = datetime.fromtimestamp(0, UTC)


def batch_fields(position: int, batch: RecordBatch) -> JsonFields:
    """Return the batch's header as JSON fields. `position` is its byte position in the segment file."""
    return {
        "position": position,
        "base_offset": batch.base_offset,
        "last_offset": batch.base_offset + batch.last_offset_delta,
        "records": batch.record_count,
        "leader_epoch": batch.leader_epoch,
        "append_time_ms": batch.append_time_ms,
        "base_timestamp_ms": batch.base_timestamp_ms,
        "max_timestamp_ms": batch.max_timestamp_ms,
        "codec": codec_of(batch.attributes).name.lower(),
        "records_bytes": len(batch.records),
        "producer_id": batch.producer_id,
        "producer_epoch": batch.producer_epoch,
        "base_sequence": batch.base_sequence,
        "transactional": bool(batch.attributes & TRANSACTIONAL),
        "marker": _marker(batch),
        "header_crc32c": f"{batch.header_crc32c:08x}",
        "records_crc32c": f"{batch.records_crc32c:08x}",
    }


def _marker(batch: RecordBatch) -> str | None:
    if not batch.attributes & CONTROL:
        return None
    return "abort" if batch.attributes & ABORT else "commit"


def _contents(batch: RecordBatch) -> str:
    if marker := _marker(batch):
        return f"{marker} marker"
    return f"{batch.record_count} {'transactional ' if batch.attributes & TRANSACTIONAL else ''}records"


def batch_line(position: int, batch: RecordBatch) -> str:
    """Describe a batch in one line."""
    fields = batch_fields(position, batch)
    return (
        f"byte {position}: offsets {batch.base_offset}..{fields['last_offset']},"
        f" {_contents(batch)}, {len(batch.records)} bytes {fields['codec']},"
        f" epoch {batch.leader_epoch},"
        f" producer {batch.producer_id}/{batch.producer_epoch} sequence {batch.base_sequence},"
        f" appended {moment(batch.append_time_ms)}"
    )


def record_fields(batch: RecordBatch) -> Iterator[JsonFields]:
    """Yield the records of a batch whose checksums have already been verified."""
    columns = decode_batch(batch, check=False, null_headers=True)
    for index in range(len(columns)):
        yield _record(columns, index)


def _record(columns: RecordColumns, index: int) -> JsonFields:
    return {
        "offset": columns.offsets[index],
        "timestamp_ms": columns.timestamps_ms[index],
        **bytes_fields("key", None if columns.keys is None else columns.keys[index]),
        **bytes_fields("value", columns.values[index]),
        "headers": header_fields(columns.headers.get(index, ())),
    }


def moment(timestamp_ms: int) -> str:
    """Format a timestamp in UTC with milliseconds, or as a plain number if it is out of range."""
    try:
        return (_EPOCH + timedelta(milliseconds=timestamp_ms)).isoformat(timespec="milliseconds")
    except OverflowError:
        return f"{timestamp_ms} ms"
