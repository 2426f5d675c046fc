"""Manages the work queues of one `__consumer_offsets` partition.

This covers creating queues, applying operators' changes, and acknowledging records in transactions. The
sessions of a queue's members are managed by `ConsumerGroups`, as members with an empty subscription.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from streamkeep_broker.groups.group import Group, GroupKind, Offset
from streamkeep_broker.groups.membership import check_join, check_name
from streamkeep_broker.groups.pending_offsets import is_committing
from streamkeep_broker.groups.queues.frames import FrameCache
from streamkeep_broker.groups.queues.hosted import HostedQueue, Membership, is_deleted
from streamkeep_broker.groups.queues.journal import Journal
from streamkeep_broker.groups.queues.leader_streams import LeaderStreams
from streamkeep_broker.groups.queues.portable import checking, importing, keep_letters
from streamkeep_broker.groups.queues.redefinition import (
    adapting,
    advice_on_change,
    can_become,
    check_can_drop_order,
)
from streamkeep_broker.groups.queues.state import Cursor, QueueState
from streamkeep_broker.groups.records import (
    Change,
    deleted_queue_change,
    group_change,
    queue_change,
    queue_slot_change,
)
from streamkeep_broker.groups.shares.membership import refuse_offsets
from streamkeep_broker.groups.store import GroupEnvironment, GroupStore
from streamkeep_common.errors import (
    GroupLoadingError,
    GroupNotEmptyError,
    InconsistentGroupProtocolError,
    InvalidGroupRequestError,
    LeaseLostError,
    StreamkeepError,
    UnknownGroupError,
    UnknownTopicError,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.image.features import DELETED_QUEUES_FEATURE_LEVEL
from streamkeep_common.mirroring import check_mirror_version
from streamkeep_common.queue_pace import check_rate
from streamkeep_common.queues import (
    DEAD_LETTERS,
    PROTOCOL_TYPE,
    check_definition,
    check_ranges,
    describe_definition,
    offsets_in,
    unpack_ranges,
)
from streamkeep_common.share_groups import share_queue_name
from streamkeep_common.topics import SCHEDULES_SUFFIX
from streamkeep_proto.v1.group_records_pb2 import GroupRecord
from streamkeep_proto.v1.groups_pb2 import JoinGroup
from streamkeep_proto.v1.queues_pb2 import (
    DeadLetterEnd,
    JoinQueue,
    QueueChange,
    QueueDefinition,
    QueueOffsets,
    QueueRate,
    RestoreQueue,
)
from streamkeep_proto.v1.transactions_pb2 import StageOffsetsRequest, WriteMarkersRequest


class Queues:
    """Manages the work queues of one `__consumer_offsets` partition.

    Its methods raise StreamkeepError to refuse a request. Callers wait until the changes are replicated
    before they respond.
    """

    def __init__(
        self,
        store: GroupStore,
        membership: Membership,
        environment: GroupEnvironment,
        cache: FrameCache,
        shared_streams: LeaderStreams,
    ) -> None:
        self._store = store
        self._membership = membership
        self._environment = environment
        self._cache = cache
        self._shared_streams = shared_streams
        self._hosted: dict[str, HostedQueue] = {}

    def __iter__(self) -> Iterator[HostedQueue]:
        return iter(self._hosted.values())

    def find(self, name: str) -> HostedQueue:
        if name not in self._hosted:
            raise UnknownGroupError(
                f"there is no queue {name}", advice="`streamctl queue list` shows the existing queues."
            )
        return self._hosted[name]

    def letter_offsets(self, name: str) -> dict[tuple[bytes, int], Offset]:
        """Return a queue's position in its dead-letter topic, for which that topic's retention waits.

        It is not committed, because lag, resets and mirrors take a queue's offsets for those of its jobs.
        """
        if (queue := self._hosted.get(name)) is None or (offset := queue.letters_start_offset) is None:
            return {}
        return {(queue.state.header.dead_letters_id, 0): Offset(offset, 0, "", 0)}

    # --- lifecycle ---

    def restore(self) -> Iterator[None]:
        """Rebuild the state of every stored queue, yielding regularly so that other tasks can run."""
        for group in self._store.groups:
            if group.queue is not None:
                yield from self._restore(group)

    def start(self) -> None:
        """Start the queues that `restore` has rebuilt."""
        for queue in self:
            queue.start()

    def stop(self) -> None:
        for queue in self:
            queue.stop()
        self._hosted.clear()

    def tick(self) -> None:
        """Run every queue's periodic maintenance. If any fails, raise the first error after all have run."""
        errors = []
        for queue in self:
            try:
                queue.tick()
            except StreamkeepError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def image_changed(self) -> None:
        for queue in self:
            queue.follow_topics()

    def changed(self, change: Change) -> None:
        """React to a `__consumer_offsets` record that was just written.

        A queue starts when it is created, stops when it is deleted, and wakes up when its members or their
        transactions change.
        """
        key, value = change
        kind = key.WhichOneof("key")
        if kind == "queue" and value is None:
            self._hosted.pop(key.queue.group).stop()
        elif kind == "queue" and key.queue.group not in self._hosted:
            list(self._restore(self._store.existing(key.queue.group)))  # A new queue has little state.
            self._hosted[key.queue.group].start()
        elif kind in ("member", "producer") and (queue := self._hosted.get(getattr(key, kind).group)):
            queue.wake()

    def _restore(self, group: Group) -> Iterator[None]:
        journal = Journal()
        yield from journal.replay(group.queue_slots)
        self._host(group, journal)

    def _host(self, group: Group, journal: Journal) -> None:
        self._hosted[group.name] = HostedQueue(
            group,
            journal,
            self._store,
            self._membership,
            self._environment,
            cache=self._cache,
            shared_streams=self._shared_streams,
        )

    # --- creation ---

    def admit(self, request: JoinGroup) -> None:
        """Validate a request to join a work queue, and create that queue if a new worker finds none."""
        check_join(request)
        if request.instance_id or request.subscription.ByteSize():
            raise InvalidGroupRequestError("a member of a queue cannot have an instance id or a subscription")
        if request.queue.definition.share_group:  # Only its group knows where such a queue starts.
            self.find(request.group)
        elif request.group not in self._hosted and self._was_deleted(request):
            raise UnknownGroupError(
                f"queue {request.group} was deleted, and a new one would run its finished jobs again",
                advice=f"To have it back, run `streamctl queue create {request.group} --topic "
                f"{request.queue.definition.topic}` with the worker's options, and choose its --start.",
            )
        self.create(request.group, request.queue)

    def _was_deleted(self, request: JoinGroup) -> bool:
        is_remembered = self._store.groups.deleted_queues.get(request.group) == request.queue.topic_id
        return is_remembered or request.queue.must_exist or bool(request.member_epoch)

    def deletion_mark(self, name: str) -> list[Change]:
        """Return what keeps workers, which a supervisor may start, from creating a deleted queue again.

        Timers may be repeated, and a share group decides itself where its queues start.
        """
        queue, level = self._hosted.get(name), self._environment.topics.image.feature_level
        if queue is None or queue.topic is None or level < DELETED_QUEUES_FEATURE_LEVEL:
            return []
        is_exempt = queue.definition.share_group or name.endswith(SCHEDULES_SUFFIX)
        return [] if is_exempt else [deleted_queue_change(name, queue.topic.topic_id)]

    def forget_deletions(self) -> None:
        """Forget the deleted queues whose topics are gone too."""
        image, deleted = self._environment.topics.image, self._store.groups.deleted_queues
        self._store.write(
            [deleted_queue_change(it, None) for it in deleted if is_deleted(image, deleted[it])]
        )

    def create(self, name: str, expected: JoinQueue, start_offsets: Sequence[int] = ()) -> None:
        """Create the queue that `expected` defines, unless it already exists.

        Raises InconsistentGroupProtocolError if it exists with a different definition.
        """
        topic = self._check_creation(name, expected)
        if name in self._hosted:
            return
        if len(start_offsets) > len(topic.partitions) or min(start_offsets, default=0) < 0:
            raise InvalidGroupRequestError(
                f"the start offsets are not valid for topic {topic.name}: give at most one for each "
                f"of its {len(topic.partitions)} partitions, and none that is negative"
            )
        self._check_earlier_letters(expected)
        forgetting = [deleted_queue_change(name, None)] if name in self._store.groups.deleted_queues else []
        self._store.write([*_creation(name, expected, start_offsets), *forgetting])

    def _check_earlier_letters(self, expected: JoinQueue) -> None:
        if expected.earlier_letters.offset < 0:
            raise InvalidGroupRequestError("the end of the earlier dead letters must not be negative")
        if expected.earlier_letters.offset:
            self._topic(expected.earlier_letters.topic_id, expected.definition.dead_letters)

    def _check_creation(self, name: str, expected: JoinQueue, *, may_differ: bool = False) -> TopicImage:
        """Raise unless the queue exists with this definition or can be created. Returns its topic.

        If it `may_differ`, a queue that can be given this definition passes too.
        """
        check_definition(expected.definition)
        if share_group := expected.definition.share_group:
            check_name("a group name", share_group)
            if name != (proper := share_queue_name(share_group, expected.definition.topic)):
                raise InvalidGroupRequestError(
                    f"this queue of share group {share_group} must be named {proper}"
                )
        group = self._store.existing_or_empty(name)
        old, new = group.queue, expected.definition
        if old is not None and old != new and not (may_differ and can_become(old, new)):
            raise InconsistentGroupProtocolError(
                f"queue {name} has {describe_definition(old)}, not {describe_definition(new)}",
                advice=advice_on_change(name, old, new),
            )
        topic = self._topic(expected.topic_id, expected.definition.topic)
        if group.queue is None:
            group.check_kind(GroupKind.QUEUE)
            if group.offsets or group.producers:
                raise InconsistentGroupProtocolError(
                    f"{name} is a consumer group with committed offsets, so it cannot become a queue; choose "
                    "another name or delete the group"
                )
        return topic

    def redefine(self, name: str, expected: JoinQueue) -> None:
        """Give a queue that has no workers another definition, and keep its unfinished jobs.

        A large queue is changed in the background. Until that is done, this raises GroupLoadingError.
        """
        queue, new = self.find(name), expected.definition
        self._check_creation(name, expected, may_differ=True)
        if queue.definition == new:
            return
        if not queue.is_busy:
            queue.run_alone(self._redefining(queue, expected))
        if queue.is_busy:
            raise GroupLoadingError(f"queue {name} is still adapting its jobs to a new definition")

    def _redefining(self, queue: HostedQueue, expected: JoinQueue) -> Iterator[None]:
        """Adapt a copy of the state, so that the running queue is intact if anything fails."""
        self._check_redefinition(queue, expected)
        queue.flush()
        version, state, snapshot = queue.journal.version, QueueState(), QueueChange()
        yield from adapting(state, queue.dispatcher, queue.definition, expected)
        yield from state.write_snapshot(snapshot)
        self._check_redefinition(queue, expected)
        if queue.state.has_change or queue.journal.version != version:
            raise GroupLoadingError(f"queue {queue.group.name} changed while it was being redefined")
        self._write_definition(queue, expected.definition, state, snapshot)

    def _check_redefinition(self, queue: HostedQueue, expected: JoinQueue) -> None:
        old, new = queue.definition, expected.definition
        self._check_earlier_letters(expected)
        _check_has_no_workers(queue, "its definition cannot be changed")
        if old.dead_letters != new.dead_letters:
            _check_has_no_letters(queue)
        if old.orders_by_key and not new.orders_by_key:
            check_can_drop_order(queue.group.name, queue.dispatcher)

    def _write_definition(
        self, queue: HostedQueue, definition: QueueDefinition, state: QueueState, snapshot: QueueChange
    ) -> None:
        """Store a definition with the state that goes with it, and restart the queue."""
        name = queue.group.name
        journal, slot = queue.journal.successor(state, snapshot)
        self._store.write_together([queue_slot_change(name, 0, slot), queue_change(name, definition)])
        queue.stop()
        self._host(queue.group, journal)
        self._hosted[name].start()

    def load(self, name: str, request: RestoreQueue, state: QueueState) -> Iterator[None]:
        """Check the state in the request, and fill the empty `state` for `replace`, yielding regularly."""
        if (topic := self._check_replacement(name, request)) is None:
            return
        is_ordered = request.queue.definition.orders_by_key
        yield from checking(request.state, len(topic.partitions), orders_by_key=is_ordered)
        if not request.validate_only:
            yield from importing(state, request.state, topic.topic_id, request.dead_letters_id)

    def replace(self, name: str, request: RestoreQueue, state: QueueState) -> bool:
        """Give a queue the loaded `state` that it has in another cluster, and create it if necessary.

        Returns False, and changes nothing, if that would undo work that was done in this cluster.
        """
        if self._check_replacement(name, request) is None:
            return False
        if request.validate_only:
            return True
        queue, definition = self._hosted.get(name), request.queue.definition
        if queue is not None and queue.definition != definition:
            if not state.header.dead_letters_id and queue.definition.dead_letters == definition.dead_letters:
                keep_letters(state, queue.state)
            self._write_definition(queue, definition, state, state.snapshot())
            self.find(name).commit_offsets()
        else:
            self.create(name, request.queue)
            self.find(name).restore(state, letters=request.state.letters)
        return True

    def _check_replacement(self, name: str, request: RestoreQueue) -> TopicImage | None:
        """Raise unless the queue may be restored. Returns its topic, or None if it keeps its own state."""
        if request.state.HasField("pace"):
            self.check_rate(name, request.queue.definition, request.state.pace.rate)
        # A copy on a mirror follows its original when that is redefined.
        topic = self._check_creation(name, request.queue, may_differ=bool(request.mirror_version))
        definition = request.queue.definition
        if request.mirror_version:
            check_mirror_version(topic.name, topic.mirror_version, request.mirror_version)
        if request.dead_letters_id:
            self._topic(request.dead_letters_id, definition.dead_letters)
        if (queue := self._hosted.get(name)) is not None:
            if queue.group.members or queue.state.holders:
                raise GroupNotEmptyError(f"queue {name} has workers, so its state cannot be replaced")
            if queue.has_worked_in_mirror:
                return None
        return topic

    def _topic(self, topic_id: bytes, name: str) -> TopicImage:
        image = self._environment.topics.image
        topic = image.topics.get(topic_id)
        if topic is None and topic_id and not is_deleted(image, topic_id):
            raise GroupLoadingError(
                f"the broker that coordinates the queue does not have metadata for topic {name} yet"
            )
        if topic is None or topic.name != name:
            raise UnknownTopicError(f"topic {name} was deleted")
        return topic

    # --- operators ---

    def pause(self, name: str, *, is_paused: bool) -> None:
        queue = self.find(name)
        queue.state.header.is_paused = is_paused
        if not is_paused:
            queue.dispatcher.pace.end_pauses()
        queue.flush()

    def set_rate(self, name: str, rate: QueueRate) -> None:
        queue = self.find(name)
        self.check_rate(name, queue.definition, rate)
        queue.dispatcher.pace.set_rate(rate)
        queue.flush()

    def check_rate(self, name: str, definition: QueueDefinition, rate: QueueRate) -> None:
        check_rate(rate)
        if definition.share_group:  # Its members are brokers, whose leases are not the starts of jobs.
            raise InvalidGroupRequestError(f"queue {name} belongs to a share group, so it cannot have a rate")

    def redrive(self, name: str, end: DeadLetterEnd, *, discards: bool = False) -> int:
        """Redeliver the records below `end` in the queue's dead-letter topic, or skip them if `discards`.

        Returns the number of dead letters affected. Those of a share group are its exhausted records.
        """
        queue = self.find(name)
        if queue.definition.share_group:
            count = queue.dispatcher.clear_exhausted(discards=discards)
            queue.flush()
            return count
        self._topic(end.topic_id, queue.definition.dead_letters)
        state, cursor = queue.state, queue.state.cursors.get(DEAD_LETTERS)
        letters = queue.dispatcher.letters
        if cursor is None or letters.scanned < end.offset:
            raise GroupLoadingError(f"queue {name} has not read its dead-letter topic yet")
        first = max(state.header.redrive_offset, cursor.offset)
        count = letters.count(first, end.offset)
        if end.offset > first and discards:
            if letters.count(cursor.offset, state.header.redrive_offset):
                raise GroupNotEmptyError(
                    f"queue {name} has not delivered all the dead letters of an earlier redrive",
                    advice="Let the workers take them, and then discard the remaining dead letters.",
                )
            state.set_cursor(DEAD_LETTERS, Cursor(end.offset))
            state.header.discarded += count
            queue.dispatcher.pass_letters(count)
            queue.reader.restart(DEAD_LETTERS)
        state.header.redrive_offset = max(state.header.redrive_offset, end.offset)
        queue.flush()
        return count

    def refuse_commit(self, name: str) -> None:
        """Raise if the group is a queue, because a consumer's offsets would finish jobs that never ran."""
        if name in self._hosted:
            raise InconsistentGroupProtocolError(
                f"{name} is a queue, which has no offsets to commit",
                advice="Give the consumer another group. `streamctl group reset` moves a queue.",
            )

    def reset(self, name: str, changes: Sequence[Change]) -> None:
        """If the group is a queue, move its read positions to the offsets that an operator is committing."""
        if (queue := self._hosted.get(name)) is None:
            return
        for key, value in changes:
            if value is not None and key.offset.topic_id == queue.state.header.topic_id:
                source = queue.reader.sources.get(key.offset.partition)
                start = 0 if source is None else source.log_start_offset  # Nothing below it may expire again.
                queue.dispatcher.skip_to(key.offset.partition, max(value.offset.offset, start))
                queue.reader.restart(key.offset.partition)
        queue.flush()

    def rewind(self, name: str, request: QueueOffsets) -> None:
        """Deliver the records from these offsets on again, and keep every unfinished job before them."""
        queue = self.find(name)
        topic = self._topic(request.topic_id, queue.definition.topic)
        _check_has_no_workers(queue, "it cannot be rewound")
        for partition, offset in request.offsets.items():
            if not 0 <= partition < len(topic.partitions) or offset < 0:
                raise InvalidGroupRequestError(
                    f"topic {topic.name} has no offset {offset} in partition {partition}"
                )
        for partition, wanted in sorted(request.offsets.items()):
            offset = max(wanted, queue.reader.sources[partition].log_start_offset)
            if offset < queue.cursor(partition).offset:
                queue.dispatcher.rewind(partition, offset)
                queue.reader.restart(partition)
        queue.flush()
        queue.commit_offsets()

    # --- transactions ---

    def check_staging(self, request: StageOffsetsRequest) -> None:
        """Check that a transaction may acknowledge the queue records in the request.

        The member must hold their leases, and no other open transaction may be acknowledging them.
        """
        if request.topics:
            refuse_offsets(self._store.existing_or_empty(request.group))
            self.refuse_commit(request.group)
        if not request.HasField("jobs"):
            return
        queue, member_id = self.find(request.group), request.member_id
        check_ranges(request.jobs)
        ranges = unpack_ranges(request.jobs)
        held = [(each.partition, each.start, each.end) for each in queue.dispatcher.held(member_id, ranges)]
        taken = queue.staged(member_id, except_producer=request.ticket.producer_id)
        if member_id not in queue.group.members or offsets_in(ranges) - (
            offsets_in(held) - offsets_in(taken)
        ):
            raise LeaseLostError(f"the transaction's jobs are no longer leased from queue {request.group}")

    def resolve(self, name: str, marker: WriteMarkersRequest) -> None:
        """Apply a transaction's acknowledgements to the queue `name`, if `marker` commits the transaction.

        Call this before applying the marker to the group, which discards those acknowledgements.
        """
        # If the broker crashes between the two steps, the resent marker still finds the acknowledgements.
        queue = self._hosted.get(name)
        record = None if queue is None else queue.group.producers.get(marker.producer_id)
        if queue is not None and record is not None and is_committing(record, marker):
            queue.dispatcher.acknowledge(record.member_id, unpack_ranges(record.pending_jobs))
            queue.flush()


def _check_has_no_workers(queue: HostedQueue, consequence: str) -> None:
    if queue.group.members or queue.state.holders:
        raise GroupNotEmptyError(
            f"queue {queue.group.name} has workers, so {consequence}", advice="Stop them first."
        )


def _check_has_no_letters(queue: HostedQueue) -> None:
    name, letters = queue.group.name, queue.dispatcher.letters
    if (source := queue.reader.sources.get(DEAD_LETTERS)) is None:
        return
    if not source.is_end_known or letters.scanned < source.end_offset:
        raise GroupLoadingError(f"queue {name} has not read its dead-letter topic yet")
    if queue.state.first(DEAD_LETTERS) or letters.count(queue.cursor(DEAD_LETTERS).offset, letters.scanned):
        raise GroupNotEmptyError(
            f"queue {name} has unfinished dead letters in topic {queue.definition.dead_letters}",
            advice="Redrive them and let the workers finish, or discard them.",
        )


def _creation(name: str, expected: JoinQueue, start_offsets: Sequence[int]) -> list[Change]:
    """Return the `__consumer_offsets` changes that create a queue.

    The queue's definition is the last change, because applying it starts the queue.
    """
    journal, changes = Journal(), [group_change(name, GroupRecord(protocol_type=PROTOCOL_TYPE))]
    journal.state.header.topic_id = expected.topic_id
    for partition, offset in enumerate(start_offsets):
        journal.state.set_cursor(partition, Cursor(offset))
    if end := expected.earlier_letters.offset:
        journal.state.header.dead_letters_id = expected.earlier_letters.topic_id
        journal.state.header.redrive_offset = end
        journal.state.set_cursor(DEAD_LETTERS, Cursor(end))
    journal.write(lambda slot, value: changes.append(queue_slot_change(name, slot, value)))
    return [*changes, queue_change(name, expected.definition)]
