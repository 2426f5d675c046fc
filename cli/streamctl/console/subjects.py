"""Decides which of the schema registry's subjects a user of the console may see and change.

The console calls the registry with its own credentials, since a user's password must not go to a registry
that may be another product. So it applies the cluster's ACLs on subjects itself.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from streamctl.console.visit import Visit
from streamctl.contexts.schema_registry import registry_admin
from streamctl.errors import CommandError
from streamkeep.errors import AuthenticationFailedError, AuthorizationFailedError
from streamkeep_common.authorization.terms import READ
from streamkeep_services.web.subjects import allows, is_super_user, subject_rules

May = Callable[[str, str], bool]
"""Returns whether the user may perform an operation on a subject, or with "" on the whole registry."""


async def subject_access(visit: Visit) -> May:
    """Return the user's current rights. Raises if the cluster cannot tell them."""
    if not visit.session.is_personal:
        return _always
    client, who = visit.console.cluster.client, visit.session.identity
    try:
        if await is_super_user(client, who.principal):
            return _always
        rules = await subject_rules(client)
    except (AuthenticationFailedError, AuthorizationFailedError) as error:
        raise CommandError(f"the console itself cannot read the ACLs on subjects: {error.message}") from error

    def may(operation: str, subject: str) -> bool:
        name = subject.removeprefix(":.:")  # Registries take this for the default context.
        return allows(rules, who, visit.call.address, operation, name)

    return may


def require(visit: Visit, may: May, operation: str, subject: str) -> None:
    if not may(operation, subject):
        resource = f"subject '{subject}'" if subject else "the cluster"
        raise AuthorizationFailedError(f"{visit.session.principal} has no {operation} access to {resource}")


def require_read(visit: Visit, may: May, subject: str) -> None:
    require(visit, may, READ, subject)


async def may_read_id(visit: Visit, schema_id: int) -> bool:
    """Return whether the user may read a subject that has this schema."""
    if (may := await subject_access(visit)) is _always:
        return True
    registry = registry_admin(visit.console.options.registry)
    places = await asyncio.to_thread(registry.places, schema_id, deleted=True)
    return any(may(READ, each.subject) for each in places)


def _always(_operation: str, _subject: str) -> bool:
    return True
