"""SessionService, on the active coordinator: brokers register, send heartbeats and get producer ids."""

from __future__ import annotations

import logging
from functools import partial
from typing import Any

from streamkeep_common.errors import (
    BrokerIdInUseError,
    InvalidRequestError,
    MetadataRolledBackError,
    NotActiveError,
    NotInitializedError,
    StaleBrokerEpochError,
    StreamkeepError,
    UnavailableError,
    to_proto,
)
from streamkeep_common.image import ClusterImage
from streamkeep_common.image.history import check_history
from streamkeep_common.methods import (
    ALLOCATE_PRODUCER_IDS,
    ALTER_PARTITIONS,
    ALTER_TIERS,
    PROBE_COORDINATOR,
    REPORT_REPLICAS,
    SESSION,
    SESSION_SERVICE,
)
from streamkeep_common.minimum_level import check_not_outdated, is_outdated
from streamkeep_common.seams import CallInfo, Clock, ServerStream, Service, UnaryMethod
from streamkeep_common.seams.network import UnaryHandler
from streamkeep_common.version import MAX_VERSION_LENGTH
from streamkeep_coordinator.active_tasks import ActiveTasks
from streamkeep_coordinator.broker_session import BrokerSession
from streamkeep_coordinator.consensus import Consensus
from streamkeep_coordinator.controller import Committed, Controller
from streamkeep_coordinator.metadata import Decision
from streamkeep_coordinator.metadata.brokers import allocate_producer_ids
from streamkeep_coordinator.metadata.decision import Draft
from streamkeep_coordinator.metadata.leadership.alter_partitions import alter_partitions
from streamkeep_coordinator.metadata.leadership.replica_reports import report_replicas
from streamkeep_coordinator.metadata.limits import MAX_REPLICATED_PER_REQUEST
from streamkeep_coordinator.metadata.registration import check_cluster, delays_upgrade, register_broker
from streamkeep_coordinator.services.commands import answer
from streamkeep_coordinator.services.requests import check_cluster_epoch, first_message
from streamkeep_coordinator.services.tier import serve_alter_tiers
from streamkeep_coordinator.session_manager import SessionManager
from streamkeep_proto.v1.coordinator_pb2 import (
    AllocateProducerIdsRequest,
    AllocateProducerIdsResponse,
    AlterPartitionsRequest,
    AlterPartitionsResponse,
    BrokerRegistered,
    RegisterBroker,
    ReportReplicasRequest,
    ReportReplicasResponse,
    SessionRequest,
    SessionResponse,
)
from streamkeep_proto.v1.vitals_pb2 import METADATA_ROUTE

_ASK_ANOTHER = (NotActiveError, NotInitializedError)
"""The errors that tell a broker to try another coordinator.

They are routine, because brokers find the active coordinator by trying each one in turn.
"""


SessionStream = ServerStream[SessionRequest, SessionResponse]


_logger = logging.getLogger(__name__)


class ReplicaCalls:
    """The SessionService RPCs with which brokers propose ISR changes and report on their replicas."""

    def __init__(self, controller: Controller, active_tasks: ActiveTasks) -> None:
        self._controller = controller
        self._active_tasks = active_tasks

    def handlers(self) -> dict[UnaryMethod[Any, Any], UnaryHandler]:
        return {ALTER_PARTITIONS: self.alter_partitions, REPORT_REPLICAS: self.report_replicas}

    async def alter_partitions(
        self, request: AlterPartitionsRequest, _info: CallInfo
    ) -> AlterPartitionsResponse:
        return await answer(
            self._controller, partial(self._altered, request=request), AlterPartitionsResponse
        )

    async def report_replicas(
        self, request: ReportReplicasRequest, _info: CallInfo
    ) -> ReportReplicasResponse:
        try:
            _check_count(len(request.replicas))
            elections = self._active_tasks.automatic_elections()
            response = (await self._controller.execute(partial(report_replicas, request=request))).answer
        except StreamkeepError as error:
            return ReportReplicasResponse(error=to_proto(error))
        elections.add_reports(request, response)
        return response

    def _altered(
        self, image: ClusterImage, request: AlterPartitionsRequest
    ) -> Decision[AlterPartitionsResponse]:
        _check_count(len(request.partitions))
        return alter_partitions(image, request, leaving=self._active_tasks.session_manager().leaving)


def _check_count(partitions: int) -> None:
    if partitions > MAX_REPLICATED_PER_REQUEST:
        raise InvalidRequestError(
            f"the request lists {partitions} partitions, but the limit is {MAX_REPLICATED_PER_REQUEST}: "
            "split it into several requests"
        )


class SessionService:
    """Serves broker sessions. Brokers receive the session timeout and heartbeat interval on registration."""

    def __init__(
        self,
        controller: Controller,
        consensus: Consensus,
        active_tasks: ActiveTasks,
        clock: Clock,
        *,
        session_timeout_ms: int,
        heartbeat_interval_ms: int,
    ) -> None:
        self._controller = controller
        self._consensus = consensus
        self._active_tasks = active_tasks
        self._clock = clock
        self._session_timeout_ms = session_timeout_ms
        self._heartbeat_interval_ms = heartbeat_interval_ms

    def service(self) -> Service:
        unary: dict[UnaryMethod[Any, Any], UnaryHandler] = {
            ALLOCATE_PRODUCER_IDS: self.allocate_producer_ids,
            ALTER_TIERS: partial(serve_alter_tiers, self._controller),
            **ReplicaCalls(self._controller, self._active_tasks).handlers(),
        }
        probe = partial(self._active_tasks.echoes.answer, METADATA_ROUTE)
        return Service(SESSION_SERVICE, unary, {SESSION: self.session, PROBE_COORDINATOR: probe})

    async def session(self, stream: SessionStream) -> None:
        """Register the broker, then serve its session until the stream ends."""
        request = await first_message(stream)
        if request is None:
            return
        try:
            session = await self._register(stream, request)
        except StreamkeepError as error:
            is_routine = isinstance(error, _ASK_ANOTHER) or is_outdated(self._controller.image.feature_level)
            level = logging.DEBUG if is_routine else logging.WARNING
            _logger.log(level, "rejected the registration of a broker at %s: %s", stream.info.peer, error)
            await stream.send(SessionResponse(error=to_proto(error)))
            return
        await session.run()

    async def allocate_producer_ids(
        self, request: AllocateProducerIdsRequest, _info: CallInfo
    ) -> AllocateProducerIdsResponse:
        command = partial(
            allocate_producer_ids, broker_id=request.broker_id, broker_epoch=request.broker_epoch
        )
        return await answer(self._controller, command, AllocateProducerIdsResponse)

    async def _register(self, stream: SessionStream, request: SessionRequest) -> BrokerSession:
        if request.WhichOneof("request") != "register":
            raise InvalidRequestError("a session stream must begin with a registration")
        register: RegisterBroker = request.register
        self._note_if_older(register)
        session_manager = self._active_tasks.session_manager()
        check_not_outdated(register.max_feature_level, f"broker {register.broker_id}")
        check_cluster_epoch(register.cluster_epoch, self._consensus.cluster_epoch)
        await self._check_history(register)
        await self._check_is_free(session_manager, register)
        done = await self._commit(session_manager, register)
        broker = self._controller.image.brokers.get(register.broker_id)
        if broker is None:
            raise UnavailableError(f"broker {register.broker_id} was removed while it registered: try again")
        if broker.broker_epoch != done.answer:
            raise StaleBrokerEpochError(f"another process with broker id {broker.broker_id} has registered")
        registered = BrokerRegistered(
            cluster_id=self._controller.image.cluster_id,
            broker_epoch=done.answer,
            metadata_index=done.index,
            session_timeout_ms=self._session_timeout_ms,
            heartbeat_interval_ms=self._heartbeat_interval_ms,
            cluster_epoch=self._consensus.cluster_epoch,
            time_ms=self._clock.now_ms(),
        )
        await stream.send(SessionResponse(registered=registered))
        _logger.info("broker %d opened a session at epoch %d", broker.broker_id, broker.broker_epoch)
        session_manager.versions[register.broker_id] = register.version[:MAX_VERSION_LENGTH]
        return BrokerSession(
            stream,
            self._controller,
            session_manager,
            self._clock,
            broker_id=register.broker_id,
            broker_epoch=done.answer,
            incarnation_id=register.incarnation_id,
            registered_index=done.index,
        )

    def _note_if_older(self, register: RegisterBroker) -> None:
        """Put off the automatic upgrade while this cluster has a broker that would not survive it."""
        image = self._controller.image
        is_ours = register.cluster_id in ("", image.cluster_id)
        if is_outdated(image.feature_level) and is_ours and delays_upgrade(image, register):
            self._active_tasks.upgrade.older_server_called(f"broker {register.broker_id}")

    async def _commit(self, session_manager: SessionManager, register: RegisterBroker) -> Committed[int]:
        """Commit the broker's registration and return its epoch.

        The broker's existing session cannot expire while the commit is in progress.
        """
        sessions = session_manager.sessions
        now_s = self._clock.monotonic()
        continued = sessions.registration_began(register.broker_id, register.incarnation_id, now_s)
        try:
            return await session_manager.execute_for(
                partial(register_broker, request=register), register.broker_id
            )
        finally:
            if continued is not None:
                sessions.registration_ended(continued, self._clock.monotonic())

    async def _check_history(self, register: RegisterBroker) -> None:
        """Raise MetadataRolledBackError if the broker has seen metadata that this cluster's log lacks."""
        check_cluster(self._controller.image, register)
        try:
            check_history(self._controller.image, register.seen)
        except MetadataRolledBackError:
            # This error makes the broker exit, and this coordinator may merely be behind or replaced. An
            # empty command waits for all that it has proposed, and for a majority to confirm it.
            await self._controller.execute(lambda image: Draft(image).decide(None))
            check_history(self._controller.image, register.seen)

    async def _check_is_free(self, session_manager: SessionManager, register: RegisterBroker) -> None:
        """Raise BrokerIdInUseError if another live process has this broker id."""
        try:
            session_manager.sessions.check_may_register(register.broker_id, register.incarnation_id)
        except BrokerIdInUseError:
            # This error makes the broker exit, so it must not be based on the outdated sessions of a replaced
            # coordinator. Check with a majority that this coordinator is still the active one.
            await self._controller.confirm()
            raise
