"""Reads the committed records in a partition directory that no broker uses, for `streamctl log restore`.

It can also read those that a damaged journal has and the log lacks. It changes nothing and needs no broker.
Blocking.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import chain, pairwise
from pathlib import Path

from streamkeep_broker.log.directories.journal_view import JournalView
from streamkeep_broker.log.directories.partition_name import parse_directory_name, parse_set_aside_name
from streamkeep_broker.log.directories.verify import Finding, StoredBatch, read_segment
from streamkeep_broker.log.journal.file import salvage_journal
from streamkeep_broker.log.journal.format import Key
from streamkeep_broker.log.journal.ring import DamagedJournalError
from streamkeep_broker.log.recovery.checkpoints import BEGINNING, read_checkpoints
from streamkeep_broker.log.segment.files import (
    FULL_TRUNCATION_NAME,
    LOG_SUFFIX,
    REPLACE_NAME,
    START_SUFFIX,
    offset_of,
)
from streamkeep_common.records.frame import ABORT, COMPACTED, CONTROL, TRANSACTIONAL
from streamkeep_common.seams import Disk
from streamkeep_proto.v1.records_pb2 import LogSegment, RecordBatch


class Salvage:
    """One log, which the constructor reads once to check it and to find how its transactions ended.

    Raises OSError, or ValueError if the directory is not a complete and undamaged log.
    """

    gaps: Sequence[range] = ()
    """The offsets between the first and the last record that are lost. A log has none."""

    _earlier: Sequence[Path] = ()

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
            raise ValueError(
                f"{problem}; use another replica, a copy of this log's segments elsewhere, or --journal"
            )
        self.end_offset = self._segments[0][0]
        self.start_offset = max(self.end_offset, _deleted_before(disk, directory, names))
        """Records below this offset were deleted, although the first batches may still contain some."""
        self.undecided = 0
        """The number of records in transactions whose end is not in this log."""
        self._left_out: set[int] = set()
        """The base offsets of the batches that are aborted or undecided."""
        self._survey()

    def continue_from(self, start_offset: int, earlier: Sequence[Path]) -> None:
        """Put the records that had left the disk for the bucket before the log's own.

        The files `earlier` have their frames, from `start_offset` at least up to the log's first segment.
        """
        self.start_offset, self._earlier = start_offset, earlier
        self.undecided, self._left_out = 0, set()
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
        gap_ends = {gap.stop for gap in self.gaps}
        for batch in self._batches():
            if batch.base_offset in gap_ends:  # the gap may have held their markers
                self._leave_undecided(unfinished)
            self.end_offset = _end_of(batch)
            if batch.attributes & CONTROL:
                ended = unfinished.pop(batch.producer_id, {})
                if batch.attributes & ABORT:
                    self._left_out.update(ended)
            elif batch.attributes & TRANSACTIONAL:
                unfinished.setdefault(batch.producer_id, {})[batch.base_offset] = batch.record_count
        self._leave_undecided(unfinished)

    def _leave_undecided(self, unfinished: dict[int, dict[int, int]]) -> None:
        while unfinished:
            _, counts = unfinished.popitem()
            self._left_out.update(counts)
            self.undecided += sum(counts.values())

    def _batches(self) -> Iterator[RecordBatch]:
        expected = self._segments[0][0]
        for path in self._earlier:
            batches = LogSegment.FromString(self._disk.read_file(path)).batches
            yield from (each for each in batches if each.base_offset < expected)
        for base_offset, path in self._segments:
            if base_offset != expected:
                raise ValueError(f"the segment before {path} ends at offset {expected - 1}")
            for item in read_segment(self._disk, path, self._journals):
                if isinstance(item, Finding):
                    raise ValueError(f"{item}; use another replica, or `streamctl log dump`")
                expected = _end_of(item.batch)
                yield item.batch


class JournalSalvage(Salvage):
    """The batches of one log that are intact in a damaged journal, but are not in the log's `directory`.

    The log may since have been copied from a replica, compacted, or given other records at the same offsets.
    Raises OSError, or ValueError if the journal is unreadable or the directory is not named like a log.
    """

    def __init__(self, disk: Disk, directory: Path, journal: Path) -> None:
        name = parse_directory_name(directory.name) or parse_set_aside_name(directory.name)
        if name is None:
            raise ValueError(f"the name of {directory} does not say which partition's records to look for")
        names = disk.list_directory(directory)
        self._found = _journaled_batches(disk, journal, name.key)
        self.gaps = [
            range(_end_of(before), batch.base_offset)
            for before, batch in pairwise(self._found)
            if _end_of(before) < batch.base_offset
        ]
        self.start_offset = self.end_offset = _deleted_before(disk, directory, names)
        self.undecided = 0
        self._left_out = set()
        self._survey()
        self._left_out.update(self._stored_in(_intact_batches(disk, directory, names)))
        self._unmarked = self._unmarked_in(_intact_batches(disk, directory, names))

    def committed(self) -> Iterator[RecordBatch]:
        """Also yield the log's own batches whose commit marker only the journal has."""
        return merge(self._unmarked, super().committed(), key=_base_of)

    def _batches(self) -> Iterator[RecordBatch]:
        return iter(self._found)

    def _stored_in(self, log: Iterable[RecordBatch]) -> Iterator[int]:
        """Yield the base offsets of the journal's batches that the log has too, or has compacted."""
        bases = [batch.base_offset for batch in self._found]
        for stored in log if bases else ():
            covered = slice(bisect_left(bases, stored.base_offset), bisect_left(bases, _end_of(stored)))
            for batch in self._found[covered]:
                is_compacted = stored.leader_flags & COMPACTED and stored.leader_epoch == batch.leader_epoch
                if is_compacted or stored == batch:
                    yield batch.base_offset

    def _unmarked_in(self, log: Iterable[RecordBatch]) -> list[RecordBatch]:
        """Return the batches that the journal commits, but that are hanging or aborted in the log."""
        commits = {  # a marker's epoch is one more than its transaction's
            (batch.producer_id, batch.producer_epoch - 1)
            for batch in self._found
            if batch.attributes & CONTROL and not batch.attributes & ABORT
        }
        unfinished: dict[int, list[RecordBatch]] = {}
        aborted: list[RecordBatch] = []
        for batch in log if commits else ():
            if batch.attributes & CONTROL:
                ended = unfinished.pop(batch.producer_id, [])
                if batch.attributes & ABORT:
                    aborted += ended
            elif (
                batch.attributes & TRANSACTIONAL
                and (batch.producer_id, batch.producer_epoch) in commits
                and not batch.leader_flags & COMPACTED  # compaction keeps only committed records
            ):
                unfinished.setdefault(batch.producer_id, []).append(batch)
        return sorted(chain(aborted, *unfinished.values()), key=_base_of)


def _intact_batches(disk: Disk, directory: Path, names: list[str]) -> Iterator[RecordBatch]:
    journals = JournalView(disk)
    for name in sorted(names):
        if offset_of(name, LOG_SUFFIX) is not None:
            items = read_segment(disk, directory / name, journals)
            yield from (item.batch for item in items if isinstance(item, StoredBatch))


def _journaled_batches(disk: Disk, journal: Path, key: Key) -> list[RecordBatch]:
    try:
        items = salvage_journal(disk, journal)
    except DamagedJournalError as damage:
        raise ValueError(f"nothing can be read from {journal}: {damage}") from None
    batches: list[RecordBatch] = []
    for item in (each for each in items if each.key == key):
        if not item.frames:
            batches.clear()  # the log was synced, and then perhaps truncated
        for batch in LogSegment.FromString(item.frames).batches:
            while batches and _end_of(batches[-1]) > batch.base_offset:  # a lost entry had forgotten it
                batches.pop()
            batches.append(batch)
    return batches


def _base_of(batch: RecordBatch) -> int:
    return batch.base_offset


def _end_of(batch: RecordBatch) -> int:
    return batch.base_offset + batch.last_offset_delta + 1


def _deleted_before(disk: Disk, directory: Path, names: list[str]) -> int:
    """Return the log start offset. A set-aside log has it in a marker, and any other in the checkpoint."""
    marked = [offset for name in names if (offset := offset_of(name, START_SUFFIX)) is not None]
    if parse_directory_name(directory.name) is not None:
        marked.append(
            read_checkpoints(disk, directory.parent).get(directory.name, BEGINNING).log_start_offset
        )
    return max(marked, default=0)
