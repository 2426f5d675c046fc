"""Reads the committed records in a partition directory that no broker uses, for `streamctl log restore`.

It changes nothing and needs no broker. Blocking.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from streamkeep_broker.log.directories.journal_view import JournalView
from streamkeep_broker.log.directories.partition_name import parse_directory_name
from streamkeep_broker.log.directories.verify import Finding, read_segment
from streamkeep_broker.log.recovery.checkpoints import BEGINNING, read_checkpoints
from streamkeep_broker.log.segment.files import (
    FULL_TRUNCATION_NAME,
    LOG_SUFFIX,
    REPLACE_NAME,
    START_SUFFIX,
    offset_of,
)
from streamkeep_common.records.frame import ABORT, CONTROL, TRANSACTIONAL
from streamkeep_common.seams import Disk
from streamkeep_proto.v1.records_pb2 import RecordBatch


class Salvage:
    """One log, which the constructor reads once to check it and to find how its transactions ended.

    Raises OSError, or ValueError if the directory is not a complete and undamaged log.
    """

    def __init__(self, disk: Disk, directory: Path) -> None:
        names = sorted(disk.list_directory(directory))
        self._disk = disk
        self._segments = [
            (base_offset, directory / name)
            for name in names
            if (base_offset := offset_of(name, LOG_SUFFIX)) is not None
        ]
        if not self._segments:
            raise ValueError(f"{directory} contains no segment files (20 digits followed by {LOG_SUFFIX})")
        if REPLACE_NAME in names or FULL_TRUNCATION_NAME in names:
            raise ValueError(f"the segments in {directory} were being replaced; use another replica")
        self._journals = JournalView(disk)
        if problem := self._journals.problem(directory):
            raise ValueError(f"{problem}; use another replica, or a copy of this log's segments elsewhere")
        self.end_offset = self._segments[0][0]
        self.start_offset = max(self.end_offset, _deleted_before(disk, directory, names))
        """Records below this offset were deleted, although the first batches may still contain some."""
        self.undecided = 0
        """The number of records in transactions whose end is not in this log."""
        self._left_out: set[int] = set()
        """The base offsets of the batches that are aborted or undecided."""
        self._survey()

    def committed(self) -> Iterator[RecordBatch]:
        """Yield the batches that a consumer with read_committed would get records from."""
        for batch in self._batches():
            is_data = batch.record_count and not batch.attributes & CONTROL
            is_deleted = batch.base_offset + batch.last_offset_delta < self.start_offset
            if is_data and not is_deleted and batch.base_offset not in self._left_out:
                yield batch

    def _survey(self) -> None:
        unfinished: dict[int, dict[int, int]] = {}  # record counts, by producer id and base offset
        for batch in self._batches():
            self.end_offset = batch.base_offset + batch.last_offset_delta + 1
            if batch.attributes & CONTROL:
                ended = unfinished.pop(batch.producer_id, {})
                if batch.attributes & ABORT:
                    self._left_out.update(ended)
            elif batch.attributes & TRANSACTIONAL:
                unfinished.setdefault(batch.producer_id, {})[batch.base_offset] = batch.record_count
        for counts in unfinished.values():
            self._left_out.update(counts)
            self.undecided += sum(counts.values())

    def _batches(self) -> Iterator[RecordBatch]:
        expected = self._segments[0][0]
        for base_offset, path in self._segments:
            if base_offset != expected:
                raise ValueError(f"the segment before {path} ends at offset {expected - 1}")
            for item in read_segment(self._disk, path, self._journals):
                if isinstance(item, Finding):
                    raise ValueError(f"{item}; use another replica, or `streamctl log dump`")
                expected = item.batch.base_offset + item.batch.last_offset_delta + 1
                yield item.batch


def _deleted_before(disk: Disk, directory: Path, names: list[str]) -> int:
    """Return the log start offset. A set-aside log has it in a marker, and any other in the checkpoint."""
    marked = [offset for name in names if (offset := offset_of(name, START_SUFFIX)) is not None]
    if parse_directory_name(directory.name) is not None:
        marked.append(
            read_checkpoints(disk, directory.parent).get(directory.name, BEGINNING).log_start_offset
        )
    return max(marked, default=0)
