"""Commits, fetches and deletes the offsets of groups.

Kafka's requests identify topics by name, while groups store offsets by topic id.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from streamkeep_broker.groups import pending_offsets
from streamkeep_broker.groups.classic.requests import Identity, RebalanceInProgressError
from streamkeep_broker.groups.group import CONSUMER, Group, GroupKind, Partition
from streamkeep_broker.groups.heartbeats.members import check_sender
from streamkeep_broker.groups.host import GroupShard
from streamkeep_broker.groups.offsets import commit
from streamkeep_broker.groups.records import as_columns
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.handlers.groups import (
    check_group,
    check_principal,
    group_error,
    is_consumer_group,
)
from streamkeep_broker.kafka.handlers.transactions import transaction_error
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import group_offsets as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.log_offsets import EARLIEST_TIMESTAMP
from streamkeep_broker.transactions.host_calls import KafkaWriter
from streamkeep_common import methods
from streamkeep_common.authorization.terms import (
    DELETE,
    DESCRIBE,
    GROUP,
    READ,
    TOPIC,
    TRANSACTIONAL_ID,
    WRITE,
)
from streamkeep_common.errors import (
    FencedMemberEpochError,
    GroupLoadingError,
    GroupNotEmptyError,
    GroupSubscribedError,
    InvalidTransactionStateError,
    PartitionNotOwnedError,
    StreamkeepError,
    UnknownGroupError,
    UnsupportedFeatureError,
    from_proto,
    raise_if_error,
    to_proto,
)
from streamkeep_common.image import ClusterImage, PartitionImage
from streamkeep_common.image.history import recovery_time_ms
from streamkeep_common.limits import ID_BYTES, TOPIC_ID_PREFIX_BYTES
from streamkeep_proto.v1.broker_pb2 import EARLIEST, ListOffsetsRequest
from streamkeep_proto.v1.groups_pb2 import (
    CommitFailure,
    CommitOffsetsRequest,
    CommitOffsetsResponse,
    DeleteOffsetsRequest,
    PartitionOffset,
    TopicOffsets,
    TopicPartitions,
)
from streamkeep_proto.v1.transactions_pb2 import StageOffsetsRequest

_RETRIES_LOADING_SINCE: Final = 2
_ABORTABLE_SINCE: Final = 4
_TRANSACTIONS_V2_SINCE: Final = 5

_CommittedPartition = wire.OffsetCommitRequestPartition | wire.TxnOffsetCommitRequestPartition
_Store = Callable[[Sequence[TopicOffsets]], Awaitable[dict[Partition, ErrorCode]]]
"""Stores offsets, and returns the errors of those that failed."""


class GroupOffsetHandlers(Handlers):
    """Handles OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete, for groups of every kind."""

    # --- OffsetCommit ---

    @handles(wire.OFFSET_COMMIT, access=Access([(READ, GROUP), (READ, TOPIC)]))
    async def offset_commit(self, request: wire.OffsetCommitRequest, call: Call) -> wire.OffsetCommitResponse:
        store = partial(self._commit, request, call)
        return wire.OffsetCommitResponse(topics=await self._store_allowed(request, call, store))

    async def _store_allowed(
        self,
        request: wire.OffsetCommitRequest | wire.TxnOffsetCommitRequest,
        call: Call,
        store: _Store,
        refusal: ErrorCode = ErrorCode.NONE,
    ) -> list[wire.TopicResult]:
        """Pass the offsets that the client may commit to `store`, and return the result for each partition.

        If `refusal` is an error code, nothing is stored and every partition fails with that code.
        """
        image, refusal = self.broker.image(), refusal or check_group(call, READ, request.group_id)
        topics: Sequence[wire.OffsetCommitRequestTopic | wire.TxnOffsetCommitRequestTopic] = request.topics
        targets = [
            _resolve(image, topic.name, topic.partitions, refusal or call.check(READ, TOPIC, topic.name))
            for topic in topics
        ]
        offsets = [
            TopicOffsets(topic_id=target[0], partitions=[_to_offset(item)])
            for topic, resolved in zip(topics, targets, strict=True)
            for item in topic.partitions
            if isinstance(target := resolved[item.partition_index], tuple)
        ]
        errors = {}
        if offsets:
            call.is_charged = True
            await self.broker.access.throttling.delay_call(
                call.info, sum(each.ByteSize() for each in offsets)
            )
            errors = await self._resolve_earliest(offsets, image) or await store(offsets)
        return [_result(each.name, resolved, errors) for each, resolved in zip(topics, targets, strict=True)]

    async def _resolve_earliest(
        self, offsets: Sequence[TopicOffsets], image: ClusterImage
    ) -> dict[Partition, ErrorCode]:
        """Replace each offset -2, with which admin clients reset a group, by its partition's log start.

        If a leader cannot tell, returns an error for every partition, on which clients retry.
        """
        by_leader: dict[int, list[tuple[PartitionImage, PartitionOffset]]] = {}
        for topic in offsets:
            for item in topic.partitions:
                if item.offset == EARLIEST_TIMESTAMP:
                    known = image.topics[topic.topic_id].partitions[item.partition]
                    by_leader.setdefault(known.leader, []).append((known, item))
        try:
            for leader, items in by_leader.items():
                request = ListOffsetsRequest()
                for known, _ in items:
                    request.partitions.add(
                        topic_id=known.topic_id, partition=known.partition, position=EARLIEST
                    )
                response = await self.broker.hosts.peers.call(leader, methods.LIST_OFFSETS, request)
                for (_, item), listed in zip(items, response.offsets, strict=True):
                    raise_if_error(listed.error)
                    item.offset, item.leader_epoch, item.is_epoch_zero = listed.offset, 0, False
        except StreamkeepError:
            return _fail_all(offsets, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
        return {}

    async def _commit(
        self, request: wire.OffsetCommitRequest, call: Call, offsets: Sequence[TopicOffsets]
    ) -> dict[Partition, ErrorCode]:
        """Commit the offsets, and return the errors of those that failed."""
        name = request.group_id
        sender = Identity(
            request.member_id, request.group_instance_id or "", request.generation_id_or_member_epoch
        )
        outcome = None
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                check_principal(self.broker, call, name, sender)
                if shard.store.existing_or_empty(name).kind is GroupKind.SHARE:
                    return _fail_all(offsets, ErrorCode.GROUP_ID_NOT_FOUND)
                has_member_epoch = sender.member_id in shard.store.existing_or_empty(name).members
                if has_member_epoch and call.version < 9:
                    raise UnsupportedFeatureError("a commit with a member epoch needs OffsetCommit version 9")
                failures = shard.commit(name, offsets, kafka_sender=sender)
            outcome = CommitOffsetsResponse(failures=failures)
        except StreamkeepError as error:
            outcome = CommitOffsetsResponse(error=to_proto(error))
            return _fail_all(offsets, _commit_error(error, call.version))
        finally:
            if not sender.claims_membership:
                reset = CommitOffsetsRequest(group=name, topics=offsets)
                self.broker.access.audit_reset(call.info, call.api.name, reset, outcome)
        return {
            (each.topic_id, each.partition): _commit_error(from_proto(each.error), call.version)
            for each in failures
        }

    # --- TxnOffsetCommit ---

    @handles(wire.TXN_OFFSET_COMMIT, access=Access([(WRITE, TRANSACTIONAL_ID), (READ, GROUP), (READ, TOPIC)]))
    async def txn_offset_commit(
        self, request: wire.TxnOffsetCommitRequest, call: Call
    ) -> wire.TxnOffsetCommitResponse:
        refusal = call.check(WRITE, TRANSACTIONAL_ID, request.transactional_id)
        store = partial(self._stage, request, call)
        return wire.TxnOffsetCommitResponse(topics=await self._store_allowed(request, call, store, refusal))

    async def _stage(
        self, request: wire.TxnOffsetCommitRequest, call: Call, offsets: Sequence[TopicOffsets]
    ) -> dict[Partition, ErrorCode]:
        """Store the offsets as pending in the transaction, and return the errors of those that failed."""
        name, hosts = request.group_id, self.broker.hosts
        sender = Identity(request.member_id, request.group_instance_id or "", request.generation_id)
        is_v2 = call.version >= _TRANSACTIONS_V2_SINCE
        writer = KafkaWriter(request.transactional_id, request.producer_id, request.producer_epoch, is_v2)
        try:
            shard = hosts.groups.find(name)
            stored_epoch = await hosts.transaction_calls.register_kafka(writer, [name])
            transaction = pending_offsets.KafkaTransaction(
                writer.transactional_id, writer.producer_id, stored_epoch
            )
            async with shard.store.confirmed():
                check_principal(self.broker, call, name, sender)
                failures = self._write_pending(shard, name, sender, transaction, offsets)
        except StreamkeepError as error:
            return _fail_all(offsets, _staging_error(error, call.version))
        return {
            (each.topic_id, each.partition): _staging_error(from_proto(each.error), call.version)
            for each in failures
        }

    def _write_pending(
        self,
        shard: GroupShard,
        name: str,
        sender: Identity,
        transaction: pending_offsets.KafkaTransaction,
        offsets: Sequence[TopicOffsets],
    ) -> list[CommitFailure]:
        """Validate the offsets of a TxnOffsetCommit request, and write them as pending in the transaction.

        Returns the partitions that failed. As in Kafka, group membership is checked only if the request
        identifies a member.
        """
        group, now_ms = shard.store.existing_or_empty(name), self.broker.logs.retention_clock.stamp_ms()
        shard.queues.check_staging(StageOffsetsRequest(group=name, topics=offsets))
        member = None
        if sender.claims_membership:
            with suppress(RebalanceInProgressError):  # A transaction may commit in any state of the group.
                member = shard.check_kafka_committer(name, sender)
        trial = commit(
            group,
            member,
            offsets,
            image=self.broker.image(),
            member_epoch=sender.generation,
            now_ms=now_ms,
            accepts_unowned=True,
        )
        changes, failures = pending_offsets.stage_kafka(group, transaction, offsets, trial, now_ms=now_ms)
        shard.store.write(changes)
        return failures

    # --- OffsetFetch ---

    @handles(
        wire.OFFSET_FETCH,
        access=Access([(DESCRIBE, GROUP), (DESCRIBE, TOPIC)], "A request for all topics omits the others."),
    )
    async def offset_fetch(self, request: wire.OffsetFetchRequest, call: Call) -> wire.OffsetFetchResponse:
        if call.version >= 8:
            wanted = {each.group_id: each for each in request.groups}
            groups = [await self._fetch(each, request, call) for each in wanted.values()]
            return wire.OffsetFetchResponse(groups=groups)
        only = wire.OffsetFetchRequestGroup(group_id=request.group_id, topics=request.topics)
        group = await self._fetch(only, request, call)
        if group.error_code and call.version < 2:  # This version has errors only for partitions.
            topics = request.topics or ()
            group.topics = [
                _without_offsets(each.name, each.partition_indexes, group.error_code) for each in topics
            ]
        return wire.OffsetFetchResponse(topics=group.topics, error_code=group.error_code)

    async def _fetch(
        self, asked: wire.OffsetFetchRequestGroup, request: wire.OffsetFetchRequest, call: Call
    ) -> wire.OffsetFetchResponseGroup:
        name, topics = asked.group_id, asked.topics
        if refusal := check_group(call, DESCRIBE, name):
            return wire.OffsetFetchResponseGroup(group_id=name, error_code=refusal)
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                group, image = shard.store.existing_or_empty(name), self.broker.image()
                if group.share_group:  # Kafka's clients see it only as a part of its share group.
                    group = Group(name)
                if asked.member_epoch >= 0 and is_consumer_group(group):
                    check_sender(group, Identity(asked.member_id or "", generation=asked.member_epoch))
                unstable = group.unstable if request.require_stable else {}
                wanted = _committed_topics(group, image, call) if topics is None else _merged(topics)
                found = [
                    _without_offsets(topic, numbers, denied)
                    if (denied := call.check(DESCRIBE, TOPIC, topic))
                    else _offsets(group, image, topic, numbers, unstable)
                    for topic, numbers in wanted.items()
                ]
        except StreamkeepError as error:
            return wire.OffsetFetchResponseGroup(group_id=name, error_code=_member_error(error))
        return wire.OffsetFetchResponseGroup(group_id=name, topics=found)

    # --- OffsetDelete ---

    @handles(wire.OFFSET_DELETE, access=Access([(DELETE, GROUP), (READ, TOPIC)]))
    async def offset_delete(self, request: wire.OffsetDeleteRequest, call: Call) -> wire.OffsetDeleteResponse:
        name = request.group_id
        if refusal := check_group(call, DELETE, name):
            return wire.OffsetDeleteResponse(error_code=refusal)
        try:
            async with self.broker.hosts.groups.confirmed(name) as shard:
                group = shard.store.existing(name)
                if group.kind is GroupKind.SHARE:
                    return wire.OffsetDeleteResponse(error_code=ErrorCode.GROUP_ID_NOT_FOUND)
                if (
                    group.kind is GroupKind.CLASSIC
                    and group.member_count
                    and group.record.protocol_type != CONSUMER
                ):
                    return wire.OffsetDeleteResponse(error_code=ErrorCode.NON_EMPTY_GROUP)
            return wire.OffsetDeleteResponse(
                topics=[await self._delete(name, each, call) for each in request.topics]
            )
        except StreamkeepError as error:
            return wire.OffsetDeleteResponse(error_code=group_error(error))

    async def _delete(self, group: str, topic: wire.OffsetDeleteRequestTopic, call: Call) -> wire.TopicResult:
        resolved = _resolve(
            self.broker.image(), topic.name, topic.partitions, call.check(READ, TOPIC, topic.name)
        )
        partitions = [each for each in resolved.values() if isinstance(each, tuple)]
        topics = [
            TopicPartitions(topic_id=each, partitions=numbers) for each, numbers in as_columns(partitions)
        ]
        errors: dict[Partition, ErrorCode] = {}
        try:
            if topics:
                request = DeleteOffsetsRequest(group=group, topics=topics)
                raise_if_error((await call.rpc(methods.DELETE_OFFSETS, request)).error)
        except GroupSubscribedError:
            errors = dict.fromkeys(partitions, ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC)
        except UnknownGroupError:  # A group that had only offsets disappears with the last of them.
            errors = {}
        return _result(topic.name, resolved, errors)


def _resolve(
    image: ClusterImage,
    name: str,
    partitions: Iterable[_CommittedPartition | wire.OffsetDeleteRequestPartition],
    refusal: ErrorCode,
) -> dict[int, Partition | ErrorCode]:
    """Return the topic id and number of each requested partition, or an error code if it does not exist.

    A nonzero `refusal` is an error code to return for all of the partitions.
    """
    topic = image.topic(name)
    return {
        number: (topic.topic_id, number)
        if not refusal and topic is not None and 0 <= number < len(topic.partitions)
        else refusal or ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        for number in (each.partition_index for each in partitions)
    }


def _result(
    name: str, resolved: Mapping[int, Partition | ErrorCode], errors: Mapping[Partition, ErrorCode]
) -> wire.TopicResult:
    partitions = [
        wire.PartitionResult(
            partition_index=number,
            error_code=errors.get(target, ErrorCode.NONE) if isinstance(target, tuple) else target,
        )
        for number, target in resolved.items()
    ]
    return wire.TopicResult(name=name, partitions=partitions)


def _to_offset(item: _CommittedPartition) -> PartitionOffset:
    return PartitionOffset(
        partition=item.partition_index,
        offset=item.committed_offset,
        leader_epoch=max(item.committed_leader_epoch, 0),
        metadata=item.committed_metadata or "",
        is_epoch_zero=item.committed_leader_epoch == 0,
    )


def _fail_all(offsets: Sequence[TopicOffsets], code: ErrorCode) -> dict[Partition, ErrorCode]:
    return {(topic.topic_id, each.partition): code for topic in offsets for each in topic.partitions}


def _staging_error(error: StreamkeepError, version: int) -> ErrorCode:
    if isinstance(error, InvalidTransactionStateError) and version >= _ABORTABLE_SINCE:
        return ErrorCode.TRANSACTION_ABORTABLE
    if isinstance(error, UnknownGroupError):
        return ErrorCode.ILLEGAL_GENERATION
    code = transaction_error(error)
    # Not every client retries CONCURRENT_TRANSACTIONS in this request, and the oldest retry neither code.
    if code in (ErrorCode.CONCURRENT_TRANSACTIONS, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS):
        if version < _RETRIES_LOADING_SINCE:
            return ErrorCode.COORDINATOR_NOT_AVAILABLE
        return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return code


def _commit_error(error: StreamkeepError, version: int) -> ErrorCode:
    if isinstance(error, GroupNotEmptyError):
        return ErrorCode.UNKNOWN_MEMBER_ID
    if isinstance(error, UnknownGroupError) and version < 9:
        return ErrorCode.ILLEGAL_GENERATION
    return _member_error(error)


def _member_error(error: StreamkeepError) -> ErrorCode:
    """Return Kafka's error code for a failed offset request.

    An outdated KIP-848 member gets STALE_MEMBER_EPOCH. Other errors are mapped as for any group request.
    """
    if type(error) in (FencedMemberEpochError, PartitionNotOwnedError):
        return ErrorCode.STALE_MEMBER_EPOCH
    return group_error(error)


def _merged(topics: Iterable[wire.OffsetFetchRequestTopic]) -> Mapping[str, Collection[int]]:
    """Return the requested partition numbers by topic name, without duplicates.

    The response has up to 4 KiB of commit metadata for each partition listed, so a small request that repeats
    a partition could otherwise cause a huge response.
    """
    merged: dict[str, dict[int, None]] = {}
    for each in topics:
        merged.setdefault(each.name, {}).update(dict.fromkeys(each.partition_indexes))
    return merged


def _committed_topics(group: Group, image: ClusterImage, call: Call) -> Mapping[str, Collection[int]]:
    return {
        topic.name: numbers
        for topic_id, numbers in as_columns(group.offsets)
        if (topic := image.topics.get(topic_id)) is not None and call.may(DESCRIBE, TOPIC, topic.name)
    }


def _offsets(
    group: Group, image: ClusterImage, name: str, numbers: Iterable[int], unstable: Collection[Partition]
) -> wire.OffsetFetchResponseTopic:
    topic = image.topic(name)
    if topic is None:
        _check_knows_topics(group, image)
        return _without_offsets(name, numbers, ErrorCode.NONE)
    partitions = []
    for number in numbers:
        found = wire.OffsetFetchResponsePartition(partition_index=number)
        if (topic.topic_id, number) in unstable:
            found.error_code = ErrorCode.UNSTABLE_OFFSET_COMMIT
        elif (committed := group.offsets.get((topic.topic_id, number))) is not None:
            found.committed_offset, found.metadata = committed.offset, committed.metadata
            found.committed_leader_epoch = 0 if committed.is_epoch_zero else committed.leader_epoch or -1
        partitions.append(found)
    return wire.OffsetFetchResponseTopic(name=name, partitions=partitions)


def _check_knows_topics(group: Group, image: ClusterImage) -> None:
    """Raise GroupLoadingError if the group has offsets for a topic that this broker does not know yet.

    Reporting those offsets as missing would make the consumer skip or repeat records.
    """
    # A topic that was lost in a forced recovery also has an index beyond the image's, but it will never come.
    recovered_ms = recovery_time_ms(image)
    unknown = {
        topic_id
        for (topic_id, _), committed in group.offsets.items()
        if topic_id not in image.topics and committed.commit_time_ms >= recovered_ms
    }
    if any(int.from_bytes(each[TOPIC_ID_PREFIX_BYTES:ID_BYTES]) > image.index for each in unknown):
        raise GroupLoadingError("the group host does not have metadata for a requested topic yet; try again")


def _without_offsets(name: str, numbers: Iterable[int], code: int) -> wire.OffsetFetchResponseTopic:
    partitions = [
        wire.OffsetFetchResponsePartition(partition_index=each, error_code=code) for each in numbers
    ]
    return wire.OffsetFetchResponseTopic(name=name, partitions=partitions)
