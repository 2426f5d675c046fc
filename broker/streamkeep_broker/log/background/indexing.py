"""Verifies the frames that are about to be uploaded, and divides them into objects and blocks. Blocking."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from crc32c import crc32c

from streamkeep_broker.log.compaction.segment_frames import Pace, SegmentFile, frames_of
from streamkeep_common.records.frame import CONTROL, TRANSACTIONAL, FrameHeader, pack_header
from streamkeep_common.seams import Disk

SECTIONS_PER_BLOCK = 32


@dataclass(frozen=True, slots=True, kw_only=True)
class IndexTask:
    """The segments to upload, from the frame that contains `from_offset` on.

    `open_transactions` has the producer id, producer epoch and first offset of those that are open there.
    """

    directory: str
    segments: Sequence[SegmentFile]
    from_offset: int
    open_transactions: Sequence[Sequence[int]]
    object_bytes: int
    block_bytes: int


def index_objects(disk: Disk, task: IndexTask, pace: Pace) -> Iterator[dict[str, Any]]:
    """Yield one result for each object. Raises OSError, or BadFrameError for corrupt data.

    A result has the object's `segment` by base offset, its `position` there, its `blocks` with the fields of
    TierBlock, its batches' latest `arrival_ms`, and the transactions that are `open` at its end.
    """
    still_open = {each[0]: list(each) for each in task.open_transactions}
    for segment in task.segments:
        blocks: list[dict[str, Any]] = []
        start = arrival_ms = 0
        for walk, frame in frames_of(disk, Path(task.directory), segment, pace):
            header = frame.header
            if header.next_offset <= task.from_offset:
                continue
            if blocks and frame.position - start + header.frame_bytes > task.object_bytes:
                yield _result(segment, start, blocks, arrival_ms, still_open)
                blocks, arrival_ms = [], 0
            arrival_ms = max(arrival_ms, header.append_time_ms)
            start = start if blocks else frame.position
            if not blocks or blocks[-1]["size_bytes"] + header.frame_bytes > task.block_bytes:
                blocks.append(_new_block(header.base_offset, frame.position - start))
            _divide(blocks[-1], header, task.block_bytes // SECTIONS_PER_BLOCK)
            _extend(blocks[-1], header, walk.payload(frame))
            if header.attributes & CONTROL:
                still_open.pop(header.producer_id, None)
            elif header.attributes & TRANSACTIONAL:
                begun = [header.producer_id, header.producer_epoch, header.base_offset]
                still_open.setdefault(header.producer_id, begun)
        if blocks:
            yield _result(segment, start, blocks, arrival_ms, still_open)


def _result(
    segment: SegmentFile,
    position: int,
    blocks: list[dict[str, Any]],
    arrival_ms: int,
    still_open: dict[int, list[int]],
) -> dict[str, Any]:
    return {
        "segment": segment[0],
        "position": position,
        "blocks": blocks,
        "arrival_ms": arrival_ms,
        "open": [*still_open.values()],
    }


def _new_block(base_offset: int, position: int) -> dict[str, Any]:
    return {
        "base_offset": base_offset,
        "position": position,
        "size_bytes": 0,
        "largest_timestamp_ms": -1,
        "crc32c": 0,
        "section_offsets": [],
        "section_positions": [],
    }


def _divide(block: dict[str, Any], header: FrameHeader, section_bytes: int) -> None:
    """Begin a new section of the block if this frame does not fit into its last one."""
    position, starts = block["size_bytes"], block["section_positions"]
    if position and position + header.frame_bytes - (starts[-1] if starts else 0) > section_bytes:
        starts.append(position)
        block["section_offsets"].append(header.base_offset - block["base_offset"])


def _extend(block: dict[str, Any], header: FrameHeader, payload: bytes | memoryview) -> None:
    block["end_offset"] = header.next_offset
    block["size_bytes"] += header.frame_bytes
    block["largest_timestamp_ms"] = max(block["largest_timestamp_ms"], header.largest_timestamp_ms)
    block["crc32c"] = crc32c(payload, crc32c(pack_header(header), block["crc32c"]))
