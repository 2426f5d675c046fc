"""The stored state of a work queue: how far it has read, and which records are unfinished.

Each partition has a *cursor*, the next offset to read. Unfinished records below the cursor are stored as
ranges of consecutive offsets, unless they are asleep in a span. This module performs no I/O.
"""

# A queue ordered by key stores only the oldest unfinished record of each key, its *head*. The later records
# of that key are unfinished too, but are not stored. Every modification is noted in a pending change, which
# `change` returns for storing. After a failover, `replay` rebuilds the same state from the stored changes.

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from copy import deepcopy
from dataclasses import dataclass, fields, replace
from heapq import heappush
from itertools import accumulate, groupby
from operator import add, sub
from typing import NamedTuple

from streamkeep_broker.groups.queues.spans import Span, SpanId, decode_span
from streamkeep_common.queues import DEAD_LETTERS, SUSPECT_LOSSES
from streamkeep_proto.v1.queues_pb2 import QueueChange, QueuePace

WAITING = 0
FINISHED = -1
# After a failover, a queue ordered by key rereads the partition to find each key's next record. Keeping a
# finished record until then prevents newer records with its key from being delivered out of order.
PARKED = -2
"""The state of a finished record that is kept until the next record with the same key has been looked up."""
REJECTED, EXHAUSTED = UNDELIVERABLE = -3, -4
"""The states of a share group's records that are not delivered again, and wait for their dead letters."""

NO_KEY = 0
ROWS_PER_STEP = 1_000
"""How many offset ranges of a queue's stored state are loaded before other tasks get to run."""
END = 2**63 - 1


def holder_bit(number: int) -> int:
    """Return the bit that stands for a holder in `History.tried`. Holders may share one."""
    return 1 << number % 32


class History(NamedTuple):
    """What went wrong with a record so far. The fields are documented in the QueueChange protobuf message."""

    crashes: int = 0
    suspicions: int = 0
    tried: int = 0

    @property
    def is_suspect(self) -> bool:
        return self.suspicions >= SUSPECT_LOSSES


NO_HISTORY = History()


class Range(NamedTuple):
    """Consecutive unfinished records of one partition that have the same delivery state."""

    # `state` is the number of the member that has leased the records, or a constant such as WAITING.
    # `failures` counts the retries that members asked for, and `losses` the members that were removed while
    # they held the records. `key` is the hash of the record's key, in a queue ordered by key.

    partition: int
    start: int
    end: int
    state: int
    failures: int = 0
    losses: int = 0
    time_ms: int = 0
    """For leased records, when they were leased. For waiting records, when they may next be delivered."""
    key: int = NO_KEY
    history: History = NO_HISTORY
    stored_ms: int = 0
    """An earlier time that is stored instead of `time_ms`, or 0. See `clock_steps`."""

    def as_stored(self) -> Range:
        return (
            self._replace(time_ms=min(self.time_ms, self.stored_ms), stored_ms=0) if self.stored_ms else self
        )


class Cursor(NamedTuple):
    """A queue's read position in one partition: the next offset to read, and the last leader epoch read."""

    offset: int
    leader_epoch: int = 0


NO_CURSOR = Cursor(-1)


class Holder(NamedTuple):
    """A member's entry in a queue's state.

    `number` stands for the member in the stored leases. `settled` is the sequence number of the member's last
    applied report of outcomes, so that a resent report is not applied twice.
    """

    number: int
    settled: int = 0


NO_HOLDER = Holder(0)


@dataclass(slots=True)
class Header:
    """The queue-wide state, such as whether the queue is paused, that is stored with every change.

    The fields are documented in the QueueChange protobuf message.
    """

    topic_id: bytes = b""
    dead_letters_id: bytes = b""
    is_paused: bool = False
    redrive_offset: int = 0
    expired: int = 0
    superseded: int = 0
    acknowledged: int = 0
    discarded: int = 0
    blocked: int | None = None
    worked_in_mirror: int = 0
    letters: int = 0
    pace: QueuePace | None = None
    """It is replaced and never modified, because copies of the header share it."""


class QueueState:
    """A work queue's read positions and unfinished records.

    Change them only through the methods, which note each change for storing. The queue-wide counters and
    flags in the attribute `header` may be assigned directly.
    """

    def __init__(self) -> None:
        self.header = Header()
        self.cursors: dict[int, Cursor] = {}
        self.holders: dict[str, Holder] = {}
        self.range_count = 0
        self.records: Counter[int] = Counter()
        """The number of unfinished records for each value of `Range.state`."""
        # The key is a `Range.state`, so records that are not leased count under a constant such as WAITING.
        self.redriven = 0
        """How many of those records are dead letters."""
        self.suspects: Counter[int] = Counter()
        """Counts the records that are suspected of crashing workers, by the member that has leased them."""
        self.heads: dict[tuple[int, int], int] = {}
        """The offset of each key's oldest unfinished record, by partition and key hash, if ordered by key."""
        self.timers: list[tuple[int, int, int]] = []
        """A heap of (delivery time, partition, start offset) for the ranges that are waiting for delivery.

        The dispatcher pops the entries that are due. An entry is outdated if its range has since changed.
        """
        self.spans: dict[SpanId, Span] = {}
        self.sleeping = 0
        """The number of unfinished records that the spans stand for. `records` does not count them."""
        self._spans_of: dict[int, dict[int, Span]] = {}
        self._ranges: dict[int, tuple[list[int], list[Range]]] = {}
        """Each partition's ranges in offset order, with their starts as a separate list for bisection."""
        self._replayed_rows = 0
        self._taken_header = Header()
        self._new_rows: list[Range] = []
        self._new_cursors: dict[int, Cursor] = {}
        self._new_holders: dict[str, Holder] = {}
        self._new_spans: dict[SpanId, Span] = {}

    # --- queries ---

    def __iter__(self) -> Iterator[Range]:
        return (each for _, ranges in self._ranges.values() for each in ranges)

    @property
    def undeliverable(self) -> int:
        """The number of records that wait for their dead letters."""
        return self.records[REJECTED] + self.records[EXHAUSTED]

    def first(self, partition: int) -> Range | None:
        """Return the partition's lowest range of unfinished records, or None."""
        return self._ranges[partition][1][0] if partition in self._ranges else None

    def holder(self, member_id: str) -> Holder:
        """Return the member's entry. On first use it gets the lowest unused number."""
        if member_id not in self.holders:
            used = {each.number for each in self.holders.values()}
            self.set_holder(member_id, Holder(min(set(range(1, len(used) + 2)) - used)))
        return self.holders[member_id]

    def lowest_unfinished(self, partition: int) -> int:
        first = self.first(partition)
        offset = self.cursors[partition].offset if first is None else first.start
        return min([offset, *(each.start for each in self.spans_of(partition))])

    def spans_of(self, partition: int) -> Collection[Span]:
        return self._spans_of[partition].values() if partition in self._spans_of else ()

    def onward(self, partition: int, offset: int) -> Iterator[Range]:
        """Yield the partition's ranges that start at or after `offset`."""
        starts, ranges = self._ranges.get(partition, ([], []))
        return map(ranges.__getitem__, range(bisect_left(starts, offset), len(ranges)))

    def at(self, partition: int, offset: int) -> Range | None:
        """Return the range of unfinished records that contains `offset`, or None."""
        starts, ranges = self._ranges.get(partition, ((), ()))
        index = bisect_right(starts, offset) - 1
        return ranges[index] if index >= 0 and offset < ranges[index].end else None

    def between(self, partition: int, start: int, end: int) -> list[Range]:
        """Return the ranges of unfinished records between `start` and `end`, clipped to those offsets."""
        starts, ranges = self._ranges.get(partition, ([], []))
        low, high = _overlap(starts, ranges, start, end)
        found = ranges[low:high]
        if found and found[0].start < start:
            found[0] = found[0]._replace(start=start)
        if found and found[-1].end > end:
            found[-1] = found[-1]._replace(end=end)
        return found

    def runs(self, partition: int, start: int, end: int) -> list[list[Range]]:
        """Return the unfinished ranges between `start` and `end`, as lists of neighbors in the same state."""
        # A group also ends at each multiple of 2**31 offsets, so that its length fits the storage format.
        found = self.between(partition, start, end)
        return [list(run) for _, run in groupby(found, key=lambda each: (each.state, each.start >> 31))]

    def runs_in_state(self, state: int, partition: int, start: int, end: int) -> list[list[Range]]:
        """Return those `runs` that are in `state`, the highest offsets first. Remove them in that order."""
        # Removing a record unblocks the next one with its key. In ascending order, that record could land
        # inside a list that is yet to be removed, and would be removed with it.
        return [run for run in reversed(self.runs(partition, start, end)) if run[0].state == state]

    # --- modifications ---

    def put(self, row: Range) -> None:
        """Store a range of offsets with its delivery state, overwriting what was stored for those offsets."""
        self._new_rows.append(row)
        self._overwrite(row)

    def remove(self, run: Sequence[Range]) -> None:
        """Remove finished records from the queue. `run` lists their successive ranges in one partition."""
        self.put(Range(run[0].partition, run[0].start, run[-1].end, FINISHED))

    def cut(self, partition: int, offset: int, cursor: Cursor = NO_CURSOR) -> None:
        """Forget the partition's ranges from `offset` on, and set its read position."""
        for run in reversed(self.runs(partition, offset, END)):
            self.remove(run)
        self.set_cursor(partition, cursor)

    def set_cursor(self, partition: int, cursor: Cursor) -> None:
        """Set the queue's read position in a partition, or remove it if `cursor` is NO_CURSOR."""
        self._new_cursors[partition] = self.cursors[partition] = cursor
        if cursor == NO_CURSOR:
            del self.cursors[partition]

    def set_holder(self, member_id: str, holder: Holder) -> None:
        """Add or update a member's entry in the queue's state, or remove it if `holder` is NO_HOLDER."""
        self._new_holders[member_id] = self.holders[member_id] = holder
        if holder == NO_HOLDER:
            del self.holders[member_id]

    def set_span(self, span: Span) -> None:
        """Add or update a span, or remove it if it has no jobs."""
        span_id, siblings = span.id, self._spans_of.setdefault(span.partition, {})
        self.sleeping += span.jobs - (siblings[span.base].jobs if span.base in siblings else 0)
        self._new_spans[span_id] = self.spans[span_id] = siblings[span.base] = span
        if not span.jobs:
            del self.spans[span_id], siblings[span.base]

    def _overwrite(self, row: Range) -> None:
        partition, start, end, state = row[:4]
        starts, ranges = self._ranges.get(partition) or self._ranges.setdefault(partition, ([], []))
        if state != FINISHED and (not ranges or ranges[-1].end <= start):  # New records take this shortcut.
            self._count(row, 1)
            ranges.append(row)
            starts.append(start)
            return
        low, high = _overlap(starts, ranges, start, end)
        new = [] if state == FINISHED else [row]
        if low < high:
            for old in ranges[low:high]:
                self._count(old, -1)
            if ranges[low].start < start:
                new.insert(0, ranges[low]._replace(end=start))
            if ranges[high - 1].end > end:
                new.append(ranges[high - 1]._replace(start=end))
        for each in new:
            self._count(each, 1)
        ranges[low:high] = new
        starts[low:high] = [each.start for each in new]
        if not ranges:
            del self._ranges[partition]

    def _count(self, each: Range, sign: int) -> None:
        """Add a range of records to the queue's counters and indexes, or remove it if `sign` is -1."""
        partition, start, end, state, _, _, time_ms, key, history, _ = each
        self.range_count += sign
        self.records[state] += sign * (end - start)
        if partition == DEAD_LETTERS:
            self.redriven += sign * (end - start)
        if history is not NO_HISTORY and history.is_suspect:
            self.suspects[state] += sign * (end - start)
        if sign < 0:
            if key:
                del self.heads[partition, key]
            return
        if key:
            self.heads[partition, key] = start
        if state == WAITING:
            heappush(self.timers, (time_ms, partition, start))

    # --- storing and replaying ---

    @property
    def has_change(self) -> bool:
        is_modified = bool(self._new_rows or self._new_cursors or self._new_holders or self._new_spans)
        return is_modified or self.header != self._taken_header

    def change(self) -> QueueChange:
        """Return the modifications since the last call of `clear_change`."""
        return encode(
            self.header, self._new_cursors, self._new_holders, self._new_rows, self._new_spans.values()
        )

    def snapshot(self) -> QueueChange:
        """Return the queue's whole state, as a change that rebuilds it from an empty state."""
        return encode(self.header, self.cursors, self.holders, list(self), self.spans.values())

    def write_snapshot(self, change: QueueChange) -> Iterator[None]:
        """Make `change` a snapshot, yielding regularly. The state must not change meanwhile."""
        rows = list(self)
        change.CopyFrom(encode(self.header, self.cursors, self.holders, [], self.spans.values()))
        has_history = any(each.failures or each.losses or each.history.crashes for each in rows)
        for first in range(0, len(rows), ROWS_PER_STEP):
            part = encode(Header(), {}, {}, rows[first : first + ROWS_PER_STEP], has_history=has_history)
            if first:
                part.start_deltas[0] -= rows[first - 1].start
                part.time_deltas[0] -= rows[first - 1].as_stored().time_ms
                yield
            change.MergeFrom(part)

    def clear_change(self) -> None:
        """Forget the pending modifications, because they have been written to the log."""
        self._taken_header = replace(self.header)
        self._new_rows, self._new_cursors, self._new_holders, self._new_spans = [], {}, {}, {}

    def replay(self, change: QueueChange) -> Iterator[None]:
        """Apply a stored change or snapshot, yielding regularly so that other tasks can run."""
        self.header = decode_header(change)
        for cursor in change.cursors:
            self.set_cursor(cursor.partition, Cursor(cursor.offset, cursor.leader_epoch))
        for holder in change.holders:
            self.set_holder(holder.member_id, Holder(holder.number, holder.settled))
        for span in change.spans:
            self.set_span(decode_span(span))
        if change.spans:
            yield
        for row in decode_rows(change):
            self._overwrite(row)
            self._replayed_rows += 1
            if self._replayed_rows % ROWS_PER_STEP == 0:
                yield
        self.clear_change()


def _overlap(starts: Sequence[int], ranges: Sequence[Range], start: int, end: int) -> tuple[int, int]:
    """Return the slice of `ranges` that overlaps the offsets from `start` up to `end`."""
    low = bisect_right(starts, start)
    if low and ranges[low - 1].end > start:
        low -= 1
    return low, bisect_left(starts, end, low)


def encode(
    header: Header,
    cursors: dict[int, Cursor],
    holders: dict[str, Holder],
    rows: Sequence[Range],
    spans: Iterable[Span] = (),
    *,
    has_history: bool = False,
) -> QueueChange:
    partitions, starts, ends, states, failures, losses, times_ms, keys, histories, stored_ms = (
        zip(*rows, strict=True) if rows else [()] * len(Range._fields)
    )
    if any(stored_ms):
        times_ms = tuple(min(time, stored or time) for time, stored in zip(times_ms, stored_ms, strict=True))
    change = QueueChange(
        **{name: getattr(header, name) for name in Header.__slots__},
        partitions=partitions,
        start_deltas=_deltas(starts),
        lengths=list(map(sub, ends, starts)),
        states=states,
        failures=failures,
        losses=losses,
        time_deltas=_deltas(times_ms),
        keys=keys,
    )
    if has_history or any(failures) or any(losses) or histories.count(NO_HISTORY) < len(histories):
        for column, values in zip(
            (change.crashes, change.suspicions, change.tried), zip(*histories, strict=True), strict=True
        ):
            column.extend(values)
    for partition, cursor in cursors.items():
        change.cursors.add(partition=partition, offset=cursor.offset, leader_epoch=cursor.leader_epoch)
    for member_id, holder in holders.items():
        change.holders.add(member_id=member_id, number=holder.number, settled=holder.settled)
    for span in spans:
        change.spans.add(**span._asdict())
    return change


def decode_header(change: QueueChange) -> Header:
    header = Header(**{each.name: getattr(change, each.name) for each in fields(Header)})
    header.pace = deepcopy(change.pace) if change.HasField("pace") else None  # It would keep `change` alive.
    return header if change.HasField("blocked") else replace(header, blocked=None)


def _deltas(values: Sequence[int]) -> list[int]:
    return list(map(sub, values, (0, *values)))


def decode_rows(change: QueueChange) -> Iterable[Range]:
    starts = list(accumulate(change.start_deltas))
    ends, times_ms = map(add, starts, change.lengths), accumulate(change.time_deltas)
    states, failures, losses = change.states, change.failures, change.losses
    histories = (
        map(History, change.crashes, change.suspicions, change.tried)
        if change.crashes
        else map(_presumed_history, losses)
    )
    keys = change.keys
    return map(Range, change.partitions, starts, ends, states, failures, losses, times_ms, keys, histories)


def _presumed_history(losses: int) -> History:
    """Return the history of a record of which only the losses were stored. A suspect has run alone."""
    return History(max(0, losses - SUSPECT_LOSSES), losses) if losses else NO_HISTORY
