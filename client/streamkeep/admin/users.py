"""Reads the users of one cluster with their verifiers, and stores them in another."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TypeVar, cast

from google.protobuf.message import Message

from streamkeep._cluster.client import Client
from streamkeep._cluster.coordinators import Target
from streamkeep._cluster.routing import Item
from streamkeep_common import methods
from streamkeep_common.errors import AuthorizationFailedError, raise_if_error
from streamkeep_common.seams.network import UnaryMethod
from streamkeep_proto.v1.authorization_pb2 import (
    ExportUsersRequest,
    ImportUsersRequest,
    ListUsersRequest,
    UserImport,
    UserOutcome,
)
from streamkeep_proto.v1.metadata_pb2 import UserRecord

USERS_AT_A_TIME = 1_000

_GRANT_ADVICE = (
    "No role allows that: grant it with `streamctl acl add PRINCIPAL --operation export-users --cluster`."
)

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


@dataclass(frozen=True, slots=True)
class ExportedUsers:
    """The result of `Admin.export_users`. `users` are secrets, because guessed passwords can be tested
    against their verifiers. `super_users` names the users that were left out.
    """

    users: list[UserRecord] = field(default_factory=list, repr=False)
    super_users: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class ImportedUsers:
    """The result of `Admin.import_users`, as names. The `unchanged` users already had the imported password,
    and the `kept` ones keep another. The names in `super_users` were skipped.
    """

    created: list[str] = field(default_factory=list)
    unchanged: list[str] = field(default_factory=list)
    kept: list[str] = field(default_factory=list)
    super_users: list[str] = field(default_factory=list)


async def export_users(client: Client, *, timeout_s: float) -> ExportedUsers:
    """Return all users with their verifiers, except for super users."""
    exported, request = ExportedUsers(), ExportUsersRequest()
    while True:
        try:
            page = await _ask(client, Target.ANY, methods.EXPORT_USERS, request, timeout_s)
        except AuthorizationFailedError as error:
            raise AuthorizationFailedError(error.message, advice=_GRANT_ADVICE) from None
        exported.users.extend(page.users)
        exported.super_users.extend(page.super_users)
        if not page.next_after:
            return exported
        request = ExportUsersRequest(after=page.next_after)


async def import_users(
    client: Client, users: Sequence[UserImport], *, validate_only: bool = False, timeout_s: float
) -> dict[str, UserOutcome.ValueType]:
    """Store or delete users, and return the outcome for each name."""
    outcomes: dict[str, UserOutcome.ValueType] = {}
    for start in range(0, len(users), USERS_AT_A_TIME):
        part = users[start : start + USERS_AT_A_TIME]
        request = ImportUsersRequest(users=part, validate_only=validate_only)
        response = await _ask(client, Target.ACTIVE, methods.IMPORT_USERS, request, timeout_s)
        outcomes.update(zip((each.user.name for each in part), response.outcomes, strict=True))
    return outcomes


async def password_ids(client: Client) -> dict[str, bytes]:
    """Return the id of each user's password."""
    listed = await _ask(client, Target.ANY, methods.LIST_USERS, ListUsersRequest(), client.request_timeout_s)
    return dict(zip(listed.names, (each.password_id for each in listed.mechanisms), strict=True))


async def _ask(client: Client, target: Target, method: UnaryMethod[Q, R], request: Q, timeout_s: float) -> R:
    return await client.coordinators.ask(
        target, method, request, timeout_s=timeout_s, check=lambda it: raise_if_error(cast("Item", it).error)
    )
