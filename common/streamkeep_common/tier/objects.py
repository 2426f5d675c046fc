"""The format of a `.log` object: unchanged frames, followed by an index of their blocks and aborts.

To read an object, fetch its bytes from `frames_bytes` to `size_bytes` for `decode_index`, and then any block
for `check_block`. Only frames below the entry's `end_offset` count.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Final

from crc32c import crc32c

from streamkeep_common.errors import CorruptBatchError
from streamkeep_common.limits import MIB
from streamkeep_common.records.frame import Buffer, FrameHeader, unpack_header
from streamkeep_common.records.markers import AbortedRanges
from streamkeep_common.tier.sealing import DamagedObjectError, opened, parsed, sealed
from streamkeep_proto.v1.tier_pb2 import TierBlock, TierEntry, TierIndex, TierObject

OBJECT_BYTES: Final = 64 * MIB
BLOCK_BYTES: Final = 4 * MIB
NO_TIMESTAMP: Final = -1


def encode_index(index: TierIndex) -> bytes:
    """Return the bytes that follow an object's frames."""
    return TierObject(index=sealed(index)).SerializeToString()


def decode_index(entry: TierEntry, data: bytes, key: str) -> TierIndex:
    """Parse and check the bytes that follow the frames of the object `key`. Raises DamagedObjectError."""
    if len(data) != entry.size_bytes - entry.frames_bytes:
        raise DamagedObjectError.of(key, f"it does not have the {entry.size_bytes} bytes that were uploaded")
    index = opened(TierIndex, parsed(TierObject, data, key).index, key)
    position, offset = 0, entry.base_offset
    for block in index.blocks:
        if (block.position, block.base_offset) != (position, offset) or block.size_bytes <= 0:
            raise DamagedObjectError.of(key, f"its index does not continue at offset {offset}")
        if not _has_valid_sections(block):
            raise DamagedObjectError.of(key, f"its index has invalid sections at offset {offset}")
        position, offset = position + block.size_bytes, block.end_offset
    if position != entry.frames_bytes or offset < entry.end_offset:
        raise DamagedObjectError.of(key, "its index is not that of the object in the manifest")
    return index


def _has_valid_sections(block: TierBlock) -> bool:
    bounds = [0, *block.section_positions, block.size_bytes]
    return len(block.section_offsets) == len(block.section_positions) and bounds == sorted(set(bounds))


def check_block(block: TierBlock, data: Buffer, key: str) -> None:
    """Raise DamagedObjectError unless `data` is the block of the object `key` as it was uploaded."""
    if len(data) != block.size_bytes or crc32c(data) != block.crc32c:
        offsets = f"offsets {block.base_offset} to {block.end_offset - 1}"
        raise DamagedObjectError.of(key, f"{offsets} at byte {block.position} do not match their checksum")


def check_object(entry: TierEntry, data: bytes, key: str) -> TierIndex:
    """Verify a whole object, and return its index. Raises DamagedObjectError."""
    index = decode_index(entry, data[entry.frames_bytes :], key)
    for block in index.blocks:
        check_block(block, memoryview(data)[block.position : block.position + block.size_bytes], key)
    return index


def block_number(index: TierIndex, offset: int) -> int:
    """Return the position in `index.blocks` of the block that contains `offset`."""
    return bisect_right(index.blocks, offset, key=lambda block: block.end_offset)


def frames_of(data: Buffer, key: str, position: int = 0) -> Iterator[tuple[int, FrameHeader]]:
    """Yield the position and header of each frame in `data` from `position` on. Raises DamagedObjectError."""
    while position < len(data):
        try:
            header = unpack_header(data, position)
        except CorruptBatchError as error:
            raise DamagedObjectError.of(key, error.message) from error
        yield position, header
        position += header.frame_bytes


def aborted_between(index: TierIndex, from_offset: int, to_offset: int) -> AbortedRanges:
    """Return the aborted transactions that overlap the offsets from `from_offset` to `to_offset` - 1."""
    first = bisect_right(index.aborted, from_offset - 1, key=lambda each: each.marker_offset)
    return [
        (each.producer_id, each.first_offset, each.marker_offset)
        for each in index.aborted[first:]
        if each.first_offset < to_offset
    ]
