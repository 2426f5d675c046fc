"""Handles InitProducerId and DescribeProducers requests."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.data_path.lookup import find_topic_id
from streamkeep_broker.kafka.handlers.transactions import init_transactional_producer
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import producers as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode, error_code
from streamkeep_common import methods
from streamkeep_common.authorization.terms import READ, TOPIC, WRITE
from streamkeep_common.errors import AuthorizationFailedError, StreamkeepError
from streamkeep_proto.v1 import broker_pb2

_INIT_ACCESS: Final = Access(
    needs=[(WRITE, TOPIC)],
    note="Any topic will do, and so will `idempotent-write` on the cluster. A transactional producer needs "
    "`write` on its transactional id instead.",
)

_logger = logging.getLogger(__name__)


class ProducerHandlers(Handlers):
    """Issues producer ids, and lists the producers of partitions."""

    @handles(wire.INIT_PRODUCER_ID, access=_INIT_ACCESS)
    async def init_producer_id(
        self, request: wire.InitProducerIdRequest, call: Call
    ) -> wire.InitProducerIdResponse:
        """Handle InitProducerId.

        A producer without a transactional id always gets a new id, even if it sends its old one.
        """
        if request.transactional_id is not None:
            return await init_transactional_producer(self.broker, request.transactional_id, request, call)
        try:
            issued = await call.rpc(methods.INIT_PRODUCER, broker_pb2.InitProducerRequest())
        except AuthorizationFailedError:
            return wire.InitProducerIdResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
        except StreamkeepError as error:
            _logger.debug("cannot issue a producer id: %s", error)
        else:
            if not issued.HasField("error"):
                return wire.InitProducerIdResponse(
                    producer_id=issued.producer_id, producer_epoch=issued.producer_epoch
                )
        return wire.InitProducerIdResponse(error_code=ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)

    @handles(wire.DESCRIBE_PRODUCERS, access=Access(needs=[(READ, TOPIC)]))
    async def describe_producers(
        self, request: wire.DescribeProducersRequest, call: Call
    ) -> wire.DescribeProducersResponse:
        topics = []
        described: set[tuple[str, int]] = set()
        for topic in request.topics:
            refusal, results = call.check(READ, TOPIC, topic.name), []
            for index in topic.partition_indexes:
                if refusal:
                    results.append(wire.PartitionProducers(partition_index=index, error_code=refusal))
                elif (topic.name, index) not in described:  # Repetitions could make the response huge.
                    described.add((topic.name, index))
                    results.append(await self._describe(topic.name, index, call))
                    await asyncio.sleep(0)
            topics.append(wire.TopicProducers(name=topic.name, partitions=results))
        return wire.DescribeProducersResponse(topics=topics)

    async def _describe(self, topic: str, index: int, call: Call) -> wire.PartitionProducers:
        try:
            topic_id = find_topic_id(self.broker, topic, index)
            native = broker_pb2.DescribeProducersRequest(topic_id=topic_id, partition=index)
            response = await call.rpc(methods.DESCRIBE_PRODUCERS, native)
        except StreamkeepError as error:
            return wire.PartitionProducers(
                partition_index=index, error_code=error_code(error), error_message=error.message
            )
        return wire.PartitionProducers(
            partition_index=index,
            error_code=error_code(response.error),
            error_message=response.error.message or None,
            active_producers=[_producer_state(each) for each in response.producers],
        )


def _producer_state(info: broker_pb2.ProducerInfo) -> wire.ProducerState:
    return wire.ProducerState(
        producer_id=info.producer_id,
        producer_epoch=info.producer_epoch,
        last_sequence=info.last_sequence,
        last_timestamp=info.last_append_time_ms,
        coordinator_epoch=-1,
        current_txn_start_offset=info.open_transaction.first_offset
        if info.HasField("open_transaction")
        else -1,
    )
