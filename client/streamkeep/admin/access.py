"""Helpers for the `Admin` methods that manage users and ACLs: argument checks and the result of
`check_access`.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from streamkeep_common.authorization.validation import (
    check_acl,
    check_user_name,
)
from streamkeep_common.client_log import get_logger
from streamkeep_common.image.access import (
    Acl,
    acl_to_record,
)
from streamkeep_common.security.scram import make_verifier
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


def log_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        _logger.warning(warning)
