"""Reads what a log has on its simulated disk, past every fault and without anybody noticing."""

from __future__ import annotations

from streamkeep_broker.log.partition_log import PartitionLog
from streamkeep_common.errors import CorruptBatchError
from streamkeep_common.records.frame import unpack_header, verify_records
from tests.simulator.disk import SimDisk
from tests.simulator.replication.compaction import Originals, StoredFrame
from tests.simulator.replication.replica import Frame


class LogFiles:
    """The frames of one open log, as they come. In place of a compacted frame come its originals."""

    def __init__(self, log: PartitionLog, disk: SimDisk, originals: Originals) -> None:
        self.log = log
        self.is_broken = False
        """A frame was not whole: what is behind it in its segment was not read."""
        self._disk = disk
        self._originals = originals
        self._segment = -1
        self._position = 0

    def read_on(self) -> list[Frame]:
        """What was appended since the last time."""
        return [each.frame for stored in self.read_stored() for each in self._originals.behind(stored)]

    def read_stored(self) -> list[StoredFrame]:
        """The same, as it stands in the files."""
        frames: list[StoredFrame] = []
        for segment in self.log.segments:
            if segment.base_offset < self._segment:
                continue
            if segment.base_offset > self._segment:
                self._segment, self._position = segment.base_offset, 0
            if self._position < segment.size:
                content = self._disk.peek(segment.path, self._position, segment.size)
                self._position = segment.size
                self._unpack(content, frames)
        return frames

    def read_all(self) -> list[Frame]:
        """What it has now, from the first segment on."""
        self.is_broken = False
        self._segment, self._position = -1, 0
        return self.read_on()

    def _unpack(self, content: bytes, frames: list[StoredFrame]) -> None:
        position = 0
        while position < len(content):
            try:
                header = unpack_header(content, position)
                frame = content[position : position + header.frame_bytes]
                verify_records(header, frame[-header.records_bytes :] if header.records_bytes else b"")
            except CorruptBatchError:
                self.is_broken = True
                break
            stored = StoredFrame(header, frame)
            if self._originals is not None and header.base_offset <= self.log.log_start_offset:
                stored = self._originals.without_padding(stored, self.log.log_start_offset)
            if stored.padded < header.next_offset - header.base_offset:
                frames.append(stored)
            position += len(frame)
