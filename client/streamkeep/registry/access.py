"""Authenticates the registry's callers with the cluster, and applies the cluster's ACLs to subjects."""

from __future__ import annotations

import asyncio
import base64
import hashlib
from collections.abc import Awaitable, Callable, Hashable
from typing import Generic, NamedTuple, TypeVar

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.client import Client
from streamkeep.registry.errors import Code, RequestError
from streamkeep.registry.state import GLOBAL
from streamkeep.security import Credentials, Password, Token
from streamkeep.web.logins import MAX_USER_LENGTH, LoginAttempts
from streamkeep_common.authorization.authorizer import Authorizer
from streamkeep_common.authorization.terms import CLUSTER, DESCRIBE, SUBJECT
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthenticationFailedError, StreamkeepError
from streamkeep_common.image.access import Acl
from streamkeep_common.seams import Clock
from streamkeep_common.tasks import cancel_and_wait, start_task

_logger = get_logger(__name__)

LOGIN_TTL_S = 60.0
RULES_TTL_S = 5.0
OUTAGE_GRACE_S = 3_600.0
"""For how long the last answer of the cluster admits lookups by id while the cluster is down."""
_ASK_TIMEOUT_S = 4.0
_MAX_CACHED = 10_000

T = TypeVar("T")
LogIn = Callable[[Credentials], Awaitable[str]]
"""Returns the principal that the cluster gives these credentials, or raises AuthenticationFailedError."""


class Caller(NamedTuple):
    """Who sent a request. Without `rules`, the caller may do anything."""

    principal: str = ""
    host: str = ""
    rules: Authorizer | None = None

    @property
    def is_restricted(self) -> bool:
        return self.rules is not None

    def may(self, operation: str, subject: str) -> bool:
        """`GLOBAL` stands for the cluster."""
        kind = CLUSTER if subject == GLOBAL else SUBJECT
        return (
            self.rules is None
            or self.rules.decide(self.principal, self.host, operation, kind, subject).allowed
        )

    def require(self, operation: str, subject: str) -> str:
        """Return the subject, or raise RequestError if the operation on it is not allowed."""
        if not self.may(operation, subject):
            raise self.refusal(operation, "the cluster" if subject == GLOBAL else f"subject {subject!r}")
        return subject

    def refusal(self, operation: str, resource: str) -> RequestError:
        _logger.warning("refused %r at %s to %s %s", self.principal, self.host, operation, resource)
        return RequestError(Code.FORBIDDEN, f"{self.principal} may not {operation} {resource}.")


ANYONE = Caller()


class _Answers(Generic[T]):
    """Remembers the cluster's answers for `ttl_s`. Concurrent callers share one question."""

    def __init__(self, clock: Clock, ttl_s: float) -> None:
        self._clock = clock
        self._ttl_s = ttl_s
        self._known: dict[Hashable, tuple[float, T]] = {}
        self._asking: dict[Hashable, asyncio.Task[T | RequestError]] = {}
        self._is_down = False

    async def get(self, key: Hashable, ask: Callable[[], Awaitable[T]], *, in_outage: bool) -> T:
        """With `in_outage`, an expired answer will do if the cluster gives no other."""
        known = self._known.get(key)
        age_s = self._clock.monotonic() - known[0] if known else 0.0
        if known and age_s < self._ttl_s:
            return known[1]
        if key not in self._asking:
            self._asking[key] = start_task(self._ask(key, ask))
        fallback = known if in_outage and age_s < OUTAGE_GRACE_S else None
        if fallback and self._is_down:
            return fallback[1]
        answer = await asyncio.shield(self._asking[key])
        if not isinstance(answer, RequestError):
            return answer
        if fallback and answer.code == Code.UNAVAILABLE:
            return fallback[1]
        raise RequestError(answer.code, str(answer))

    def has(self, key: Hashable) -> bool:
        """Return whether there is an answer, even an expired one."""
        return key in self._known

    async def close(self) -> None:
        await cancel_and_wait(*self._asking.values())

    async def _ask(self, key: Hashable, ask: Callable[[], Awaitable[T]]) -> T | RequestError:
        asked_s = self._clock.monotonic()
        try:
            async with asyncio.timeout(_ASK_TIMEOUT_S):
                answer = await ask()
        except RequestError as error:
            if error.code == Code.UNAUTHENTICATED:
                self._known.pop(key, None)
            return error
        except (TimeoutError, StreamkeepError) as error:
            self._is_down = True
            reason = error.message if isinstance(error, StreamkeepError) else "it does not answer"
            return RequestError(Code.UNAVAILABLE, f"The registry cannot ask its cluster for access: {reason}")
        finally:
            del self._asking[key]
        self._is_down = False
        self._known.pop(key, None)
        self._known[key] = asked_s, answer
        if len(self._known) > _MAX_CACHED:
            del self._known[next(iter(self._known))]
        return answer


class Gate:
    """Turns the Authorization header of a request into a `Caller`.

    It evaluates the cluster's rules itself, since a list of subjects needs a decision for each.
    """

    def __init__(self, client: Client, log_in: LogIn) -> None:
        self._admin = ClusterAdmin(client)
        self._log_in = log_in
        self._attempts = LoginAttempts(client.clock)
        self._salt = client.rng.randbytes(16)
        self._principals = _Answers[str](client.clock, LOGIN_TTL_S)
        self._super_users = _Answers[bool](client.clock, RULES_TTL_S)
        self._rules = _Answers[Authorizer](client.clock, RULES_TTL_S)

    async def admit(self, authorization: str, address: str, *, is_by_id: bool) -> Caller:
        """Raises RequestError if the credentials are missing or wrong, or cannot be checked."""
        credentials = _credentials(authorization)
        key = hashlib.blake2b(authorization.encode(), key=self._salt).digest()
        principal = await self._principals.get(
            key, lambda: self._verify(key, credentials, address), in_outage=is_by_id
        )
        if await self._super_users.get(principal, lambda: self._is_super_user(principal), in_outage=is_by_id):
            return Caller(principal, address)
        return Caller(principal, address, await self._rules.get(None, self._read_rules, in_outage=is_by_id))

    async def close(self) -> None:
        for each in (self._principals, self._super_users, self._rules):
            await each.close()

    async def _verify(self, key: bytes, credentials: Credentials, address: str) -> str:
        user = credentials.user if isinstance(credentials, Password) else ""
        # Credentials that worked are no guess, so other callers' failures must not lock them out.
        is_counted = not self._principals.has(key)
        if is_counted and not self._attempts.admit(user, address):
            raise RequestError(Code.TOO_MANY_LOGINS, "Too many logins have failed. Try again in a minute.")
        is_refused = False
        try:
            return await self._log_in(credentials)
        except (AuthenticationFailedError, ValueError):
            is_refused = True
            raise RequestError(
                Code.UNAUTHENTICATED, "The cluster did not accept these credentials."
            ) from None
        finally:
            if is_counted and not is_refused:  # Nor must an outage.
                self._attempts.succeeded(user, address)

    async def _is_super_user(self, principal: str) -> bool:
        decision = await self._admin.check_access(principal, DESCRIBE, CLUSTER)
        return decision.allowed and decision.acl is None

    async def _read_rules(self) -> Authorizer:
        rules: dict[str, list[Acl]] = {}
        for each in await self._admin.list_acls():
            if each.resource_type in (SUBJECT, CLUSTER):
                rules.setdefault(each.principal, []).append(each)
        return Authorizer(rules)


def _credentials(authorization: str) -> Credentials:
    scheme, _, value = authorization.partition(" ")
    try:
        if scheme.lower() == "bearer" and value.strip() and value.isascii() and value.isprintable():
            return Token(value.strip())
        if scheme.lower() == "basic":
            user, _, password = base64.b64decode(value.strip(), validate=True).decode().partition(":")
            if password and 0 < len(user) <= MAX_USER_LENGTH:
                return Password(user, password)
    except ValueError:
        raise RequestError(Code.UNAUTHENTICATED, "The Authorization header is malformed.") from None
    raise RequestError(
        Code.UNAUTHENTICATED, "Give a user and password of the cluster (Basic), or a token (Bearer)."
    )
