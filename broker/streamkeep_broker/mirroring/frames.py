"""Builds the stored batches (frames) of a mirror topic's log.

These are copies of the source cluster's batches, abort markers, and empty batches that fill gaps in the
offsets.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from streamkeep_broker.log.producers.transaction_states import OpenTransaction
from streamkeep_common.errors import InvalidBatchError
from streamkeep_common.limits import MAX_RECORDS_BYTES, MAX_RECORDS_PER_BATCH
from streamkeep_common.records.check import check_timestamp_range
from streamkeep_common.records.codec_frames import check_codec_frame
from streamkeep_common.records.codecs import codec_of
from streamkeep_common.records.compacted import Stamp, compacted_frame
from streamkeep_common.records.frame import (
    ABORT,
    COMPACTED,
    CONTROL,
    FRAME_HEADER_BYTES,
    KNOWN_ATTRIBUTES,
    FrameHeader,
    pack_header,
    stamp,
    unpack_header,
    verify_records,
)
from streamkeep_common.records.markers import marker_batch
from streamkeep_common.records.payload import open_records
from streamkeep_proto.v1.records_pb2 import MARKER_ABORT, MARKER_COMMIT, MARKER_NONE, Records


def restamped(frames: bytes, leader_epoch: int) -> Iterator[bytes]:
    """Validate stored batches (frames) from another cluster, and yield their bytes for the local log.

    Each batch yields its header, with `leader_epoch` and a new checksum, and then its unchanged records. The
    records are checked to be decodable. The topic's limits on size, keys and timestamps do not apply, because
    the source cluster accepted the records. Raises CorruptBatchError, InvalidBatchError,
    InvalidTimestampError or UnknownCodecError.
    """
    position = 0
    while position < len(frames):
        header = unpack_header(frames, position)
        payload = frames[position + FRAME_HEADER_BYTES : position + header.frame_bytes]
        verify_records(header, payload)
        _check_contents(header, payload)
        yield pack_header(header._replace(leader_epoch=leader_epoch))
        yield payload
        position += header.frame_bytes


def abort_markers(
    transactions: Mapping[int, OpenTransaction], base_offset: int, *, leader_epoch: int, now_ms: int
) -> bytes:
    """Return serialized abort markers for these open transactions, at the offsets from `base_offset` on.

    `transactions` is keyed by producer id.
    """
    pieces: list[bytes] = []
    for offset, (producer_id, transaction) in enumerate(transactions.items(), start=base_offset):
        marker = marker_batch(producer_id, transaction.producer_epoch + 1, commit=False, now_ms=now_ms)
        header = stamp(
            marker,
            marker.records,
            base_offset=offset,
            leader_epoch=leader_epoch,
            append_time_ms=now_ms,
            log_append_time=False,
        )
        pieces += header, marker.records
    return b"".join(pieces)


def empty_frames(base_offset: int, end_offset: int, *, leader_epoch: int, now_ms: int) -> bytes:
    """Return serialized empty batches that fill the offsets from `base_offset` to `end_offset` - 1."""
    return b"".join(
        compacted_frame(offset, min(offset + MAX_RECORDS_PER_BATCH, end_offset), Stamp(leader_epoch, now_ms))
        for offset in range(base_offset, end_offset, MAX_RECORDS_PER_BATCH)
    )


def _check_contents(header: FrameHeader, payload: bytes) -> None:
    where = f"the frame at offset {header.base_offset}"
    if header.attributes & ~(KNOWN_ATTRIBUTES | ABORT):
        raise InvalidBatchError(f"{where} has undefined bits in its attributes {header.attributes:#x}")
    if header.record_count > min(header.last_offset_delta + 1, MAX_RECORDS_PER_BATCH):
        raise InvalidBatchError(f"{where} claims too many records: {header.record_count}")
    if header.producer_id < 0 or not 0 <= header.producer_epoch < 2**31 - 1:
        raise InvalidBatchError(f"{where} has an invalid producer id or epoch")
    codec = codec_of(header.attributes)
    check_codec_frame(codec, payload)
    records = open_records(codec, payload, header.record_count, max_bytes=MAX_RECORDS_BYTES)
    is_marker = bool(header.attributes & CONTROL)
    marker = MARKER_ABORT if header.attributes & ABORT else MARKER_COMMIT
    if records.marker != (marker if is_marker else MARKER_NONE) or (is_marker and header.record_count):
        raise InvalidBatchError(f"{where} has a transaction marker that contradicts its attributes")
    if not is_marker and not _has_valid_offsets(header, records):
        raise InvalidBatchError(f"the record offsets of {where} do not match its offset range")
    if header.record_count:
        check_timestamp_range(min(header.base_timestamp_ms, header.max_timestamp_ms), header.max_timestamp_ms)


def _has_valid_offsets(header: FrameHeader, records: Records) -> bool:
    """Return whether a batch has a record at every offset, or is compacted and lists its records' offsets."""
    deltas = list(records.offset_deltas)
    if not deltas and header.record_count == header.last_offset_delta + 1:
        return True
    return (
        bool(header.leader_flags & COMPACTED)
        and len(deltas) == header.record_count
        and all(map(int.__lt__, deltas, [*deltas[1:], header.last_offset_delta + 1]))
    )
