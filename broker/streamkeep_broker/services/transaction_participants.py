"""The TransactionService RPCs that partition leaders and group hosts serve.

They store the consumer offsets that a transaction is going to commit, and write transaction markers.
"""

from __future__ import annotations

from streamkeep_broker.groups import pending_offsets
from streamkeep_broker.groups.host import GroupHost
from streamkeep_broker.replication.own_appends import append_marker
from streamkeep_broker.replication.partitions import Partitions
from streamkeep_broker.transactions.host_calls import HostCalls
from streamkeep_broker.transactions.participants import Participant, pack, unpack
from streamkeep_common.errors import (
    InvalidRequestError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.limits import MAX_TRANSACTION_GROUPS, MAX_TRANSACTION_PARTITIONS
from streamkeep_common.seams import CallInfo
from streamkeep_common.tasks import gather_results
from streamkeep_proto.v1.transactions_pb2 import (
    StageOffsetsRequest,
    StageOffsetsResponse,
    WriteMarkersRequest,
    WriteMarkersResponse,
)


class ParticipantsService:
    """Adds consumer offsets to transactions, and writes transaction markers to partitions and groups.

    The handlers raise StreamkeepError, which `with_error_response` turns into the response's `error`.
    """

    def __init__(self, *, partitions: Partitions, groups: GroupHost, hosts: HostCalls) -> None:
        self._partitions = partitions
        self._groups = groups
        self._hosts = hosts

    async def stage_offsets(self, request: StageOffsetsRequest, _call: CallInfo) -> StageOffsetsResponse:
        """Store a group's offsets as pending in a transaction, like Kafka's TxnOffsetCommit.

        The group is added to the transaction first, so that it is certain to get the transaction's marker.
        """
        pending_offsets.check_request(request)
        shard, ticket = self._groups.find(request.group), request.ticket
        store = shard.store
        if request.topics or request.HasField("jobs"):
            await self._hosts.register(
                request.transactional_id, ticket.producer_id, ticket.producer_epoch, [request.group]
            )
        async with store.confirmed():
            shard.queues.check_staging(request)
            group = store.existing_or_empty(request.group)
            image, now_ms = self._groups.topics.image, self._groups.retention_clock.stamp_ms()
            store.write(pending_offsets.stage(group, request, image=image, now_ms=now_ms))
        return StageOffsetsResponse()

    async def write_markers(self, request: WriteMarkersRequest, _call: CallInfo) -> WriteMarkersResponse:
        participants = unpack(request.participants)
        if request.producer_id < 1 or request.marker_epoch < 1:
            raise InvalidRequestError("a marker's producer id and epoch must be at least 1")
        if len(participants) > MAX_TRANSACTION_PARTITIONS + MAX_TRANSACTION_GROUPS:
            raise InvalidRequestError(
                f"too many transaction participants: {len(participants)} partitions and groups"
            )
        errors = await gather_results([self._write_marker(each, request) for each in participants])
        return WriteMarkersResponse(
            error=next((to_proto(error) for error in errors if error is not None), None),
            stored=pack(each for each, error in zip(participants, errors, strict=True) if error is None),
        )

    async def _write_marker(
        self, participant: Participant, marker: WriteMarkersRequest
    ) -> StreamkeepError | None:
        now_ms = self._groups.retention_clock.stamp_ms()
        try:
            if isinstance(participant, str):
                shard = self._groups.find(participant)
                shard.queues.resolve(participant, marker)
                store = shard.store
                group = store.existing_or_empty(participant)
                store.write(
                    pending_offsets.resolve(group, marker, image=self._groups.topics.image, now_ms=now_ms)
                )
                await store.wait_until_stored()
            else:
                partition = self._partitions.find(*participant)
                await append_marker(
                    partition,
                    marker.producer_id,
                    marker.marker_epoch,
                    commit=marker.commit,
                    now_ms=now_ms,
                    client_epoch=marker.client_epoch if marker.HasField("client_epoch") else None,
                )
        except StreamkeepError as error:
            return error
        return None
