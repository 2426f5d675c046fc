"""Reads every batch in a list of segments and verifies its checksums, which is called scrubbing. Blocking."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from streamkeep_broker.log.compaction.segment_frames import Pace, SegmentFile, frames_of
from streamkeep_broker.log.segment.files import LOG_SUFFIX, offset_path
from streamkeep_broker.log.segment.frame_walk import BadFrameError
from streamkeep_common.seams import Disk


@dataclass(frozen=True, slots=True, kw_only=True)
class ScrubTask:
    """The segments whose checksums one scrubbing task verifies."""

    directory: str
    segments: Sequence[SegmentFile]
    start_offset: int = 0
    """The records before it are deleted, so only their batches' headers are verified."""


def scrub(disk: Disk, task: ScrubTask, pace: Pace) -> Iterator[dict[str, Any]]:
    """Verify the segments' checksums and yield the number of bytes read.

    Raises OSError, or BadFrameError for corrupt data.
    """
    read, directory = 0, Path(task.directory)
    for segment in task.segments:
        try:
            for walk, frame in frames_of(disk, directory, segment, pace):
                if frame.header.next_offset > task.start_offset:
                    walk.payload(frame)
                read += frame.header.frame_bytes
        except BadFrameError as error:
            path = offset_path(directory, segment[0], LOG_SUFFIX)
            raise BadFrameError(error.position, f"{error.reason}, in {path}") from error
    yield {"bytes": read}
