"""WriteDeadLetters: appends a share group's dead letters, to a topic that accepts them and to no other."""

from __future__ import annotations

from collections.abc import Callable

from streamkeep_broker.groups.shares.letters import check_destination, describe_letters
from streamkeep_broker.hosting.internal_topic import NO_PRODUCER
from streamkeep_broker.replication.own_appends import AwaitedAppend
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common.errors import (
    CorruptBatchError,
    InvalidRequestError,
    StreamkeepError,
    UnknownTopicError,
    to_proto,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.records import TRANSACTIONAL
from streamkeep_common.records.frame import header_of, produced_header, produced_values
from streamkeep_common.seams import CallInfo
from streamkeep_proto.v1.broker_pb2 import PartitionBatch
from streamkeep_proto.v1.share_groups_pb2 import WriteDeadLettersResponse


class DeadLettersService:
    """The caller is a queue's host, which has checked the rights of those who configured the group."""

    def __init__(self, partitions: Partitions, image: Callable[[], ClusterImage], prefix: str) -> None:
        self._partitions = partitions
        self._image = image
        self._prefix = prefix

    async def write(self, request: PartitionBatch, _call: CallInfo) -> WriteDeadLettersResponse:
        try:
            await self._append(request)
        except StreamkeepError as error:
            return WriteDeadLettersResponse(error=to_proto(error))
        return WriteDeadLettersResponse()

    async def _append(self, request: PartitionBatch) -> None:
        if (topic := self._image().topics.get(request.topic_id)) is None:
            raise UnknownTopicError("its leader does not know the topic")
        check_destination(topic, self._prefix)
        batch, payload, pending = request.batch, request.batch.records, AwaitedAppend()
        if batch.producer_id != NO_PRODUCER or batch.attributes & TRANSACTIONAL:
            raise InvalidRequestError("dead letters have no producer")
        partition = self._partitions.find(request.topic_id, request.partition)
        if (header := header_of(batch, len(payload))) != produced_header(produced_values(header), payload):
            raise CorruptBatchError("the dead letters do not match their checksum")
        # It has no producer id, so it is checked like the batch of a Kafka producer without one.
        partition.append(
            header,
            payload,
            leader_epoch=request.leader_epoch,
            pending=pending,
            converted=describe_letters(batch),
        )
        await pending.stored
