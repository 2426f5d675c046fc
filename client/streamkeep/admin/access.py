"""Helpers for the `Admin` methods that manage users and ACLs: argument checks, the result of
`check_access`, and listing and copying rules as they are stored.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep_common import methods
from streamkeep_common.authorization.validation import (
    check_acl,
    check_user_name,
)
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import raise_if_error
from streamkeep_common.image.access import (
    Acl,
    acl_from_record,
    acl_to_record,
)
from streamkeep_common.security.scram import make_verifier
from streamkeep_proto.v1.authorization_pb2 import AlterAclsRequest, AlterAclsResponse, ListAclsRequest
from streamkeep_proto.v1.metadata_pb2 import AclRecord, UserRecord

_logger = get_logger(__name__)


class AccessDecision(NamedTuple):
    """The result of `Admin.check_access`, which is true if access is allowed. `acl` is the deciding rule,
    or None for a super user and when no rule matches."""

    allowed: bool
    reason: str
    acl: Acl | None

    def __bool__(self) -> bool:
        return self.allowed


def user_record(name: str, password: str) -> UserRecord:
    check_user_name(name)
    return make_verifier(password).to_record(name)


def acl_records(acls: Iterable[Acl]) -> list[AclRecord]:
    rules = list(acls)
    if not all(isinstance(each, Acl) for each in rules):
        raise TypeError("acls takes a list of Acl, even for a single rule")
    for each in rules:
        check_acl(each)
    return [acl_to_record(each) for each in rules]


async def stored_acls(client: Client, *, timeout_s: float | None = None) -> list[AclRecord]:
    """Return all rules as they are stored. Unlike an `Acl`, a record tells the reach of a star."""
    records: list[AclRecord] = []
    while True:
        page = await client.coordinators.ask(
            Target.ANY,
            methods.LIST_ACLS,
            ListAclsRequest(after=records[-1] if records else None, with_subjects=True),
            timeout_s=timeout_s or client.request_timeout_s,
            check=lambda response: raise_if_error(response.error),
        )
        records += page.acls
        if not page.more:
            return records


async def copy_acls(
    client: Client, records: Iterable[AclRecord], *, validate_only: bool = False
) -> list[Acl]:
    """Add up to 1,000 rules that were stored elsewhere, and return the new ones. Stars keep their reach."""
    response = await alter_acls(
        client, AlterAclsRequest(add=records, is_copy=True, validate_only=validate_only)
    )
    log_warnings(response.warnings)
    return [acl_from_record(each) for each in response.added]


async def alter_acls(client: Client, request: AlterAclsRequest) -> AlterAclsResponse:
    """Change the rules, and leave the cluster's warnings to the caller."""
    return await client.coordinators.ask(
        Target.ACTIVE,
        methods.ALTER_ACLS,
        request,
        timeout_s=client.request_timeout_s,
        check=lambda response: raise_if_error(response.error),
    )


def log_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        _logger.warning(warning)
