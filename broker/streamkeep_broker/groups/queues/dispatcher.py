"""Decides which member of a work queue gets which record, and applies the outcomes that members report.

A record is *leased* to one member until that member acknowledges, retries, releases or dead-letters it, or is
removed from the group. In a queue ordered by key, a record is *blocked* until all earlier records with its
key are finished.

This module performs no I/O.
"""

# Only each key's oldest unfinished record, its *head*, is stored. The blocked records are listed in memory. A
# broker that takes over the queue rebuilds that list by rereading each partition from its oldest head to the
# queue's read position, and reads no new records of the partition until it is done. If a head finishes before
# the next record with its key has been found, it stays stored in the state PARKED, so that later records with
# that key cannot be delivered first.

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from heapq import heappop, heappush
from typing import NamedTuple, Protocol

from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.state import (
    NO_CURSOR,
    NO_HOLDER,
    NO_KEY,
    PARKED,
    SUSPECT_LOSSES,
    WAITING,
    Cursor,
    Holder,
    QueueState,
    Range,
)
from streamkeep_common.limits import MIB
from streamkeep_common.queues import DEAD_LETTERS, OffsetRange, consecutive, offsets_in, unpack_ranges
from streamkeep_proto.v1.queues_pb2 import QueueDefinition, Settlement

DUE_STEP_MS = 100
"""The delivery times of delayed records are rounded up to a multiple of this.

Adjacent records then tend to have the same delivery time, and can be stored as one offset range.
"""
_END = 2**63 - 1


class Limits(NamedTuple):
    """The size limits of one work queue.

    The queue stops reading new records when it has `records` unfinished records, `ranges` offset ranges of
    such records, or `blocked` records that wait for an earlier one with the same key. `turn_records` and
    `turn_bytes` limit how much is handed to members before other tasks get to run.
    """

    ranges: int = 100_000
    records: int = 300_000
    """The limit on a queue's unfinished records.

    Each may need its own entry in a snapshot of the queue's state, and a snapshot must fit into one batch.
    """
    blocked: int = 1_000_000
    turn_records: int = 5_000
    turn_bytes: int = 4 * MIB


class Records(Protocol):
    """The batches that have been fetched from a queue's partitions."""

    def with_new_frames(self) -> Iterable[int]:
        """Return the partitions that may have unread batches, in an order that rotates for fairness."""
        ...

    def new_frame(self, partition: int, offset: int) -> Frame | None:
        """Return the batch at `offset`, the queue's read position, or None if it has not been fetched yet."""
        ...

    def old_frame(self, partition: int, offset: int) -> Frame | None:
        """Return the batch that contains `offset`, which is below the queue's read position.

        If the batch is not cached, start fetching it and return None.
        """
        ...


class Grant(NamedTuple):
    """Identifies a set of records from one batch that are leased to one member for processing.

    The records all have the same number of failed attempts (`failures`) and lost leases (`losses`).
    """

    member_id: str
    partition: int
    frame: Frame
    failures: int
    losses: int


class Turn:
    """The state of one pass in which a queue leases records to its members.

    It tracks how many more records each member can take, and the offsets leased to each so far.
    """

    def __init__(self, rooms: dict[str, int], limits: Limits, now_ms: int) -> None:
        self.rooms = rooms
        """How many more records each member can take, by member id, in the order in which they are served."""
        self.now_ms = now_ms
        self.grants: dict[Grant, list[int]] = {}
        self.records_left = limits.turn_records
        self._bytes_left = limits.turn_bytes

    @property
    def is_exhausted(self) -> bool:
        """Whether this pass of leasing records has hit its work limit, so that another pass should follow."""
        return self.records_left <= 0 or self._bytes_left <= 0

    @property
    def is_open(self) -> bool:
        return bool(self.rooms) and self.records_left > 0 and self._bytes_left > 0

    def grant(self, grant: Grant, offsets: Sequence[int]) -> None:
        self.grants.setdefault(grant, []).extend(offsets)
        self.records_left -= len(offsets)
        self._bytes_left -= len(offsets) * grant.frame.size_bytes // len(grant.frame.offsets)
        self.rooms[grant.member_id] -= len(offsets)
        if not self.rooms[grant.member_id]:
            del self.rooms[grant.member_id]


class Dispatcher:
    """Leases one queue's records to its members, and applies the outcomes that they report.

    No result may be sent to a member before the resulting state is replicated.
    """

    def __init__(self, definition: QueueDefinition, state: QueueState, limits: Limits | None = None) -> None:
        self.state = state
        self.outcomes: Counter[str] = Counter()
        """The number of records with each outcome, such as "acknowledged", since this object was created."""
        self.blocked: dict[tuple[int, int], array[int]] = {}
        """The records that wait for an earlier record with the same key, by partition and key hash.

        Each value is a flat array of (offset, delivery time) pairs.
        """
        self.blocked_count = 0
        self._orders_by_key = definition.orders_by_key
        self._delay_ms = definition.delay_ms if definition.HasField("delay_ms") else None
        self._limits = limits or Limits()
        # The key is the partition, and whether workers have repeatedly died while processing the records.
        self._due: dict[tuple[int, bool], list[int]] = {}
        """Heaps of the start offsets of the record ranges that are ready for delivery."""
        self._rebuilding: dict[int, int] = {}
        """The next offset to read in each partition that is being reread, for example after a failover.

        Rereading finds the records that must wait for an earlier record with the same key.
        """
        self._log_starts: dict[int, int] = {}
        for partition in state.cursors:
            self._start_rebuild(partition)

    @property
    def is_at_limit(self) -> bool:
        """Whether the queue has stopped reading new records because too many are unfinished."""
        return (
            self.state.range_count >= self._limits.ranges
            or self.blocked_count >= self._limits.blocked
            or self.state.records.total() >= self._limits.records
        )

    @property
    def next_due_ms(self) -> int | None:
        return self.state.timers[0][0] if self.state.timers else None

    def leased_to(self, member_id: str) -> int:
        """Return the number of records that are leased to the member."""
        holder = self.state.holders.get(member_id)
        return 0 if holder is None else self.state.records[holder.number]

    def held(self, member_id: str, ranges: Iterable[OffsetRange]) -> Iterable[Range]:
        """Yield the parts of these offset ranges that are leased to the member."""
        if (holder := self.state.holders.get(member_id)) is not None:
            for each in ranges:
                yield from (found for found in self.state.between(*each) if found.state == holder.number)

    # --- outcomes ---

    def settle(self, member_id: str, settlement: Settlement, now_ms: int) -> None:
        """Apply a member's report of the records that it acknowledged, retried, released or dead-lettered.

        A report that was applied before is ignored.
        """
        holder = self._holder(member_id)
        if settlement.number <= holder.settled:
            return
        self.state.set_holder(member_id, holder._replace(settled=settlement.number))
        self.acknowledge(member_id, unpack_ranges(settlement.acknowledged))
        for each in self.held(member_id, unpack_ranges(settlement.dead)):
            self._finish([each], "dead")
        for each in self.held(member_id, unpack_ranges(settlement.released)):
            self._wait(each, "released")
        for retried, delay_ms in zip(unpack_ranges(settlement.retried), settlement.delays_ms, strict=True):
            for each in self.held(member_id, [retried]):
                self._wait(each._replace(failures=each.failures + 1), "retried", now_ms + delay_ms)

    def acknowledge(self, member_id: str, ranges: Iterable[OffsetRange]) -> None:
        if (holder := self.state.holders.get(member_id)) is not None:
            for each in ranges:
                for run in self._runs_in_state(holder.number, *each):
                    self._finish(run, "acknowledged")

    def release_except(self, member_id: str, kept: Iterable[OffsetRange]) -> None:
        """Make the records leased to the member available again, except those in `kept`.

        This is called after a member reconnects and lists the records that it holds. Any other record leased
        to it was lost in transit.
        """
        if not self.leased_to(member_id):
            return
        number = self.state.holders[member_id].number
        known = offsets_in(kept)
        for each in [each for each in self.state if each.state == number]:
            missing = [at for at in range(each.start, each.end) if (each.partition, at) not in known]
            for start, end in consecutive(missing):
                self._wait(each._replace(start=start, end=end), "released")

    def remove(self, member_ids: Iterable[str]) -> None:
        """Forget members that were removed from the group, and make their records available again.

        Each of those records has its count of lost leases incremented.
        """
        numbers = set()
        for member_id in member_ids:
            numbers.add(self.state.holders[member_id].number)
            self.state.set_holder(member_id, NO_HOLDER)
        if any(self.state.records[number] for number in numbers):
            for each in [each for each in self.state if each.state in numbers]:
                self._wait(each._replace(losses=each.losses + 1), "lost")

    def _holder(self, member_id: str) -> Holder:
        """Return the member's entry in the queue's state, creating the entry on first use.

        A new entry gets the lowest unused number, which stands for the member in the stored leases.
        """
        if member_id not in self.state.holders:
            used = {each.number for each in self.state.holders.values()}
            self.state.set_holder(member_id, Holder(min(set(range(1, len(used) + 2)) - used)))
        return self.state.holders[member_id]

    def _wait(self, each: Range, outcome: str, due_ms: int = 0) -> None:
        self.outcomes[outcome] += each.end - each.start
        self.state.put(each._replace(state=WAITING, time_ms=due_ms))

    def _runs_in_state(self, state: int, partition: int, start: int, end: int) -> list[list[Range]]:
        """Return the offset ranges in `state` between two offsets, in lists of successive ranges.

        The list with the highest offsets comes first. Remove the lists from the queue in that order.
        """
        # Removing a record unblocks the next one with its key. In ascending order, that record could land
        # inside a list that is yet to be removed, and would be removed with it.
        return [run for run in reversed(self.state.runs(partition, start, end)) if run[0].state == state]

    def _finish(self, run: Sequence[Range], outcome: str) -> None:
        self.outcomes[outcome] += sum(each.end - each.start for each in run)
        self._pass_keys_on(run)

    def _pass_keys_on(self, run: Sequence[Range]) -> None:
        """Mark records as done, and unblock the next record with the same key as each of them.

        `run` has successive offset ranges of one partition.
        """
        partition = run[0].partition
        self.state.remove(run)
        for each in run:
            if (behind := self.blocked.get((partition, each.key))) is not None:
                offset, due_ms = behind[:2]
                self._unblock(partition, each.key, 1)
                self.state.put(Range(partition, offset, offset + 1, WAITING, 0, 0, due_ms, each.key))
            elif each.key and partition in self._rebuilding:
                self.state.put(each._replace(state=PARKED))

    # --- changes to the log ---

    def expire(self, partition: int, log_start: int) -> int:
        """Drop the unfinished records below a partition's log start offset, and return their number.

        Records that are leased to a member are kept, because the member can still finish them.
        """
        cursor = self.state.cursors.get(partition)
        if cursor is None:
            self.state.set_cursor(partition, Cursor(log_start))
            return 0
        count = max(0, min(log_start, self._end_of(partition)) - cursor.offset)
        if log_start > cursor.offset:
            self.state.set_cursor(partition, Cursor(log_start))
        if log_start > self._log_starts.get(partition, 0):
            self._log_starts[partition] = log_start
            count += self._expire_blocked(partition, log_start)
        for run in self._runs_in_state(WAITING, partition, 0, log_start):
            count += sum(each.end - each.start for each in run)
            self._pass_keys_on(run)
        self.outcomes["expired"] += count
        self.state.header.expired += count
        return count

    def _expire_blocked(self, partition: int, log_start: int) -> int:
        before = self.blocked_count
        for (number, key), behind in list(self.blocked.items()):
            if number == partition and behind[0] < log_start:
                self._unblock(partition, key, bisect_left(behind[::2], log_start))
        return before - self.blocked_count

    def holders_from(self, partition: int, offset: int) -> list[str]:
        """Return the ids of the members that have leased records of the partition at or after `offset`."""
        numbers = {each.state for each in self.state.between(partition, offset, _END)}
        return [member_id for member_id, holder in self.state.holders.items() if holder.number in numbers]

    def truncate(self, partition: int, cursor: Cursor) -> None:
        """Move the queue's read position in a partition back, because the later records no longer exist."""
        self._cut(partition, cursor.offset, cursor)

    def reset(self, partition: int, cursor: Cursor = NO_CURSOR) -> None:
        """Forget a partition's unfinished records, and continue reading at `cursor`.

        If `cursor` is NO_CURSOR, reading continues at the log start offset.
        """
        self._cut(partition, 0, cursor)

    def _cut(self, partition: int, offset: int, cursor: Cursor) -> None:
        for run in reversed(self.state.runs(partition, offset, _END)):
            self.state.remove(run)
        self.state.set_cursor(partition, cursor)
        for (number, key), behind in list(self.blocked.items()):
            if number == partition:
                self._unblock(partition, key, len(behind) // 2)
        self._log_starts.pop(partition, None)
        self._start_rebuild(partition)

    def _end_of(self, partition: int) -> int:
        return self.state.header.redrive_offset if partition == DEAD_LETTERS else _END

    # --- leasing ---

    def lease(self, capacities: Mapping[str, int], records: Records, now_ms: int) -> Turn:
        """Lease records to the members: first waiting records that are due, and then newly read ones.

        `capacities` has the most records that each member may hold. Members that hold the fewest are served
        first. The result's `grants` lists the new leases.
        """
        by_load = sorted(() if self.state.header.is_paused else capacities, key=self.leased_to)
        rooms = {each: room for each in by_load if (room := capacities[each] - self.leased_to(each)) > 0}
        turn = Turn(rooms, self._limits, now_ms)
        self._collect_due(turn)
        for partition, is_suspect in list(self._due):
            self._lease_due(turn, records, partition, is_suspect=is_suspect)
        for partition in list(self._rebuilding):
            self._rebuild(turn, records, partition)
        for partition in records.with_new_frames():
            if partition in self.state.cursors and partition not in self._rebuilding:
                self._lease_new(turn, records, partition)
        return turn

    def _collect_due(self, turn: Turn) -> None:
        """Find the waiting records whose delivery time has come, and mark them as ready to be leased.

        This stops early when the current leasing pass (`turn`) reaches its work limit.
        """
        timers = self.state.timers
        while timers and timers[0][0] <= turn.now_ms and turn.records_left > 0:
            turn.records_left -= 1
            time_ms, partition, start = heappop(timers)
            each = self.state.at(partition, start)
            if each is not None and (each.start, each.state, each.time_ms) == (start, WAITING, time_ms):
                heappush(self._due.setdefault((partition, each.losses >= SUSPECT_LOSSES), []), start)

    def _lease_due(self, turn: Turn, records: Records, partition: int, *, is_suspect: bool) -> None:
        """Lease to members those waiting records of a partition whose delivery time has come.

        `turn` limits how much is leased. `is_suspect` selects either the records that are suspected of
        crashing workers or all others. Records go in offset order, so that their batches are fetched in
        order.
        """
        starts = self._due[partition, is_suspect]
        while starts and turn.is_open:
            each = self.state.at(partition, starts[0])
            if each is None or each.state != WAITING or (each.losses >= SUSPECT_LOSSES) != is_suspect:
                heappop(starts)
            elif each.time_ms > turn.now_ms:  # The entry is outdated, or the clock was set back.
                heappop(starts)
                heappush(self.state.timers, (each.time_ms, partition, each.start))
            elif (frame := records.old_frame(partition, each.start)) and self._lease_again(turn, frame, each):
                self._collect_due(turn)
            else:
                return
        if self._due.pop((partition, is_suspect)):
            self._due[partition, is_suspect] = starts  # Reinsert it, so that it is served last next time.

    def _lease_again(self, turn: Turn, frame: Frame, each: Range) -> bool:
        """Lease postponed or returned records to a member, starting at the beginning of the range `each`.

        Returns False if no member may take them.
        """
        first, last = bisect_left(frame.offsets, each.start), bisect_left(frame.offsets, each.end)
        present = frame.offsets[first] if first < last else min(each.end, frame.next_offset)
        if present > each.start:
            self.state.header.superseded += present - each.start
            self._finish([each._replace(end=present)], "superseded")
            turn.records_left -= 1
        elif each.losses < SUSPECT_LOSSES:
            self._grant(turn, next(iter(turn.rooms)), frame, frame.offsets[first:last], each)
        else:
            free = (member for member in turn.rooms if not self.state.suspects[self._holder(member).number])
            if (member_id := next(free, None)) is None:
                return False
            self._grant(turn, member_id, frame, [each.start], each)
        return True

    def _lease_new(self, turn: Turn, records: Records, partition: int) -> None:
        """Read a partition's new records into the queue.

        Each record is leased to a member, delayed until it is due, or blocked behind an earlier record with
        the same key.
        """
        limit = self._end_of(partition)
        while turn.is_open and not self.is_at_limit:
            offset = self.state.cursors[partition].offset
            if offset >= limit or (frame := records.new_frame(partition, offset)) is None:
                return
            offsets = frame.offsets
            stop = bisect_left(offsets, limit)
            index = self._admit(turn, partition, frame, bisect_left(offsets, offset), stop)
            offset = offsets[index] if index < stop else min(frame.next_offset, limit)
            self.state.set_cursor(partition, Cursor(offset, frame.leader_epoch))
            turn.records_left -= 1

    def _admit(self, turn: Turn, partition: int, frame: Frame, index: int, stop: int) -> int:
        """Lease the batch's records from position `index` up to `stop`, or postpone those that must wait.

        Returns the index of the first record that was not handled.
        """
        if index == stop:
            return index
        offsets, is_live = frame.offsets, partition != DEAD_LETTERS
        keys = frame.keys if self._orders_by_key and is_live else None
        may_wait = is_live and self._due_ms(frame.max_timestamp_ms) > turn.now_ms
        while index < stop and turn.is_open:
            key = NO_KEY if keys is None else keys[index]
            due_ms = self._due_ms(frame.timestamps_ms[index]) if may_wait else 0
            count = 1 if may_wait else min(stop - index, turn.records_left)
            if key and (partition, key) in self.state.heads:
                count = 1
                self._block(partition, key, offsets[index], due_ms)
                turn.records_left -= 1
            elif due_ms > turn.now_ms:
                count = 1 if keys else self._count_due_together(frame, index, stop)
                for start, end in consecutive(offsets[index : index + count]):
                    self.state.put(Range(partition, start, end, WAITING, 0, 0, due_ms, key))
                turn.records_left -= count
            elif keys:
                count = self._grant_heads(turn, partition, frame, index, count)
            else:
                fresh = Range(partition, 0, 0, WAITING)
                count = self._grant(
                    turn, next(iter(turn.rooms)), frame, offsets[index : index + count], fresh
                )
            index += count
            if self.state.range_count >= self._limits.ranges:
                break
        return index

    def _grant(self, turn: Turn, member_id: str, frame: Frame, offsets: Sequence[int], like: Range) -> int:
        """Lease as many of the offsets as the member can take, and return how many were leased.

        The new leases copy their delivery counts and key from the range `like`.
        """
        partition, _, _, _, failures, losses, _, key = like
        offsets = offsets[: turn.rooms[member_id]]
        number = self._holder(member_id).number
        for start, end in consecutive(offsets):
            self.state.put(Range(partition, start, end, number, failures, losses, turn.now_ms, key))
        turn.grant(Grant(member_id, partition, frame, failures, losses), offsets)
        return len(offsets)

    def _grant_heads(self, turn: Turn, partition: int, frame: Frame, index: int, count: int) -> int:
        """Lease up to `count` of a batch's records, from position `index`, in a queue that is ordered by key.

        The records all go to one member. This stops at the first record whose key has an earlier unfinished
        record, and returns how many were leased.
        """
        member_id, state = next(iter(turn.rooms)), self.state
        number, offsets, keys = self._holder(member_id).number, frame.offsets, frame.keys
        stop = index + min(count, turn.rooms[member_id], self._limits.ranges - state.range_count)
        end = index
        while end < stop and (partition, keys[end]) not in state.heads:
            state.put(Range(partition, offsets[end], offsets[end] + 1, number, 0, 0, turn.now_ms, keys[end]))
            end += 1
        turn.grant(Grant(member_id, partition, frame, 0, 0), offsets[index:end])
        return end - index

    def _due_ms(self, timestamp_ms: int) -> int:
        """Return when a record with this timestamp may first be leased."""
        if self._delay_ms is None:
            return 0
        return -(-(timestamp_ms + self._delay_ms) // DUE_STEP_MS) * DUE_STEP_MS

    def _count_due_together(self, frame: Frame, index: int, stop: int) -> int:
        timestamps_ms, end = frame.timestamps_ms, index + 1
        due_ms = self._due_ms(timestamps_ms[index])
        while end < stop and self._due_ms(timestamps_ms[end]) == due_ms:
            end += 1
        return end - index

    # --- blocked records ---

    def _block(self, partition: int, key: int, offset: int, due_ms: int) -> None:
        self.blocked.setdefault((partition, key), array("q")).extend((offset, due_ms))
        self.blocked_count += 1

    def _unblock(self, partition: int, key: int, count: int) -> None:
        """Remove the oldest `count` records from the waiting list of one record key, given by its hash."""
        behind = self.blocked[partition, key]
        del behind[: 2 * count]
        self.blocked_count -= count
        if not behind:
            del self.blocked[partition, key]

    def _start_rebuild(self, partition: int) -> None:
        self._rebuilding.pop(partition, None)
        if self._orders_by_key and partition != DEAD_LETTERS and (first := self.state.first(partition)):
            self._rebuilding[partition] = first.end

    def _rebuild(self, turn: Turn, records: Records, partition: int) -> None:
        """Reread a partition to find the records that must wait for an earlier record with the same key.

        This is needed after a failover, because those records are tracked only in memory.
        """
        cursor, heads = self.state.cursors[partition].offset, self.state.heads
        while (start := max(self._rebuilding[partition], self._log_starts.get(partition, 0))) < cursor:
            if turn.is_exhausted or (frame := records.old_frame(partition, start)) is None:
                return
            for index in range(bisect_left(frame.offsets, start), bisect_left(frame.offsets, cursor)):
                offset, key = frame.offsets[index], frame.keys[index]
                if offset > heads.get((partition, key), _END):
                    self._block(partition, key, offset, self._due_ms(frame.timestamps_ms[index]))
            self._rebuilding[partition] = frame.next_offset
            turn.records_left -= 1 + len(frame.offsets) // 4  # Rereading costs less than leasing.
        del self._rebuilding[partition]
        for run in self._runs_in_state(PARKED, partition, 0, cursor):
            self._pass_keys_on(run)
