"""Handles ListOffsets, OffsetForLeaderEpoch and DeleteRecords for the partitions that this broker leads."""

from __future__ import annotations

from collections import Counter
from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.data_path.lookup import claimed_epoch, find_partition, find_topic_id
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import log_offsets as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode, Overrides, error_code
from streamkeep_broker.kafka.wire.records import is_read_committed
from streamkeep_broker.replication.partition import Partition
from streamkeep_common import methods
from streamkeep_common.authorization.terms import DELETE, DESCRIBE, TOPIC
from streamkeep_common.errors import StreamkeepError
from streamkeep_proto.v1 import broker_pb2, errors_pb2

_POSITIONS: Final = {
    wire.LATEST_TIMESTAMP: broker_pb2.LATEST,
    wire.EARLIEST_TIMESTAMP: broker_pb2.EARLIEST,
    wire.MAX_TIMESTAMP: broker_pb2.MAX_TIMESTAMP,
    wire.EARLIEST_LOCAL_TIMESTAMP: broker_pb2.EARLIEST_LOCAL,
    wire.LATEST_TIERED_TIMESTAMP: broker_pb2.LAST_UPLOADED,
}
_LOWEST_TIMESTAMPS: Final = {
    7: wire.MAX_TIMESTAMP,
    8: wire.EARLIEST_LOCAL_TIMESTAMP,
    9: wire.LATEST_TIERED_TIMESTAMP,
}
"""The lowest special timestamp, by version of ListOffsets. Earlier versions end at EARLIEST_TIMESTAMP."""
_OFFSET_NOT_AVAILABLE_SINCE: Final = 5
_OLD_CLIENTS: Final[Overrides] = {errors_pb2.OFFSET_NOT_AVAILABLE: ErrorCode.LEADER_NOT_AVAILABLE}


class LogOffsetHandlers(Handlers):
    """Looks up offsets and deletes records."""

    @handles(wire.LIST_OFFSETS, access=Access(needs=[(DESCRIBE, TOPIC)]))
    async def list_offsets(self, request: wire.ListOffsetsRequest, call: Call) -> wire.ListOffsetsResponse:
        """Handle ListOffsets, confirming leadership so that the latest offset is never a stale one."""
        is_committed = is_read_committed(request.isolation_level)
        native = broker_pb2.ListOffsetsRequest(
            isolation=broker_pb2.READ_COMMITTED if is_committed else broker_pb2.READ_UNCOMMITTED
        )
        named = Counter(
            (each.name, item.partition_index) for each in request.topics for item in each.partitions
        )
        topics, pending = [], []
        for topic in request.topics:
            refusal, results = call.check(DESCRIBE, TOPIC, topic.name), []
            for item in topic.partitions:
                is_repeated = named[topic.name, item.partition_index] > 1
                code = refusal or (
                    ErrorCode.INVALID_REQUEST
                    if is_repeated
                    else self._add_lookup(native, topic.name, item, call)
                )
                result = wire.ListOffsetsPartitionResponse(
                    partition_index=item.partition_index, error_code=code
                )
                results.append(result)
                if not code:
                    pending.append(result)
            topics.append(wire.ListOffsetsTopicResponse(name=topic.name, partitions=results))
        overrides = _OLD_CLIENTS if call.version < _OFFSET_NOT_AVAILABLE_SINCE else None
        try:
            offsets = (await call.rpc(methods.LIST_OFFSETS, native)).offsets
        except StreamkeepError as error:
            for result in pending:
                result.error_code = error_code(error)
        else:
            for result, listed in zip(pending, offsets, strict=True):
                result.error_code = error_code(listed.error, overrides)
                if not result.error_code:
                    result.offset, result.timestamp = listed.offset, listed.timestamp_ms
                    result.leader_epoch = listed.leader_epoch or -1
                    result.old_style_offsets = [listed.offset] if listed.offset >= 0 else []
        return wire.ListOffsetsResponse(topics=topics)

    def _add_lookup(
        self, native: broker_pb2.ListOffsetsRequest, topic: str, item: wire.ListOffsetsPartition, call: Call
    ) -> ErrorCode:
        if item.timestamp < _LOWEST_TIMESTAMPS.get(call.version, wire.EARLIEST_TIMESTAMP):
            return ErrorCode.UNSUPPORTED_VERSION
        try:
            topic_id = find_topic_id(self.broker, topic, item.partition_index)
        except StreamkeepError as error:
            return error_code(error)
        native.partitions.add(
            topic_id=topic_id,
            partition=item.partition_index,
            leader_epoch=claimed_epoch(item.current_leader_epoch),
            position=_POSITIONS.get(item.timestamp, broker_pb2.BY_TIMESTAMP),
            timestamp_ms=max(item.timestamp, 0),
        )
        return ErrorCode.NONE

    @handles(wire.OFFSET_FOR_LEADER_EPOCH, access=Access(needs=[(DESCRIBE, TOPIC)]))
    async def offset_for_leader_epoch(
        self, request: wire.OffsetForLeaderEpochRequest, call: Call
    ) -> wire.OffsetForLeaderEpochResponse:
        """Handle OffsetForLeaderEpoch.

        The broker confirms that it is still the leader, because a stale end offset could make a consumer
        rewind.
        """
        topics = []
        answered: list[tuple[wire.EpochEndOffset, Partition, int]] = []
        for topic in request.topics:
            refusal, results = call.check(DESCRIBE, TOPIC, topic.topic), []
            for item in topic.partitions:
                result = wire.EpochEndOffset(partition=item.partition, error_code=refusal)
                results.append(result)
                if not refusal and (source := await self._find_epoch_end(topic.topic, item, result)):
                    answered.append((result, *source))
            topics.append(wire.OffsetForLeaderTopicResult(topic=topic.topic, partitions=results))
        errors = await self.broker.leadership_check.confirm_all({each: epoch for _, each, epoch in answered})
        for result, partition, _ in answered:
            if partition in errors:
                result.error_code, result.leader_epoch, result.end_offset = (
                    error_code(errors[partition]),
                    -1,
                    -1,
                )
        return wire.OffsetForLeaderEpochResponse(topics=topics)

    async def _find_epoch_end(
        self, topic: str, item: wire.OffsetForLeaderPartition, result: wire.EpochEndOffset
    ) -> tuple[Partition, int] | None:
        """Store the requested leader epoch's end offset in `result`.

        Returns the partition and the epoch in which it is led, or None on an error.
        """
        try:
            partition = find_partition(self.broker, topic, item.partition)
            leader_epoch = partition.check_leads(claimed_epoch(item.current_leader_epoch)).leader_epoch
            if item.leader_epoch == 0:
                # No record has this epoch, so it came with an offset from Kafka. Saying that it ended where
                # the log begins would make the consumer rewind to there.
                result.leader_epoch, result.end_offset = 0, partition.log.log_end_offset
            elif 0 < item.leader_epoch <= leader_epoch:
                epoch, result.end_offset = await partition.epoch_end(item.leader_epoch)
                result.leader_epoch = epoch or item.leader_epoch  # as in Kafka, if all known epochs are later
        except StreamkeepError as error:
            result.error_code = error_code(error)
            return None
        return partition, leader_epoch

    @handles(wire.DELETE_RECORDS, access=Access(needs=[(DELETE, TOPIC)]))
    async def delete_records(
        self, request: wire.DeleteRecordsRequest, call: Call
    ) -> wire.DeleteRecordsResponse:
        native = broker_pb2.DeleteRecordsRequest(timeout_ms=max(request.timeout_ms, 1))
        topics, pending = [], []
        for topic in request.topics:
            refusal, results = call.check(DELETE, TOPIC, topic.name), []
            for item in topic.partitions:
                code = refusal or self._add_deletion(native, topic.name, item)
                result = wire.DeleteRecordsPartitionResult(
                    partition_index=item.partition_index, error_code=code
                )
                results.append(result)
                if not code:
                    pending.append(result)
            topics.append(wire.DeleteRecordsTopicResult(name=topic.name, partitions=results))
        try:
            deletions = (await call.rpc(methods.DELETE_RECORDS, native)).partitions
        except StreamkeepError as error:
            for result in pending:
                result.error_code = error_code(error)
        else:
            for result, deleted in zip(pending, deletions, strict=True):
                result.error_code = error_code(deleted.error)
                result.low_watermark = -1 if result.error_code else deleted.log_start_offset
        return wire.DeleteRecordsResponse(topics=topics)

    def _add_deletion(
        self, native: broker_pb2.DeleteRecordsRequest, topic: str, item: wire.DeleteRecordsPartition
    ) -> ErrorCode:
        try:
            log = find_partition(self.broker, topic, item.partition_index).log
        except StreamkeepError as error:
            return error_code(error)
        if log.settings.cleanup_policy == "compact":  # as in Kafka; the native call allows it
            return ErrorCode.POLICY_VIOLATION
        native.partitions.add(topic_id=log.key[0], partition=item.partition_index, before_offset=item.offset)
        return ErrorCode.NONE
