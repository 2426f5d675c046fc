"""Leases the records of a work queue to its members, and applies the outcomes that they report.

A record is *leased* to one member until that member acknowledges, retries, releases or dead-letters it, or is
removed from the group. In a queue ordered by key, a record is *blocked* until all earlier records with its
key are finished.

This module performs no I/O.
"""

# Only each key's oldest unfinished record, its *head*, is stored. The blocked records are listed in memory. A
# broker that takes over the queue rebuilds that list by rereading each partition from its oldest head to the
# queue's read position, and reads no new records of the partition until it is done. If a head finishes before
# the next record with its key has been found, it stays stored in the state PARKED, so that later records with
# that key cannot be delivered first. The number of blocked records is stored, so the rebuild ends once all
# are found, and any that it does not find have been deleted.

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import groupby, islice, repeat
from typing import NamedTuple, Protocol

from streamkeep_broker.groups.queues.clock_steps import MIN_STEP_MS, ClockSteps
from streamkeep_broker.groups.queues.due import DueRanges, Lane
from streamkeep_broker.groups.queues.folding import Folding
from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.letters import Letters
from streamkeep_broker.groups.queues.pace import Pace
from streamkeep_broker.groups.queues.schedule import Loss, Schedule
from streamkeep_broker.groups.queues.spans import Waits
from streamkeep_broker.groups.queues.state import (
    END,
    EXHAUSTED,
    NO_CURSOR,
    NO_HISTORY,
    NO_HOLDER,
    NO_KEY,
    PARKED,
    REJECTED,
    UNDELIVERABLE,
    WAITING,
    Cursor,
    History,
    QueueState,
    Range,
)
from streamkeep_broker.groups.queues.workers import Offer, Worker, Workers
from streamkeep_common.limits import MIB
from streamkeep_common.offset_gaps import count_outside
from streamkeep_common.queues import (
    DEAD_LETTERS,
    DUE_STEP_MS,
    MAX_DELAY_MS,
    OffsetRange,
    consecutive,
    next_due_step,
    offsets_in,
    unpack_ranges,
)
from streamkeep_proto.v1.queues_pb2 import QueueDefinition, QueuePause, Settlement

MAX_FETCHED_RANGES = 1_024
"""How many ranges are searched for due records that one fetch can bring together."""


class Limits(NamedTuple):
    """The size limits of one work queue.

    The queue stops reading new records when it has `records` unfinished records, `ranges` offset ranges of
    such records, or `blocked` records that wait for an earlier one with the same key. `turn_records` and
    `turn_bytes` limit how much is handed to members before other tasks get to run.
    Sleeping jobs count for none of these.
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

    def old_frame(
        self, partition: int, offset: int, wanted: Iterable[tuple[int, int]] | None = None
    ) -> Frame | None:
        """Return the batch that contains `offset`. If it is not cached, start fetching it and return None.

        `wanted` has the ascending bounds of the offsets that will be needed next. By default, all will be.
        """
        ...

    def span_frame(self, partition: int, start: int, end: int) -> Frame | None:
        """Like `old_frame`, for reading from `start` to `end` without holding up the other fetches."""
        ...

    def end_offset(self, partition: int) -> int:
        """Return the offset up to which the partition is known to be readable, or -1."""
        ...


class Grant(NamedTuple):
    """Identifies a set of records from one batch that are leased to one member for processing.

    The records all have the same number of failed attempts (`failures`) and lost leases (`losses`), of which
    `crashes` happened while they ran alone.
    """

    member_id: str
    partition: int
    frame: Frame
    failures: int
    losses: int
    crashes: int


class Turn:
    """One pass in which a queue leases records to its members: the leases so far, and the work left."""

    def __init__(self, limits: Limits, now_ms: int) -> None:
        self.now_ms = now_ms
        self.grants: dict[Grant, list[int]] = {}
        self.records_left = limits.turn_records
        self.bytes_left = limits.turn_bytes

    @property
    def is_exhausted(self) -> bool:
        """Whether this pass of leasing records has hit its work limit, so that another pass should follow."""
        return self.records_left <= 0 or self.bytes_left <= 0

    def reread(self, frame: Frame) -> None:
        """Account for looking through a batch, which costs less than leasing its records."""
        self.records_left -= 1 + len(frame.offsets) // 4
        self.bytes_left -= frame.decoded_bytes


class Dispatcher:
    """Leases one queue's records to its members, and applies the outcomes that they report.

    No result may be sent to a member before the resulting state is replicated.
    """

    def __init__(
        self, definition: QueueDefinition, state: QueueState, limits: Limits | None = None, *, name: str = ""
    ) -> None:
        self.state = state
        self.letters = Letters(name)
        self.outcomes: Counter[str] = Counter()
        """The number of records with each outcome, such as "acknowledged", since this object was created."""
        self.blocked: dict[tuple[int, int], array[int]] = {}
        """The records that wait for an earlier record with the same key, by partition and key hash.

        Each value is a flat array of (offset, delivery time) pairs.
        """
        self.blocked_count = 0
        self.gaps: Mapping[int, Sequence[range]] = {}
        """The offsets that failovers have left unused, by partition."""
        self.end_of_log: Callable[[int], int] = lambda _: 0
        """Returns an offset that a partition's log is known to have reached."""
        self._skips: dict[int, tuple[int, int]] = {}
        """The read position before and after each partition's latest reset."""
        self._orders_by_key = definition.orders_by_key
        # A share group's members are brokers. No record crashes them, and each takes only some partitions.
        self._is_shared = bool(definition.share_group)
        self._delay_ms = definition.delay_ms if definition.HasField("delay_ms") else None
        self._limits = limits or Limits()
        self.schedule = Schedule(state, self._count_lost_sleepers)
        self.pace = Pace(state)
        self._max_wait_ms = self.max_letter_wait_ms = MAX_DELAY_MS  # How long each topic keeps a job.
        self._workers = Workers(state)
        self._due = DueRanges(state, oldest_first=self._is_shared)
        self._rebuilding: dict[int, int] = {}
        """The next offset to read in each partition that is being reread, for example after a failover.

        Rereading finds the records that must wait for an earlier record with the same key.
        """
        self._log_starts: dict[int, int] = {}
        self._folding = Folding(state, self.schedule, self._log_starts)
        self._clock_steps = ClockSteps(state)
        self._unfound = state.header.blocked
        """How many blocked records the rereading has yet to find, or None if that is unknown."""
        self._deleted_unread = 0
        """How many offsets retention deleted before they could be reread."""
        for partition in state.cursors:
            self._start_rebuild(partition)

    @property
    def blocked_total(self) -> int:
        """The number of blocked records, including those that a new host has not found yet."""
        return self.blocked_count + (self._unfound or 0)

    @property
    def is_rebuilding(self) -> bool:
        return bool(self._rebuilding)

    @property
    def is_at_limit(self) -> bool:
        """Whether the queue has stopped reading new records because too many are unfinished."""
        return self._is_filled_to(1)

    @property
    def is_near_limit(self) -> bool:
        return self._is_filled_to(0.5)

    def _is_filled_to(self, share: float) -> bool:
        return (
            self.state.range_count >= share * self._limits.ranges
            or self.blocked_count >= share * self._limits.blocked
            or self.state.records.total() >= share * self._limits.records
        )

    @property
    def next_due_ms(self) -> int | None:
        """When `lease` must be called next, even if nothing else happens."""
        timers, alarm_ms = self.state.timers, self.schedule.alarm_ms
        if (opens_ms := self.pace.alarm_ms) is not None and (alarm_ms is None or opens_ms < alarm_ms):
            alarm_ms = opens_ms
        return timers[0][0] if timers and (alarm_ms is None or timers[0][0] < alarm_ms) else alarm_ms

    def allow_sleep(self, max_wait_ms: int | None) -> None:
        """Let new jobs sleep that are due at most this long after their timestamps. None lets none sleep."""
        self._max_wait_ms = max_wait_ms or 0
        waits = None
        if max_wait_ms is not None and not (self._orders_by_key or self._is_shared):
            waits = Waits(self._delay_ms or 0, max_wait_ms)
        if waits != self.schedule.waits:
            self.schedule.allow(waits)
            self._folding.start_over()

    def count_between(self, partition: int, start: int, end: int) -> int:
        """Return the number of offsets from `start` up to `end` that can stand for jobs."""
        if not (gaps := self.gaps.get(partition)):
            return max(0, end - start)
        is_skipping = gaps[-1].stop == END
        reached = END if is_skipping else max(end, self.end_of_log(partition))
        return count_outside(gaps, start, end, end_offset=reached)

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

    def settle(self, member_id: str, settlement: Settlement, now_ms: int, *, ahead_ms: int = 0) -> None:
        """Apply a member's report of the records that it acknowledged, retried, released or dead-lettered.

        A report that was applied before is ignored. `ahead_ms` is how far the clock has lately jumped ahead.
        """
        holder = self.state.holder(member_id)
        if settlement.number <= holder.settled:
            return
        self.state.set_holder(member_id, holder._replace(settled=settlement.number))
        self.acknowledge(member_id, unpack_ranges(settlement.acknowledged))
        for each in self.held(member_id, unpack_ranges(settlement.dead)):
            self.state.header.letters += self._finish([each], "dead")
        if settlement.HasField("discarded"):
            for each in self.held(member_id, unpack_ranges(settlement.discarded)):
                self.state.header.discarded += self._finish([each], "discarded")
        for state, ranges in ((REJECTED, settlement.rejected), (EXHAUSTED, settlement.exhausted)):
            for each in self.held(member_id, unpack_ranges(ranges)) if ranges.starts else ():
                self.outcomes["undeliverable"] += each.end - each.start
                self.state.put(each._replace(state=state, time_ms=0))
        if settlement.released.starts:
            if settlement.HasField("pause"):
                self._pause(member_id, settlement.pause, now_ms)
            self._release(member_id, settlement, now_ms, ahead_ms)
        for retried, delay_ms in zip(unpack_ranges(settlement.retried), settlement.delays_ms, strict=True):
            for each in self.held(member_id, [retried]):
                tried = self._workers.tried_after(each.history.tried, holder.number)
                failed = each._replace(
                    failures=each.failures + 1, history=History(each.history.crashes, 0, tried)
                )
                self._wait(failed, "retried", now_ms + delay_ms)
                self._store_earlier(each, ahead_ms)

    def _release(self, member_id: str, settlement: Settlement, now_ms: int, ahead_ms: int) -> None:
        times_ms = settlement.release_delays_ms or repeat(0), settlement.release_due_times_ms or repeat(0)
        for released, delay_ms, due_ms in zip(unpack_ranges(settlement.released), *times_ms, strict=False):
            for each in self.held(member_id, [released]):
                if delay_ms:  # A handler has survived the record, so it is not a suspect.
                    cleared = each._replace(history=each.history._replace(suspicions=0))
                    self._wait(cleared, "postponed", self._apart_from_delay(now_ms + delay_ms))
                    self._store_earlier(each, now_ms + delay_ms - due_ms if due_ms > 0 else ahead_ms)
                else:
                    self._wait(each, "released")

    def _store_earlier(self, each: Range, ahead_ms: int) -> None:
        """Store the wait of a range that was just settled as if the clock were not `ahead_ms` ahead."""
        if ahead_ms >= MIN_STEP_MS and (waiting := self.state.at(each.partition, each.start)):
            self.state.put(
                waiting._replace(stored_ms=self._apart_from_delay(max(1, waiting.time_ms - ahead_ms)))
            )

    def _pause(self, member_id: str, request: QueuePause, now_ms: int) -> None:
        if self.pace.takes_pauses and (jobs := list(self.held(member_id, unpack_ranges(request.jobs)))):
            self.pace.pause(request, now_ms)
            self._due.put_last(jobs)

    def acknowledge(self, member_id: str, ranges: Iterable[OffsetRange]) -> None:
        if (holder := self.state.holders.get(member_id)) is not None:
            for each in ranges:
                for run in self._runs_in_state(holder.number, *each):
                    self.state.header.acknowledged += self._finish(run, "acknowledged")

    def finish_undeliverable(self, ranges: Iterable[OffsetRange], *, has_letters: bool) -> None:
        """Finish the records among these that wait for dead letters, which are now stored or not wanted."""
        header = self.state.header
        for each in [found for offsets in ranges for found in self.state.between(*offsets)]:
            if each.state in UNDELIVERABLE:
                self.state.remove([each])
                self.outcomes["dead" if has_letters else "discarded"] += (count := each.end - each.start)
                header.letters += count if has_letters else 0
                header.discarded += 0 if has_letters else count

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

        Each of those records counts a loss. It is blamed for a crash only if its member held nothing else.
        """
        counts = {}
        for member_id in member_ids:
            counts[self.state.holders[member_id].number] = self.leased_to(member_id)
            self.state.set_holder(member_id, NO_HOLDER)
        if any(counts.values()):
            for each in [each for each in self.state if each.state in counts]:
                crashes, suspicions, tried = each.history
                if counts[each.state] == 1:
                    crashes, tried = crashes + 1, self._workers.tried_after(tried, each.state)
                history = History(crashes, suspicions + 1, tried)
                self._wait(each._replace(losses=each.losses + 1, history=history), "lost")

    def _wait(self, each: Range, outcome: str, due_ms: int = 0) -> None:
        self.outcomes[outcome] += each.end - each.start
        history = NO_HISTORY if self._is_shared else each.history
        self.state.put(each._replace(state=WAITING, time_ms=due_ms, history=history))

    def _runs_in_state(self, state: int, partition: int, start: int, end: int) -> list[list[Range]]:
        """Return the offset ranges in `state` between two offsets, in lists of successive ranges.

        The list with the highest offsets comes first. Remove the lists from the queue in that order.
        """
        # Removing a record unblocks the next one with its key. In ascending order, that record could land
        # inside a list that is yet to be removed, and would be removed with it.
        return [run for run in reversed(self.state.runs(partition, start, end)) if run[0].state == state]

    def _finish(self, run: Sequence[Range], outcome: str) -> int:
        assert all(each.state > WAITING for each in run), "only a member that holds a record can finish it"
        count = sum(each.end - each.start for each in run)
        self.outcomes[outcome] += count
        self._pass_keys_on(run)
        return count

    def _pass_keys_on(self, run: Sequence[Range]) -> None:
        """Mark records as done, and unblock the next record with the same key as each of them.

        `run` has successive offset ranges of one partition.
        """
        partition = run[0].partition
        covered = self.state.between(partition, run[0].start, run[-1].end)
        assert len(covered) == len(run), "no other unfinished record is removed with these"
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
        if partition == DEAD_LETTERS:
            self.pass_letters(count := self.letters.count(cursor.offset, log_start))
        else:
            count = self.count_between(partition, cursor.offset, log_start)
        if log_start > cursor.offset:
            self.state.set_cursor(partition, Cursor(log_start))
        if log_start > self._log_starts.get(partition, 0):
            self._log_starts[partition] = log_start
            count += self._expire_blocked(partition, log_start) + self.schedule.expire(partition, log_start)
        for run in self._runs_in_state(WAITING, partition, 0, log_start):
            count += sum(each.end - each.start for each in run)
            self._pass_keys_on(run)
        self._count_deleted(expired=count)
        return count

    def expire_topic(self, ends: Mapping[int, int]) -> int:
        """Forget the jobs of a deleted topic, and return their number. `ends` has its last known ends."""
        count = self._unfound or 0
        for partition in [each for each in self.state.cursors if each != DEAD_LETTERS]:
            end = max(ends.get(partition, 0), self.state.cursors[partition].offset)
            count += self._count_before(partition, end)
            self.reset(partition)
        self._count_deleted(expired=count)
        return count

    def expire_letters(self) -> int:
        """Forget the letters and redriven jobs of a deleted dead-letter topic, and return their number."""
        # The stored number covers letters that this host has not read, and its own those of older brokers.
        start = self.state.cursors.get(DEAD_LETTERS, Cursor(0)).offset
        count = max(self.state.header.letters, self.letters.count(start, self.letters.scanned))
        count += self._count_before(DEAD_LETTERS, start)
        self.state.header.letters = 0
        self.reset(DEAD_LETTERS)
        self._count_deleted(expired=count)
        return count

    def pass_letters(self, count: int) -> None:
        """Note that the read position in the dead-letter topic has passed this many letters."""
        self.state.header.letters = max(0, self.state.header.letters - count)

    def skip_to(self, partition: int, offset: int) -> None:
        """Continue reading at `offset`, and count the unfinished records before it as discarded."""
        if partition in self.state.cursors:
            self.state.header.discarded += self._count_before(partition, offset)
            self._skips[partition] = self.state.cursors[partition].offset, offset
        self.reset(partition, Cursor(offset))

    def _count_before(self, partition: int, offset: int) -> int:
        """Return the number of unfinished and unread records before an offset."""
        cursor = self.state.cursors.get(partition, Cursor(offset)).offset
        return self.count_read_before({partition: offset})[partition] + self.count_between(
            partition, cursor, offset
        )

    def count_read_before(self, offsets: Mapping[int, int]) -> Counter[int]:
        """Return how many leased, waiting and blocked records each partition has before its offset."""
        counts: Counter[int] = Counter()
        for partition, offset in offsets.items():
            ranges = self.state.between(partition, 0, offset)
            counts[partition] = sum(each.end - each.start for each in ranges if each.state != PARKED)
            counts[partition] += self.schedule.count_before(partition, offset)
        for (partition, _), behind in self.blocked.items():
            if partition in offsets:
                counts[partition] += bisect_left(behind[::2], offsets[partition])
        return counts

    def _count_deleted(self, *, expired: int = 0, superseded: int = 0) -> None:
        self.outcomes.update(expired=expired, superseded=superseded)
        self.state.header.expired += expired
        self.state.header.superseded += superseded

    def _count_lost_sleepers(self, loss: Loss, count: int) -> None:
        self._count_deleted(**{loss: count})

    def _expire_blocked(self, partition: int, log_start: int) -> int:
        before = self.blocked_count
        for (number, key), behind in list(self.blocked.items()):
            if number == partition and behind[0] < log_start:
                self._unblock(partition, key, bisect_left(behind[::2], log_start))
        return before - self.blocked_count

    def holders_from(self, partition: int, offset: int) -> list[str]:
        """Return the ids of the members that have leased records of the partition at or after `offset`."""
        numbers = {each.state for each in self.state.between(partition, offset, END)}
        return [member_id for member_id, holder in self.state.holders.items() if holder.number in numbers]

    def truncate(self, partition: int, cursor: Cursor) -> None:
        """Move the queue's read position in a partition back, because the later records no longer exist."""
        start, end = self._skips.pop(partition, (0, 0))
        if self.state.cursors.get(partition) == Cursor(end):  # A reset went beyond the end of the log.
            unused = self.count_between(partition, max(start, cursor.offset), end)
            self.state.header.discarded -= min(unused, self.state.header.discarded)
        self._cut(partition, cursor.offset, cursor)

    def reset(self, partition: int, cursor: Cursor = NO_CURSOR) -> None:
        """Forget a partition's unfinished records, and continue reading at `cursor`.

        If `cursor` is NO_CURSOR, reading continues at the log start offset.
        """
        self._cut(partition, 0, cursor)

    def rewind(self, partition: int, offset: int) -> None:
        """Read a partition again from `offset` on, and keep the unfinished records before it."""
        self._cut(partition, offset, Cursor(offset))

    def _cut(self, partition: int, offset: int, cursor: Cursor) -> None:
        self.state.cut(partition, offset, cursor)
        self.schedule.cut(partition, offset)
        self._folding.start_over()
        if partition == DEAD_LETTERS:
            self.letters = Letters(self.letters.name)
        else:
            self._unfound = self.state.header.blocked = None
        for (number, key), behind in list(self.blocked.items()):
            if number == partition:
                self._unblock(partition, key, len(behind) // 2)
        self._log_starts.pop(partition, None)
        self._start_rebuild(partition)

    def _end_of(self, partition: int) -> int:
        return self.state.header.redrive_offset if partition == DEAD_LETTERS else END

    # --- leasing ---

    def lease(self, offers: Mapping[str, Offer], records: Records, now_ms: int) -> Turn:
        """Lease records to the members that have made `offers`. The result's `grants` lists the new leases.

        Waiting records that are due and new ones each get half of a member's room, and what the others leave.
        A share group takes the oldest first, because its relays return many records that nobody has seen.
        """
        turn = Turn(self._limits, now_ms)
        allowance = None if self.state.header.pace is None else self.pace.begin_turn(now_ms)
        self._workers.begin(
            {each: offer for each, offer in offers.items() if offer.capacity}, now_ms, allowance
        )
        self.schedule.wake(now_ms, self._room_for_woken)
        turn.records_left -= self._due.collect(now_ms, turn.records_left // 2 + 1)
        for lane in self._due.lanes(of_suspects=True):
            self._lease_due(turn, records, lane, is_sharing=False)
        if self._due.last and not self.pace.lets_others_go_first(now_ms):
            self._lease_last(turn, records, is_sharing=True)
        for lane in self._due.lanes(of_suspects=False):
            self._lease_due(turn, records, lane, is_sharing=not self._is_shared)
        self._rebuild_all(turn, records)
        self._scan_letters(turn, records)
        # A partition must not lose its place in the rotation to a turn in which the pace allows nothing.
        for partition in records.with_new_frames() if self._workers.allowance != 0 else ():
            if partition in self.state.cursors and partition not in self._rebuilding:
                self._lease_new(turn, records, partition)
                if self._is_shared and not self._workers.open:
                    self._pass_markers(turn, records, partition)
        for lane in self._due.lanes(of_suspects=False):
            self._lease_due(turn, records, lane, is_sharing=False)
        self.schedule.wake(now_ms, self._room_for_woken)  # The leases may have made room for the next turn.
        self.schedule.reread(records.span_frame)
        if self._due.last and self._is_open(turn) and not self._has_other_jobs(records, now_ms):
            self._lease_last(turn, records, is_sharing=False)
        if allowance is not None:
            leased = sum(map(len, turn.grants.values()))
            self.pace.end_turn(leased, now_ms, has_free_worker=self._workers.has_free(offers))
        if self._clock_steps.observe(now_ms):
            self._folding.start_over()
            self.schedule.set_alarm(0)
        else:
            self._folding.advance(records.span_frame, now_ms, is_needed=self.is_near_limit)
        return turn

    def _lease_last(self, turn: Turn, records: Records, *, is_sharing: bool) -> None:
        """Lease the due records whose handlers have paused the queue."""
        for lane in self._due.last_lanes():
            self._lease_due(turn, records, lane, is_sharing=is_sharing)

    def _has_other_jobs(self, records: Records, now_ms: int) -> bool:
        """Return whether jobs that have not paused the queue are due, unread, or behind a running job."""
        state = self.state
        unread = (
            at.offset < min(self._end_of(each), records.end_offset(each))
            for each, at in state.cursors.items()
        )
        heads = (state.at(partition, state.heads[partition, key]) for partition, key in self.blocked)
        return (
            self._due.has_others(now_ms)
            or (any(unread) and not self.is_at_limit)
            or any(each and each.state > WAITING for each in heads)
        )

    @property
    def _room_for_woken(self) -> int:
        """Jobs are woken beyond the limits, so that retries do not keep them from running at their time."""
        limits, state = self._limits, self.state
        return min(2 * limits.ranges - state.range_count, limits.records * 11 // 10 - state.records.total())

    def _is_open(self, turn: Turn) -> bool:
        return bool(self._workers.open) and not turn.is_exhausted

    def _lease_due(self, turn: Turn, records: Records, lane: Lane, *, is_sharing: bool) -> None:
        """Lease a lane's records. While `is_sharing`, half of each member and of the turn is left over."""
        workers, limits = self._workers, self._limits
        workers.turn_to(lane.partition)
        while self._is_open(turn) and (each := self._due.first(lane, turn.now_ms)) is not None:
            if is_sharing and (
                2 * turn.records_left < limits.turn_records or 2 * turn.bytes_left < limits.turn_bytes
            ):
                return
            if self._awaits_bucket(records, each, turn.now_ms):
                if lane.is_in_bucket:
                    return
                self._due.leave_to_bucket(lane, each, self.schedule.local_starts[lane.partition])
                turn.records_left -= 1
                continue
            worker = (
                workers.for_suspect(each)
                if lane.is_suspect
                else workers.for_retry(each, is_sharing=is_sharing)
            )
            if worker is None and lane.needs is None and workers.for_retry(each, is_sharing=False) is None:
                self._due.set_aside(lane, each)
                turn.records_left -= 1
            elif worker is not None and (
                frame := records.old_frame(lane.partition, each.start, self._due_from(each, turn.now_ms))
            ):
                is_single = lane.is_suspect or lane.is_last
                room = 1 if is_single else worker.retry_room if is_sharing else worker.room
                self._due.served(lane)
                self._lease_again(
                    turn, worker, frame, each, min(room, workers.share_of(each.end - each.start))
                )
                turn.records_left -= self._due.collect(turn.now_ms, 1)
            else:
                return

    def _awaits_bucket(self, records: Records, each: Range, now_ms: int) -> bool:
        return (
            self.schedule.is_in_bucket(each.partition, each.start)
            and records.old_frame(each.partition, each.start, self._due_from(each, now_ms)) is None
        )

    def _due_from(self, first: Range, now_ms: int) -> Iterator[tuple[int, int]]:
        """Yield the bounds of a due range, and of the next ones in its partition that are due."""
        for each in islice(self.state.onward(first.partition, first.start), MAX_FETCHED_RANGES):
            if each.state == WAITING and each.time_ms <= now_ms:
                yield each.start, each.end

    def _lease_again(self, turn: Turn, worker: Worker, frame: Frame, each: Range, count: int) -> None:
        """Lease up to `count` records from the start of a waiting range, unless compaction removed them."""
        turn.records_left -= frame.records_to_decode // 4  # Scattered records may each need another batch.
        offsets = frame.offsets
        first, last = bisect_left(offsets, each.start), bisect_left(offsets, each.end)
        present = offsets[first] if first < last else min(each.end, frame.next_offset)
        if present > each.start:
            self._count_deleted(superseded=present - each.start)
            self._pass_keys_on([each._replace(end=present)])
            turn.records_left -= 1
        else:
            self._grant(turn, worker, frame, offsets[first : min(last, first + count)], each)

    def _lease_new(self, turn: Turn, records: Records, partition: int) -> None:
        """Read a partition's new records into the queue.

        Each record is leased to a member, delayed until it is due, or blocked behind an earlier record with
        the same key.
        """
        limit, is_live = self._end_of(partition), partition != DEAD_LETTERS
        backlog = min(limit, records.end_offset(partition)) - self.state.cursors[partition].offset
        self._workers.turn_to(partition)
        share = self._workers.share_of(backlog)
        while self._is_open(turn) and not self.is_at_limit and (is_live or self._has_room_for_letters):
            start = self.state.cursors[partition].offset
            if start >= limit or (frame := records.new_frame(partition, start)) is None:
                return
            offsets = frame.offsets if is_live else frame.letters_of(self.letters.name)
            first, stop = bisect_left(offsets, start), bisect_left(offsets, limit)
            index = self._admit(turn, partition, frame, offsets[:stop], first=first, share=share)
            end = offsets[index] if index < stop else min(frame.next_offset, limit)
            assert first <= index and start <= end, "the cursor passes only records that were admitted"
            if not is_live:
                expected = max(index - first, self.letters.count(start, min(end, self.letters.scanned)))
                self.pass_letters(expected)
            else:
                expected = self.count_between(partition, start, end) if frame.is_data else 0
            if (missing := expected - (index - first)) > 0:
                self._count_deleted(superseded=missing)
            self.state.set_cursor(partition, Cursor(end, frame.leader_epoch))
            turn.records_left -= 1
            turn.bytes_left -= frame.decoded_bytes // 8  # It may have been decoded without a lease.

    @property
    def _has_room_for_letters(self) -> bool:
        """Redriven jobs for later cannot sleep, so a large redrive leaves half the queue to the others."""
        return 4 * self.state.redriven < self._limits.ranges or not self.is_near_limit

    def _pass_markers(self, turn: Turn, records: Records, partition: int) -> None:
        """Pass the markers and aborted batches at the read position, so that they do not count as lag."""
        while not turn.is_exhausted:
            frame = records.new_frame(partition, self.state.cursors[partition].offset)
            if frame is None or frame.is_data:
                return
            self.state.set_cursor(partition, Cursor(frame.next_offset, frame.leader_epoch))
            turn.records_left -= 1

    def _admit(
        self, turn: Turn, partition: int, frame: Frame, offsets: Sequence[int], *, first: int, share: int
    ) -> int:
        """Lease the batch's records at `offsets` from position `first` on, `share` to a member at a time, or
        postpone those that must wait. Returns the position of the first record that was not handled.
        """
        index, stop, is_live = first, len(offsets), partition != DEAD_LETTERS
        keys = frame.keys if self._orders_by_key and is_live else None
        may_wait = is_live and self._due_ms(frame.max_timestamp_ms) > turn.now_ms
        may_sleep = is_live and self.schedule.takes_jobs and bool(frame.due_times_ms)
        while index < stop and self._is_open(turn):
            if may_sleep and (count := self._put_to_sleep(turn, partition, frame, index, stop)):
                index += count
                continue
            end = self.schedule.skip_awake(partition, frame, index, stop, turn.now_ms) if may_sleep else stop
            key = NO_KEY if keys is None else keys[index]
            due_ms = self._due_ms(frame.timestamps_ms[index]) if may_wait else 0
            count = 1 if may_wait else min(end - index, turn.records_left, share)
            if key and (partition, key) in self.state.heads:
                count = 1
                self._block(partition, key, offsets[index], due_ms)
                turn.records_left -= 1
            elif due_ms > turn.now_ms:
                count = 1 if keys else self._count_due_together(frame, index, end)
                for bounds in consecutive(offsets[index : index + count]):
                    self.state.put(Range(partition, *bounds, WAITING, 0, 0, due_ms, key))
                turn.records_left -= count
            elif keys and self._workers.allowance is None:
                count = self._grant_heads(turn, partition, frame, index, count)
            else:
                fresh, count = Range(partition, 0, 0, WAITING, key=key), 1 if keys else count
                count = self._grant(turn, self._workers.next(), frame, offsets[index : index + count], fresh)
            index += count
            if self.state.range_count >= self._limits.ranges:
                break
        return index

    def _put_to_sleep(self, turn: Turn, partition: int, frame: Frame, first: int, stop: int) -> int:
        stop = min(stop, first + turn.records_left)
        count = self.schedule.put_to_sleep(partition, frame, first, stop, turn.now_ms)
        self.outcomes["postponed"] += count
        turn.records_left -= count
        return count

    def _grant(self, turn: Turn, worker: Worker, frame: Frame, offsets: Sequence[int], like: Range) -> int:
        """Lease as many of the offsets as the worker can take, and return how many were dealt with.

        The new leases copy their counts and key from the range `like`, which is empty for new records.
        Under a rate, records that are not due wait here instead, because a lease would use up the rate.
        """
        if self._workers.allowance is not None:
            due_ms, offsets = self._first_due_together(
                like.partition, frame, offsets[: worker.room], turn.now_ms
            )
            if due_ms:
                for start, end in consecutive(offsets):
                    early = like._replace(start=start, end=end, stored_ms=0)
                    self._wait(early, "postponed", self._apart_from_delay(due_ms))
                turn.records_left -= len(offsets)
                return len(offsets)
        partition, _, _, _, failures, losses, _, key, history, _ = like
        offsets = offsets[: frame.fitting(offsets[: worker.room], worker.room_bytes)]
        for start, end in consecutive(offsets):
            stored = self.state.between(partition, start, end)
            assert all(each.state == WAITING for each in stored), "a record is leased to one member at a time"
            self.state.put(
                Range(partition, start, end, worker.number, failures, losses, turn.now_ms, key, history)
            )
        grant = Grant(worker.member_id, partition, frame, failures, losses, history.crashes)
        self._note_grant(turn, worker, grant, offsets, is_new=not like.end)
        return len(offsets)

    def _first_due_together(
        self, partition: int, frame: Frame, offsets: Sequence[int], now_ms: int
    ) -> tuple[int, list[int]]:
        """Return the first record's due time, or 0 if it is due, and the leading offsets that share it."""
        limit_ms = self.max_letter_wait_ms if partition == DEAD_LETTERS else MAX_DELAY_MS

        def step_of(offset: int) -> int:
            due_ms = frame.due_ms(offset, min(limit_ms, self._max_wait_ms))
            return next_due_step(due_ms) if now_ms < due_ms <= now_ms + MAX_DELAY_MS else 0

        step_ms, together = next(groupby(offsets, step_of))
        return step_ms, list(together)

    def _grant_heads(self, turn: Turn, partition: int, frame: Frame, index: int, count: int) -> int:
        """Lease up to `count` of a batch's records, from position `index`, in a queue that is ordered by key.

        The records all go to one member. This stops at the first record whose key has an earlier unfinished
        record, and returns how many were leased.
        """
        worker, state = self._workers.next(), self.state
        number, offsets, keys, now_ms = worker.number, frame.offsets, frame.keys, turn.now_ms
        count = min(count, worker.room, self._limits.ranges - state.range_count)
        stop = index + frame.fitting(offsets[index : index + count], worker.room_bytes)
        end = index
        while end < stop and (partition, keys[end]) not in state.heads:
            state.put(
                Range(partition, offsets[end], offsets[end] + 1, number, 0, 0, now_ms, keys[end], NO_HISTORY)
            )
            end += 1
        self._note_grant(
            turn, worker, Grant(worker.member_id, partition, frame, 0, 0, 0), offsets[index:end], is_new=True
        )
        return end - index

    def _note_grant(
        self, turn: Turn, worker: Worker, grant: Grant, offsets: Sequence[int], *, is_new: bool
    ) -> None:
        size_bytes = grant.frame.weigh(offsets)
        if not is_new and grant not in turn.grants:  # A small retry may need a large batch decoded.
            turn.bytes_left -= grant.frame.decoded_bytes // 8
        turn.grants.setdefault(grant, []).extend(offsets)
        turn.records_left -= len(offsets)
        turn.bytes_left -= size_bytes
        self._workers.charge(worker, len(offsets), size_bytes, is_new=is_new)

    def _scan_letters(self, turn: Turn, records: Records) -> None:
        if (cursor := self.state.cursors.get(DEAD_LETTERS)) is None:
            return
        self.letters.forget_before(cursor.offset)
        while self.letters.scanned < records.end_offset(DEAD_LETTERS) and not turn.is_exhausted:
            if (frame := records.old_frame(DEAD_LETTERS, self.letters.scanned)) is None:
                return
            self.letters.scan(frame)
            turn.reread(frame)

    def _due_ms(self, timestamp_ms: int) -> int:
        """Return when a record with this timestamp may first be leased."""
        if self._delay_ms is None:
            return 0
        return next_due_step(timestamp_ms + self._delay_ms)

    def _apart_from_delay(self, time_ms: int) -> int:
        """Return a time for a postponed record, which `change_delay` cannot mistake for one of `_due_ms`."""
        return time_ms + (self._delay_ms is not None and time_ms % DUE_STEP_MS == 0)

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
        self._store_blocked_count()

    def _unblock(self, partition: int, key: int, count: int) -> None:
        """Remove the oldest `count` records from the waiting list of one record key, given by its hash."""
        behind = self.blocked[partition, key]
        del behind[: 2 * count]
        self.blocked_count -= count
        if not behind:
            del self.blocked[partition, key]
        self._store_blocked_count()

    def _store_blocked_count(self) -> None:
        if self._unfound is not None:
            self.state.header.blocked = self.blocked_count + self._unfound

    def _start_rebuild(self, partition: int) -> None:
        self._rebuilding.pop(partition, None)
        if self._orders_by_key and partition != DEAD_LETTERS and (first := self.state.first(partition)):
            self._rebuilding[partition] = first.end

    def _rebuild_all(self, turn: Turn, records: Records) -> None:
        for partition in list(self._rebuilding):
            self._rebuild(turn, records, partition)
        if self._orders_by_key and not self._rebuilding and self._unfound != 0:
            missing, self._unfound = self._unfound or 0, 0
            expired = min(missing, self._deleted_unread)
            self._count_deleted(expired=expired, superseded=missing - expired)
            self._store_blocked_count()

    def _rebuild(self, turn: Turn, records: Records, partition: int) -> None:
        """Reread a partition to find the records that must wait for an earlier record with the same key.

        This is needed after a failover, because those records are tracked only in memory.
        """
        cursor, heads = self.state.cursors[partition].offset, self.state.heads
        if (deleted := self._log_starts.get(partition, 0) - self._rebuilding[partition]) > 0:
            self._deleted_unread += deleted
            self._rebuilding[partition] += deleted
        while (start := self._rebuilding[partition]) < cursor and self._unfound != 0:
            if turn.is_exhausted or (frame := records.old_frame(partition, start)) is None:
                return
            offsets, keys, timestamps_ms = frame.offsets, frame.keys, frame.timestamps_ms
            for index in range(bisect_left(offsets, start), bisect_left(offsets, cursor)):
                if offsets[index] > heads.get((partition, keys[index]), END):
                    self._unfound = self._unfound and self._unfound - 1
                    self._block(partition, keys[index], offsets[index], self._due_ms(timestamps_ms[index]))
            self._rebuilding[partition] = frame.next_offset
            turn.reread(frame)
        del self._rebuilding[partition]
        for run in self._runs_in_state(PARKED, partition, 0, cursor):
            self._pass_keys_on(run)
