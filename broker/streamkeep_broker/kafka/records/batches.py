"""Reads and writes the header, checksum and compression of a Kafka record batch (message format 2).

This module performs no I/O.
"""

from __future__ import annotations

import struct
from typing import NamedTuple

from crc32c import crc32c

from streamkeep_common.errors import CorruptBatchError, InvalidBatchError
from streamkeep_common.limits import MAX_RECORDS_BYTES, MAX_RECORDS_PER_BATCH
from streamkeep_common.records import Codec, decompress

MAGIC = 2

# The attribute bits besides the codec. The log's format uses the same codec numbers, and the same bits for
# TRANSACTIONAL and CONTROL.
APPEND_TIME = 1 << 3
TRANSACTIONAL = 1 << 4
CONTROL = 1 << 5

NO_PRODUCER_ID = -1
NO_PRODUCER_EPOCH = -1
NO_SEQUENCE = -1
NO_TIMESTAMP = -1
MAX_PRODUCER_EPOCH = 2**15 - 1

_PREFIX = struct.Struct(">qii")  # base offset, length of the rest, leader epoch
_CHECKSUM = struct.Struct(">bI")  # magic, CRC-32C of the rest
_HEADER = struct.Struct(">hiqqqhii")  # BatchHeader
_LENGTH_END = 12
_HEADER_START = _PREFIX.size + _CHECKSUM.size
HEADER_BYTES = _HEADER_START + _HEADER.size

_XERIAL_MAGIC = b"\x82SNAPPY\x00"
_XERIAL_HEADER_BYTES = 16

# The control records of transaction markers. Each has a length, attributes, and timestamp and offset deltas;
# a key with version 0 and the marker type; a value with version 0 and coordinator epoch 0; and no headers.
_ABORT_ROW = bytes.fromhex("20 00 00 00  08 0000 0000  0c 0000 00000000  00")
_COMMIT_ROW = bytes.fromhex("20 00 00 00  08 0000 0001  0c 0000 00000000  00")


class OldFormatError(InvalidBatchError):
    """A batch has message format 0 or 1."""


class BatchHeader(NamedTuple):
    """The header fields that a batch's checksum covers."""

    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int


def unpack_batch_header(batch: bytes | memoryview) -> BatchHeader:
    """Return the header of `batch`, which must be exactly one batch, after verifying its checksum.

    Raises CorruptBatchError for an impossible length or a wrong checksum, and InvalidBatchError for any other
    defect.
    """
    if len(batch) < _HEADER_START:
        raise InvalidBatchError("a produce request must have a record batch for each partition")
    magic, checksum = _CHECKSUM.unpack_from(batch, _PREFIX.size)
    if magic != MAGIC:
        kind = OldFormatError if magic in (0, 1) else InvalidBatchError
        raise kind(f"message format {magic} is not supported; use Kafka 0.11 or later clients")
    size = _LENGTH_END + _PREFIX.unpack_from(batch)[1]
    if size < HEADER_BYTES:
        raise CorruptBatchError(f"the batch claims {size} bytes, which is less than its header")
    if size != len(batch):
        raise InvalidBatchError(
            f"expected exactly one batch, but got {len(batch)} bytes while the batch header gives a "
            f"size of {size}"
        )
    if crc32c(memoryview(batch)[_HEADER_START:]) != checksum:
        raise CorruptBatchError("the batch does not match its checksum")
    return BatchHeader._make(_HEADER.unpack_from(batch, _HEADER_START))


def pack_batch(base_offset: int, leader_epoch: int, header: BatchHeader, records: bytes) -> bytes:
    """Build a Kafka record batch. `records` must be encoded already, and compressed as the header says."""
    fields = _HEADER.pack(*header)
    prefix = _PREFIX.pack(base_offset, HEADER_BYTES - _LENGTH_END + len(records), leader_epoch)
    return b"".join((prefix, _CHECKSUM.pack(MAGIC, crc32c(records, crc32c(fields))), fields, records))


def place_batch(batch: bytes | memoryview, base_offset: int, leader_epoch: int) -> bytes:
    """Return a copy of a produced batch with its base offset and leader epoch filled in."""
    prefix = _PREFIX.pack(base_offset, len(batch) - _LENGTH_END, leader_epoch)
    return prefix + memoryview(batch)[_PREFIX.size :]


def control_batch(
    offset: int, leader_epoch: int, *, timestamp_ms: int, producer_id: int, producer_epoch: int, commit: bool
) -> bytes:
    """Build a Kafka control batch that contains a commit or abort marker."""
    header = BatchHeader(
        TRANSACTIONAL | CONTROL, 0, timestamp_ms, timestamp_ms, producer_id, producer_epoch, NO_SEQUENCE, 1
    )
    return pack_batch(offset, leader_epoch, header, _COMMIT_ROW if commit else _ABORT_ROW)


def decompress_rows(codec: Codec, records: bytes) -> bytes:
    """Decompress a Kafka batch's records.

    Raises InvalidBatchError if they are corrupt or exceed MAX_RECORDS_BYTES.
    """
    if codec is Codec.SNAPPY and records.startswith(_XERIAL_MAGIC):
        return _decompress_xerial(records)
    return bytes(decompress(codec, records, max_bytes=MAX_RECORDS_BYTES))


def _decompress_xerial(records: bytes) -> bytes:
    """Decompress snappy data in Java's (xerial) framing: a header, followed by length-prefixed blocks."""
    blocks: list[bytes | memoryview] = []
    at, room = _XERIAL_HEADER_BYTES, MAX_RECORDS_BYTES
    while at < len(records):
        start = at + 4
        at = start + int.from_bytes(records[at:start])
        if at > len(records):
            raise InvalidBatchError("the snappy records end in the middle of a block")
        if len(blocks) == MAX_RECORDS_PER_BATCH:
            raise InvalidBatchError(f"the snappy records have more than {MAX_RECORDS_PER_BATCH} blocks")
        blocks.append(bytes(decompress(Codec.SNAPPY, records[start:at], max_bytes=room)))
        room -= len(blocks[-1])
    return b"".join(blocks)
