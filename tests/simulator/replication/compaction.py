"""What compaction may remove from a replica, held against every frame that leaders have written. Pure.

A compacted frame stands for the original frames of its offsets, so all promises of `history` hold for
compacted topics as well. The promises here are about the records within it.
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import NamedTuple

from streamkeep_common.records import FrameHeader, decode_batch
from streamkeep_common.records.frame import ABORT, COMPACTED, CONTROL, TRANSACTIONAL
from streamkeep_proto.v1.records_pb2 import LogSegment
from tests.simulator.replication.replica import Frame
from tests.simulator.violation import require

UNCHANGED = "compaction changes no record and no offset"
LAST_VALUE = "the last committed value of a key is never removed"
TOMBSTONE_KEPT = "a tombstone stays for delete_retention_ms"
STAYS_DELETED = "a deleted key does not come back"
UNDECIDED = "compaction leaves open transactions alone"
LAST_SEQUENCE = "a producer's last committed batch keeps its sequences"


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    headers: Sequence[tuple[str, bytes]]


@dataclass
class StoredFrame:
    """A frame as it stands in a file."""

    header: FrameHeader
    data: bytes
    padded: int = 0
    """How many of its first offsets stand for no original frame."""

    @cached_property
    def records(self) -> dict[int, Record]:
        """By offset."""
        columns = decode_batch(LogSegment.FromString(self.data).batches[0], check=False)
        keys = columns.keys or [None] * len(columns)
        headers = [columns.headers.get(index, ()) for index in range(len(columns))]
        records = map(Record, keys, columns.values, columns.timestamps_ms, headers)
        return dict(zip(columns.offsets, records, strict=True))

    @cached_property
    def frame(self) -> Frame:
        header, digest = self.header, hashlib.blake2b(self.data, digest_size=12).digest()
        return Frame(header.base_offset, header.next_offset, header.leader_epoch, digest)

    @property
    def sequences(self) -> tuple[int, ...]:
        header = self.header
        return header.producer_id, header.producer_epoch, header.base_sequence, header.last_offset_delta


class Originals:
    """The frames of one partition as its leaders wrote them."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._frames: dict[tuple[int, int], StoredFrame] = {}
        self._written_s: dict[Frame, float] = {}
        self._paddings: dict[tuple[int, int], set[int]] = defaultdict(set)
        """The ends of the paddings that were seen, by their leader epoch and base offset."""

    def without_padding(self, stored: StoredFrame, log_start: int) -> StoredFrame:
        """A repair writes an empty frame in place of deleted records, which counts as no frame.

        Compaction may merge it with the next frame, and followers copy that before they know the log start.
        """
        header = stored.header
        key = header.leader_epoch, header.base_offset
        if not header.leader_flags & COMPACTED:
            return stored
        if header.next_offset <= log_start and not (header.record_count or header.append_time_ms):
            self._paddings[key].add(header.next_offset)
        limit = min(stored.records, default=header.next_offset)
        end = max((each for each in self._paddings[key] if each <= limit), default=header.base_offset)
        return replace(stored, padded=end - header.base_offset)

    def behind(self, stored: StoredFrame) -> list[StoredFrame]:
        """The frames that a compacted frame was made of. Any other is remembered, and stands for itself."""
        header = stored.header
        if not header.leader_flags & COMPACTED:
            self._frames.setdefault((header.leader_epoch, header.base_offset), stored)
            self._written_s.setdefault(stored.frame, self._now_s())
            return [stored]
        found, offset = [], header.base_offset + stored.padded
        while offset != header.next_offset:
            require((header.leader_epoch, offset) in self._frames, UNCHANGED, f"nobody wrote {header}")
            found.append(self._frames[header.leader_epoch, offset])
            offset = found[-1].header.next_offset
        return found

    def of(self, frame: Frame) -> StoredFrame:
        return self._frames[frame.leader_epoch, frame.base_offset]

    def age_s(self, original: StoredFrame) -> float:
        return self._now_s() - self._written_s[original.frame]

    def removed_from(self, held: Iterable[StoredFrame]) -> dict[int, Record]:
        """The records that are missing in these frames, by offset. The others must be as they were."""
        removed = {}
        for stored in held:
            written = {at: record for each in self.behind(stored) for at, record in each.records.items()}
            for offset, record in stored.records.items():
                require(written.pop(offset) == record, UNCHANGED, f"{record} stands at offset {offset}")
            removed |= written
        return removed


def judge_replica(
    name: str,
    held: Sequence[StoredFrame],
    originals: Originals,
    committed: Sequence[Frame],
    *,
    log_start: int,
    delete_retention_s: float,
) -> None:
    """Raise InvariantError if the replica, which holds these frames, lacks what it must have."""
    written = [originals.of(frame) for frame in committed]
    aborted, undecided = _outcomes(written)
    invisible = aborted | undecided
    last = {
        record.key: (offset, each)
        for each in written
        for offset, record in each.records.items()
        if offset not in invisible
    }
    first_held = {
        record.key: offset
        for each in reversed(held)
        for offset, record in each.records.items()
        if offset >= log_start
    }
    for offset, record in originals.removed_from(held).items():
        last_offset, original = last.get(record.key, (-1, None))
        require(offset not in undecided, UNDECIDED, f"{name} lacks offset {offset}")
        if offset < last_offset or offset in aborted:
            continue
        told = f"{name} lacks {record.key!r} at offset {offset}"
        require(offset == last_offset and record.value is None, LAST_VALUE, told)
        age_s = originals.age_s(original)
        require(age_s >= delete_retention_s, TOMBSTONE_KEPT, f"{told} after {age_s:.1f} s")
        require(
            first_held.get(record.key, offset) >= offset, STAYS_DELETED, f"{told}, and has an older value"
        )
    _judge_sequences(name, held, written)


def _outcomes(written: Sequence[StoredFrame]) -> tuple[set[int], set[int]]:
    """The offsets of the records of aborted transactions, and of open ones."""
    aborted, undecided = set(), {}
    for each in written:
        if each.header.attributes & CONTROL:
            ended = undecided.pop(each.header.producer_id, ())
            aborted.update(ended if each.header.attributes & ABORT else ())
        elif each.header.attributes & TRANSACTIONAL:
            undecided.setdefault(each.header.producer_id, []).extend(each.records)
    return aborted, set().union(*undecided.values())


def _judge_sequences(name: str, held: Sequence[StoredFrame], written: Sequence[StoredFrame]) -> None:
    last_batches = {each.header.producer_id: each for each in written if each.header.producer_id}
    for last in last_batches.values():
        if last.header.attributes & CONTROL:
            continue  # its next batch begins a new epoch
        for stored in held:
            header = stored.header
            if (
                header.leader_flags & COMPACTED
                and header.base_offset <= last.header.base_offset < header.next_offset
            ):
                told = f"{name} has {stored.sequences} for {last.sequences}"
                require(stored.sequences == last.sequences, LAST_SEQUENCE, told)
