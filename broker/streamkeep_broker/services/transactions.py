"""The TransactionService RPCs that a transaction host serves. They drive its state machine."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from heapq import nsmallest
from typing import Any

from google.protobuf.message import Message

from streamkeep_broker.groups.membership import check_name
from streamkeep_broker.services.transaction_participants import ParticipantsService
from streamkeep_broker.transactions import kafka_machine, machine
from streamkeep_broker.transactions.host import TransactionHost
from streamkeep_broker.transactions.participants import locate, pack, unpack
from streamkeep_common import methods
from streamkeep_common.errors import (
    ConcurrentTransactionsError,
    InvalidRequestError,
    InvalidSettingError,
    StreamkeepError,
    TransactionHostUnavailableError,
    to_proto,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.history import first_id_since_recovery
from streamkeep_common.limits import ID_BYTES, MAX_GROUP_NAME, MIB
from streamkeep_common.seams import CallInfo, Service
from streamkeep_common.seams.network import UnaryHandler, UnaryMethod
from streamkeep_proto.v1.transactions_pb2 import (
    ABORTED_BY_GROUP,
    ABORTED_BY_OPERATOR,
    ABORTED_BY_RETENTION,
    AbortTransactionRequest,
    AbortTransactionResponse,
    AddToTransactionRequest,
    AddToTransactionResponse,
    DescribeTransactionRequest,
    DescribeTransactionResponse,
    EndTransactionRequest,
    EndTransactionResponse,
    InitTransactionsRequest,
    InitTransactionsResponse,
    ListTransactionsRequest,
    ListTransactionsResponse,
    TransactionInfo,
    TransactionOwner,
    TransactionRecord,
)

MAX_LISTED = 1_000
MAX_LISTED_BYTES = 4 * MIB


class TransactionsService:
    """Handles the RPCs that begin, extend, end and describe the transactions coordinated by this broker.

    The handlers raise StreamkeepError, which `with_error_response` turns into the response's `error`.
    """

    def __init__(
        self, host: TransactionHost, *, image: Callable[[], ClusterImage], max_timeout_ms: int
    ) -> None:
        self._host = host
        self._image = image
        self._max_timeout_ms = max_timeout_ms

    async def initialize(self, request: InitTransactionsRequest, call: CallInfo) -> InitTransactionsResponse:
        """Initialize a transactional producer.

        This waits until the last transaction with the same transactional id has all its markers written. A
        restarted application may read back what it wrote in that transaction, and must see the outcome.
        """
        transition = partial(machine.initialize, self._owner(request, call))
        record = await self._initialize(request.transactional_id, transition, machine.STORED_EPOCH_LIMIT)
        return InitTransactionsResponse(ticket=record.ticket)

    async def initialize_kafka(
        self, request: InitTransactionsRequest, sender: machine.ProducerEpoch | None, call: CallInfo
    ) -> machine.ProducerEpoch:
        """Initialize a Kafka producer, and return the producer id and epoch for its requests.

        `sender` is the id and epoch that the producer has had so far, or None if it has just started.
        """
        transactional_id = request.transactional_id
        transition = partial(kafka_machine.initialize, transactional_id, self._owner(request, call), sender)
        record = await self._initialize(transactional_id, transition, machine.KAFKA_EPOCH_LIMIT)
        return machine.ProducerEpoch(record.ticket.producer_id, record.kafka.client_epoch)

    async def _initialize(
        self, transactional_id: str, transition: machine.Transition, epoch_limit: int
    ) -> TransactionRecord:
        shard = self._host.find(transactional_id)
        await shard.wait_for_markers(transactional_id)
        # After a restore, the stored epoch may be older than one that a partition or a producer still has.
        least_id = first_id_since_recovery(self._image())
        record, changed = await shard.apply(
            transactional_id, transition, epoch_limit=epoch_limit, least_producer_id=least_id
        )
        if changed:
            await shard.wait_for_markers(transactional_id)
        if shard.missing_markers(transactional_id):
            raise ConcurrentTransactionsError(
                f"the last transaction of '{transactional_id}' is still waiting for its markers"
            )
        return record

    def _owner(self, request: InitTransactionsRequest, call: CallInfo) -> TransactionOwner:
        if len(request.incarnation_id) != ID_BYTES or len(request.client_id) > MAX_GROUP_NAME:
            raise InvalidRequestError(
                f"an incarnation id must be {ID_BYTES} bytes, "
                f"and a client id at most {MAX_GROUP_NAME} characters"
            )
        if not 1 <= request.timeout_ms <= self._max_timeout_ms:
            raise InvalidSettingError(
                f"transaction_timeout_ms={request.timeout_ms} is not between 1 and the broker's "
                f"transaction_max_timeout_ms={self._max_timeout_ms}"
            )
        return TransactionOwner(
            incarnation_id=request.incarnation_id,
            client_id=request.client_id,
            client_address=call.peer,
            since_ms=self._host.clock.now_ms(),
            timeout_ms=request.timeout_ms,
        )

    async def add(self, request: AddToTransactionRequest, _call: CallInfo) -> AddToTransactionResponse:
        shard = self._host.find(request.transactional_id)
        for group in request.participants.groups:
            check_name("a group name", group)
        if any(locate(self._image(), each) is None for each in unpack(request.participants)):
            raise TransactionHostUnavailableError("this broker has no metadata for a requested partition yet")
        await shard.wait_for_markers(request.transactional_id)
        transition = partial(kafka_machine.add if request.is_client_epoch else machine.add, request)
        record, _ = await shard.apply(
            request.transactional_id, transition, epoch_limit=machine.STORED_EPOCH_LIMIT
        )
        return AddToTransactionResponse(producer_epoch=record.ticket.producer_epoch)

    async def end(self, request: EndTransactionRequest, _call: CallInfo) -> EndTransactionResponse:
        """Commit or abort a transaction.

        This waits for the markers, so that the application can then read what it has committed.
        """
        shard = self._host.find(request.transactional_id)
        record, _ = await shard.apply(request.transactional_id, partial(machine.end, request))
        await shard.wait_for_markers(request.transactional_id)
        aborted = machine.abort_error(request.transactional_id, record)
        return EndTransactionResponse(
            ticket=record.ticket, aborted=None if aborted is None else to_proto(aborted)
        )

    async def end_kafka(self, request: kafka_machine.End) -> machine.ProducerEpoch:
        """End a Kafka producer's transaction, and return the producer id and epoch for its next one."""
        shard = self._host.find(request.transactional_id)
        epoch_limit = machine.KAFKA_EPOCH_LIMIT if request.bumps_epoch else machine.STORED_EPOCH_LIMIT
        transition = partial(kafka_machine.end, request)
        record, _ = await shard.apply(request.transactional_id, transition, epoch_limit=epoch_limit)
        await shard.wait_for_markers(request.transactional_id)
        return machine.ProducerEpoch(record.ticket.producer_id, record.kafka.client_epoch)

    async def abort(self, request: AbortTransactionRequest, _call: CallInfo) -> AbortTransactionResponse:
        if request.reason not in (ABORTED_BY_OPERATOR, ABORTED_BY_GROUP, ABORTED_BY_RETENTION):
            raise InvalidRequestError("the abort reason must be operator, group or retention")
        transactional_id = request.transactional_id or self._find_open(request.producer_id)
        if transactional_id is None:
            return AbortTransactionResponse()
        shard = self._host.find(transactional_id)
        _, aborted = await shard.apply(transactional_id, partial(machine.abort, request))
        await shard.wait_for_markers(transactional_id)
        return AbortTransactionResponse(aborted=aborted)

    def _find_open(self, producer_id: int) -> str | None:
        found = (shard.find_open(producer_id) for shard in self._host.all_shards().values())
        return next(filter(None, found), None)

    async def describe(
        self, request: DescribeTransactionRequest, _call: CallInfo
    ) -> DescribeTransactionResponse:
        async with self._host.confirmed(request.transactional_id):
            return DescribeTransactionResponse(transaction=self._info(request.transactional_id))

    async def list_ids(self, request: ListTransactionsRequest, _call: CallInfo) -> ListTransactionsResponse:
        shards = self._host.all_shards()
        ids = [each for shard in shards.values() for each in shard.records if each > request.after]
        response, size = ListTransactionsResponse(partitions=shards), 0
        for transactional_id in nsmallest(MAX_LISTED, ids):
            response.transactions.append(self._info(transactional_id))
            size += response.transactions[-1].ByteSize()
            if size >= MAX_LISTED_BYTES:
                break
        response.more = len(response.transactions) < len(ids)
        await self._host.confirm_all()
        return response

    def _info(self, transactional_id: str) -> TransactionInfo:
        shard = self._host.find(transactional_id)
        record = machine.existing(transactional_id, shard.records.get(transactional_id))
        info = TransactionInfo(transactional_id=transactional_id, record=record)
        if machine.is_preparing(record):
            info.record.participants.CopyFrom(pack(shard.missing_markers(transactional_id)))
        for each in info.record.participants.topics:
            topic = self._image().topics.get(each.topic_id)
            each.topic = "" if topic is None else topic.name
        return info


def transaction_service(host: TransactionsService, participants: ParticipantsService) -> Service:
    """Return the TransactionService, which maps each of its RPC methods to a handler."""
    handlers: dict[UnaryMethod[Any, Any], UnaryHandler] = {
        methods.INIT_TRANSACTIONS: host.initialize,
        methods.ADD_TO_TRANSACTION: host.add,
        methods.END_TRANSACTION: host.end,
        methods.ABORT_TRANSACTION: host.abort,
        methods.LIST_TRANSACTIONS: host.list_ids,
        methods.DESCRIBE_TRANSACTION: host.describe,
        methods.STAGE_OFFSETS: participants.stage_offsets,
        methods.WRITE_MARKERS: participants.write_markers,
    }
    unary = {method: with_error_response(each, method.response_type) for method, each in handlers.items()}
    return Service(methods.TRANSACTION_SERVICE, unary, streams={})


def with_error_response(handler: UnaryHandler, response_type: Callable[..., Message]) -> UnaryHandler:
    """Wrap an RPC handler so that a StreamkeepError becomes the `error` field of its response."""

    async def handle(request: Message, call: CallInfo) -> Message:
        try:
            return await handler(request, call)
        except StreamkeepError as error:
            return response_type(error=to_proto(error))

    return handle
