"""The file format of the offset index and the time index: a checksummed header, then columns of numbers.

An index can always be rebuilt from its segment, so its file is written in one piece and need not survive a
crash. It is trusted only if it is intact and matches the segment's exact size.
"""

from __future__ import annotations

import struct
import sys
from array import array
from collections.abc import Sequence

from crc32c import crc32c

_HEADER = struct.Struct("<4sIQI")  # magic, entries, bytes of the segment, checksum of the rest
_SEALED = struct.Struct("<IQ")

HEADER_BYTES = _HEADER.size


class BrokenIndexError(ValueError):
    """An index file is incomplete, corrupt or of the wrong type, or does not match its segment's size."""


def encode_index(magic: bytes, columns: Sequence[array[int]], segment_bytes: int) -> bytes:
    """Encode an index for a segment of `segment_bytes`. All columns must have the same length."""
    entries = len(columns[0])
    body = b"".join(_little_endian(column).tobytes() for column in columns)
    return _HEADER.pack(magic, entries, segment_bytes, _checksum(entries, segment_bytes, body)) + body


def decode_index(magic: bytes, typecodes: str, data: bytes, segment_bytes: int) -> list[array[int]]:
    """Decode an index file into its columns of numbers, one for each `array` type code in `typecodes`.

    Raises BrokenIndexError if the file is invalid.
    """
    if len(data) < HEADER_BYTES:
        raise BrokenIndexError("the index file is shorter than its header")
    found, entries, covered, checksum = _HEADER.unpack_from(data)
    body = memoryview(data)[HEADER_BYTES:]
    if found != magic:
        raise BrokenIndexError("the file does not start with the magic bytes of the expected index type")
    columns = [array(typecode) for typecode in typecodes]
    if len(body) != entries * sum(column.itemsize for column in columns):
        raise BrokenIndexError(
            f"the index file's size does not match the {entries} entries that its header declares"
        )
    if checksum != _checksum(entries, covered, body):
        raise BrokenIndexError("the index file does not match its checksum")
    if covered != segment_bytes:
        raise BrokenIndexError(f"the index covers {covered} bytes of a segment that has {segment_bytes}")
    start = 0
    for column in columns:
        end = start + entries * column.itemsize
        column.frombytes(body[start:end])
        start = end
    return [_little_endian(column) for column in columns]


def _checksum(entries: int, segment_bytes: int, body: bytes | memoryview) -> int:
    return crc32c(body, crc32c(_SEALED.pack(entries, segment_bytes)))


def _little_endian(column: array[int]) -> array[int]:
    if sys.byteorder == "little":
        return column
    swapped = column[:]
    swapped.byteswap()
    return swapped
