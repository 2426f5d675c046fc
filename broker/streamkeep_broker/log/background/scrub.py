"""Reads every batch in a list of segments and verifies its checksums, which is called scrubbing. Blocking."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from streamkeep_broker.log.compaction.segment_frames import Pace, SegmentFile, frames_of
from streamkeep_common.seams import Disk


@dataclass(frozen=True, slots=True, kw_only=True)
class ScrubTask:
    """The segments whose checksums one scrubbing task verifies."""

    directory: str
    segments: Sequence[SegmentFile]


def scrub(disk: Disk, task: ScrubTask, pace: Pace) -> Iterator[dict[str, Any]]:
    """Verify the segments' checksums and yield the number of bytes read.

    Raises OSError, or BadFrameError for corrupt data.
    """
    read = 0
    for segment in task.segments:
        for walk, frame in frames_of(disk, Path(task.directory), segment, pace):
            walk.payload(frame)
            read += frame.header.frame_bytes
    yield {"bytes": read}
