"""Builds the frames (batches as stored in the log) that compaction writes.

A frame holds the surviving records of one or more batches with their original offsets. Its offset range
includes the removed records, so consecutive frames still cover consecutive offsets.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from streamkeep_common.errors import BatchTooLargeError
from streamkeep_common.limits import MAX_BATCH_BYTES, MAX_RECORDS_BYTES, MAX_RECORDS_PER_BATCH, MAX_SEQUENCE
from streamkeep_common.records.codecs import Codec, codec_of, compress
from streamkeep_common.records.decode import decode_batch
from streamkeep_common.records.encode import serialize_records, split_timestamps
from streamkeep_common.records.frame import (
    COMPACTED,
    FRAME_HEADER_BYTES,
    LAYOUT_VERSION,
    TOMBSTONE_TIME,
    TOMBSTONES_DROPPED,
    TRANSACTIONAL,
    FrameHeader,
    pack_header,
    records_crc,
)
from streamkeep_proto.v1.records_pb2 import LogSegment, Records

NO_TIMESTAMP = -1
"""The timestamp of a stored batch that has no records."""


class Stamp(NamedTuple):
    """The header values to give a batch that compaction writes.

    The producer fields are set only if the batch must preserve a producer's latest sequence number.
    """

    leader_epoch: int
    append_time_ms: int
    leader_flags: int = 0
    """The flags in the stored batch's header. LOG_APPEND_TIME is not needed, because every record carries its
    own timestamp."""
    producer_id: int = 0
    producer_epoch: int = 0
    base_sequence: int = 0


def compacted_frame(
    base_offset: int,
    next_offset: int,
    stamp: Stamp,
    *,
    offsets: Sequence[int] = (),
    keys: Sequence[bytes | None] = (),
    values: Sequence[bytes | None] = (),
    timestamps_ms: Sequence[int] = (),
    headers: Mapping[int, Sequence[tuple[str, bytes]]] | None = None,
    codec: Codec = Codec.NONE,
) -> bytes:
    """Build a compacted batch, as stored in the log, for the offsets `base_offset` to `next_offset` - 1."""
    assert 0 < next_offset - base_offset <= MAX_RECORDS_PER_BATCH, f"{base_offset} to {next_offset}"
    payload, base_ms, max_ms, codec = b"", 0, NO_TIMESTAMP, codec if values else Codec.NONE
    if values:
        base_ms, max_ms, deltas = split_timestamps(timestamps_ms, len(values))
        pieces = serialize_records(values, keys, deltas, headers)
        is_dense = len(values) == next_offset - base_offset
        records = b"".join([*pieces, b"" if is_dense else _serialize_offsets(base_offset, offsets)])
        payload = _compress(codec, records)
    produced = (
        codec,
        next_offset - base_offset - 1,
        len(values),
        base_ms,
        max_ms,
        stamp.producer_id,
        stamp.producer_epoch,
        stamp.base_sequence,
    )
    stamped = (
        base_offset,
        stamp.leader_epoch,
        LAYOUT_VERSION | COMPACTED | stamp.leader_flags,
        stamp.append_time_ms,
    )
    checksum = records_crc(produced, payload)
    return pack_header(FrameHeader(*stamped, 0, *produced, checksum, len(payload))) + payload


def _compress(codec: Codec, records: bytes) -> bytes:
    payload = compress(codec, records)
    if len(records) > MAX_RECORDS_BYTES or FRAME_HEADER_BYTES + len(payload) > MAX_BATCH_BYTES:
        raise BatchTooLargeError(
            f"the records are too large: {len(records)} bytes uncompressed and {len(payload)} bytes as stored"
        )
    return payload


def _serialize_offsets(base_offset: int, offsets: Sequence[int]) -> bytes:
    return Records(offset_deltas=[offset - base_offset for offset in offsets]).SerializeToString()


def flagged_frame(frame: bytes, header: FrameHeader, leader_flags: int) -> bytes:
    """Return a copy of the stored batch with these flags added to its header."""
    flags = header.leader_flags | leader_flags
    return pack_header(header._replace(leader_flags=flags)) + frame[FRAME_HEADER_BYTES:]


def committed_frame(frame: bytes, header: FrameHeader) -> bytes:
    """Return a copy of a committed transaction's stored batch with its transactional flag cleared.

    The copy no longer needs the transaction's commit marker.
    """
    plain, payload = (
        header._replace(attributes=header.attributes & ~TRANSACTIONAL),
        frame[FRAME_HEADER_BYTES:],
    )
    return pack_header(plain._replace(records_crc32c=records_crc(plain[5:13], payload))) + payload


def emptied_frame(header: FrameHeader, leader_flags: int = 0) -> bytes:
    """Return a stored batch that covers the same offsets as `header`, but has no records and no producer."""
    stamp = Stamp(header.leader_epoch, header.append_time_ms, leader_flags)
    return compacted_frame(header.base_offset, header.next_offset, stamp)


def rest_of_frame(frame: bytes, header: FrameHeader, offset: int) -> bytes:
    """Re-encode a stored batch with only its records from `offset` onward, which must not be its first."""
    assert header.base_offset < offset < header.next_offset, f"{offset} is not within the frame"
    return part_of_frame(frame, header, offset, header.next_offset)


def part_of_frame(frame: bytes, header: FrameHeader, offset: int, end_offset: int) -> bytes:
    """Re-encode a stored batch with only its records from `offset` up to `end_offset`.

    The result is marked as compacted and is never transactional, so do not use this on a transactional batch.
    """
    assert header.base_offset <= offset < end_offset <= header.next_offset, "the part lies within the frame"
    (batch,) = LogSegment.FromString(frame).batches
    columns = decode_batch(batch, check=False, null_headers=True)
    first, end = bisect_left(columns.offsets, offset), bisect_left(columns.offsets, end_offset)
    stamp = Stamp(
        header.leader_epoch,
        header.append_time_ms,
        header.leader_flags & (TOMBSTONE_TIME | TOMBSTONES_DROPPED),
        header.producer_id,
        header.producer_epoch,
        (header.base_sequence + offset - header.base_offset) & MAX_SEQUENCE if header.producer_id else 0,
    )
    return compacted_frame(
        offset,
        end_offset,
        stamp,
        offsets=columns.offsets[first:end],
        keys=[None] * (end - first) if columns.keys is None else columns.keys[first:end],
        values=columns.values[first:end],
        timestamps_ms=columns.timestamps_ms[first:end],
        headers={index - first: pairs for index, pairs in columns.headers.items() if first <= index < end},
        codec=codec_of(header.attributes),
    )
