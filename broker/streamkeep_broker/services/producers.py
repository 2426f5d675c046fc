"""The InitProducer and DescribeProducers RPCs, which issue producer ids and list a partition's producers."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from heapq import nlargest

from streamkeep_broker.log.producers.producer_states import ProducerState
from streamkeep_broker.log.producers.transaction_states import OpenTransaction
from streamkeep_broker.replication.leadership_check import LeadershipCheck
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_common.errors import StreamkeepError, to_proto
from streamkeep_common.image import ClusterImage
from streamkeep_common.mirroring import OWN_PRODUCER_IDS
from streamkeep_common.seams import CallInfo
from streamkeep_proto.v1.broker_pb2 import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    InitProducerRequest,
    InitProducerResponse,
    ProducerInfo,
)

MAX_PRODUCERS = 10_000
"""The maximum number of producers in a DescribeProducers response. Those that wrote last are listed."""

AllocateBlock = Callable[[], Awaitable[range]]

_logger = logging.getLogger(__name__)


class ProducersService:
    """Issues producer ids that are unique in the cluster, from blocks that the coordinator allocates.

    Ids that remain in the current block at shutdown are never used.
    """

    def __init__(
        self, *, allocate_block: AllocateBlock, partitions: Partitions, leadership_check: LeadershipCheck
    ) -> None:
        self._leadership_check = leadership_check
        self._partitions = partitions
        self._allocate_block = allocate_block
        self._block = range(0)
        self._allocating = asyncio.Lock()

    async def prefetch_ids(self) -> None:
        """Fetch a block of producer ids early, so that producers can start during a coordinator outage."""
        try:
            async with self._allocating:
                self._block = self._block or await self._allocate_block()
        except StreamkeepError as error:
            _logger.info("could not prefetch producer ids: %s", error)

    def image_changed(self, image: ClusterImage) -> None:
        """Discard this broker's unused producer ids if the cluster has switched to its own range of ids.

        Before that switch, every cluster issues the same ids, which could collide after a failover between
        clusters.
        """
        if self._block.start < OWN_PRODUCER_IDS.start <= image.next_producer_id:
            self._block = range(0)

    async def init_producer(self, _request: InitProducerRequest, _call: CallInfo) -> InitProducerResponse:
        """Return a new producer id with epoch 0."""
        try:
            return InitProducerResponse(producer_id=await self.next_id(), producer_epoch=0)
        except StreamkeepError as error:
            return InitProducerResponse(error=to_proto(error))

    async def next_id(self) -> int:
        """Return an unused producer id."""
        async with self._allocating:  # so that concurrent callers take one block, not many
            block = self._block or await self._allocate_block()
            self._block = block[1:]
            return block[0]

    async def describe_producers(
        self, request: DescribeProducersRequest, _call: CallInfo
    ) -> DescribeProducersResponse:
        """Describe the known producers of a partition that this broker leads."""
        try:
            partition = self._partitions.find(request.topic_id, request.partition)
            leadership = partition.check_leads(request.leader_epoch)
            await self._leadership_check.confirm(partition, leadership.leader_epoch)
        except StreamkeepError as error:
            return DescribeProducersResponse(error=to_proto(error))
        known, transactions = partition.log.producers.by_id, partition.log.transactions.open
        if request.open_transactions_only:
            known = {producer_id: known[producer_id] for producer_id in transactions}
        latest = nlargest(MAX_PRODUCERS, known.items(), key=lambda each: each[1].batches[-1].next_offset)
        described = [_described(each, state, transactions.get(each)) for each, state in latest]
        return DescribeProducersResponse(producers=described, total=len(known))


def _described(producer_id: int, state: ProducerState, transaction: OpenTransaction | None) -> ProducerInfo:
    last = state.batches[-1]
    info = ProducerInfo(
        producer_id=producer_id,
        producer_epoch=state.epoch,
        last_sequence=last.last_sequence,
        last_offset=last.next_offset - 1,
        last_append_time_ms=last.append_time_ms,
    )
    if transaction is not None:
        info.open_transaction.first_offset = transaction.first_offset
        info.open_transaction.start_time_ms = transaction.start_time_ms
    return info
