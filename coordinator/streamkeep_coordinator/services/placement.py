"""The methods of AdminService about replicas: reassignments, elections, draining and removing brokers."""

from __future__ import annotations

from functools import partial
from typing import Any

from streamkeep_common.errors import StreamkeepError, to_proto
from streamkeep_common.image import ClusterImage
from streamkeep_common.methods import (
    ALTER_SET_ASIDE,
    DRAIN_BROKER,
    ELECT_LEADERS,
    REASSIGN_PARTITIONS,
    REMOVE_BROKER,
)
from streamkeep_common.seams import CallInfo, UnaryMethod
from streamkeep_common.seams.network import UnaryHandler
from streamkeep_coordinator.active_tasks import ActiveTasks
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata import Decision
from streamkeep_coordinator.metadata.leadership.elect_leaders import elect_leaders
from streamkeep_coordinator.metadata.placement.drain import drain_broker, remove_broker
from streamkeep_coordinator.metadata.placement.plans import reassign_partitions
from streamkeep_coordinator.metadata.set_aside import alter_set_aside
from streamkeep_coordinator.services.commands import answer
from streamkeep_coordinator.services.requests import check_topics
from streamkeep_proto.v1.coordinator_pb2 import (
    UNCLEAN,
    AlterSetAsideRequest,
    AlterSetAsideResponse,
    DrainBrokerRequest,
    DrainBrokerResponse,
    ElectLeadersRequest,
    ElectLeadersResponse,
    ReassignPartitionsRequest,
    ReassignPartitionsResponse,
    RemoveBrokerRequest,
    RemoveBrokerResponse,
)


class PlacementService:
    """Serves the admin RPCs for reassignments, leader elections and decommissioning brokers.

    Each RPC runs as one controller command. AdminService registers this object's `handlers`.
    """

    def __init__(self, controller: Controller, active_tasks: ActiveTasks) -> None:
        self._controller = controller
        self._active_tasks = active_tasks

    def handlers(self) -> dict[UnaryMethod[Any, Any], UnaryHandler]:
        return {
            REASSIGN_PARTITIONS: self.reassign_partitions,
            ELECT_LEADERS: self.elect_leaders,
            ALTER_SET_ASIDE: self.alter_set_aside,
            DRAIN_BROKER: self.drain_broker,
            REMOVE_BROKER: self.remove_broker,
        }

    async def reassign_partitions(
        self, request: ReassignPartitionsRequest, _info: CallInfo
    ) -> ReassignPartitionsResponse:
        """Start or cancel partition reassignments.

        Unless the request only validates, each successful outcome includes the metadata log index of the
        change.
        """
        check_topics([each.topic for each in request.explicit.partitions])
        check_topics([each.topic for each in request.cancel.partitions])
        check_topics([request.replication_factor.topic])
        try:
            done = await self._controller.execute(partial(reassign_partitions, request=request))
        except StreamkeepError as error:
            return ReassignPartitionsResponse(error=to_proto(error))
        for outcome in done.answer.outcomes if not request.validate_only else ():
            if not outcome.HasField("error"):
                outcome.metadata_index = done.index
        return done.answer

    async def elect_leaders(self, request: ElectLeadersRequest, _info: CallInfo) -> ElectLeadersResponse:
        check_topics([each.topic for each in request.partitions])

        def elect(image: ClusterImage) -> Decision[ElectLeadersResponse]:
            return elect_leaders(image, request, furthest=self._active_tasks.automatic_elections().furthest)

        try:
            if request.kind == UNCLEAN:
                await self._active_tasks.automatic_elections().wait_for_reports(request.partitions)
        except StreamkeepError as error:
            return ElectLeadersResponse(error=to_proto(error))
        return await answer(self._controller, elect, ElectLeadersResponse)

    async def alter_set_aside(self, request: AlterSetAsideRequest, _info: CallInfo) -> AlterSetAsideResponse:
        try:
            leaving = self._active_tasks.session_manager().leaving
            alter = partial(
                alter_set_aside, request=request, now_ms=self._controller.now_ms(), leaving=leaving
            )
            response = (await self._controller.execute(alter, is_long=bool(request.set_aside))).answer
        except StreamkeepError as error:
            return AlterSetAsideResponse(error=to_proto(error))
        if (response.taken_back or response.disabled) and not request.validate_only:
            self._active_tasks.judge_afresh()
        return response

    async def drain_broker(self, request: DrainBrokerRequest, _info: CallInfo) -> DrainBrokerResponse:
        return await answer(self._controller, partial(drain_broker, request=request), DrainBrokerResponse)

    async def remove_broker(self, request: RemoveBrokerRequest, _info: CallInfo) -> RemoveBrokerResponse:
        return await answer(self._controller, partial(remove_broker, request=request), RemoveBrokerResponse)
