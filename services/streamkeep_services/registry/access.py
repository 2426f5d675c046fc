"""Decides who sent a request to the registry, and what that caller may do."""

from __future__ import annotations

from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.state import GLOBAL
from streamkeep_services.web.answers import Answers
from streamkeep_services.web.audit import Call
from streamkeep_services.web.front import LOGIN_TTL_S, Front
from streamkeep_services.web.subjects import allows, is_super_user, subject_rules
from streamkeep_services.web.visitors import NOBODY, Identity

RULES_TTL_S = 5.0


class Caller(NamedTuple):
    """Who sent a request. Without `rules`, the caller may do anything."""

    identity: Identity = NOBODY
    host: str = ""
    rules: Authorizer | None = None

    @property
    def is_restricted(self) -> bool:
        return self.rules is not None

    def may(self, operation: str, subject: str) -> bool:
        """`GLOBAL` stands for the cluster."""
        return self.rules is None or allows(self.rules, self.identity, self.host, operation, subject)

    def require(self, operation: str, subject: str) -> str:
        """Return the subject, or raise RequestError if the operation on it is not allowed."""
        if not self.may(operation, subject):
            raise self.refusal(operation, "the cluster" if subject == GLOBAL else f"subject {subject!r}")
        return subject

    def refusal(self, operation: str, resource: str) -> RequestError:
        return RequestError(Code.FORBIDDEN, f"{self.identity.principal} may not {operation} {resource}.")


ANYONE = Caller()


class Gate:
    """Turns the Authorization header of a request into a `Caller`."""

    def __init__(self, client: Client, front: Front) -> None:
        self._client = client
        self._front = front
        self._super_users = Answers[bool](client.clock)
        self._rules = Answers[Authorizer](client.clock)

    async def admit(self, authorization: str, call: Call, *, is_by_id: bool) -> Caller:
        """Raises RefusalError if the credentials are missing or wrong, or cannot be checked."""
        credentials, max_age_s = self._front.credentials(authorization, call), LOGIN_TTL_S if is_by_id else 0
        who = await self._front.admit(credentials, call, max_age_s=max_age_s, in_outage=is_by_id)
        if await self._super_users.get(
            who.principal,
            lambda: is_super_user(self._client, who.principal),
            max_age_s=RULES_TTL_S,
            in_outage=is_by_id,
        ):
            return Caller(who, call.address)
        rules = await self._rules.get(
            None, lambda: subject_rules(self._client), max_age_s=RULES_TTL_S, in_outage=is_by_id
        )
        return Caller(who, call.address, rules)

    async def close(self) -> None:
        await self._super_users.close()
        await self._rules.close()
