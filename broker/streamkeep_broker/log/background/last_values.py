"""Computes one hash over the last committed value of each key in a log. Blocking.

Compacted replicas differ in their bytes but must agree on this hash. Deleted keys are excluded, because one
replica may have dropped a tombstone that another still has.
"""

from __future__ import annotations

import hashlib
import math
from collections.abc import Callable, Generator, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from crc32c import crc32c

from streamkeep_broker.log.compaction.latest_offsets import LatestOffsets
from streamkeep_broker.log.compaction.segment_frames import SegmentFile, frames_of
from streamkeep_common.limits import MIB
from streamkeep_common.records import RecordColumns, decode_batch
from streamkeep_common.records.markers import AbortedBatches, AbortedRanges
from streamkeep_common.seams import Disk

MORE_PARTS = 8
"""Keys that do not fit in memory are split into at most this many parts at a time."""
MOST_PARTS = 4**6
REPORT_BYTES = MIB

Fields = dict[str, Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class LastValuesTask:
    """The segments and offset range of a log in which to hash the last value of each key."""

    directory: str
    segments: Sequence[SegmentFile]
    from_offset: int
    to_offset: int
    map_bytes: int
    aborted: AbortedRanges


def last_values(disk: Disk, task: LastValuesTask, pace: Callable[[int], None]) -> Iterator[Fields]:
    """Hash the last committed value of each key in a log, so that replicas can be compared.

    Yields its progress as `read_bytes` and `total_bytes`. The last result has the hash in hex as `sha256`,
    and the number of keys that have a value as `keys`.
    """
    return _Hashing(disk, task, pace).run()


class _Hashing:
    """Reads the log twice for each part of its keys: to find their last offsets, and to hash the records."""

    def __init__(self, disk: Disk, task: LastValuesTask, pace: Callable[[int], None]) -> None:
        self._disk = disk
        self._task = task
        self._pace = pace
        self._log_bytes = sum(size for _, _, size in task.segments)
        self._read_bytes = self._total_bytes = self._keys = self._sum = 0
        self._latest = LatestOffsets(max_bytes=task.map_bytes)
        self._part, self._parts = 0, 1

    def run(self) -> Iterator[Fields]:
        waiting = [(0, 1)]
        while waiting:
            began_bytes = self._read_bytes
            self._total_bytes = began_bytes + 2 * len(waiting) * self._log_bytes
            self._part, self._parts = waiting.pop()
            self._latest = LatestOffsets(max_bytes=self._task.map_bytes)
            if (yield from self._read(self._note_offsets)):
                yield from self._read(self._add_survivors)
            else:
                times_too_many = self._log_bytes / (self._read_bytes - began_bytes)
                split = min(math.ceil(1.03 * times_too_many), MORE_PARTS)  # The parts are not quite equal.
                waiting += [(self._part + each * self._parts, self._parts * split) for each in range(split)]
        yield {"keys": self._keys, "sha256": (self._sum % 2**256).to_bytes(32).hex()}

    def _read(self, take: Callable[[RecordColumns], bool]) -> Generator[Fields, None, bool]:
        """Pass the committed batches to `take` while it returns True, and return whether it took them all."""
        task, aborted = self._task, AbortedBatches(self._task.aborted)
        for segment in task.segments:
            for walk, frame in frames_of(self._disk, Path(task.directory), segment, self._pace):
                header = frame.header
                if header.base_offset >= task.to_offset:
                    break
                self._read_bytes += header.frame_bytes
                if self._read_bytes % REPORT_BYTES < header.frame_bytes:
                    yield {"read_bytes": self._read_bytes, "total_bytes": self._total_bytes}
                if header.next_offset <= task.from_offset or header in aborted or not header.record_count:
                    continue
                if not take(decode_batch(walk.batch(frame), check=False)):
                    return False
        return True

    def _own_keys(self, columns: RecordColumns) -> list[bytes | None]:
        """Return a batch's keys, with None for those outside the offset range or the current part."""
        start, end, part, parts = self._task.from_offset, self._task.to_offset, self._part, self._parts
        return [
            key if key is not None and start <= offset < end and crc32c(key) % parts == part else None
            for offset, key in zip(columns.offsets, columns.keys or [None] * len(columns), strict=True)
        ]

    def _note_offsets(self, columns: RecordColumns) -> bool:
        keys = self._own_keys(columns)
        if not self._latest.has_room(len(set(keys))) and self._parts < MOST_PARTS:
            return False
        self._latest.add_batch(keys, columns.offsets)
        return True

    def _add_survivors(self, columns: RecordColumns) -> bool:
        keys, values, offsets = self._own_keys(columns), columns.values, columns.offsets
        for index in self._latest.survivors(keys, offsets):
            if (key := keys[index]) is not None and (value := values[index]) is not None:
                prefix = b"%d %d %d " % (offsets[index], columns.timestamps_ms[index], len(key))
                self._sum += int.from_bytes(hashlib.sha256(prefix + key + value).digest())
                self._keys += 1
        return True
