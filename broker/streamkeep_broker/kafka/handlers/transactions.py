"""Handles the requests that Kafka's clients send to a transaction host."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.topics import compile_pattern
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.data_path.lookup import find_topic_id
from streamkeep_broker.kafka.handlers.groups import CoordinatorHandlers, check_group, group_error
from streamkeep_broker.kafka.records.batches import MAX_PRODUCER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire import transactions as wire
from streamkeep_broker.kafka.wire.errors import ErrorCode, error_code
from streamkeep_broker.kafka.wire.producers import InitProducerIdRequest, InitProducerIdResponse
from streamkeep_broker.transactions.kafka_machine import End
from streamkeep_broker.transactions.machine import ProducerEpoch, client_identity
from streamkeep_broker.transactions.participants import Participant, pack
from streamkeep_common import methods
from streamkeep_common.authorization.terms import DESCRIBE, GROUP, READ, TOPIC, TRANSACTIONAL_ID, WRITE
from streamkeep_common.errors import (
    ConcurrentTransactionsError,
    InvalidGroupRequestError,
    InvalidSettingError,
    ProducerFencedError,
    StreamkeepError,
    TransactionAbortedError,
    TransactionHostUnavailableError,
    UnknownTransactionalIdError,
    raise_if_error,
)
from streamkeep_common.limits import ID_BYTES, MAX_GROUP_NAME
from streamkeep_common.topics import OFFSETS_TOPIC
from streamkeep_proto.v1 import transactions_pb2 as ours

_END_TXN_V2_SINCE: Final = 5
_STATES: Final = {
    ours.TRANSACTION_EMPTY: "Empty",
    ours.TRANSACTION_ONGOING: "Ongoing",
    ours.TRANSACTION_PREPARE_COMMIT: "PrepareCommit",
    ours.TRANSACTION_PREPARE_ABORT: "PrepareAbort",
    ours.TRANSACTION_COMPLETE_COMMIT: "CompleteCommit",
    ours.TRANSACTION_COMPLETE_ABORT: "CompleteAbort",
}
_KAFKA_STATES: Final = frozenset({*_STATES.values(), "Dead", "PrepareEpochFence"})
_WRITE_ID: Final = (WRITE, TRANSACTIONAL_ID)


def transaction_error(error: StreamkeepError, *, knows_producer_fenced: bool = False) -> ErrorCode:
    """Return Kafka's error code for a failed request about a transaction, other than Produce.

    `knows_producer_fenced` tells whether the request's version allows PRODUCER_FENCED (KIP-588).
    """
    if isinstance(error, ProducerFencedError | TransactionAbortedError):
        return ErrorCode.PRODUCER_FENCED if knows_producer_fenced else ErrorCode.INVALID_PRODUCER_EPOCH
    if isinstance(error, ConcurrentTransactionsError):
        return ErrorCode.CONCURRENT_TRANSACTIONS
    if isinstance(error, TransactionHostUnavailableError):
        return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return group_error(error)


async def init_transactional_producer(
    broker: BrokerServices, transactional_id: str, request: InitProducerIdRequest, call: Call
) -> InitProducerIdResponse:
    """Handle an InitProducerId request that has a transactional id."""
    if refusal := call.check(*_WRITE_ID, transactional_id):
        return InitProducerIdResponse(error_code=refusal)
    is_new = request.producer_id == NO_PRODUCER_ID
    if is_new != (request.producer_epoch == NO_PRODUCER_EPOCH):
        return InitProducerIdResponse(error_code=ErrorCode.INVALID_REQUEST)
    native = ours.InitTransactionsRequest(
        transactional_id=transactional_id,
        incarnation_id=broker.rng.randbytes(ID_BYTES),
        timeout_ms=request.transaction_timeout_ms,
        client_id=call.info.client_id[:MAX_GROUP_NAME],
    )
    sender = None if is_new else ProducerEpoch(request.producer_id, request.producer_epoch)
    try:
        issued = await broker.hosts.transaction_requests.initialize_kafka(native, sender, call.info)
    except InvalidSettingError:
        return InitProducerIdResponse(error_code=ErrorCode.INVALID_TRANSACTION_TIMEOUT)
    except StreamkeepError as error:
        code = transaction_error(error, knows_producer_fenced=call.version >= 4)
        return InitProducerIdResponse(error_code=code)
    return InitProducerIdResponse(producer_id=issued.producer_id, producer_epoch=issued.epoch)


class TransactionHandlers(Handlers):
    """Adds partitions and groups to transactions, ends transactions, and describes them."""

    @handles(wire.ADD_PARTITIONS_TO_TXN, access=Access([_WRITE_ID, (WRITE, TOPIC)]))
    async def add_partitions(
        self, request: wire.AddPartitionsToTxnRequest, call: Call
    ) -> wire.AddPartitionsToTxnResponse:
        """Handle AddPartitionsToTxn. If one partition is rejected, none is added."""
        transactional_id, topics = request.v3_and_below_transactional_id, request.v3_and_below_topics
        denied = call.check(*_WRITE_ID, transactional_id)
        partitions: list[Participant] = []
        refusals: dict[tuple[str, int], ErrorCode] = {}
        for topic in topics:
            refusal = denied or self._check_topic(topic.name, call)
            for index in topic.partitions:
                if refusal:
                    refusals[topic.name, index] = refusal
                    continue
                try:
                    partitions.append((find_topic_id(self.broker, topic.name, index), index))
                except StreamkeepError as error:
                    refusals[topic.name, index] = error_code(error)
        outcome = ErrorCode.OPERATION_NOT_ATTEMPTED
        if partitions and not refusals:
            sender = ProducerEpoch(request.v3_and_below_producer_id, request.v3_and_below_producer_epoch)
            outcome = await self._add(transactional_id, sender, partitions, call)
        return wire.AddPartitionsToTxnResponse(
            results_by_topic_v3_and_below=[_added(each, refusals, outcome) for each in topics]
        )

    def _check_topic(self, name: str, call: Call) -> ErrorCode:
        topic = self.broker.image().topic(name)
        if topic is not None and topic.internal:
            return ErrorCode.TOPIC_AUTHORIZATION_FAILED
        return call.check(WRITE, TOPIC, name)

    @handles(wire.ADD_OFFSETS_TO_TXN, access=Access([_WRITE_ID, (READ, GROUP)]))
    async def add_offsets(
        self, request: wire.AddOffsetsToTxnRequest, call: Call
    ) -> wire.AddOffsetsToTxnResponse:
        transactional_id, group = request.transactional_id, request.group_id
        if refusal := call.check(*_WRITE_ID, transactional_id) or check_group(call, READ, group):
            return wire.AddOffsetsToTxnResponse(error_code=refusal)
        # FindCoordinator normally creates this topic, but a producer looks up the group only afterwards.
        if self.broker.image().topic(OFFSETS_TOPIC) is None:
            await CoordinatorHandlers(self.broker).create_internal_topic(OFFSETS_TOPIC, group, call)
        sender = ProducerEpoch(request.producer_id, request.producer_epoch)
        return wire.AddOffsetsToTxnResponse(
            error_code=await self._add(transactional_id, sender, [group], call)
        )

    async def _add(
        self, transactional_id: str, sender: ProducerEpoch, participants: Sequence[Participant], call: Call
    ) -> ErrorCode:
        request = ours.AddToTransactionRequest(
            transactional_id=transactional_id,
            producer_id=sender.producer_id,
            producer_epoch=sender.epoch,
            participants=pack(participants),
            is_client_epoch=True,
        )
        try:
            await self.broker.hosts.transaction_requests.add(request, call.info)
        except StreamkeepError as error:
            return transaction_error(error, knows_producer_fenced=call.version >= 2)
        return ErrorCode.NONE

    @handles(wire.END_TXN, access=Access([_WRITE_ID]))
    async def end_txn(self, request: wire.EndTxnRequest, call: Call) -> wire.EndTxnResponse:
        if refusal := call.check(*_WRITE_ID, request.transactional_id):
            return wire.EndTxnResponse(error_code=refusal)
        sender = ProducerEpoch(request.producer_id, request.producer_epoch)
        end = End(request.transactional_id, sender, request.committed, call.version >= _END_TXN_V2_SINCE)
        try:
            issued = await self.broker.hosts.transaction_requests.end_kafka(end)
        except StreamkeepError as error:
            code = transaction_error(error, knows_producer_fenced=call.version >= 2)
            return wire.EndTxnResponse(error_code=code)
        return wire.EndTxnResponse(producer_id=issued.producer_id, producer_epoch=issued.epoch)

    @handles(
        wire.DESCRIBE_TRANSACTIONS,
        access=Access([(DESCRIBE, TRANSACTIONAL_ID)], "Omits the topics that the client may not describe."),
    )
    async def describe_transactions(
        self, request: wire.DescribeTransactionsRequest, call: Call
    ) -> wire.DescribeTransactionsResponse:
        described = [await self._describe(each, call) for each in dict.fromkeys(request.transactional_ids)]
        return wire.DescribeTransactionsResponse(transaction_states=described)

    async def _describe(self, transactional_id: str, call: Call) -> wire.DescribedTransaction:
        if not (code := call.check(DESCRIBE, TRANSACTIONAL_ID, transactional_id)):
            try:
                native = ours.DescribeTransactionRequest(transactional_id=transactional_id)
                response = await call.rpc(methods.DESCRIBE_TRANSACTION, native)
                raise_if_error(response.error)
                return _described(response.transaction)
            except UnknownTransactionalIdError:
                code = ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
            except StreamkeepError as error:
                code = transaction_error(error)
        return wire.DescribedTransaction(transactional_id=transactional_id, error_code=code)

    @handles(
        wire.LIST_TRANSACTIONS, access=Access([], "Lists the transactional ids that the client may describe.")
    )
    async def list_transactions(
        self, request: wire.ListTransactionsRequest, call: Call
    ) -> wire.ListTransactionsResponse:
        states, producer_ids = dict.fromkeys(request.state_filters), set(request.producer_id_filters)
        started_before_ms = self.broker.clock.now_ms() - request.duration_filter
        try:
            pattern = request.transactional_id_pattern and compile_pattern(request.transactional_id_pattern)
        except InvalidGroupRequestError:
            return wire.ListTransactionsResponse(error_code=ErrorCode.INVALID_REGULAR_EXPRESSION)
        try:
            listed = [
                wire.ListedTransaction(
                    transactional_id=transactional_id,
                    producer_id=record.ticket.producer_id,
                    transaction_state=_STATES[record.state],
                )
                async for transactional_id, record in _hosted(call)
                if (not states or _STATES[record.state] in states)
                and (not producer_ids or record.ticket.producer_id in producer_ids)
                and (request.duration_filter < 0 or record.started_ms < started_before_ms)
                and (not pattern or pattern.fullmatch(transactional_id))
            ]
        except StreamkeepError as error:
            return wire.ListTransactionsResponse(error_code=transaction_error(error))
        unknown = [each for each in states if each not in _KAFKA_STATES]
        return wire.ListTransactionsResponse(unknown_state_filters=unknown, transaction_states=listed)


async def _hosted(call: Call) -> AsyncIterator[tuple[str, ours.TransactionRecord]]:
    """Yield the id and state of each transaction that this broker coordinates and the client may describe."""
    request = ours.ListTransactionsRequest()
    while True:
        page = await call.rpc(methods.LIST_TRANSACTIONS, request)
        raise_if_error(page.error)
        for each in page.transactions:
            yield each.transactional_id, each.record
        if not page.more:
            return
        request = ours.ListTransactionsRequest(after=page.transactions[-1].transactional_id)


def _added(
    topic: wire.AddPartitionsToTxnTopic, refusals: dict[tuple[str, int], ErrorCode], outcome: ErrorCode
) -> wire.AddPartitionsToTxnTopicResult:
    results = [
        wire.AddPartitionsToTxnPartitionResult(
            partition_index=index, partition_error_code=refusals.get((topic.name, index), outcome)
        )
        for index in topic.partitions
    ]
    return wire.AddPartitionsToTxnTopicResult(name=topic.name, results_by_partition=results)


def _described(info: ours.TransactionInfo) -> wire.DescribedTransaction:
    record, ticket = info.record, info.record.ticket
    client = client_identity(record)
    return wire.DescribedTransaction(
        transactional_id=info.transactional_id,
        transaction_state=_STATES[record.state],
        transaction_timeout_ms=record.owner.timeout_ms,
        transaction_start_time_ms=record.started_ms or -1,
        producer_id=ticket.producer_id,
        producer_epoch=min(ticket.producer_epoch, MAX_PRODUCER_EPOCH) if client is None else client.epoch,
        topics=[
            wire.TopicData(topic=each.topic, partitions=list(each.partitions))
            for each in record.participants.topics
            if each.topic
        ],
    )
