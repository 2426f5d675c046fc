"""The AdminService methods that find the broker which coordinates a consumer group or transactional id."""

from __future__ import annotations

from functools import partial
from random import Random

from streamkeep_common.errors import (
    InvalidGroupRequestError,
    LeaderNotAvailableError,
    NoQuorumError,
    StreamkeepError,
    to_proto,
)
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.limits import ID_BYTES, MAX_GROUP_NAME
from streamkeep_common.seams import CallInfo
from streamkeep_common.topics import (
    OFFSETS_TOPIC,
    TRANSACTIONS_TOPIC,
    partition_of_group,
    partition_of_transactional_id,
)
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata.defaults import TopicDefaults
from streamkeep_coordinator.metadata.internal_topics import create_internal_topic
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.requests import check_topics
from streamkeep_proto.v1.coordinator_pb2 import (
    FindGroupHostsRequest,
    FindGroupHostsResponse,
    FindTransactionHostsRequest,
    FindTransactionHostsResponse,
    GroupHost,
    TransactionHost,
)
from streamkeep_proto.v1.errors_pb2 import LeaderHint


class HostsService:
    """Finds the broker that coordinates a consumer group or transactional id.

    Any coordinator can answer, but only the active one can create the internal topic on first use.
    """

    def __init__(self, controller: Controller, reads: Reads, rng: Random, defaults: TopicDefaults) -> None:
        self._controller = controller
        self._reads = reads
        self._rng = rng
        self._defaults = defaults

    async def find_groups(self, request: FindGroupHostsRequest, _info: CallInfo) -> FindGroupHostsResponse:
        check_topics(request.groups)
        try:
            image, topic, stale = await self._topic(OFFSETS_TOPIC, existing_only=request.existing_only)
        except StreamkeepError as error:
            return FindGroupHostsResponse(error=to_proto(error))
        if topic is None:
            return FindGroupHostsResponse()
        return FindGroupHostsResponse(
            hosts=[_group_host(image, topic, group) for group in request.groups], stale=stale
        )

    async def find_transactions(
        self, request: FindTransactionHostsRequest, _info: CallInfo
    ) -> FindTransactionHostsResponse:
        check_topics(request.transactional_ids)
        try:
            image, topic, stale = await self._topic(TRANSACTIONS_TOPIC, existing_only=request.existing_only)
        except StreamkeepError as error:
            return FindTransactionHostsResponse(error=to_proto(error))
        if topic is None:
            return FindTransactionHostsResponse()
        return FindTransactionHostsResponse(
            hosts=[_transaction_host(image, topic, each) for each in request.transactional_ids], stale=stale
        )

    async def _topic(self, name: str, *, existing_only: bool) -> tuple[ClusterImage, TopicImage | None, bool]:
        """Look up the internal topic `name`, creating it if it is missing unless `existing_only` is set.

        Returns the cluster metadata, the topic or None, and whether that metadata may be stale.
        """
        image, stale = await self._reads.fresh_or_stale()
        topic = image.topic(name)
        if topic is not None and topic.internal:
            return image, topic, stale
        if not existing_only:
            return *await self._create(name), False
        # Stale metadata may lack a topic that exists. A consumer would conclude that it has no offsets.
        if stale:
            raise NoQuorumError(f"without a quorum this coordinator cannot tell whether {name} exists")
        return image, None, False

    async def _create(self, name: str) -> tuple[ClusterImage, TopicImage]:
        chosen_id = self._rng.randbytes(ID_BYTES)
        await self._controller.execute(
            partial(create_internal_topic, name=name, chosen_id=chosen_id, defaults=self._defaults)
        )
        image = self._controller.image
        topic = image.topic(name)
        if topic is None:
            raise LeaderNotAvailableError(f"{name} is still being created")
        return image, topic


def _group_host(image: ClusterImage, topic: TopicImage, group: str) -> GroupHost:
    if not 1 <= len(group) <= MAX_GROUP_NAME:
        wrong = InvalidGroupRequestError(
            f"a group name must have 1 to {MAX_GROUP_NAME} characters, not {len(group)}"
        )
        return GroupHost(group=group, error=to_proto(wrong))
    host = GroupHost(group=group, topic_id=topic.topic_id, partition=partition_of_group(group))
    try:
        host.leader.CopyFrom(_leader(image, topic, host.partition))
    except LeaderNotAvailableError as error:
        host.error.CopyFrom(to_proto(error))
    return host


def _transaction_host(image: ClusterImage, topic: TopicImage, transactional_id: str) -> TransactionHost:
    try:
        leader = _leader(image, topic, partition_of_transactional_id(transactional_id))
    except StreamkeepError as error:
        return TransactionHost(transactional_id=transactional_id, error=to_proto(error))
    return TransactionHost(transactional_id=transactional_id, leader=leader)


def _leader(image: ClusterImage, topic: TopicImage, number: int) -> LeaderHint:
    partition = topic.partitions[number]
    leader = image.brokers.get(partition.leader)
    if leader is None:
        raise LeaderNotAvailableError(f"{topic.name}-{number} has no leader")
    return LeaderHint(broker_id=partition.leader, address=leader.address, leader_epoch=partition.leader_epoch)
