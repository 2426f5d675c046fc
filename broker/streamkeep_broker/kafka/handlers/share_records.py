"""Handles ShareFetch and ShareAcknowledge requests: finds their session, and passes them to `data_path`."""

from __future__ import annotations

from typing import Final

from streamkeep_broker.broker_services import BrokerServices
from streamkeep_broker.groups.membership import check_name
from streamkeep_broker.kafka.call import Call
from streamkeep_broker.kafka.data_path.share_acknowledge import Outcomes, ShareAcknowledge
from streamkeep_broker.kafka.data_path.share_fetch import ROUND_TRIP_S, ShareFetch
from streamkeep_broker.kafka.relay.acknowledgements import ShareError
from streamkeep_broker.kafka.relay.sessions import SessionKey, ShareSession, ShareSessions
from streamkeep_broker.kafka.routes import Access, Handlers, handles
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.share_records import (
    CLOSING_EPOCH,
    OPENING_EPOCH,
    SHARE_ACKNOWLEDGE,
    SHARE_FETCH,
    AcknowledgedPartition,
    AcknowledgedTopic,
    LeaderIdAndEpoch,
    ShareAcknowledgeRequest,
    ShareAcknowledgeResponse,
    ShareFetchRequest,
    ShareFetchResponse,
)
from streamkeep_broker.services.conversions import Conversions
from streamkeep_common.authorization.quotas import FETCH_BYTES
from streamkeep_common.authorization.terms import GROUP, READ
from streamkeep_common.errors import InvalidGroupRequestError

LEAVE_WAIT_S: Final = 1.0
"""How long the request that closes a session waits for its records to be back in their queues."""

_ACCESS: Final = Access(needs=[(READ, GROUP)], note="Each partition also needs `read` on its topic.")


class ShareRecordHandlers(Handlers):
    """Handles ShareFetch and ShareAcknowledge requests."""

    def __init__(self, broker: BrokerServices) -> None:
        super().__init__(broker)
        self._sessions = ShareSessions(broker)
        self._conversions = Conversions(broker.produce)

    def close(self) -> None:
        self._sessions.stop()

    @handles(SHARE_FETCH, access=_ACCESS, quota=FETCH_BYTES)
    async def share_fetch(self, request: ShareFetchRequest, call: Call) -> ShareFetchResponse:
        try:
            session, acknowledge = self._begin(request, call)
            fetch = ShareFetch(self.broker, call, request, session, self._conversions)
            try:
                session.update_partitions(request)
                await fetch.ask()
                outcomes = await self._confirm(session, acknowledge)
                await fetch.acquire()
            finally:
                fetch.finish()
        except ShareError as error:
            return ShareFetchResponse(error_code=error.code, error_message=error.message)
        return ShareFetchResponse(
            acquisition_lock_timeout_ms=self._lock_ms(session), responses=fetch.responses(outcomes)
        )

    @handles(SHARE_ACKNOWLEDGE, access=_ACCESS)
    async def share_acknowledge(
        self, request: ShareAcknowledgeRequest, call: Call
    ) -> ShareAcknowledgeResponse:
        try:
            session, acknowledge = self._begin(request, call)
        except ShareError as error:
            return ShareAcknowledgeResponse(error_code=error.code, error_message=error.message)
        # A consumer that has finished a full response is about to fetch. Asking now saves the host a write.
        if (session.has_backlog or session.permit.is_watching) and not session.has_locks:
            session.want_until(self.broker.clock.monotonic() + max(ROUND_TRIP_S, session.rotation_s))
        session.report_state()
        responses = []
        for topic_id, outcomes in (await self._confirm(session, acknowledge)).items():
            partitions = [
                AcknowledgedPartition(
                    partition_index=index,
                    error_code=each.code,
                    error_message=each.message,
                    current_leader=LeaderIdAndEpoch(),
                )
                for index, each in outcomes.items()
            ]
            responses.append(AcknowledgedTopic(topic_id=topic_id, partitions=partitions))
        return ShareAcknowledgeResponse(
            acquisition_lock_timeout_ms=self._lock_ms(session), responses=responses
        )

    def _begin(
        self, request: ShareFetchRequest | ShareAcknowledgeRequest, call: Call
    ) -> tuple[ShareSession, ShareAcknowledge]:
        """Find or open the request's session, apply its acknowledgements, and close it if it says so."""
        key, epoch = _session_key(request, call), request.share_session_epoch
        if isinstance(request, ShareFetchRequest):
            _check_fetch(request)
        is_opening = epoch == OPENING_EPOCH and isinstance(request, ShareFetchRequest)
        session = self._sessions.open(key, call) if is_opening else self._sessions.resume(key, epoch)
        session.begin_request()
        acknowledge = ShareAcknowledge(self.broker, call, session)
        acknowledge.apply(request)
        if epoch == CLOSING_EPOCH:
            self._sessions.close(session, fails_locked=True)
        return session, acknowledge

    async def _confirm(self, session: ShareSession, acknowledge: ShareAcknowledge) -> Outcomes:
        outcomes = await acknowledge.confirm()
        if session.is_closed:
            await session.wait_until(lambda: not session.links, self.broker.clock.monotonic() + LEAVE_WAIT_S)
        return outcomes

    def _lock_ms(self, session: ShareSession) -> int:
        return session.config.lock_ms if session.config else self.broker.settings.kafka_share_record_lock_ms


def _session_key(request: ShareFetchRequest | ShareAcknowledgeRequest, call: Call) -> SessionKey:
    group, member_id = request.group_id or "", request.member_id or ""
    if code := call.check(READ, GROUP, group):
        raise ShareError(code, "this request needs the permission to read the group")
    try:
        check_name("a group name", group)
        check_name("a member id", member_id)
    except InvalidGroupRequestError as error:
        raise ShareError(ErrorCode.INVALID_REQUEST, error.message) from None
    return SessionKey(call.info.principal, group, member_id)


def _check_fetch(request: ShareFetchRequest) -> None:
    if request.is_renew_ack and (
        request.max_wait_ms or request.min_bytes or request.max_bytes or request.max_records
    ):
        raise ShareError(ErrorCode.INVALID_REQUEST, "a request that renews locks cannot ask for records")
    partitions = (each for topic in request.topics for each in topic.partitions)
    if request.share_session_epoch == OPENING_EPOCH and any(
        each.acknowledgement_batches for each in partitions
    ):
        raise ShareError(
            ErrorCode.INVALID_REQUEST, "a request that opens a session cannot acknowledge records"
        )
