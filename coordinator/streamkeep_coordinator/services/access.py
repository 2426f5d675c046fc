"""AccessService: administration of users, ACLs and quotas."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable
from functools import partial
from itertools import islice
from typing import Any

from google.protobuf.message import Message

from streamkeep_common import methods
from streamkeep_common.authorization.authorizer import Authorizer, leaves_out
from streamkeep_common.authorization.terms import (
    ANY_PRINCIPAL,
    GROUP_PREFIX,
    NOT_ENFORCED,
    SUBJECT,
    TOPIC,
    USER_PREFIX,
)
from streamkeep_common.authorization.validation import check_attempt
from streamkeep_common.errors import StreamkeepError, to_proto
from streamkeep_common.image import Acl, ClusterImage
from streamkeep_common.image.access import acl_from_record, acl_to_record, quota_to_record, stored_record
from streamkeep_common.seams import CallInfo, Service, UnaryMethod
from streamkeep_common.seams.network import UnaryHandler
from streamkeep_common.settings.authorization import AuthorizationSettings
from streamkeep_common.topics import INTERNAL_PREFIX
from streamkeep_coordinator.controller import Controller
from streamkeep_coordinator.metadata import Decision
from streamkeep_coordinator.metadata.access import (
    alter_acls,
    alter_quota,
    alter_user,
    import_users,
    principal_warnings,
    validating,
)
from streamkeep_coordinator.services.commands import answer
from streamkeep_coordinator.services.reads import Reads
from streamkeep_coordinator.services.unmatched import unmatched_principals
from streamkeep_proto.v1.authorization_pb2 import (
    AlterAclsRequest,
    AlterAclsResponse,
    AlterQuotaResponse,
    AlterUserResponse,
    CheckAccessRequest,
    CheckAccessResponse,
    ExportUsersRequest,
    ExportUsersResponse,
    ImportUsersResponse,
    ListAclsRequest,
    ListAclsResponse,
    ListQuotasRequest,
    ListQuotasResponse,
    ListUsersRequest,
    ListUsersResponse,
    UserMechanisms,
)

ACLS_PER_PAGE = 2_000
USERS_PER_PAGE = 1_000


_logger = logging.getLogger(__name__)


class AccessService:
    """Serves the RPCs that change and list users, ACLs and quotas. Reads are linearizable."""

    def __init__(self, controller: Controller, reads: Reads, settings: AuthorizationSettings) -> None:
        self._controller = controller
        self._reads = reads
        self._settings = settings
        self._super_users = settings.super_users
        self._warnings = [NOT_ENFORCED] if settings.authorizer == "off" else []

    def service(self) -> Service:
        unary: dict[UnaryMethod[Any, Any], UnaryHandler] = {
            methods.ALTER_USER: partial(self._change, alter_user, AlterUserResponse),
            methods.ALTER_QUOTA: partial(self._change, alter_quota, AlterQuotaResponse),
            methods.ALTER_ACLS: self._alter_acls,
            methods.LIST_USERS: partial(self._read, _list_users, ListUsersResponse),
            methods.EXPORT_USERS: partial(self._read, self._export_users, ExportUsersResponse),
            methods.IMPORT_USERS: partial(
                self._change, partial(import_users, super_users=self._super_users), ImportUsersResponse
            ),
            methods.LIST_ACLS: partial(self._read, _list_acls, ListAclsResponse),
            methods.LIST_QUOTAS: partial(self._read, _list_quotas, ListQuotasResponse),
            methods.CHECK_ACCESS: partial(self._read, self._check_access, CheckAccessResponse),
        }
        return Service(methods.ACCESS_SERVICE, unary, {})

    async def _change(
        self,
        decide: Callable[..., Decision[Message]],
        response: Callable[..., Message],
        request: Message,
        _info: CallInfo,
    ) -> Message:
        return await answer(self._controller, partial(decide, request=request), response)

    async def _alter_acls(self, request: AlterAclsRequest, info: CallInfo) -> AlterAclsResponse:
        """Change ACLs.

        The command runs on another thread, because computing its warnings scans all topics.
        """
        try:
            done = await self._controller.execute(partial(alter_acls, request=request), is_long=True)
        except StreamkeepError as error:
            return AlterAclsResponse(error=to_proto(error))
        done.answer.warnings.extend(self._warnings)
        for principal in sorted({acl.principal for acl in request.add} & set(self._super_users)):
            done.answer.warnings.append(f"{principal} is a super user, to which no rule applies")
        done.answer.warnings.extend(
            unmatched_principals((acl.principal for acl in request.add), self._settings)
        )
        if info.headers.forwarded_for:  # Kafka's protocol cannot return warnings.
            for warning in done.answer.warnings:
                _logger.warning("ACLs from %s: %s", info.principal, warning)
        return done.answer

    async def _read(
        self,
        read: Callable[..., Message],
        response: Callable[..., Message],
        request: Message,
        _info: CallInfo,
    ) -> Message:
        try:
            return read(await self._reads.linearizable(), request)
        except StreamkeepError as error:
            return response(error=to_proto(error))

    def _export_users(self, image: ClusterImage, request: ExportUsersRequest) -> ExportUsersResponse:
        names = sorted(name for name in image.access.users if name > request.after)
        page = names[:USERS_PER_PAGE]
        response = ExportUsersResponse(next_after=page[-1] if len(names) > len(page) else "")
        for name in page:
            if USER_PREFIX + name in self._super_users:
                response.super_users.append(name)
            else:
                response.users.append(image.access.users[name].to_record(name))
        return response

    def _check_access(self, image: ClusterImage, request: CheckAccessRequest) -> CheckAccessResponse:
        attempt = request.principal, request.host, request.operation, request.resource_type, request.name
        with validating():
            check_attempt(*attempt, groups=request.groups)
        authorizer = Authorizer(image.access.acls, self._super_users, image.access.wide_stars)
        decision = authorizer.decide(*attempt, frozenset(request.groups))
        named = {request.principal, *request.groups}
        rules = [acl for owner in {*named, ANY_PRINCIPAL} for acl in image.access.acls.get(owner, ())]
        misses = sorted(filter(None, (_near_miss(acl, request) for acl in rules)))
        if not decision.allowed:
            misses += _left_out_by(rules, request, image.access.wide_stars)
        if not request.groups:
            groups = (each for each in sorted(image.access.acls) if each.startswith(GROUP_PREFIX))
            misses += (
                f"the rule `{other.acl}` was not checked, because no groups were given"
                for other in (authorizer.decide(*attempt, frozenset([each])) for each in groups)
                if other.allowed != decision.allowed
            )
        return CheckAccessResponse(
            allowed=decision.allowed,
            reason=decision.reason,
            acl=None if decision.acl is None else acl_to_record(decision.acl),
            warnings=[
                *self._warnings,
                *principal_warnings(image, named),
                *unmatched_principals(named, self._settings),
                *misses[:10],
            ],
        )


def _left_out_by(rules: Iterable[Acl], request: CheckAccessRequest, wide_stars: Collection[Acl]) -> list[str]:
    """Explain why the stars among `rules` do not apply, if the request is for an internal topic."""
    return [
        f"the rule `{acl}` leaves out the cluster's own topics, which start with {INTERNAL_PREFIX}"
        for acl in sorted(rules)
        if request.resource_type == TOPIC and leaves_out(acl, request.name, wide_stars)
    ]


def _near_miss(acl: Acl, request: CheckAccessRequest) -> str:
    """Explain why an ACL that almost matches the request does not apply. Return "" for any other ACL."""
    name = request.name[: len(acl.name)] if acl.prefix else request.name
    if acl.resource_type != request.resource_type or acl.name.casefold() not in (name.casefold(), "*"):
        return ""
    if acl.name not in (name, "*"):
        return f"the rule `{acl}` does not match: names are case-sensitive"
    return (
        f"the rule `{acl}` was not checked, because no host was given"
        if acl.host != "*" and not request.host
        else ""
    )


def _list_users(image: ClusterImage, _request: ListUsersRequest) -> ListUsersResponse:
    users = dict(sorted(image.access.users.items()))
    mechanisms = (
        UserMechanisms(
            iterations={name: part.iterations for name, part in each.by_mechanism().items()},
            password_id=each.password_id(),
        )
        for each in users.values()
    )
    return ListUsersResponse(names=list(users), mechanisms=mechanisms)


def _list_acls(image: ClusterImage, request: ListAclsRequest) -> ListAclsResponse:
    after = acl_from_record(request.after)
    known = (
        acl for acl in image.access.sorted_acls() if request.with_subjects or acl.resource_type != SUBJECT
    )
    page = list(islice((acl for acl in known if acl > after), ACLS_PER_PAGE + 1))
    records = (stored_record(each, image.access.wide_stars) for each in page[:ACLS_PER_PAGE])
    return ListAclsResponse(acls=records, more=len(page) > ACLS_PER_PAGE)


def _list_quotas(image: ClusterImage, _request: ListQuotasRequest) -> ListQuotasResponse:
    quotas = image.access.quotas
    return ListQuotasResponse(quotas=[quota_to_record(quotas[key]) for key in sorted(quotas)])
