"""Handles consumer offsets that are committed in a transaction (KIP-447). This module performs no I/O.

The offsets are validated like any commit. They then wait in a record that the group stores for each
transactional producer, until a transaction marker commits or discards them.

That record remains after the marker, for two reasons. It has the producer epoch, which is used to reject
offsets that arrive late. It also names the group member whose offsets the producer commits, so that the
producer's transaction can be aborted if that member is removed. No member is named for a Kafka producer,
because some Kafka clients cannot recover from such an abort.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import NamedTuple

from streamkeep_broker.groups.group import Group, Member, Partition, has_pending, pending_partitions
from streamkeep_broker.groups.offsets import Commit, check_committer, commit, mirror_period, offset_record
from streamkeep_broker.groups.records import Change, offset_change, producer_change
from streamkeep_common.errors import (
    ConcurrentTransactionsError,
    InvalidRequestError,
    InvalidTransactionStateError,
    TransactionAbortedError,
    from_proto,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.limits import ID_BYTES, MAX_TRANSACTION_OFFSETS_BYTES
from streamkeep_common.topics import check_transactional_id
from streamkeep_proto.v1.errors_pb2 import UNSTABLE_OFFSETS
from streamkeep_proto.v1.group_records_pb2 import GroupProducerRecord
from streamkeep_proto.v1.groups_pb2 import PartitionOffset, TopicOffsets
from streamkeep_proto.v1.transactions_pb2 import StageOffsetsRequest, WriteMarkersRequest


class KafkaTransaction(NamedTuple):
    """Identifies the open transaction of a Kafka producer that is committing offsets.

    `stored_epoch` is the producer epoch that the transaction host assigned to this transaction. It can
    be higher than the epoch that the client sends.
    """

    transactional_id: str
    producer_id: int
    stored_epoch: int


def check_request(request: StageOffsetsRequest) -> None:
    """Raise InvalidRequestError if the request is invalid or too large to store."""
    check_transactional_id(request.transactional_id)
    if len(request.incarnation_id) != ID_BYTES:
        raise InvalidRequestError(
            f"an incarnation id must be {ID_BYTES} bytes; it identifies the producer instance"
        )
    _check_size(request.ByteSize())


def stage(group: Group, request: StageOffsetsRequest, *, image: ClusterImage, now_ms: int) -> list[Change]:
    """Return the changes that add the offsets to a transaction. Raises if any of them cannot be committed."""
    ticket = request.ticket
    known = _producer_record(group, ticket.producer_id, ticket.producer_epoch)
    jobs = request.jobs if request.HasField("jobs") else None
    if has_pending(known):
        if (request.topics and request.topics != known.pending) or jobs not in (None, known.pending_jobs):
            raise InvalidTransactionStateError(
                f"the transaction already has other offsets for {group.name}; "
                "send a group's offsets only once per transaction"
            )
        return []
    member = check_committer(group, request.member_id)
    trial = commit(
        group, member, request.topics, image=image, member_epoch=request.member_epoch, now_ms=now_ms
    )
    if trial.failures:
        raise from_proto(trial.failures[0].error)
    record = GroupProducerRecord(
        transactional_id=request.transactional_id,
        incarnation_id=request.incarnation_id,
        producer_epoch=ticket.producer_epoch,
        member_id=request.member_id,
        member_epoch=request.member_epoch,
        pending=request.topics,
        pending_jobs=jobs,
        updated_ms=now_ms,
    )
    return [producer_change(group.name, ticket.producer_id, record)]


def stage_kafka(
    group: Group, transaction: KafkaTransaction, topics: Sequence[TopicOffsets], trial: Commit, *, now_ms: int
) -> Commit:
    """Return the change that adds offsets to a Kafka producer's transaction, and the rejected partitions.

    `trial` is the result of validating `topics` as an ordinary commit. A transaction may send offsets
    several times, and the latest offset of each partition counts.
    """
    known = _producer_record(group, transaction.producer_id, transaction.stored_epoch)
    pending = _by_partition(known.pending)
    failures = [
        each
        for each in trial.failures
        if each.error.code != UNSTABLE_OFFSETS or (each.topic_id, each.partition) not in pending
    ]
    rejected = {(each.topic_id, each.partition) for each in failures}
    accepted = {key: item for key, item in _by_partition(topics).items() if key not in rejected}
    if not accepted:
        return Commit([], failures)
    by_topic: dict[bytes, list[PartitionOffset]] = {}
    for (topic_id, _), item in (pending | accepted).items():
        by_topic.setdefault(topic_id, []).append(item)
    record = GroupProducerRecord(
        transactional_id=transaction.transactional_id,
        producer_epoch=transaction.stored_epoch,
        pending=[TopicOffsets(topic_id=each, partitions=items) for each, items in by_topic.items()],
        updated_ms=now_ms,
    )
    _check_size(record.ByteSize())
    return Commit([producer_change(group.name, transaction.producer_id, record)], failures)


def _by_partition(topics: Sequence[TopicOffsets]) -> dict[Partition, PartitionOffset]:
    return {(topic.topic_id, item.partition): item for topic in topics for item in topic.partitions}


def _producer_record(group: Group, producer_id: int, epoch: int) -> GroupProducerRecord:
    """Return the group's record of a producer. Raises unless this epoch's transaction may add offsets now."""
    known = group.producers.get(producer_id, GroupProducerRecord())
    if epoch < known.producer_epoch:
        raise TransactionAbortedError("the transaction ended before its offsets arrived")
    if epoch > known.producer_epoch and has_pending(known):
        raise ConcurrentTransactionsError(
            f"group {group.name} is waiting for the previous transaction's marker"
        )
    return known


def _check_size(size_bytes: int) -> None:
    if size_bytes > MAX_TRANSACTION_OFFSETS_BYTES:
        raise InvalidRequestError(
            f"a transaction's offsets for one group must not exceed {MAX_TRANSACTION_OFFSETS_BYTES} bytes"
        )


def resolve(group: Group, marker: WriteMarkersRequest, *, image: ClusterImage, now_ms: int) -> list[Change]:
    """Return the changes that commit or discard a transaction's pending offsets, according to its marker.

    The change to the producer's record comes last. If a crash keeps only the earlier changes, the offsets are
    therefore still pending, and the marker can be applied again.
    """
    known = group.producers.get(marker.producer_id, GroupProducerRecord())
    if marker.marker_epoch <= known.producer_epoch:
        return []
    offsets = [
        offset_change(
            group.name,
            topic.topic_id,
            item.partition,
            offset_record(item, now_ms, mirror_period(image, topic.topic_id)),
        )
        for topic in (known.pending if is_committing(known, marker) else ())
        for item in topic.partitions
    ]
    record = copy(known)
    record.producer_epoch, record.updated_ms = marker.marker_epoch, now_ms
    record.ClearField("pending")
    record.ClearField("pending_jobs")
    return [*offsets, producer_change(group.name, marker.producer_id, record)]


def is_committing(record: GroupProducerRecord, marker: WriteMarkersRequest) -> bool:
    """Return whether the transaction marker commits the offsets that are pending in the producer's record."""
    return marker.commit and marker.marker_epoch == record.producer_epoch + 1


def orphans(group: Group) -> dict[int, GroupProducerRecord]:
    """Return the transactional producers whose group member was removed, by producer id.

    Their transactions may still be open, and must be aborted.
    """
    return {
        producer_id: record
        for producer_id, record in group.producers.items()
        if record.member_id and record.member_id not in group.members
    }


def untie(group: Group, producer_id: int) -> Change:
    """Return the change that unlinks a transactional producer from the member whose offsets it commits."""
    # Removing a member aborts the transactions of the producers that are linked to it.
    record = copy(group.producers[producer_id])
    record.member_id = ""
    return producer_change(group.name, producer_id, record)


def untie_idle(group: Group, member: Member) -> list[Change]:
    """Return the changes that unlink a leaving member from its producers that have no pending offsets."""
    # Removing a member aborts the transactions of its linked producers, in case the application has hung.
    # After a clean exit, the application may still be using them.
    return [
        untie(group, producer_id)
        for producer_id, record in group.producers.items()
        if record.member_id == member.member_id and not has_pending(record)
    ]


def blocking_transactions(group: Group, member: Member) -> set[str]:
    """Return the ids of the transactions that must end before the member is sent its next assignment.

    An assignment tells the member where to start reading. Those offsets are unknown while a partition's
    previous owner still has an offset commit pending in a transaction.
    """
    blocking = {record.transactional_id for record in orphans(group).values()}
    for record in group.producers.values():
        held_since = [member.held[each] for each in pending_partitions(record) if each in member.held]
        if held_since and (record.member_id != member.member_id or max(held_since) > record.member_epoch):
            blocking.add(record.transactional_id)
    return blocking
