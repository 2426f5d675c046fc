"""The frame format of a coordinator's files: a 40-byte header followed by the payload.

It is used by the log, by snapshots and by *marks*, which record in a separate file how much of the log is
durable. A mark includes the log's *generation*, which increases whenever the log is truncated or replaced.

magic u32 | payload length u32 | index u64 | term u64 | durable u64 | payload CRC u32 | header CRC u32

All fields are little-endian, and both checksums are CRC-32C. The header has its own checksum, so its length
field can be trusted and a reader can search for headers after a damaged frame. The magic gives the kind:

| kind       | index and term                 | durable            | payload                                 |
|------------|--------------------------------|--------------------|-----------------------------------------|
| ENTRY      | the entry's                    | see below          | a serialized MetadataEntry              |
| seal       | those of the preceding entry   | the same index     | none (its magic is that of an entry)    |
| HARD_STATE | those of the preceding entry   | see below          | HardState                               |
| START      | the entry before the segment   | the same index     | Start (segment.py); a segment's first   |
| MARK       | the last entry's               | the generation     | HardState (marks.py)                    |

`durable` means that all entries up to that index were flushed before this frame was written. A *seal* is
written after each flush, so all bytes before it are durable. Together they distinguish a torn tail from
corruption.

A bad frame where entry N is expected is a *torn tail*, left by a crash between write and flush, if nothing
after it proves that it was flushed. If it is followed by a seal or by a frame with `durable` >= N, it was
flushed and later damaged, which is *corruption*.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum

from crc32c import crc32c

from streamkeep_common.limits import MIB

MAX_PAYLOAD_BYTES = 15 * MIB

_FIELDS = struct.Struct("<IIQQQI")
_CRC = struct.Struct("<I")
HEADER_BYTES = _FIELDS.size + _CRC.size


class FrameKind(IntEnum):
    """The kinds of frame. Each value is a magic number that appears on disk as four ASCII characters."""

    ENTRY = int.from_bytes(b"SWL1", "little")
    HARD_STATE = int.from_bytes(b"SWH1", "little")
    START = int.from_bytes(b"SWS1", "little")
    MARK = int.from_bytes(b"SWM1", "little")


_KINDS = {int(kind): kind for kind in FrameKind}
_LOG_MAGICS = [struct.pack("<I", kind) for kind in (FrameKind.ENTRY, FrameKind.HARD_STATE, FrameKind.START)]


@dataclass(frozen=True, slots=True)
class Frame:
    """A frame (a checksummed record in a log or snapshot file) that has been verified, and its position."""

    position: int
    kind: FrameKind
    index: int
    term: int
    durable: int
    payload: bytes

    @property
    def is_entry(self) -> bool:
        return self.kind is FrameKind.ENTRY and bool(self.payload)

    @property
    def is_seal(self) -> bool:
        return self.kind is FrameKind.ENTRY and not self.payload

    @property
    def end(self) -> int:
        return self.position + HEADER_BYTES + len(self.payload)


class BadFrameError(Exception):
    """There is no valid frame at `position`. The message gives the reason."""

    def __init__(self, position: int, reason: str) -> None:
        super().__init__(reason)
        self.position = position


def pack_frame(
    index: int, term: int, durable: int, payload: bytes = b"", *, kind: FrameKind = FrameKind.ENTRY
) -> bytes:
    """Serialize a frame. For a log entry, `durable` is the highest index already flushed to disk.

    An ENTRY frame without a payload marks the end of a flush.
    """
    assert len(payload) <= MAX_PAYLOAD_BYTES, f"a payload of {len(payload)} bytes"
    fields = _FIELDS.pack(kind, len(payload), index, term, durable, crc32c(payload))
    return b"".join((fields, _CRC.pack(crc32c(fields)), payload))


def read_frame(data: bytes, position: int) -> Frame:
    """Return the frame at `position`. Raises BadFrameError if it is incomplete or invalid."""
    kind, length, index, term, durable, crc = _read_header(data, position)
    start = position + HEADER_BYTES
    payload = data[start : start + length]
    if len(payload) < length:
        raise BadFrameError(position, f"the file ends within a frame of {length} bytes")
    if crc32c(payload) != crc:
        raise BadFrameError(position, "the payload's checksum does not match")
    return Frame(position, kind, index, term, durable, payload)


def read_kind(data: bytes, position: int) -> FrameKind:
    """Return the kind of the frame at `position`. Raises BadFrameError if its header is invalid."""
    return _read_header(data, position)[0]


def read_size(header: bytes) -> int:
    """Return the total size of the frame with this header. Raises BadFrameError if the header is invalid."""
    return HEADER_BYTES + _read_header(header, 0)[1]


def read_frames(data: bytes) -> Iterator[Frame]:
    """Yield all frames in order. Raises BadFrameError at the first invalid one."""
    position = 0
    while position < len(data):
        frame = read_frame(data, position)
        yield frame
        position = frame.end


def find_frame(data: bytes, position: int) -> int | None:
    """Return the position of the first valid log frame header at or after `position`, or None."""
    found: list[int] = []
    for magic in _LOG_MAGICS:
        at = data.find(magic, position)
        while at >= 0 and not _is_header(data, at):
            at = data.find(magic, at + 1)
        found += [at] if at >= 0 else []
    return min(found, default=None)


def _is_header(data: bytes, position: int) -> bool:
    try:
        _read_header(data, position)
    except BadFrameError:
        return False
    return True


def was_durable(data: bytes, position: int, index: int) -> bool:
    """Return whether entry `index`, whose frame at `position` is damaged, had been flushed to disk.

    A later frame can prove that it had. The damage is then corruption, not a write that a crash interrupted.
    """
    return any(_says_durable(data, position, magic, index) for magic in _LOG_MAGICS)


def _says_durable(data: bytes, position: int, magic: bytes, index: int) -> bool:
    while (position := data.find(magic, position + 1)) >= 0:
        try:
            kind, length, _, _, durable, _ = _read_header(data, position)
        except BadFrameError:
            continue
        is_seal = kind is FrameKind.ENTRY and not length
        if is_seal or durable >= index:
            return True
    return False


def _read_header(data: bytes, position: int) -> tuple[FrameKind, int, int, int, int, int]:
    header = data[position : position + HEADER_BYTES]
    if len(header) < HEADER_BYTES:
        raise BadFrameError(position, "the file ends within a frame's header")
    magic, length, index, term, durable, crc = _FIELDS.unpack_from(header)
    if magic not in _KINDS or crc32c(header[: _FIELDS.size]) != _CRC.unpack_from(header, _FIELDS.size)[0]:
        raise BadFrameError(position, "the frame's header is invalid or its checksum does not match")
    if length > MAX_PAYLOAD_BYTES:
        raise BadFrameError(
            position, f"the frame's header gives a length of {length} bytes, which is too large"
        )
    return _KINDS[magic], length, index, term, durable, crc
