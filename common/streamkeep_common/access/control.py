"""Enforces a server's ACLs and quotas by wrapping its RPC handlers, for both gRPC and direct TCP calls."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from google.protobuf.message import Message

from streamkeep_common.access.audit import AuditLog
from streamkeep_common.access.audit_file import AuditFile
from streamkeep_common.access.caller import Caller, Policy
from streamkeep_common.access.rules import NO_RULE, Rule, Rules
from streamkeep_common.access.throttling import Throttling
from streamkeep_common.authorization.terms import TOPIC, WRITE
from streamkeep_common.errors import InvalidSettingError
from streamkeep_common.image import ClusterImage, ScramVerifier
from streamkeep_common.seams import CallInfo, Clock, Disk, RpcError, ServerStream, Service, Status, Workers
from streamkeep_common.seams.network import ANONYMOUS, StreamHandler, UnaryHandler
from streamkeep_common.server.metrics import Metrics
from streamkeep_common.settings.authorization import AuthorizationSettings
from streamkeep_proto.v1.groups_pb2 import CommitOffsetsRequest


class AccessControl:
    """Enforces a server's quotas, and also its ACLs if `is_enforcing`.

    `is_loaded` tells whether the server's metadata (`image`) has caught up with the cluster since the server
    started. This class implements `security.accounts.Accounts`.
    """

    def __init__(
        self,
        server: str,
        settings: AuthorizationSettings,
        *,
        image: Callable[[], ClusterImage],
        is_loaded: Callable[[], bool],
        clock: Clock,
        disk: Disk,
        workers: Workers,
        metrics: Metrics,
    ) -> None:
        refusals = metrics.counter("refusals", "Denied requests and denied items within requests.", ["kind"])
        throttled = metrics.counter("throttled_seconds", "Time for which clients were throttled by quotas.")
        self._settings, self._disk, self._workers = settings, disk, workers
        self.is_enforcing = settings.authorizer == "acl"
        self.policy = Policy(image, is_loaded, settings.super_users)
        self.throttling = Throttling(image, clock, throttled.inc)
        self._audit = AuditLog(server, clock, lambda kind: refusals.labels(kind).inc())

    def start(self) -> None:
        """Check the authorization settings and open the audit log. Raises InvalidSettingError."""
        settings = self._settings
        if self.is_enforcing and not (settings.broker_principals and settings.coordinator_principals):
            raise InvalidSettingError(
                "authorizer=acl needs broker_principals and coordinator_principals; without them, servers "
                "would deny each other's requests"
            )
        if settings.audit_log:
            self._audit.file = AuditFile(Path(settings.audit_log).absolute(), self._disk, self._workers)

    async def stop(self) -> None:
        await self._audit.close()

    @property
    def is_loaded(self) -> bool:
        return self.policy.is_loaded()

    def verifier(self, user: str) -> ScramVerifier | None:
        return self.policy.image().access.users.get(user)

    def refused(self, info: CallInfo, path: str, user: str, reason: str) -> None:
        self._audit.refusal("authentication", info, path, {"user": user, "rule": reason})

    def logged_in(self, info: CallInfo, path: str) -> None:
        self._audit.login(info, path)

    def audit_reset(
        self, info: CallInfo, path: str, request: CommitOffsetsRequest, response: Message | None
    ) -> None:
        """Audit a commit if it is an offset reset, and the settings ask for that."""
        is_progress = request.member_id or request.is_from_consumer
        if (
            self._settings.audit_offset_resets == "on"
            and request.topics
            and not (is_progress or request.validate_only)
        ):
            self._audit.offset_reset(info, path, request, response, self.policy.image())

    def write_auditor(self, info: CallInfo, topic: str) -> Callable[[Mapping[str, object], str], None] | None:
        """Return a function that audits an allowed write to `topic`, given its description and outcome.

        Return None if this server does not audit this client's administration.
        """
        if self.is_enforcing:
            grounds = [self.caller(info, "").decide(WRITE, TOPIC, topic).reason]
        else:
            grounds = self._audited_grounds(None, info, NO_RULE)
        return partial(self._audit.administrative_write, info, topic, grounds[0]) if grounds else None

    def caller(self, info: CallInfo, path: str) -> Caller:
        return Caller(self.policy, self._audit, info, path)

    def guard(self, services: Sequence[Service], rules: Rules) -> list[Service]:
        """Return the services with each RPC's handler wrapped in its access check from `rules`.

        If ACLs are enforced, an RPC without a rule is denied.
        """

        def wrap(wrapper: Callable[..., Any], handlers: Any) -> dict[Any, Any]:
            return {
                method: partial(wrapper, method.path, rules.get(method, NO_RULE), handler)
                for method, handler in handlers.items()
            }

        return [
            replace(
                each,
                unary=wrap(self._answer, each.unary),
                streams=wrap(self._serve, each.streams) if self.is_enforcing else each.streams,
            )
            for each in services
        ]

    async def _serve(
        self, path: str, rule: Rule, handler: StreamHandler, stream: ServerStream[Any, Any]
    ) -> None:
        await rule.guard(self._admit(stream.info, path, rule), stream, handler)

    async def _answer(
        self, path: str, rule: Rule, handler: UnaryHandler, request: Message, info: CallInfo
    ) -> Message:
        may_be_server = info.is_broker or info.is_coordinator or not self._settings.names_servers
        if not (rule.between_servers and may_be_server):
            await self.throttling.delay_call(info, request.ByteSize() if rule.commits else 0)
        caller = self._admit(info, path, rule) if self.is_enforcing or rule.always_checked else None

        async def proceed(allowed: Message) -> Message:
            grounds = self._audited_grounds(caller, info, rule) if rule.audited else []
            response, before = None, self.policy.image()
            try:
                response = await handler(allowed, info)
                return response
            finally:
                if grounds:
                    self._audit.administration(info, path, allowed, response, rules=grounds, image=before)
                elif isinstance(allowed, CommitOffsetsRequest):
                    self.audit_reset(info, path, allowed, response)

        return await (proceed(request) if caller is None else rule.guard(caller, request, proceed))

    def _admit(self, info: CallInfo, path: str, rule: Rule) -> Caller:
        """Return the object that checks this caller's permissions.

        Raises RpcError(UNAVAILABLE), which is retriable, if the call needs the ACLs before they are loaded.
        """
        caller = self.caller(info, path)
        if not (self.is_loaded or caller.is_super_user or _is_server_call(info, rule)):
            raise RpcError(Status.UNAVAILABLE, "the server is starting and has not loaded the ACLs yet")
        return caller

    def _audited_grounds(self, caller: Caller | None, info: CallInfo, rule: Rule) -> list[str]:
        """Return the reasons why the call was allowed, such as the matching ACLs, for the audit log.

        An empty list means that the call is not audited, as with routine calls between servers.
        """
        if caller is not None:
            return [each.reason for each in caller.grants]
        is_anonymous = info.principal == ANONYMOUS
        if _is_server_call(info, rule) or (is_anonymous and rule.between_servers):
            return []
        is_wanted = self._settings.audit_log or self._settings.serves_tls or not is_anonymous
        return ["the authorizer is off"] if is_wanted else []


def _is_server_call(info: CallInfo, rule: Rule) -> bool:
    return rule.between_servers and (info.is_broker or info.is_coordinator)
