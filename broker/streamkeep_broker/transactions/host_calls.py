"""The calls that partition leaders and group hosts make to a transaction's host."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import NamedTuple

from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.transactions.participants import Participant, pack
from streamkeep_common.errors import (
    ConcurrentTransactionsError,
    StreamkeepError,
    TransactionHostUnavailableError,
    raise_if_error,
)
from streamkeep_common.image import TopicImage
from streamkeep_common.methods import ABORT_TRANSACTION, ADD_TO_TRANSACTION
from streamkeep_common.topics import TRANSACTIONS_TOPIC, partition_of_transactional_id
from streamkeep_proto.v1.errors_pb2 import UNKNOWN_TRANSACTIONAL_ID
from streamkeep_proto.v1.transactions_pb2 import (
    ABORTED_BY_GROUP,
    ABORTED_BY_RETENTION,
    AbortTransactionRequest,
    AddToTransactionRequest,
)

_logger = logging.getLogger(__name__)


class KafkaWriter(NamedTuple):
    """The Kafka producer that a request with transactional records or offsets claims to come from."""

    transactional_id: str
    producer_id: int
    client_epoch: int
    adds_implicitly: bool
    """Whether a write adds its partition or group to the transaction, as in transaction protocol v2."""


class HostCalls:
    """Calls the broker that coordinates a transaction.

    Each call is one attempt, and raises StreamkeepError on failure.
    """

    def __init__(self, peers: Peers) -> None:
        self._peers = peers

    async def register(
        self, transactional_id: str, producer_id: int, producer_epoch: int, partitions: Sequence[Participant]
    ) -> None:
        """Add partitions or groups to a producer's transaction, which ensures that they get its marker."""
        request = AddToTransactionRequest(
            transactional_id=transactional_id,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            participants=pack(partitions),
        )
        await self._add(request)

    async def register_kafka(self, writer: KafkaWriter, participants: Sequence[Participant]) -> int:
        """Make sure that these partitions or groups are in a Kafka producer's transaction.

        Returns the producer epoch under which to store the transaction's records or offsets. The broker uses
        a new epoch for every transaction, whereas a client may keep sending the same one, so the result can
        be higher than the client's epoch.
        """
        request = AddToTransactionRequest(
            transactional_id=writer.transactional_id,
            producer_id=writer.producer_id,
            producer_epoch=writer.client_epoch,
            participants=pack(participants),
            is_client_epoch=True,
            verify_only=not writer.adds_implicitly,
        )
        return await self._add(request)

    async def _add(self, request: AddToTransactionRequest) -> int:
        transactional_id = request.transactional_id
        try:
            response = await self._peers.call(self._host_of(transactional_id), ADD_TO_TRANSACTION, request)
            raise_if_error(response.error)
        except StreamkeepError as error:
            if not error.retriable or isinstance(error, ConcurrentTransactionsError):
                raise
            # Replace errors such as NOT_LEADER, because the producer would assume that they refer to the
            # partition that it is writing to.
            raise TransactionHostUnavailableError(
                f"the host of transactional id '{transactional_id}' is not available: {error.message}"
            ) from error
        return response.producer_epoch

    async def abort_for_group(self, transactional_id: str, incarnation_id: bytes) -> None:
        """Abort a producer's open transaction on behalf of a consumer group, and wait until it has ended.

        The group does this when it removes the member whose offsets the producer commits. `incarnation_id`
        identifies that producer instance, so that a later one with the same transactional id is not affected.
        """
        request = AbortTransactionRequest(
            transactional_id=transactional_id, incarnation_id=incarnation_id, reason=ABORTED_BY_GROUP
        )
        response = await self._peers.call(self._host_of(transactional_id), ABORT_TRANSACTION, request)
        if response.error.code != UNKNOWN_TRANSACTIONAL_ID:
            raise_if_error(response.error)

    async def abort_overtaken(self, producer_id: int, producer_epoch: int, partition_name: str) -> None:
        """Abort a producer's open transaction because some of its records have been deleted from a partition.

        Such a transaction can no longer commit in full. `partition_name` is used only for logging.
        """
        # The partition knows only the producer id, not the transactional id, so try each transaction
        # host.
        request = AbortTransactionRequest(
            producer_id=producer_id, producer_epoch=producer_epoch, reason=ABORTED_BY_RETENTION
        )
        for host in sorted({each.leader for each in self._topic().partitions if each.leader}):
            if (await self._peers.call(host, ABORT_TRANSACTION, request)).aborted:
                _logger.warning(
                    "the transaction of producer %d is aborted: its first records in %s were deleted, "
                    "so it can no longer commit in full",
                    producer_id,
                    partition_name,
                )
                return

    def _host_of(self, transactional_id: str) -> int:
        number = partition_of_transactional_id(transactional_id)
        return self._topic().partitions[number].leader

    def _topic(self) -> TopicImage:
        topic = self._peers.image.topic(TRANSACTIONS_TOPIC)
        if topic is None or not topic.internal:
            raise TransactionHostUnavailableError(f"this broker has no metadata for {TRANSACTIONS_TOPIC} yet")
        return topic
