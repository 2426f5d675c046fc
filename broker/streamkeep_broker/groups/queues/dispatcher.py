"""Decides which record of a work queue goes to which member, and applies the outcomes that members report.

The dispatcher is a state machine, and this module performs no I/O. Its host (`hosted.py`) drives it:

    set_rules                        the cluster metadata has changed
    settle, release_except, remove   a member has reported outcomes, has reconnected, or is gone
    expire, truncate, skip_to, ...   the log has changed, or an operator has moved the queue
    lease                            take a *turn*: after any of those, after a fetch, and at `next_due_ms`

Each call changes the `QueueState`. The host stores that change before any member hears of it.

Every record that the queue has read is in exactly one of these places:

    place      it is there                                 it leaves
    leased     while one member holds it                   when that member settles it, or is removed
    waiting    for a retry, a delay, or just for a member  when it is *due*, and a member has room
    blocked    behind an earlier record with its key       to wait, once that has finished (`key_order.py`)
    asleep     in the log, as a job for later              to wait, once it is due (`schedule.py`)
    finished   only as a count                             by a reset, or as a redriven dead letter

A share group's records may also be undeliverable, until they get dead letters, a redrive or a discard.
Records that have not been read are *new*. Dead letters that were redriven are the new records of one more
partition, DEAD_LETTERS.

Three places decide which job goes next. `Dispatcher.lease` orders the kinds of jobs, `due.py` orders the due
records of one kind, and `workers.py` chooses the member.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import islice, repeat

from streamkeep_broker.groups.queues.clock_steps import MIN_STEP_MS, ClockSteps
from streamkeep_broker.groups.queues.due import DueRanges, Lane
from streamkeep_broker.groups.queues.folding import Folding
from streamkeep_broker.groups.queues.frames import Frame
from streamkeep_broker.groups.queues.key_order import KeyOrder
from streamkeep_broker.groups.queues.letters import Letters
from streamkeep_broker.groups.queues.pace import Pace
from streamkeep_broker.groups.queues.rules import Limits, Rules
from streamkeep_broker.groups.queues.schedule import Loss, Schedule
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
from streamkeep_broker.groups.queues.turn import Grant, Records, Turn
from streamkeep_broker.groups.queues.workers import Offer, Worker, Workers
from streamkeep_common.offset_gaps import count_outside
from streamkeep_common.queues import (
    DEAD_LETTERS,
    STARTED_BIT,
    OffsetRange,
    consecutive,
    offsets_in,
    unpack_ranges,
)
from streamkeep_proto.v1.queues_pb2 import QueueDefinition, QueuePause, Settlement

MAX_FETCHED_RANGES = 1_024
"""How many ranges are searched for due records that one fetch can bring together."""


class Dispatcher:
    """Leases one queue's records to its members, and applies the outcomes that they report.

    `end_of_log` returns an offset that a partition's log is known to have reached. `outcomes` are those of an
    earlier dispatcher, which this one goes on counting.
    """

    def __init__(
        self,
        definition: QueueDefinition,
        state: QueueState,
        limits: Limits | None = None,
        *,
        name: str = "",
        end_of_log: Callable[[int], int] = lambda _: 0,
        outcomes: Mapping[str, int] | None = None,
    ) -> None:
        self.state = state
        self.outcomes: Counter[str] = Counter(outcomes)
        """The number of records with each outcome, such as "acknowledged", on this host."""
        self._rules = rules = Rules.of(definition)
        self._limits = limits or Limits()
        self._end_of_log = end_of_log
        self._log_starts: dict[int, int] = {}
        """Each partition's log start offset, as far as `expire` has been told."""
        self._skips: dict[int, tuple[int, int]] = {}
        """The read position before and after each partition's latest reset."""

        # Each part has one job. What it does not keep in `state` is lost in a failover.
        self.letters = Letters(name)
        self.key_order = KeyOrder(state, self._log_starts, self._count_loss, is_ordered=rules.orders_by_key)
        self.schedule = Schedule(state, self._count_loss)
        self.pace = Pace(state)
        self._workers = Workers(state)
        # A share group's relays return many records that nobody has seen, which must not lose their place.
        self._due = DueRanges(state, oldest_first=rules.is_shared)
        self._folding = Folding(state, self.schedule, self._log_starts)
        self._clock_steps = ClockSteps(state)

    @property
    def rules(self) -> Rules:
        return self._rules

    def set_rules(self, rules: Rules) -> None:
        """Follow a change of the cluster metadata. Jobs that already sleep keep the rule that they had."""
        assert rules.has_definition_of(self._rules), "another definition needs another state and dispatcher"
        self._rules = rules
        if (waits := rules.sleep_waits) != self.schedule.waits:
            self.schedule.allow(waits)
            self._folding.start_over()

    # --- a turn, stage by stage ---

    def lease(self, offers: Mapping[str, Offer], records: Records, now_ms: int) -> Turn:
        """Lease records to the members that have made `offers`. The result's `grants` lists the new leases.

        The stages draw on the same room of the members, allowance of the pace, and work limit of the turn.
        Each gets what the earlier ones have left, so their order is the queue's policy on fairness.
        """
        turn = Turn(self._limits, now_ms)
        allowance = self._line_up_workers(offers, now_ms)
        self._find_due(turn)

        # A suspect needs a member to itself, so it chooses before any other record can fill that member.
        self._lease_suspects(turn, records)

        # Records that were lost, or handed back before they began, were ahead of all others, and stay so.
        for lane in self._due.first_lanes():
            self._lease_lane(turn, records, lane, is_sharing=False)

        # A job that has paused the queue may do so again, so the others go first for a while. After that it
        # leads the waiting records, or a queue that is never empty would starve it.
        if self._due.last and not self.pace.lets_others_go_first(now_ms):
            self._lease_pausers(turn, records, is_sharing=True)

        # Due records go before new ones, but take only half, so that neither a backlog nor a flood of retries
        # starves the other kind. A share group has no such split: it delivers the oldest records first.
        self._lease_waiting(turn, records, is_sharing=not self._rules.is_shared)

        # New records depend on these two: a partition is not read until its blocked records are known, and
        # redriven jobs are counted by the scan. Neither needs a member, so both go on while all are busy.
        # A record that the rebuild unblocks has missed this turn's search for due ones, and goes in the next.
        if self._rules.orders_by_key:
            self.key_order.rebuild(turn, records, self._rules)
        self._scan_letters(turn, records)

        # New records take all that is left, and due ones then take what the new ones did not need.
        self._lease_new(turn, records)
        self._lease_waiting(turn, records, is_sharing=False)

        # The jobs that have paused the queue need not wait for others if there are none. Waking comes first,
        # because a job that it makes due is such another one.
        self._prepare_sleepers(records, now_ms)
        if self._due.last and self._is_open(turn) and not self._has_other_jobs(records, now_ms):
            self._lease_pausers(turn, records, is_sharing=False)

        if allowance is not None:
            self._charge_pace(turn, offers)
        self._tidy_waits(records, now_ms)
        return turn

    def _line_up_workers(self, offers: Mapping[str, Offer], now_ms: int) -> int | None:
        """Work out each member's room. Returns how many leases the pace allows, or None for any number."""
        allowance = None if self.state.header.pace is None else self.pace.begin_turn(now_ms)
        takers = {member_id: offer for member_id, offer in offers.items() if offer.capacity}
        self._workers.begin(takers, now_ms, allowance)
        return allowance

    def _find_due(self, turn: Turn) -> None:
        """Wake the sleeping jobs whose time has come, and sort all due records into their lanes."""
        self.schedule.wake(turn.now_ms, self._room_for_woken)
        # A new host may find all its ranges due at once. Half of the turn is kept for leasing them.
        turn.records_left -= self._due.collect(turn.now_ms, turn.records_left // 2 + 1)

    def _lease_suspects(self, turn: Turn, records: Records) -> None:
        """Lease the due records that are suspected of crashing workers, each to run alone."""
        for lane in self._due.lanes(of_suspects=True):
            self._lease_lane(turn, records, lane, is_sharing=False)

    def _lease_pausers(self, turn: Turn, records: Records, *, is_sharing: bool) -> None:
        """Lease the due records whose handlers have paused the queue. They are in the *last* lanes."""
        for lane in self._due.last_lanes():
            self._lease_lane(turn, records, lane, is_sharing=is_sharing)

    def _lease_waiting(self, turn: Turn, records: Records, *, is_sharing: bool) -> None:
        """Lease the other due records: retried, released, delayed, woken and unblocked ones alike."""
        for lane in self._due.lanes(of_suspects=False):
            self._lease_lane(turn, records, lane, is_sharing=is_sharing)

    def _scan_letters(self, turn: Turn, records: Records) -> None:
        """Go on finding the queue's own letters in the dead-letter topic, which other queues may share."""
        if (cursor := self.state.cursors.get(DEAD_LETTERS)) is None:
            return
        self.letters.forget_before(cursor.offset)
        while self.letters.scanned < records.end_offset(DEAD_LETTERS) and not turn.is_exhausted:
            if (frame := records.old_frame(DEAD_LETTERS, self.letters.scanned)) is None:
                return
            self.letters.scan(frame)
            turn.reread(frame)

    def _lease_new(self, turn: Turn, records: Records) -> None:
        """Read on in the partitions, which take turns at being the first."""
        if self._workers.allowance == 0:
            return  # Asking for the partitions rotates them, and the first would lose its place for nothing.
        for partition in records.with_new_frames():
            if self._due.has_returned(partition):
                continue  # Their batch is being fetched again, and new records must not overtake them.
            if partition in self.state.cursors and partition not in self.key_order.rebuilding:
                self._read_partition(turn, records, partition)
                if self._rules.is_shared and not self._workers.open:
                    self._pass_markers(turn, records, partition)

    def _prepare_sleepers(self, records: Records, now_ms: int) -> None:
        """Replace the woken jobs that were just leased, and reread the spans that are due soon."""
        self.schedule.wake(now_ms, self._room_for_woken)
        self.schedule.reread(records.span_frame)

    def _charge_pace(self, turn: Turn, offers: Mapping[str, Offer]) -> None:
        leased = sum(map(len, turn.grants.values()))
        self.pace.end_turn(leased, turn.now_ms, has_free_worker=self._workers.has_free(offers))

    def _tidy_waits(self, records: Records, now_ms: int) -> None:
        """Correct the waits if the clock was set back, or else fold waiting ranges that fill the queue."""
        if self._clock_steps.observe(now_ms):
            self._folding.start_over()  # It has judged the waits by their old times.
            self.schedule.set_alarm(0)  # The next turn corrects more of them.
        else:
            self._folding.advance(records.span_frame, now_ms, is_needed=self.is_near_limit)

    def _is_open(self, turn: Turn) -> bool:
        """Return whether a member has room, and the turn has work left."""
        return bool(self._workers.open) and not turn.is_exhausted

    def _has_other_jobs(self, records: Records, now_ms: int) -> bool:
        """Return whether jobs that have not paused the queue are due, unread, or behind a running job."""
        if self._due.has_others(now_ms):
            return True
        return self._has_unread(records) or self.key_order.has_leased_head()

    def _has_unread(self, records: Records) -> bool:
        has_unread = any(
            cursor.offset < min(self._end_of(partition), records.end_offset(partition))
            for partition, cursor in self.state.cursors.items()
        )
        # A full queue reads nothing, so waiting for its unread jobs would only keep it full.
        return has_unread and not self.is_at_limit

    def has_more(self, records: Records, now_ms: int) -> bool:
        """Return whether the last turn has left jobs for which only room or a fetch is missing.

        Only the jobs of a single partition have an order, so the search is saved for other topics.
        """
        if 1 in self.state.cursors or self._workers.allowance == 0:
            return False
        lanes = self._due.lanes(of_suspects=False)
        return self._has_unread(records) or any(self._due.first(each, now_ms) for each in lanes)

    @property
    def _room_for_woken(self) -> int:
        """Jobs are woken beyond the limits, so that retries do not keep them from running at their time."""
        limits, state = self._limits, self.state
        return min(2 * limits.ranges - state.range_count, limits.records * 11 // 10 - state.records.total())

    # --- leasing due records ---

    def _lease_lane(self, turn: Turn, records: Records, lane: Lane, *, is_sharing: bool) -> None:
        """Lease a lane's records in order, until one must wait for a member or for its batch.

        While `is_sharing`, half of each member's room and of the turn's work is left for new records.
        """
        workers, limits = self._workers, self._limits
        workers.turn_to(lane.partition)
        while self._is_open(turn) and (each := self._due.first(lane, turn.now_ms)) is not None:
            if is_sharing and (
                2 * turn.records_left < limits.turn_records or 2 * turn.bytes_left < limits.turn_bytes
            ):
                return

            # The bucket may be slow or down, so its records step aside for those that are on a disk.
            if self._awaits_bucket(records, each, turn.now_ms):
                if lane.is_in_bucket:
                    return
                self._due.leave_to_bucket(lane, each, self.schedule.local_starts[lane.partition])
                turn.records_left -= 1
                continue

            if lane.is_suspect:
                worker = workers.for_suspect(each)
            else:
                worker = workers.for_retry(each, is_sharing=is_sharing)
            if worker is None:
                # In a side lane, the next records have the same needs. If only the sharing is in the way, a
                # later stage leases these. Otherwise they wait for certain members, and let the others pass.
                if lane.needs is not None or workers.for_retry(each, is_sharing=False) is not None:
                    return
                self._due.set_aside(lane, each)
                turn.records_left -= 1
                continue

            frame = records.old_frame(lane.partition, each.start, self._due_from(each, turn.now_ms))
            if frame is None:
                return  # It is being fetched, and its arrival starts another turn.
            room = worker.retry_room if is_sharing else worker.room
            if lane.is_suspect or lane.is_last:
                room = 1  # It may crash its worker, or pause the queue, again.
            self._due.served(lane)
            self._lease_again(turn, worker, frame, each, min(room, workers.share_of(each.end - each.start)))
            turn.records_left -= self._due.collect(turn.now_ms, 1)  # The rest of the range is due as well.

    def _awaits_bucket(self, records: Records, each: Range, now_ms: int) -> bool:
        """Return whether the range's batch has yet to come from the bucket, and if so, ask for it."""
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
        assert each.state == WAITING and each.time_ms <= turn.now_ms, "no record is leased before it is due"
        turn.records_left -= frame.records_to_decode // 4  # Scattered records may each need another batch.
        offsets = frame.offsets
        first, last = bisect_left(offsets, each.start), bisect_left(offsets, each.end)
        first_present = offsets[first] if first < last else min(each.end, frame.next_offset)
        if first_present > each.start:
            self._count_deleted(superseded=first_present - each.start)
            self.key_order.remove_and_unblock([each._replace(end=first_present)])
            turn.records_left -= 1
        else:
            self._grant(turn, worker, frame, offsets[first : min(last, first + count)], each)

    # --- leasing new records ---

    def _read_partition(self, turn: Turn, records: Records, partition: int) -> None:
        """Admit a partition's new records batch by batch, and move its cursor past them."""
        limit, is_live = self._end_of(partition), partition != DEAD_LETTERS
        backlog = min(limit, records.end_offset(partition)) - self.state.cursors[partition].offset
        self._workers.turn_to(partition)
        share = self._workers.share_of(backlog)  # A short backlog is spread over all members.
        while self._is_open(turn) and not self.is_at_limit and (is_live or self._has_room_for_letters):
            start = self.state.cursors[partition].offset
            if start >= limit or (frame := records.new_frame(partition, start)) is None:
                return
            offsets = frame.offsets if is_live else frame.letters_of(self.letters.name)
            first, stop = bisect_left(offsets, start), bisect_left(offsets, limit)
            index = self._admit(turn, partition, frame, offsets[:stop], first=first, share=share)
            admitted = index - first
            end = offsets[index] if index < stop else min(frame.next_offset, limit)
            assert admitted >= 0 and start <= end, "the cursor passes only records that were admitted"

            # The cursor also passes the jobs that compaction has removed, and every job must be counted.
            if is_live:
                expected = self.count_between(partition, start, end) if frame.is_data else 0
            else:
                expected = max(admitted, self.letters.count(start, min(end, self.letters.scanned)))
                self.pass_letters(expected)
            if expected > admitted:
                self._count_deleted(superseded=expected - admitted)

            self.state.set_cursor(partition, Cursor(end, frame.leader_epoch))
            turn.records_left -= 1
            turn.bytes_left -= frame.decoded_bytes // 8  # It may have been decoded without a lease.

    def _end_of(self, partition: int) -> int:
        """Return the offset at which reading stops. Dead letters are jobs only once they are redriven."""
        return self.state.header.redrive_offset if partition == DEAD_LETTERS else END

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
        """Give the batch's records at `offsets` their places, from position `first` on.

        A record goes to the first place that applies: asleep, blocked, waiting, or leased. A member gets at
        most `share` records at a time. Returns the position of the first record that was not admitted.
        """
        rules, index, stop = self._rules, first, len(offsets)
        # What the whole batch rules out is not asked of each record. Redriven jobs skip all three checks.
        is_live = partition != DEAD_LETTERS
        keys = frame.keys if rules.orders_by_key and is_live else None
        may_wait = is_live and rules.end_of_delay_ms(frame.max_timestamp_ms) > turn.now_ms
        may_sleep = is_live and self.schedule.takes_jobs and bool(frame.due_times_ms)

        # Each round admits the record at `index`, and as many of the next ones as surely go the same way.
        while index < stop and self._is_open(turn):
            if may_sleep and (count := self._put_to_sleep(turn, partition, frame, index, stop)):
                index += count
                continue
            end = self.schedule.skip_awake(partition, frame, index, stop, turn.now_ms) if may_sleep else stop
            key = NO_KEY if keys is None else keys[index]
            due_ms = rules.end_of_delay_ms(frame.timestamps_ms[index]) if may_wait else 0
            count = 1 if may_wait else min(end - index, turn.records_left, share)

            if key and (partition, key) in self.state.heads:  # An earlier record has its key.
                count = 1
                self.key_order.block(partition, key, offsets[index], due_ms)
                turn.records_left -= 1
            elif due_ms > turn.now_ms:  # The queue's delay has not passed. A range holds at most one key.
                count = 1 if keys else rules.count_delayed_together(frame, index, end)
                for bounds in consecutive(offsets[index : index + count]):
                    self.state.put(Range(partition, *bounds, WAITING, 0, 0, due_ms, key))
                turn.records_left -= count
            elif keys and self._workers.allowance is None:  # Without a rate, workers check the due times.
                count = self._grant_heads(turn, partition, frame, index, count)
            else:
                count = 1 if keys else count
                fresh = Range(partition, 0, 0, WAITING, key=key)
                count = self._grant(turn, self._workers.next(), frame, offsets[index : index + count], fresh)

            index += count
            if self.state.range_count >= self._limits.ranges:
                break
        return index

    def _put_to_sleep(self, turn: Turn, partition: int, frame: Frame, first: int, stop: int) -> int:
        """Let the records from position `first` on sleep while they can, and return how many do."""
        assert not self._rules.orders_by_key, "a job that keeps its key taken needs a range"
        stop = min(stop, first + turn.records_left)
        count = self.schedule.put_to_sleep(partition, frame, first, stop, turn.now_ms)
        self.outcomes["postponed"] += count
        turn.records_left -= count
        return count

    # --- granting leases ---

    def _grant(self, turn: Turn, worker: Worker, frame: Frame, offsets: Sequence[int], like: Range) -> int:
        """Lease as many of the offsets as the worker can take, and return how many were leased or postponed.

        The new leases copy their counts and key from the range `like`, which is empty for new records.
        """
        # A worker postpones a job that it gets before its due time. Under a rate, that lease would use up
        # the rate, so the job is postponed here instead.
        if self._workers.allowance is not None:
            due_ms, offsets = self._rules.first_due_together(
                like.partition, frame, offsets[: worker.room], turn.now_ms
            )
            if due_ms:
                for start, end in consecutive(offsets):
                    early = like._replace(start=start, end=end, stored_ms=0)
                    self._wait(early, "postponed", self._rules.apart_from_delay(due_ms))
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
        """Add stored leases to the result of the turn, and charge them to it and to the worker."""
        size_bytes = grant.frame.weigh(offsets)
        if not is_new and grant not in turn.grants:  # A small retry may need a large batch decoded.
            turn.bytes_left -= grant.frame.decoded_bytes // 8
        turn.grants.setdefault(grant, []).extend(offsets)
        turn.records_left -= len(offsets)
        turn.bytes_left -= size_bytes
        self._workers.charge(worker, len(offsets), size_bytes, is_new=is_new)

    # --- outcomes ---

    def settle(self, member_id: str, settlement: Settlement, now_ms: int, *, ahead_ms: int = 0) -> None:
        """Apply a member's report of the records that it acknowledged, retried, released or dead-lettered.

        Only the records that the member holds are affected, whatever it reports. `ahead_ms` is how far the
        clock has lately jumped ahead.
        """
        holder = self.state.holder(member_id)
        if settlement.number <= holder.settled:
            return  # It was sent again after a reconnection, and the member may hold the same records anew.
        self.state.set_holder(member_id, holder._replace(settled=settlement.number))

        if settlement.marked.starts or settlement.unmarked.starts:
            self._mark(member_id, settlement)

        # These records are finished. The member has already stored the letters of the dead ones.
        before = self.state.header.acknowledged
        self.acknowledge(member_id, unpack_ranges(settlement.acknowledged))
        if settlement.skipped:
            self.pace.give_back(min(settlement.skipped, self.state.header.acknowledged - before))
        for each in self.held(member_id, unpack_ranges(settlement.dead)):
            self.state.header.letters += self._finish([each], "dead")
        if settlement.HasField("discarded"):
            for each in self.held(member_id, unpack_ranges(settlement.discarded)):
                self.state.header.discarded += self._finish([each], "discarded")

        # A share group's letters are written by the host, so these stay until `finish_undeliverable`.
        for state, ranges in ((REJECTED, settlement.rejected), (EXHAUSTED, settlement.exhausted)):
            for each in self.held(member_id, unpack_ranges(ranges)) if ranges.starts else ():
                self.outcomes["undeliverable"] += each.end - each.start
                self.state.put(each._replace(state=state, time_ms=0))

        # These wait again. A pause comes first, because it counts only while the member holds its jobs.
        if settlement.released.starts:
            if settlement.HasField("pause"):
                self._pause(member_id, settlement.pause, now_ms)
            self._release(member_id, settlement, now_ms, ahead_ms)
        for retried, delay_ms in zip(unpack_ranges(settlement.retried), settlement.delays_ms, strict=True):
            for each in self.held(member_id, [retried]):
                # The member has survived the record, so it is no suspect. Other members should try it next.
                tried = self._workers.tried_after(each.history.tried, holder.number)
                history = History(each.history.crashes, 0, tried)
                self._wait(
                    each._replace(failures=each.failures + 1, history=history), "retried", now_ms + delay_ms
                )
                self._store_earlier(each, ahead_ms)

    def _mark(self, member_id: str, settlement: Settlement) -> None:
        """Store which records may have begun. Whoever gets one of them next makes it a dead letter."""
        for ranges, bit in ((settlement.marked, STARTED_BIT), (settlement.unmarked, 0)):
            for each in self.held(member_id, unpack_ranges(ranges)):
                history = each.history._replace(crashes=each.history.crashes & ~STARTED_BIT | bit)
                self.state.put(each._replace(history=history))

    def _release(self, member_id: str, settlement: Settlement, now_ms: int, ahead_ms: int) -> None:
        """Let the released records wait without counting a failure. Those with a delay are *postponed*."""
        times_ms = settlement.release_delays_ms or repeat(0), settlement.release_due_times_ms or repeat(0)
        for released, delay_ms, due_ms in zip(unpack_ranges(settlement.released), *times_ms, strict=False):
            for each in self.held(member_id, [released]):
                if delay_ms:  # A handler has survived the record, so it is not a suspect.
                    cleared = each._replace(history=each.history._replace(suspicions=0))
                    self._wait(cleared, "postponed", self._rules.apart_from_delay(now_ms + delay_ms))
                    self._store_earlier(each, now_ms + delay_ms - due_ms if due_ms > 0 else ahead_ms)
                else:
                    self._wait(each, "released", keeps_place=settlement.keeps_places)

    def _store_earlier(self, each: Range, ahead_ms: int) -> None:
        """Store the wait of a range that was just settled as if the clock were not `ahead_ms` ahead."""
        if ahead_ms >= MIN_STEP_MS and (waiting := self.state.at(each.partition, each.start)):
            self.state.put(
                waiting._replace(stored_ms=self._rules.apart_from_delay(max(1, waiting.time_ms - ahead_ms)))
            )

    def _pause(self, member_id: str, request: QueuePause, now_ms: int) -> None:
        if not self._rules.is_shared and (jobs := list(self.held(member_id, unpack_ranges(request.jobs)))):
            self.pace.pause(request, now_ms)
            self._due.put_last(jobs)

    def acknowledge(self, member_id: str, ranges: Iterable[OffsetRange]) -> None:
        if (holder := self.state.holders.get(member_id)) is not None:
            for each in ranges:
                for run in self.state.runs_in_state(holder.number, *each):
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

    def clear_exhausted(self, *, discards: bool) -> int:
        """Deliver again, or drop, the records that reached a share group's limit. Returns their number."""
        found = [each for each in self.state if each.state == EXHAUSTED]
        if discards:
            self.finish_undeliverable((each[:3] for each in found), has_letters=False)
        for each in () if discards else found:
            self._wait(each._replace(state=WAITING, failures=0, losses=0), "released")
        return sum(each.end - each.start for each in found)

    def expire_exhausted(self) -> None:
        """Forget the deleted ones among those records. Call this only while they get no dead letters."""
        for partition, log_start in self._log_starts.items():
            for run in self.state.runs_in_state(EXHAUSTED, partition, 0, log_start):
                self._count_deleted(expired=sum(each.end - each.start for each in run))
                self.state.remove(run)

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
                self._wait(each._replace(start=start, end=end), "released", keeps_place=True)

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
                history = History(crashes, suspicions + (each.losses >= self._workers.spared_losses), tried)
                self._wait(each._replace(losses=each.losses + 1, history=history), "lost", keeps_place=True)

    def _wait(self, each: Range, outcome: str, due_ms: int = 0, *, keeps_place: bool = False) -> None:
        """Make records wait until `due_ms`. They keep their key, so the records behind them stay blocked."""
        assert each.state >= WAITING, "a finished or undeliverable record is never delivered again"
        self.outcomes[outcome] += each.end - each.start
        # A share group's members are brokers. No record crashes them, and each takes only some partitions.
        history = NO_HISTORY if self._rules.is_shared else each.history
        self.state.put(each._replace(state=WAITING, time_ms=due_ms, history=history))
        self._due.place(each, is_first=keeps_place and not self._rules.is_shared)

    def _finish(self, run: Sequence[Range], outcome: str) -> int:
        assert all(each.state > WAITING for each in run), "only a member that holds a record can finish it"
        count = sum(each.end - each.start for each in run)
        self.outcomes[outcome] += count
        self.key_order.remove_and_unblock(run)
        return count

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
            count += self.key_order.expire(partition, log_start) + self.schedule.expire(partition, log_start)
        for run in self.state.runs_in_state(WAITING, partition, 0, log_start):
            count += sum(each.end - each.start for each in run)
            self.key_order.remove_and_unblock(run)
        self._count_deleted(expired=count)
        return count

    def expire_topic(self, ends: Mapping[int, int]) -> int:
        """Forget the jobs of a deleted topic, and return their number. `ends` has its last known ends."""
        count = self.key_order.unfound or 0
        for partition in [each for each in self.state.cursors if each != DEAD_LETTERS]:
            end = max(ends.get(partition, 0), self.state.cursors[partition].offset)
            count += self._count_before(partition, end)
            self.reset(partition)
        self._count_deleted(expired=count)
        return count

    def expire_letters(self) -> int:
        """Forget the letters and redriven jobs of a deleted dead-letter topic, and return their number."""
        # The stored number covers letters that this host has not read, but an old state may lack it.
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
        counts.update(self.key_order.count_before(offsets))
        return counts

    def _count_deleted(self, *, expired: int = 0, superseded: int = 0) -> None:
        self.outcomes.update(expired=expired, superseded=superseded)
        self.state.header.expired += expired
        self.state.header.superseded += superseded

    def _count_loss(self, loss: Loss, count: int) -> None:
        self._count_deleted(**{loss: count})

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
        """Forget a partition from `offset` on, in the state and in every part that knows of its records."""
        self.state.cut(partition, offset, cursor)
        self.schedule.cut(partition, offset)
        self._folding.start_over()
        self._log_starts.pop(partition, None)
        if partition == DEAD_LETTERS:
            self.letters = Letters(self.letters.name)
        else:
            self.key_order.start_over(partition)

    # --- queries ---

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
            or self.key_order.blocked_count >= share * self._limits.blocked
            or self.state.records.total() >= share * self._limits.records
        )

    @property
    def next_due_ms(self) -> int | None:
        """When `lease` must be called next, even if nothing else happens."""
        timers, alarm_ms = self.state.timers, self.schedule.alarm_ms
        if (opens_ms := self.pace.alarm_ms) is not None and (alarm_ms is None or opens_ms < alarm_ms):
            alarm_ms = opens_ms
        return timers[0][0] if timers and (alarm_ms is None or timers[0][0] < alarm_ms) else alarm_ms

    def count_between(self, partition: int, start: int, end: int) -> int:
        """Return the number of offsets from `start` up to `end` that can stand for jobs."""
        if not (gaps := self._rules.gaps.get(partition)):
            return max(0, end - start)
        is_skipping = gaps[-1].stop == END
        reached = END if is_skipping else max(end, self._end_of_log(partition))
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
