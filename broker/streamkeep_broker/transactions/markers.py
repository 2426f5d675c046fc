"""Sends a transaction's markers to its partitions and consumer groups, retrying until all are stored."""

from __future__ import annotations

import logging
from random import Random

from streamkeep_broker.hosting.peers import Peers
from streamkeep_broker.transactions.kafka_machine import continuing_client_epoch
from streamkeep_broker.transactions.participants import Participant, locate, pack, unpack
from streamkeep_common.errors import StreamkeepError, raise_if_error
from streamkeep_common.methods import WRITE_MARKERS
from streamkeep_common.retry import Backoff, RetryPolicy
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import gather_results
from streamkeep_proto.v1.transactions_pb2 import (
    TRANSACTION_PREPARE_COMMIT,
    TransactionRecord,
    WriteMarkersRequest,
)

_RETRY = RetryPolicy(first_wait_ms=10, max_wait_ms=100)

_logger = logging.getLogger(__name__)


class MarkerSender:
    """Sends transaction markers to partition leaders, with one call per leader, and retries failed calls."""

    def __init__(self, peers: Peers, *, clock: Clock, rng: Random) -> None:
        self._peers = peers
        self._clock = clock
        self._rng = rng

    async def send(self, record: TransactionRecord, missing: dict[Participant, None]) -> None:
        """Write a transaction's marker to each partition and group in `missing`, retrying until all have it.

        Each entry is removed from `missing` as soon as its marker is stored.
        """
        backoff = Backoff(_RETRY, self._rng)
        while True:
            leaders = self._by_leader(missing)
            await gather_results(
                [self._send_to(leader, led, record, missing) for leader, led in leaders.items()]
            )
            if not missing:
                return
            await self._clock.sleep(backoff.next_wait_s())

    def _by_leader(self, missing: dict[Participant, None]) -> dict[int, list[Participant]]:
        """Group the transaction's partitions and groups by the broker that must write their marker.

        A partition that is missing from this broker's metadata has been deleted, and needs no marker. Stale
        metadata cannot be the cause: the partition was known when it joined the transaction, and a broker
        that takes over the transaction has even newer metadata.
        """
        leaders: dict[int, list[Participant]] = {}
        for participant in list(missing):
            partition = locate(self._peers.image, participant)
            if partition is None:
                del missing[participant]
            elif partition.leader:
                leaders.setdefault(partition.leader, []).append(participant)
        return leaders

    async def _send_to(
        self, leader: int, led: list[Participant], record: TransactionRecord, missing: dict[Participant, None]
    ) -> None:
        request = WriteMarkersRequest(
            producer_id=record.ended.producer_id,
            marker_epoch=record.ended.producer_epoch + 1,
            commit=record.state == TRANSACTION_PREPARE_COMMIT,
            participants=pack(led),
            client_epoch=continuing_client_epoch(record),
        )
        try:
            response = await self._peers.call(leader, WRITE_MARKERS, request)
            for participant in unpack(response.stored):
                missing.pop(participant, None)
            raise_if_error(response.error)
        except StreamkeepError as error:
            _logger.debug(
                "could not write markers of producer %d, will retry: %s", request.producer_id, error
            )
