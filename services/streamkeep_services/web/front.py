"""Admits the callers of a web service, for as long as the cluster accepts their credentials."""

from __future__ import annotations

import asyncio
import hashlib
import random
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from http import HTTPStatus

from streamkeep.security import Credentials, Password
from streamkeep_common.errors import AuthenticationFailedError
from streamkeep_common.seams import Clock
from streamkeep_services.web.answers import Answers
from streamkeep_services.web.audit import Audit, Call
from streamkeep_services.web.logins import LoginAttempts, credentials_in
from streamkeep_services.web.refusals import RefusalError
from streamkeep_services.web.visitors import Identity, Visitor, Visitors

LOGIN_TTL_S = 1.0
"""For how long one check of some credentials admits further requests."""
RECHECK_INTERVAL_S = 5.0
"""How often the credentials of open sessions and streams are checked."""


class Front:
    """A service asks it before every route that is not public. Its methods raise RefusalError."""

    def __init__(
        self,
        clock: Clock,
        visitors: Visitors,
        audit: Audit,
        rng: random.Random | None = None,
        *,
        expects_guesses: bool = True,
    ) -> None:
        self.visitors = visitors
        self._clock = clock
        self._audit = audit
        self._identities = Answers[Identity](clock)
        self._attempts = LoginAttempts(clock, expects_guesses=expects_guesses)
        self._undecided: dict[asyncio.Event, str] = {}
        """The address of each counted login in progress, by the event that marks its end."""
        self._salt = (rng or random.SystemRandom()).randbytes(16)

    def credentials(self, authorization: str, call: Call) -> Credentials:
        """Return the credentials in an Authorization header, unchecked."""
        with self.auditing(call):
            return credentials_in(authorization)

    async def admit(
        self, credentials: Credentials, call: Call, *, max_age_s: float = LOGIN_TTL_S, in_outage: bool
    ) -> Identity:
        """Return who the caller is, by a check that is at most `max_age_s` old.

        With `in_outage`, an earlier check will do if the cluster does not answer, until the token expires.
        """
        user, secret = (
            (credentials.user, credentials.password)
            if isinstance(credentials, Password)
            else ("", credentials.token)
        )
        digest = hashlib.blake2b(ascii((user, secret)).encode(), key=self._salt).hexdigest()
        last = self._identities.last(digest)
        if last is not None and not user and self._clock.now_ms() >= last.expires_ms:
            max_age_s, in_outage = 0.0, False

        async def ask() -> Identity:
            if last is not None:  # Credentials that worked are no guess, so others' failures do not count.
                return await self._identify(credentials)
            async with self._attempt(user, call.address, digest):
                return await self._identify(credentials)

        with self.auditing(call, user):
            return await self._identities.get(digest, ask, max_age_s=max_age_s, in_outage=in_outage)

    @asynccontextmanager
    async def visit(
        self, credentials: Credentials, call: Call, *, max_age_s: float = LOGIN_TTL_S, in_outage: bool = True
    ) -> AsyncIterator[Visitor]:
        """Admit a caller, and lend the block a client that has its credentials."""
        identity = await self.admit(credentials, call, max_age_s=max_age_s, in_outage=in_outage)
        with self.visitors.hold(credentials, identity, call.address) as visitor:
            yield visitor

    async def run(self) -> None:
        """End the visitors that are idle or no longer accepted, until cancelled."""
        while True:
            await self._clock.sleep(RECHECK_INTERVAL_S)
            self.visitors.end_idle()
            await asyncio.gather(*map(self._recheck, self.visitors.held()))

    async def close(self) -> None:
        await self._identities.close()
        await self.visitors.close()

    async def _recheck(self, visitor: Visitor) -> None:
        with suppress(RefusalError):  # A refusal has ended the visitor, and an outage must not.
            await self.admit(visitor.credentials, Call(visitor.address, ""), in_outage=True)

    async def _identify(self, credentials: Credentials) -> Identity:
        try:
            return await self.visitors.identify(credentials)
        except (AuthenticationFailedError, ValueError) as error:
            message = "The cluster did not accept these credentials"
            if not isinstance(credentials, Password):  # A token can be wrong in many ways.
                message += f": {error.message if isinstance(error, AuthenticationFailedError) else error}"
            raise RefusalError(HTTPStatus.UNAUTHORIZED, f"{message}.") from None

    @asynccontextmanager
    async def _attempt(self, user: str, address: str, digest: str) -> AsyncIterator[None]:
        """Count the block as a failed login if it raises RefusalError.

        Logins in progress count too, so at the limit a caller waits to see whether they fail.
        """
        while not self._attempts.admit(user, address, digest):
            earlier = next((end for end, where in self._undecided.items() if where == address), None)
            if earlier is None:
                raise RefusalError(
                    HTTPStatus.TOO_MANY_REQUESTS, "Too many logins have failed. Try again in a minute."
                )
            await earlier.wait()
        ended, is_refused = asyncio.Event(), False
        self._undecided[ended] = address
        try:
            yield
        except RefusalError:
            is_refused = True
            raise
        finally:
            if not is_refused:
                self._attempts.succeeded(user, address, digest)
            del self._undecided[ended]
            ended.set()

    @contextmanager
    def auditing(self, call: Call, user: str = "") -> Iterator[None]:
        """Write an audit event if the block refuses the caller."""
        try:
            yield
        except RefusalError as error:
            if error.status != HTTPStatus.SERVICE_UNAVAILABLE:
                self._audit.turned_away(call, user, str(error))
            raise
