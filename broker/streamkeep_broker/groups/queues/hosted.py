"""Runs one work queue on the broker that is its group host.

The queue works in a loop. Each iteration (a *turn*) applies the outcomes that members have reported
(*settlements*), leases records to members, and appends one state change to the log. The responses are sent
once that change is replicated, and only then does the next turn begin. Under load, each turn therefore
handles more records, while the rate of writes stays the same.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterator, Mapping
from typing import Protocol

from streamkeep_broker.groups.group import Group
from streamkeep_broker.groups.presence import Presence
from streamkeep_broker.groups.queues.dispatcher import Dispatcher
from streamkeep_broker.groups.queues.export import Exporter, Wanted
from streamkeep_broker.groups.queues.frames import FrameCache
from streamkeep_broker.groups.queues.journal import Journal
from streamkeep_broker.groups.queues.leader_streams import LeaderStreams
from streamkeep_broker.groups.queues.letter_writer import LetterWriter
from streamkeep_broker.groups.queues.links import Link, NoQuota, QueueStream, Quota, share_outcomes
from streamkeep_broker.groups.queues.portable import FrozenState, freeze, keep_letters
from streamkeep_broker.groups.queues.reader import UNKNOWN, TopicReader
from streamkeep_broker.groups.queues.rules import Rules
from streamkeep_broker.groups.queues.stall_clock import StallClock
from streamkeep_broker.groups.queues.state import END, Cursor, QueueState
from streamkeep_broker.groups.queues.turn import Turn
from streamkeep_broker.groups.queues.workers import Offer
from streamkeep_broker.groups.records import offset_change, queue_slot_change
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_broker.log.retention_clock import STEP_S
from streamkeep_common.errors import InvalidRequestError, StreamkeepError, UnknownTopicError
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import ID_BYTES, MIB, TOPIC_ID_PREFIX_BYTES
from streamkeep_common.offset_gaps import known_gaps
from streamkeep_common.queues import (
    DEAD_LETTERS,
    MAX_DELAY_MS,
    OffsetRange,
    check_ranges,
    consecutive,
    offsets_in,
    pack_ranges,
    unpack_ranges,
)
from streamkeep_common.settings import TopicSettings
from streamkeep_common.tasks import AutoResetEvent, BackgroundTasks
from streamkeep_proto.v1.group_records_pb2 import OffsetRecord, QueueSlot
from streamkeep_proto.v1.groups_pb2 import DISCONNECTED, LeaveGroup, MemberResponse
from streamkeep_proto.v1.metadata_pb2 import TOPIC_PROMOTING
from streamkeep_proto.v1.queues_pb2 import QueueRequest, Settlement

COMMIT_INTERVAL_S = 1.0
REST_S = 10.0
"""The interval of maintenance for a queue that has no members, while its state does not change."""
MAX_FRESH_S = 60.0
"""How long a cached batch of a compacted topic is used at most, before it is fetched again."""
WRITE_RETRY_S = 0.1
RESPONSE_BYTES = 4 * MIB
_FINAL_OUTCOMES = ("acknowledged", "dead", "discarded", "undeliverable")

_logger = logging.getLogger(__name__)


class Membership(Protocol):
    """The sessions of the group members in one `__consumer_offsets` partition."""

    @property
    def presences(self) -> Mapping[tuple[str, str], Presence]: ...

    def leave(self, group_name: str, member_id: str, request: LeaveGroup) -> None: ...


Outgoing = tuple[Link, MemberResponse, int]
"""A response for a member, with the size of the batches in it."""


class HostedQueue:
    """A running work queue: its state, its members' connections, and the task that delivers its records.

    `journal` must already have replayed the queue's stored state.
    """

    def __init__(
        self,
        group: Group,
        journal: Journal,
        store: GroupStore,
        membership: Membership,
        environment: GroupEnvironment,
        *,
        cache: FrameCache,
        shared_streams: LeaderStreams,
    ) -> None:
        assert group.queue is not None, "the group is a queue"
        self.group = group
        self.definition = group.queue
        self.links: dict[str, Link] = {}
        self.journal = journal
        self.state = journal.state
        self.dispatcher = self._new_dispatcher(outcomes={})
        self._tasks = BackgroundTasks(f"queue {group.name}", environment.on_failure)
        self.reader = TopicReader(
            self,
            environment,
            cache,
            self._tasks,
            shared_streams=shared_streams,
            is_for_share_group=bool(self.definition.share_group),
        )
        self.letter_writer = LetterWriter(self, store, environment)
        self._store = store
        self._membership = membership
        self._environment = environment
        self._cache = cache
        self._woken = AutoResetEvent()
        self._commit_due_s = self._stale_at_s = self._rests_until_s = 0.0
        self._committed_version = journal.version
        self._was_at_limit = False
        self._finished_count = 0
        self._steps: Iterator[None] | None = None
        self.exporter = Exporter(environment.clock)
        self.stall_clock = StallClock(environment.clock.monotonic())

    def _new_dispatcher(self, outcomes: Mapping[str, int]) -> Dispatcher:
        return Dispatcher(
            self.definition, self.state, name=self.group.name, end_of_log=self._end_of_log, outcomes=outcomes
        )

    @property
    def topic(self) -> TopicImage | None:
        return self._environment.topics.image.topics.get(self.state.header.topic_id)

    @property
    def dead_letter_topic(self) -> TopicImage | None:
        return self._environment.topics.image.topics.get(self.state.header.dead_letters_id)

    def count_letters(self, start: int, end: int) -> int:
        """Count the letters between two offsets for display, without the offsets that failovers skipped."""
        return self.dispatcher.letters.count(start, end, _failover_gaps(self.dead_letter_topic).get(0, ()))

    @property
    def letters_start_offset(self) -> int | None:
        """The offset in the dead-letter topic below which this queue's letters are finished, if known."""
        if (cursor := self.state.cursors.get(DEAD_LETTERS)) is None:
            return None
        redriven = self.state.first(DEAD_LETTERS)
        return self.dispatcher.letters.first_from(cursor.offset) if redriven is None else redriven.start

    def start(self) -> None:
        self._tasks.spawn(self._run)
        if self.definition.share_group:
            self._tasks.spawn(self.letter_writer.run)
        self.follow_topics()

    def stop(self) -> None:
        self._tasks.cancel()
        self.reader.close()

    def wake(self) -> None:
        """Schedule a pass that applies the members' acknowledgements and leases more records to them."""
        self._woken.set()

    def flush(self) -> None:
        """Append the queue's unsaved state changes to the log.

        If that raises StreamkeepError, they are appended later.
        """
        self.wake()
        self._write()

    def _write(self) -> None:
        finished_count = sum(self.dispatcher.outcomes[each] for each in _FINAL_OUTCOMES)
        if finished_count != self._finished_count:
            self._finished_count = finished_count
            self.state.header.worked_in_mirror = self._mirror_mark or self.state.header.worked_in_mirror
        self.journal.write(self._append)

    def _append(self, slot: int, value: QueueSlot) -> None:
        self._store.write([queue_slot_change(self.group.name, slot, value)])

    # --- moving to another cluster ---

    @property
    def _mirror_mark(self) -> int:
        topic = self.topic
        return topic.mirror.generation + 1 if topic and topic.mirror and topic.is_mirror else 0

    @property
    def has_worked_in_mirror(self) -> bool:
        """Whether workers have finished jobs in this cluster since the topic last became a mirror."""
        return self.state.header.worked_in_mirror == self._mirror_mark != 0

    def frozen_state(self, wanted: Wanted) -> FrozenState:
        """Return the present state, for the `exporter`. Raises GroupLoadingError if that is too early."""
        frozen = freeze(self.state, self.dispatcher.count_between, self.dispatcher.key_order.blocked_total)
        if frozen.spans:
            self.wake()  # They may have to be reread.
        return self.exporter.with_indexes(frozen, self.dispatcher.schedule, wanted)

    def restore(self, state: QueueState, *, letters: int) -> None:
        """Replace the state, and the group's offsets, with one that was imported from another cluster."""
        if not state.header.dead_letters_id:
            keep_letters(state, self.state)
        if self.definition.share_group:
            state.header.letters = letters
        self.state = self.journal.state = state
        self.dispatcher = self._new_dispatcher(self.dispatcher.outcomes)
        self.follow_topics()
        for partition in self.reader.sources:
            self.reader.restart(partition)
        self.journal.start_over()
        self.flush()
        self.commit_offsets()

    # --- members ---

    def receive(self, member_id: str, stream: QueueStream, quota: Quota, request: QueueRequest) -> None:
        if self.definition.share_group:
            quota = NoQuota()
        elif request.partitions or any(map(share_outcomes, request.settlements)):
            raise InvalidRequestError("only a share group's queue can filter partitions or discard records")
        link = self.links.get(member_id)
        if link is None or link.stream is not stream:
            if not request.HasField("held"):
                raise InvalidRequestError(
                    "the first queue request of a stream must set `held`, the list of records that the member"
                    " is still processing"
                )
            check_ranges(request.held)
            link = self.links[member_id] = Link(
                stream, quota, unpack_ranges(request.held), self._cache, self.wake
            )
        link.receive(request)
        if not self.reader.reads_ahead:
            self.follow_topics()
        self.wake()

    def is_connected(self, member_id: str) -> bool:
        presence, link = self._membership.presences.get((self.group.name, member_id)), self.links[member_id]
        return presence is not None and presence.stream is link.stream

    def staged(self, member_id: str, *, except_producer: int = 0) -> list[OffsetRange]:
        """Return the member's leased records that will be acknowledged when an open transaction commits.

        The transaction of the producer with the id `except_producer` is ignored.
        """
        return [
            each
            for producer_id, record in self.group.producers.items()
            if record.member_id == member_id and producer_id != except_producer
            for each in unpack_ranges(record.pending_jobs)
        ]

    # --- turns ---

    @property
    def is_busy(self) -> bool:
        """Whether work that was given to `run_alone` is unfinished."""
        return self._steps is not None

    def run_alone(self, steps: Iterator[None]) -> None:
        """Take the first step now, and any others in the background, with no turn between them."""
        if any(True for _ in steps):
            self._steps = steps
            self.wake()

    async def _finish_steps(self, steps: Iterator[None]) -> None:
        try:
            for _ in steps:
                await asyncio.sleep(0)
        except StreamkeepError as error:  # The client that asked for it is repeating its request.
            _logger.warning("could not change queue %s: %s", self.group.name, error.message)
        self._steps = None
        await asyncio.sleep(0)  # The last step may have stopped this queue.

    async def _run(self) -> None:
        while True:
            while self._steps is not None:
                await self._finish_steps(self._steps)
            responses, wait_s = self._turn()
            if responses or self.state.has_change:
                await self._store_change()
                for link, response, size_bytes in responses:
                    link.send(response, size_bytes)
            self.letter_writer.wake()
            await self._woken.wait(wait_s)

    async def _store_change(self) -> None:
        """Append the queue's unsaved state changes, and wait until they are replicated."""
        # The wait also ends if this broker stops coordinating the queue.
        while self.state.has_change:
            try:
                self._write()
            except StreamkeepError as error:
                _logger.debug("could not write to queue %s, will retry: %s", self.group.name, error)
                await self._environment.clock.sleep(WRITE_RETRY_S)
        stored = asyncio.Event()
        self._store.when_stored(stored.set)
        await stored.wait()

    def _turn(self) -> tuple[list[Outgoing], float | None]:
        """Apply the outcomes that members have reported, and then lease more records to them.

        Returns the responses to send, and the seconds until the next call is due, or None if none is due.
        """
        now_ms = self._environment.clock.now_ms()
        answers = {
            each: (link, self._answer(each), 0)
            for each, link in self.links.items()
            if self._settle(each, link, now_ms)
        }
        self._forget_departed()
        ready = {
            each: link for each, link in self.links.items() if link.held is None and self.is_connected(each)
        }
        delays_s = {each: delay_s for each, link in ready.items() if (delay_s := link.quota.delay_s())}
        # Members that have not found this host yet are expected to want records.
        offers = dict.fromkeys(self.state.holders, Offer(capacity=1, room_bytes=0))
        for each, link in self.links.items():
            offers[each] = link.offer(is_ready=each in ready and each not in delays_s)
        expired = self.state.header.expired  # Some deleted jobs are counted only by rereading.
        turn = self.dispatcher.lease(offers, self.reader, now_ms)
        self._log_expired(self.state.header.expired - expired, self.definition.topic)
        if answers or turn.grants:
            self.stall_clock.active_s = self._environment.clock.monotonic()
        for grant in turn.grants:  # Leases carry the answer, because one message costs less than two.
            answers.pop(grant.member_id, None)
        responses = [*answers.values(), *self._leases(turn)]
        self._cache.trim()
        waits_s = list(delays_s.values())
        if turn.is_exhausted:
            waits_s.append(0.0)
        if (due_ms := self.dispatcher.next_due_ms) is not None:
            waits_s.append(max(0, due_ms - now_ms) / 1000 + 0.001)
        return responses, min(waits_s, default=None)

    def _settle(self, member_id: str, link: Link, now_ms: int) -> bool:
        """Apply the outcomes, such as acknowledgements, that a member has reported for its records.

        `link` holds the member's reports, in order. A report about a record that an open transaction is going
        to acknowledge must wait for that transaction to end, and so must all later reports. Returns whether
        any report was applied, in which case the member needs a response.
        """
        if not link.settlements and link.held is None:
            return False
        staged, unapplied = self.staged(member_id), link.unapplied
        offsets = offsets_in(staged)
        while link.settlements and not (offsets and _touches(link.settlements[0][0], offsets)):
            settlement, count = link.settlements.popleft()
            link.unapplied -= count
            self.dispatcher.settle(member_id, settlement, now_ms, ahead_ms=self._ahead_ms(settlement, now_ms))
        if link.held is not None and not link.settlements:
            self.dispatcher.release_except(member_id, [*link.held, *staged])
            link.held = None
        return link.unapplied < unapplied

    def _ahead_ms(self, settlement: Settlement, now_ms: int) -> int:
        """Return how far the clock has lately jumped ahead. A jump to the member's time was a correction."""
        if not settlement.time_ms or now_ms - settlement.time_ms <= STEP_S * 1_000:
            return 0
        return now_ms - max(settlement.time_ms, self._environment.retention_clock.now_ms())

    def _answer(self, member_id: str) -> MemberResponse:
        response = MemberResponse()
        response.queue.settled = self.state.holders[member_id].settled
        if self.dispatcher.is_at_limit:
            response.queue.is_at_limit = True
        return response

    def _forget_departed(self) -> None:
        """Make the records that are leased to removed members available for delivery again.

        A member is skipped while an open transaction may still acknowledge some of its records.
        """
        members = self.group.members
        self.links = {member_id: link for member_id, link in self.links.items() if member_id in members}
        self.dispatcher.remove(
            [each for each in self.state.holders if each not in members and not self.staged(each)]
        )

    def _leases(self, turn: Turn) -> Iterator[Outgoing]:
        pending: dict[str, tuple[MemberResponse, int]] = {}
        has_more = bool(turn.grants) and self.dispatcher.has_more(self.reader, turn.now_ms)
        for (member_id, partition, frame, failures, losses, crashes), offsets in turn.grants.items():
            offsets.sort()
            link, data = self.links[member_id], frame.with_only(offsets)
            decoded_bytes = frame.weigh(offsets)
            link.quota.charge_bytes(len(data))
            link.leased_bytes += decoded_bytes
            response, size_bytes = (
                pending.pop(member_id) if member_id in pending else (self._answer(member_id), 0)
            )
            response.queue.has_more = has_more
            response.queue.leases.add(
                ranges=pack_ranges((partition, start, end) for start, end in consecutive(offsets)),
                failures=failures,
                losses=losses,
                crashes=crashes,
                frame=data,
                decoded_bytes=decoded_bytes,
            )
            if size_bytes + len(data) >= RESPONSE_BYTES:
                yield link, response, size_bytes + len(data)
            else:
                pending[member_id] = response, size_bytes + len(data)
        for member_id, (response, size_bytes) in pending.items():
            yield self.links[member_id], response, size_bytes

    # --- maintenance ---

    def tick(self) -> None:
        """Do the queue's periodic work.

        This forgets records that retention has deleted, frees cached batches that are no longer needed, and
        saves the queue's progress as the group's committed offsets.
        """
        now_s = self._environment.clock.monotonic()
        if now_s < self._rests_until_s and self._is_idle:
            return
        self.follow_topics()
        self.exporter.tick()
        self.observe_stall()
        for partition, source in self.reader.sources.items():
            if source.log_start_offset != UNKNOWN:
                self.log_start_moved(partition, source.log_start_offset)
                source.cached.drop_before(self.state.lowest_unfinished(partition))
        if self.dispatcher.is_at_limit and not self._was_at_limit:
            _logger.warning("queue %s has too many unfinished records to read new ones", self.group.name)
        self._was_at_limit = self.dispatcher.is_at_limit
        self.flush()
        if now_s >= self._commit_due_s:
            self._commit_due_s = now_s + COMMIT_INTERVAL_S
            self.commit_offsets()
            self._committed_version = self.journal.version
        if now_s >= self._stale_at_s:
            self._stale_at_s = now_s + self._mark_compacted_stale()
        self._rests_until_s = min(now_s + REST_S, self._stale_at_s)

    def observe_stall(self) -> None:
        """Tell the `stall_clock` whether jobs wait, and whether a pause, a rate or a mirror explains that."""
        clock = self._environment.clock
        pace = self.dispatcher.pace.describe(ready=1, now_ms=clock.now_ms())
        self.stall_clock.observe(
            clock.monotonic(),
            is_excused=bool(self.state.header.is_paused or self._mirror_mark or (pace and pace.held_back)),
            has_untimed_jobs=bool(self.dispatcher.key_order.blocked_total) or any(self.unread_offsets()),
        )

    def unread_offsets(self) -> Iterator[tuple[int, range]]:
        """Yield each partition that has unread records which a free worker could get, with their offsets."""
        for partition, source in self.reader.sources.items():
            start = self.cursor(partition).offset
            end = self.state.header.redrive_offset if partition == DEAD_LETTERS else source.end_offset
            if start < end and self.dispatcher.count_between(partition, start, end):
                yield partition, range(start, end)

    @property
    def _is_idle(self) -> bool:
        """Whether the queue has no members, and the same state as when it last committed its offsets."""
        has_members = self.group.members or self.state.holders or self.reader.reads_ahead
        return not (has_members or self.state.has_change) and self.journal.version == self._committed_version

    def _mark_compacted_stale(self) -> float:
        """Have the cached batches of compacted topics fetched again. Return the seconds until the next call.

        A batch that stayed cached could outlive the tombstones of its records, and bring deleted values back.
        """
        fresh_s = MAX_FRESH_S
        for topic in (self.topic, self.dead_letter_topic):
            if topic is not None and (settings := TopicSettings.of(topic.settings)).compacts:
                fresh_s = min(fresh_s, settings.delete_retention_ms / 1000 / 10)
                for source in self.reader.sources.values():
                    if source.topic_id == topic.topic_id:
                        source.cached.mark_stale()
        return fresh_s

    def commit_offsets(self) -> None:
        """Commit each partition's lowest unfinished offset for the group, so that tools can measure lag."""
        topic_id, now_ms = self.state.header.topic_id, self._environment.retention_clock.stamp_ms()
        changes = []
        for partition in self.state.cursors:
            offset, known = (
                self.state.lowest_unfinished(partition),
                self.group.offsets.get((topic_id, partition)),
            )
            if partition != DEAD_LETTERS and (known is None or known.offset != offset):
                record = OffsetRecord(offset=offset, commit_time_ms=now_ms)
                changes.append(offset_change(self.group.name, topic_id, partition, record))
        self._store.write(changes)

    def follow_topics(self) -> None:
        """Update which partitions the queue fetches, and from which leaders, to match the cluster metadata.

        This handles the creation, growth and deletion of the queue's topic and of its dead-letter topic.
        """
        image, header = self._environment.topics.image, self.state.header
        if _is_gone(image, header.topic_id):
            self._topic_deleted()
        if _is_gone(image, header.dead_letters_id) and self._remove_holders(DEAD_LETTERS, 0):
            self._log_expired(self.dispatcher.expire_letters(), self.definition.dead_letters)
            header.dead_letters_id, header.redrive_offset = b"", 0
        header.topic_id = header.topic_id or image.topic_ids.get(self.definition.topic, b"")
        header.dead_letters_id = header.dead_letters_id or image.topic_ids.get(
            self.definition.dead_letters, b""
        )
        topic = image.topics.get(header.topic_id)
        topic_ids = dict.fromkeys(range(0 if topic is None else len(topic.partitions)), header.topic_id)
        if header.dead_letters_id:
            topic_ids[DEAD_LETTERS] = header.dead_letters_id
        self.dispatcher.set_rules(self._current_rules())
        self.reader.reads_ahead = bool(self.links)
        self.reader.follow(topic_ids)

    def _current_rules(self) -> Rules:
        """Return the dispatcher's rules, brought up to date with the cluster metadata."""
        name = self.group.name
        rules, topic, letters = self.dispatcher.rules, self.topic, self.dead_letter_topic
        return rules._replace(
            max_wait_ms=_max_wait_ms(topic, name) if topic else None,
            max_letter_wait_ms=rules.max_letter_wait_ms if letters is None else _max_wait_ms(letters, name),
            gaps=_failover_gaps(topic),
        )

    def _end_of_log(self, partition: int) -> int:
        source = self.reader.sources.get(partition)
        return 0 if source is None else source.high_watermark

    def _topic_deleted(self) -> None:
        ends = {partition: source.high_watermark for partition, source in self.reader.sources.items()}
        self._log_expired(self.dispatcher.expire_topic(ends), self.definition.topic)
        self.state.header.topic_id = b""
        self.links = {}
        error = UnknownTopicError(f"topic {self.definition.topic} of queue {self.group.name} was deleted")
        for member_id in self.group.members:
            presence = self._membership.presences.get((self.group.name, member_id))
            if presence is not None and presence.stream is not None:
                presence.stream.end(error)

    # --- Listener ---

    def cursor(self, partition: int) -> Cursor:
        return self.state.cursors.get(partition, Cursor(0))

    def fetched(self) -> None:
        self.letter_writer.fetched()
        self.wake()

    def log_start_moved(self, partition: int, offset: int) -> None:
        self._log_expired(self.dispatcher.expire(partition, offset), self.name_of(partition))

    def local_start_moved(self, partition: int, offset: int) -> None:
        self.dispatcher.schedule.set_local_start(partition, offset)

    def _log_expired(self, count: int, where: str) -> None:
        if count:
            message = "queue %s never finished %d records of %s, which were deleted from the topic"
            _logger.warning(message, self.group.name, count, where)

    def truncated(self, partition: int, end: Cursor) -> None:
        """Move the queue's read position back after a partition's log was truncated."""
        message = "%s was truncated, so queue %s continues at offset %d"
        _logger.warning(message, self.name_of(partition), self.group.name, end.offset)
        if partition == DEAD_LETTERS:
            self.state.header.redrive_offset = min(self.state.header.redrive_offset, end.offset)
        if self._remove_holders(partition, end.offset):  # Otherwise the reader reports the truncation again.
            self.dispatcher.truncate(partition, end)

    def _remove_holders(self, partition: int, offset: int) -> bool:
        """Remove the members that hold records from `offset` on, and return whether that has succeeded.

        Those records no longer exist, and the members could otherwise settle new ones at the same offsets.
        """
        try:
            for member_id in self.dispatcher.holders_from(partition, offset):
                if member_id in self.group.members:
                    self._membership.leave(self.group.name, member_id, LeaveGroup(reason=DISCONNECTED))
        except StreamkeepError as error:
            _logger.info("could not remove a member of queue %s, will retry: %s", self.group.name, error)
            return False
        return True

    def name_of(self, partition: int) -> str:
        topic = self.definition.dead_letters if partition == DEAD_LETTERS else self.definition.topic
        return f"{topic}-{max(partition, 0)}"


def is_deleted(image: ClusterImage, topic_id: bytes) -> bool:
    """Return whether the topic has been deleted.

    A topic that is missing from `image` may instead be newer than that metadata. The two cases can be told
    apart because a topic id contains the metadata log index at which the topic was created.
    """
    created_at = int.from_bytes(topic_id[TOPIC_ID_PREFIX_BYTES:ID_BYTES])
    return bool(topic_id) and topic_id not in image.topics and created_at <= image.index


def _is_gone(image: ClusterImage, topic_id: bytes) -> bool:
    """Return whether a topic in a queue's state was deleted, or lost in a forced recovery of the metadata.

    A lost topic's index may be beyond the recovered log's. It cannot be a new topic: the host that stored its
    id had it in metadata that is no newer than this host's.
    """
    is_lost = image.cluster_epoch > 1 and bool(topic_id) and topic_id not in image.topics
    return is_lost or is_deleted(image, topic_id)


def _max_wait_ms(topic: TopicImage, queue: str) -> int:
    """Return how long after its timestamp a job may be due. Workers refuse those that are due later."""
    settings = TopicSettings.of(topic.settings)
    is_kept = not settings.deletes or settings.retention_ms < 0 or queue in settings.retain_for
    return MAX_DELAY_MS if is_kept else min(MAX_DELAY_MS, settings.retention_ms - 1)


def _failover_gaps(topic: TopicImage | None) -> dict[int, list[range]]:
    """Return the offsets that the topic's failovers have skipped, by partition."""
    if topic is None or topic.mirror is None:
        return {}
    gaps = known_gaps(topic.mirror, len(topic.partitions))
    if topic.mirror.state == TOPIC_PROMOTING:  # The skip is under way, and its end is not recorded yet.
        for each in topic.mirror.branches:
            gaps.setdefault(each.partition, []).append(range(each.offset, END))
    return gaps


def _touches(settlement: Settlement, offsets: set[tuple[int, int]]) -> bool:
    parts = (settlement.acknowledged, settlement.dead, settlement.released, settlement.retried)
    return not all(offsets.isdisjoint(offsets_in(unpack_ranges(each))) for each in parts)
