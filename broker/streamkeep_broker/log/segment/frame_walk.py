"""Iterates over the stored batches (frames) of a segment file, reading the file in chunks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple, Protocol

from streamkeep_common.errors import CorruptBatchError, UnsupportedFeatureError
from streamkeep_common.records.frame import FRAME_HEADER_BYTES, FrameHeader, unpack_header, verify_records
from streamkeep_proto.v1.records_pb2 import LogSegment, RecordBatch

SCAN_CHUNK_BYTES = 1 << 20
"""The chunk size for scanning a whole segment."""

WALK_CHUNK_BYTES = 16 << 10
"""The chunk size for reading only headers. Payloads that extend past a chunk are skipped."""

_LENGTH = rb"[\x80-\xff]{3}[\x00-\x7f]"
_FIXED_FIELDS = (
    rb"\x09.{8}\x15.{4}\x1d.{4}\x21.{8}\x2d.{4}\x35.{4}\x3d.{4}\x45.{4}"
    rb"\x49.{8}\x51.{8}\x59.{8}\x65.{4}\x6d.{4}\x75.{4}"
)
_HEADER = rb"\x0a" + _LENGTH + _FIXED_FIELDS + rb"\x7a" + _LENGTH
# The pattern is a lookahead so that matches can overlap: a real header may begin inside a false match.
_LOOKS_LIKE_HEADER = re.compile(rb"(?=" + _HEADER + rb")", re.DOTALL)
_UP_TO_LAST_HEADER = re.compile(rb".*" + _HEADER, re.DOTALL)


class BadFrameError(Exception):
    """A segment file has no complete, valid batch (frame) at the byte position where one was expected."""

    def __init__(
        self, position: int, reason: str, header: FrameHeader | None = None, *, is_short: bool = False
    ) -> None:
        super().__init__(f"byte {position}: {reason}")
        self.position = position
        self.reason = reason
        self.header = header
        """The batch's header if that is valid and the problem lies elsewhere, and otherwise None."""
        self.is_short = is_short
        """Whether the file ends in the middle of a batch whose header is valid or incomplete."""


class Frame(NamedTuple):
    """A stored batch (frame): its byte position in the segment file, and its header."""

    position: int
    header: FrameHeader

    @property
    def end(self) -> int:
        return self.position + self.header.frame_bytes


class Readable(Protocol):
    """A file that can be read at a byte position."""

    def read(self, position: int, size: int) -> bytes: ...


def find_last_header(file: Readable, size: int) -> FrameHeader | None:
    """Return the header of the batch that ends a file of `size` bytes, if one chunk is enough to find it.

    None says nothing about the file: the batch may be larger, or its records may look like a header.
    """
    tail = file.read(max(size - WALK_CHUNK_BYTES, 0), min(size, WALK_CHUNK_BYTES))
    match = _UP_TO_LAST_HEADER.match(tail)
    if match is None:
        return None
    position = match.end() - FRAME_HEADER_BYTES
    try:
        header = unpack_header(tail, position)
    except (CorruptBatchError, UnsupportedFeatureError):
        return None
    return header if position + header.frame_bytes == len(tail) else None


class FrameWalk:
    """Reads the batches (frames) of one segment file, up to byte `end`. Blocking."""

    def __init__(self, file: Readable, *, end: int, chunk_bytes: int = WALK_CHUNK_BYTES) -> None:
        self._file = file
        self._end = end
        self._chunk_bytes = chunk_bytes
        self._chunk = b""
        self._chunk_position = 0

    def frame(self, position: int) -> Frame:
        """Return the batch at byte `position`, after verifying its header. Raises BadFrameError."""
        start = self._read(position, FRAME_HEADER_BYTES)
        try:
            header = unpack_header(start)
        except CorruptBatchError as error:
            is_short = len(start) < FRAME_HEADER_BYTES
            raise BadFrameError(position, error.message, is_short=is_short) from error
        frame = Frame(position, header)
        if frame.end > self._end:
            reason = f"{frame.end - self._end} bytes of the frame are missing"
            raise BadFrameError(position, reason, header, is_short=True)
        return frame

    def looks_like_header(self, position: int) -> bool:
        """Return whether a header's field tags are at byte `position`, whatever its values and checksum."""
        return _LOOKS_LIKE_HEADER.match(self._read(position, FRAME_HEADER_BYTES)) is not None

    def payload(self, frame: Frame) -> memoryview:
        """Return the batch's serialized records, after verifying their checksum. Raises BadFrameError."""
        header = frame.header
        payload = self._read(frame.position, header.frame_bytes)[FRAME_HEADER_BYTES:]
        try:
            verify_records(header, payload)
        except CorruptBatchError as error:
            raise BadFrameError(frame.position, error.message, header) from error
        return payload

    def whole(self, frame: Frame) -> bytes:
        """Return the batch's bytes, header included, after verifying the records' checksum.

        Raises BadFrameError.
        """
        self.payload(frame)
        return bytes(self._read(frame.position, frame.header.frame_bytes))

    def batch(self, frame: Frame) -> RecordBatch:
        """Return the batch as a RecordBatch message, after verifying the records' checksum.

        Raises BadFrameError.
        """
        return LogSegment.FromString(self.whole(frame)).batches[0]

    def frames(self, position: int) -> Iterator[Frame]:
        """Yield all batches from byte `position` on, verifying their headers. Raises BadFrameError."""
        while position < self._end:
            frame = self.frame(position)
            yield frame
            position = frame.end

    def find_header(self, position: int, *, min_offset: int) -> Frame | None:
        """Find the next valid batch header after a corrupt range, or return None if there is none.

        The search goes byte by byte from `position`, and skips batches with a base offset below `min_offset`.
        """
        while position < self._end:
            window = self._read(position, SCAN_CHUNK_BYTES)
            for match in _LOOKS_LIKE_HEADER.finditer(window):
                try:
                    header = unpack_header(window, match.start())
                except CorruptBatchError:  # a false match
                    continue
                if header.base_offset >= min_offset:
                    return Frame(position + match.start(), header)
            position += max(len(window) - FRAME_HEADER_BYTES + 1, 1)
        return None

    def _read(self, position: int, size: int) -> memoryview:
        """Read `size` bytes, or fewer at the end of the file, from the buffered chunk if possible."""
        size = min(size, self._end - position)
        start = position - self._chunk_position
        if start < 0 or start + size > len(self._chunk):
            wanted = min(max(size, self._chunk_bytes), self._end - position)
            self._chunk = self._file.read(position, wanted)
            self._chunk_position = position
            start = 0
        return memoryview(self._chunk)[start : start + size]
