"""Verifies the frames (batches in their on-disk form) that a mirror link receives from its source, and groups
consecutive ones into chunks. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from streamkeep_common.errors import CorruptBatchError, CorruptDataError
from streamkeep_common.limits import MAX_BATCH_BYTES, MAX_RECORDS_PER_BATCH, MIB
from streamkeep_common.records import FRAME_HEADER_BYTES, TRANSACTIONAL, FrameHeader, unpack_header
from streamkeep_common.records.compacted import rest_of_frame
from streamkeep_common.records.frame import (
    COMPACTED,
    ROWS,
    TOMBSTONES_DROPPED,
    has_rows,
    pack_header,
    verified_header,
)
from streamkeep_proto.v1.records_pb2 import RecordBatch

CHUNK_BYTES = MIB
"""The size at which no more batches are added to a chunk, so that every chunk fits into one append request.
"""
CONVERTED_AT_ONCE = 50_000
"""How many records of Kafka's rows are converted for one chunk, so that other tasks can run in between."""


class Chunk(NamedTuple):
    """Consecutive encoded batches from one source partition, all with the same leader epoch.

    An empty chunk means that the source's log has no records at or after `base_offset`.
    """

    base_offset: int
    next_offset: int
    frames: bytes = b""
    epoch: int = 0
    """The leader epoch in which the source wrote the frames."""
    is_compacted: bool = False
    """Whether any of the chunk's batches has been compacted in the cluster that it was fetched from."""
    lacks_tombstones: bool = False
    """Whether compaction in the source has removed tombstones or transaction markers from these batches."""

    def starting_at(self, offset: int) -> Chunk:
        """Return the chunk without the records before `offset`, which must lie within its first batch. Raises
        CorruptDataError if that batch is transactional, because such a batch cannot be split.
        """
        header = unpack_header(self.frames)
        if header.attributes & TRANSACTIONAL:
            raise CorruptDataError(
                f"the mirror ends at offset {offset}, inside a transactional batch of the source; such a "
                "batch cannot be split, so copying cannot continue from there"
            )
        rest = rest_of_frame(self.frames[: header.frame_bytes], header, offset)
        return self._replace(base_offset=offset, frames=rest + self.frames[header.frame_bytes :])

    def as_columns(self) -> Iterator[Chunk]:
        """Yield the same batches in one or more chunks, with Kafka's rows converted as a fetch would.

        Only a bucket's objects have rows, and a mirror does not accept them.
        """
        if not has_rows(self.frames):
            yield self
            return
        from streamkeep_common.records.row_payload import columns_frame  # lazy: only a restore needs it

        frames: list[bytes] = []
        base_offset, size_bytes, count = self.base_offset, 0, 0
        for header, frame in self.split():
            frames.append(columns_frame(header, frame) if header.attributes & ROWS else frame)
            size_bytes, count, end = (
                size_bytes + len(frames[-1]),
                count + header.record_count,
                header.next_offset,
            )
            if size_bytes >= CHUNK_BYTES or count >= CONVERTED_AT_ONCE or end == self.next_offset:
                yield self._replace(base_offset=base_offset, next_offset=end, frames=b"".join(frames))
                frames, base_offset, size_bytes, count = [], end, 0, 0

    def split(self) -> Iterator[tuple[FrameHeader, bytes]]:
        """Yield each frame with its unpacked header."""
        position = 0
        while position < len(self.frames):
            header = unpack_header(self.frames, position)
            yield header, self.frames[position : position + header.frame_bytes]
            position += header.frame_bytes


def chunks_of(batches: Iterable[RecordBatch], offset: int, *, is_first: bool) -> list[Chunk]:
    """Verify fetched batches and return them as chunks.

    The batches must begin at `offset`, except that the first batch of a fetch (`is_first`) may begin earlier
    and contain it. Raises CorruptBatchError for a wrong checksum, an impossible size, a gap or an overlap.
    """
    chunks = []
    headers: list[FrameHeader] = []
    pieces: list[bytes] = []
    size_bytes = 0
    for batch in batches:
        payload = batch.records
        header = verified_header(batch, payload)
        _check_place(header, offset, may_overlap=is_first)
        if headers and (size_bytes >= CHUNK_BYTES or header.leader_epoch != headers[0].leader_epoch):
            chunks.append(_chunk(headers, pieces))
            headers, pieces, size_bytes = [], [], 0
        headers.append(header)
        pieces += (pack_header(header), payload)
        size_bytes += FRAME_HEADER_BYTES + len(payload)
        offset, is_first = header.next_offset, False
    return [*chunks, _chunk(headers, pieces)] if headers else chunks


def _check_place(header: FrameHeader, offset: int, *, may_overlap: bool) -> None:
    base_offset = header.base_offset
    if header.frame_bytes > MAX_BATCH_BYTES or header.last_offset_delta >= MAX_RECORDS_PER_BATCH:
        raise CorruptBatchError(f"the batch at offset {base_offset} is larger than a batch can be")
    if not (base_offset == offset or (may_overlap and 0 <= base_offset < offset < header.next_offset)):
        raise CorruptBatchError(f"expected the batch with offset {offset}, but got one at {base_offset}")


def _chunk(headers: list[FrameHeader], pieces: list[bytes]) -> Chunk:
    return Chunk(
        headers[0].base_offset,
        headers[-1].next_offset,
        b"".join(pieces),
        headers[0].leader_epoch,
        is_compacted=any(each.leader_flags & COMPACTED for each in headers),
        lacks_tombstones=any(each.leader_flags & TOMBSTONES_DROPPED for each in headers),
    )
