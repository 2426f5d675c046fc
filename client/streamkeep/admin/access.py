"""Administration of users, ACLs and quotas."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep.admin.base import AdminBase
from streamkeep.coordinators import Whom
from streamkeep_common import methods
from streamkeep_common.authorization.validation import (
    MAX_QUOTA_LIMIT,
    check_acl,
    check_attempt,
    check_quota_entity,
    check_user_name,
)
from streamkeep_common.client_log import get_logger
from streamkeep_common.image.access import (
    QUOTA_LIMITS,
    Acl,
    Quota,
    acl_from_record,
    acl_to_record,
    quota_from_record,
    quota_to_record,
)
from streamkeep_common.security.scram import make_verifier
from streamkeep_proto.v1.authorization_pb2 import (
    AlterAclsRequest,
    AlterQuotaRequest,
    AlterUserRequest,
    CheckAccessRequest,
    ListAclsRequest,
    ListQuotasRequest,
    ListUsersRequest,
)
from streamkeep_proto.v1.metadata_pb2 import AclRecord, UserRecord

_logger = get_logger(__name__)


class AccessDecision(NamedTuple):
    """The answer of `Admin.check_access`; true if allowed. `acl` is None for a super user and if no rule
    matches."""

    allowed: bool
    reason: str
    acl: Acl | None

    def __bool__(self) -> bool:
        return self.allowed


class AccessAdmin(AdminBase):
    """See `Admin`."""

    # --- users ---

    async def create_user(self, name: str, password: str, *, validate_only: bool = False) -> None:
        """Create the principal `User:name`. Only a salted verifier is sent and stored, never the password.
        Raises UserExistsError."""
        request = AlterUserRequest(user=_user(name, password), create=True, validate_only=validate_only)
        await self._ask(Whom.ACTIVE, methods.ALTER_USER, request)

    async def set_password(self, name: str, password: str, *, validate_only: bool = False) -> None:
        """Replace a user's password. Raises UnknownUserError."""
        request = AlterUserRequest(user=_user(name, password), validate_only=validate_only)
        await self._ask(Whom.ACTIVE, methods.ALTER_USER, request)

    async def delete_user(self, name: str, *, validate_only: bool = False) -> bool:
        """Delete a user, whose clients are refused from then on. Its ACLs and quotas stay. Returns whether it
        existed."""
        check_user_name(name)
        request = AlterUserRequest(user=UserRecord(name=name), validate_only=validate_only)
        return (await self._ask(Whom.ACTIVE, methods.ALTER_USER, request)).existed

    async def list_users(self) -> list[str]:
        """The names of the users that have a password, sorted."""
        return list((await self._ask(Whom.ANY, methods.LIST_USERS, ListUsersRequest())).names)

    # --- ACLs ---

    async def add_acls(self, acls: Iterable[Acl], *, validate_only: bool = False) -> list[Acl]:
        """Add up to 1,000 rules, all or none, and return those that are new. They are in force within a
        second. Raises ValueError for a malformed one; likely mistakes are logged as warnings."""
        request = AlterAclsRequest(add=_records(acls), validate_only=validate_only)
        response = await self._ask(Whom.ACTIVE, methods.ALTER_ACLS, request)
        _warn(response.warnings)
        return [acl_from_record(each) for each in response.added]

    async def remove_acls(self, acls: Iterable[Acl], *, validate_only: bool = False) -> list[Acl]:
        """Remove exactly these rules, and return those that existed."""
        request = AlterAclsRequest(remove=_records(acls), validate_only=validate_only)
        response = await self._ask(Whom.ACTIVE, methods.ALTER_ACLS, request)
        return [acl_from_record(each) for each in response.removed]

    async def list_acls(self) -> list[Acl]:
        """All rules, sorted by principal."""
        acls: list[Acl] = []
        while True:
            request = ListAclsRequest(after=acl_to_record(acls[-1]) if acls else None)
            response = await self._ask(Whom.ANY, methods.LIST_ACLS, request)
            acls += map(acl_from_record, response.acls)
            if not response.more:
                return acls

    async def check_access(
        self, principal: str, operation: str, resource_type: str, name: str = "", *, host: str = ""
    ) -> AccessDecision:
        """Whether the rules allow this, and which one decides. Without `host`, an IP address, only the rules
        for every host apply."""
        check_attempt(principal, host, operation, resource_type, name)
        request = CheckAccessRequest(
            principal=principal, host=host, operation=operation, resource_type=resource_type, name=name
        )
        response = await self._ask(Whom.ANY, methods.CHECK_ACCESS, request)
        _warn(response.warnings)
        acl = acl_from_record(response.acl) if response.HasField("acl") else None
        return AccessDecision(response.allowed, response.reason, acl)

    # --- quotas ---

    async def set_quota(self, quota: Quota, *, validate_only: bool = False) -> Quota:
        """Set the limits that are not None and keep the others. Returns the whole quota."""
        limits = [limit for name in QUOTA_LIMITS if (limit := getattr(quota, name)) is not None]
        if not limits or not all(isinstance(each, int) and 1 <= each <= MAX_QUOTA_LIMIT for each in limits):
            raise ValueError(
                f"a quota needs at least one limit, each a whole number from 1 to {MAX_QUOTA_LIMIT}"
            )
        return await self._alter_quota(quota, validate_only=validate_only)

    async def remove_quota(
        self,
        principal: str = "",
        client_id: str = "",
        *,
        limits: Iterable[str] | None = None,
        validate_only: bool = False,
    ) -> Quota:
        """Remove the limits that are named, by default all. Returns what is left."""
        names = set(QUOTA_LIMITS if limits is None else limits)
        if not names <= set(QUOTA_LIMITS):
            raise ValueError(f"limits takes a list out of {', '.join(QUOTA_LIMITS)}, not {limits!r}")
        quota = Quota(principal, client_id, **dict.fromkeys(names, 0))
        return await self._alter_quota(quota, validate_only=validate_only)

    async def list_quotas(self) -> list[Quota]:
        """All quotas, sorted by principal and client id."""
        response = await self._ask(Whom.ANY, methods.LIST_QUOTAS, ListQuotasRequest())
        return [quota_from_record(each) for each in response.quotas]

    async def _alter_quota(self, quota: Quota, *, validate_only: bool) -> Quota:
        check_quota_entity(quota.principal, quota.client_id)
        request = AlterQuotaRequest(quota=quota_to_record(quota), validate_only=validate_only)
        response = await self._ask(Whom.ACTIVE, methods.ALTER_QUOTA, request)
        _warn(response.warnings)
        return quota_from_record(response.quota)


def _user(name: str, password: str) -> UserRecord:
    check_user_name(name)
    return UserRecord(name=name, **make_verifier(password)._asdict())


def _records(acls: Iterable[Acl]) -> list[AclRecord]:
    rules = list(acls)
    if not all(isinstance(each, Acl) for each in rules):
        raise TypeError("acls takes a list of Acl, also for a single rule")
    for each in rules:
        check_acl(each)
    return [acl_to_record(each) for each in rules]


def _warn(warnings: Iterable[str]) -> None:
    for warning in warnings:
        _logger.warning(warning)
