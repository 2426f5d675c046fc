"""The RPCs for tiered storage: AdminService's for users, and SessionService's for brokers."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

from streamkeep_common.errors import InvalidRequestError, StreamkeepError, to_proto
from streamkeep_common.image import ClusterImage, TopicImage
from streamkeep_common.methods import DESCRIBE_TIER, ENABLE_TIER, LEASE_BACKUP, SET_PREDECESSORS
from streamkeep_common.seams import CallInfo, UnaryMethod
from streamkeep_common.seams.network import UnaryHandler
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata import Command
from streamkeep_coordinator.metadata.find import find_topic
from streamkeep_coordinator.metadata.limits import MAX_REPLICATED_PER_REQUEST
from streamkeep_coordinator.metadata.predecessors import set_predecessors
from streamkeep_coordinator.metadata.tier_pointers import alter_tiers
from streamkeep_coordinator.metadata.tier_store import enable_tier, lease_backup
from streamkeep_coordinator.services.describe import collect, topics_by_name
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.requests import check_topics
from streamkeep_proto.v1.coordinator_pb2 import (
    AlterTiersRequest,
    AlterTiersResponse,
    DescribeTierRequest,
    DescribeTierResponse,
    EnableTierRequest,
    EnableTierResponse,
    LeaseBackupRequest,
    LeaseBackupResponse,
    SetPredecessorsRequest,
    SetPredecessorsResponse,
    TopicTier,
)

R = TypeVar("R", AlterTiersResponse, EnableTierResponse, LeaseBackupResponse, SetPredecessorsResponse)


class TierService:
    """Serves AdminService's RPCs for tiered storage."""

    def __init__(self, controller: Controller, reads: Reads) -> None:
        self._controller = controller
        self._reads = reads

    def handlers(self) -> dict[UnaryMethod[Any, Any], UnaryHandler]:
        return {
            ENABLE_TIER: self.enable,
            DESCRIBE_TIER: self.describe,
            LEASE_BACKUP: self.lease,
            SET_PREDECESSORS: self.set_predecessors,
        }

    async def enable(self, request: EnableTierRequest, _info: CallInfo) -> EnableTierResponse:
        command = partial(enable_tier, request=request, now_ms=self._controller.now_ms())
        return await _commit(self._controller, command, EnableTierResponse)

    async def lease(self, request: LeaseBackupRequest, _info: CallInfo) -> LeaseBackupResponse:
        command = partial(lease_backup, request=request, now_ms=self._controller.now_ms())
        return await _commit(self._controller, command, LeaseBackupResponse)

    async def set_predecessors(
        self, request: SetPredecessorsRequest, _info: CallInfo
    ) -> SetPredecessorsResponse:
        command = partial(set_predecessors, request=request)
        return await _commit(self._controller, command, SetPredecessorsResponse)

    async def describe(self, request: DescribeTierRequest, _info: CallInfo) -> DescribeTierResponse:
        check_topics(request.names)
        try:
            image = await self._reads.linearizable()
        except StreamkeepError as error:
            return DescribeTierResponse(error=to_proto(error))
        response = DescribeTierResponse(
            cluster_id=image.cluster_id,
            store=image.tier_store,
            time_ms=self._controller.now_ms(),
            predecessors=image.predecessors,
        )
        topics = (_named(image, name) for name in request.names)
        if request.all_topics:
            topics = (_described(each) for each in topics_by_name(image) if each.is_tiered)
            for folder, deleted in sorted(image.deleted_folders.items()):
                response.deleted_folders.add(folder=folder, deleted_at_ms=deleted.deleted_at_ms)
        response.topics.extend(await collect(topics, lambda topic: len(topic.pointers)))
        return response


async def serve_alter_tiers(
    controller: Controller, request: AlterTiersRequest, _info: CallInfo
) -> AlterTiersResponse:
    """Serve SessionService's AlterTiers."""
    if max(len(request.changes), len(request.emptied_folders)) > MAX_REPLICATED_PER_REQUEST:
        error = InvalidRequestError(f"a request may have at most {MAX_REPLICATED_PER_REQUEST} changes")
        return AlterTiersResponse(error=to_proto(error))
    command = partial(alter_tiers, request=request, now_ms=controller.now_ms())
    return await _commit(controller, command, AlterTiersResponse)


async def _commit(controller: Controller, command: Command[R], response: Callable[..., R]) -> R:
    try:
        done = await controller.execute(command)
    except StreamkeepError as error:
        return response(error=to_proto(error))
    done.answer.metadata_index = done.index
    return done.answer


def _named(image: ClusterImage, name: str) -> TopicTier:
    try:
        return _described(find_topic(image, name))
    except StreamkeepError as error:
        return TopicTier(name=name, error=to_proto(error))


def _described(topic: TopicImage) -> TopicTier:
    return TopicTier(
        name=topic.name,
        topic_id=topic.topic_id,
        is_on=topic.settings.get("tier") == "on",
        partitions=len(topic.partitions),
        pointers=[pointer for _, pointer in sorted(topic.tiers.items())],
    )
