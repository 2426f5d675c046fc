"""Checks that an lz4 or zstd frame can be decompressed by clients in any language (see records.proto).

Decoders differ in what they accept. The one used here accepts linked blocks and concatenated frames, but
lz4-java rejects linked blocks, and many libraries silently stop after the first frame. A frame's block
structure is therefore checked before it is stored. The contents of the blocks are checked by decompressing.
"""

from __future__ import annotations

from streamkeep_common.errors import InvalidBatchError
from streamkeep_common.limits import MAX_RECORDS_PER_BATCH
from streamkeep_common.records.codecs import Codec

_MAX_BLOCKS = MAX_RECORDS_PER_BATCH
"""The most blocks in one LZ4 or zstd frame. It is enough for a compressor that flushes after each record."""

_LZ4_MAGIC = b"\x04\x22\x4d\x18"
_LZ4_VERSION = 0b01
_LZ4_STORED = 1 << 31
"""The bit in a block's size that marks the block as uncompressed."""

_ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"
_ZSTD_RLE = 1
"""The type of a zstd block that consists of one byte to be repeated."""
_ZSTD_DICTIONARY_BYTES = (0, 1, 2, 4)
_ZSTD_CONTENTS_BYTES = (0, 2, 4, 8)


def check_codec_frame(codec: Codec, data: bytes) -> None:
    """Raise InvalidBatchError unless lz4 or zstd data is a single frame that every client can decompress.

    Data of other codecs is not checked here, because decompressing it already rejects anything unusual.
    """
    if codec is Codec.LZ4:
        end = _lz4_end(data)
    elif codec is Codec.ZSTD:
        end = _zstd_end(data)
    else:
        return
    if end > len(data):
        raise _unreadable(codec, "they end in the middle of a frame")
    if end < len(data):
        raise _unreadable(codec, "there are extra bytes after the frame")


def _lz4_end(data: bytes) -> int:
    """Return the position at which the LZ4 frame ends. If it is truncated, that is past the end of `data`."""
    if data[:4] != _LZ4_MAGIC or len(data) < 7 or data[4] >> 6 != _LZ4_VERSION:
        raise _unreadable(Codec.LZ4, "they are not an LZ4 frame")
    flags = data[4]
    if not flags >> 5 & 1:
        raise _unreadable(
            Codec.LZ4, "their blocks are linked; configure the LZ4 library to use independent blocks"
        )
    if flags & 1:
        raise _unreadable(Codec.LZ4, "they need a dictionary")
    checksum_bytes = 4 * (flags >> 4 & 1)
    at = 7 + 8 * (flags >> 3 & 1)
    for _ in range(_MAX_BLOCKS):
        size = int.from_bytes(data[at : at + 4], "little")
        at += 4
        if not size or at > len(data):
            return at + 4 * (flags >> 2 & 1)
        at += (size & ~_LZ4_STORED) + checksum_bytes
    raise _unreadable(Codec.LZ4, f"they have more than {_MAX_BLOCKS} blocks")


def _zstd_end(data: bytes) -> int:
    """Return the position at which the zstd frame ends.

    If it is truncated, that is past the end of `data`.
    """
    if data[:4] != _ZSTD_MAGIC or len(data) < 5:
        raise _unreadable(Codec.ZSTD, "they are not a zstd frame")
    flags = data[4]
    is_single_segment = flags >> 5 & 1
    contents_bytes = _ZSTD_CONTENTS_BYTES[flags >> 6] or is_single_segment
    at = 5 + (1 - is_single_segment) + _ZSTD_DICTIONARY_BYTES[flags & 3] + contents_bytes
    for _ in range(_MAX_BLOCKS):
        block = int.from_bytes(data[at : at + 3], "little")
        is_last, kind, size = block & 1, block >> 1 & 3, block >> 3
        at += 3 + (1 if kind == _ZSTD_RLE else size)
        if is_last or at > len(data):
            return at + 4 * (flags >> 2 & 1)
    raise _unreadable(Codec.ZSTD, f"they have more than {_MAX_BLOCKS} blocks")


def _unreadable(codec: Codec, reason: str) -> InvalidBatchError:
    return InvalidBatchError(
        f"the {codec.name.lower()} records are rejected because they cannot be decompressed by some client "
        f"libraries: {reason}"
    )
