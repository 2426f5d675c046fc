"""Single sign-on: admits each request by the token that an authenticating proxy has added to it.

The cookie grants nothing here. It only tells browsers apart, so that each has its own session and CSRF token.
"""

from __future__ import annotations

import hmac
import re
import secrets
from collections.abc import Sequence
from http import HTTPStatus

from starlette.requests import Request

from streamctl.console.sessions import Session, Sessions, is_same_token
from streamctl.console.visit import cluster_of
from streamctl.errors import CommandError, ExitCode
from streamkeep.errors import AuthenticationFailedError
from streamkeep.security import ClientSecurity, Token
from streamkeep_common.security.credentials import MAX_SECRET_CHARACTERS
from streamkeep_services.web.front import Front
from streamkeep_services.web.refusals import RefusalError
from streamkeep_services.web.visitors import Visitors

PAGE_HEADER = "console-session"
"""With it, a page that refreshes itself sends the CSRF token with which it was loaded."""
_BROWSER_ID = re.compile(r"[0-9a-f]{64}")


def forwarded_token(header: str, values: Sequence[str]) -> str:
    """Return the token, unchecked, given all values of the header. Raises RefusalError."""
    if len(values) > 1:
        raise RefusalError(HTTPStatus.UNAUTHORIZED, f"The proxy sent the header {header} more than once.")
    match "".join(values).split():
        case [scheme, token] if scheme.lower() == "bearer":
            pass
        case [token] if header.lower() != "authorization":
            pass
        case _:
            raise RefusalError(
                HTTPStatus.UNAUTHORIZED, f"The proxy sent no bearer token in the header {header}."
            )
    if len(token) > MAX_SECRET_CHARACTERS:
        raise RefusalError(
            HTTPStatus.UNAUTHORIZED,
            f"The proxy's token has {len(token):,} characters, and the limit is {MAX_SECRET_CHARACTERS:,}.",
        )
    return token


async def require_tokens(visitors: Visitors) -> None:
    """Raise CommandError if the cluster accepts no tokens at all, which it says only when it refuses one."""
    try:
        await visitors.identify(Token("console.startup.check"))
    except AuthenticationFailedError as error:
        if "tokens are not accepted" in error.message:
            raise CommandError(
                "--token-header needs a cluster that accepts tokens; add oidc to the servers' setting "
                "authentication, and set oidc_issuer and oidc_audience",
                ExitCode.USAGE,
            ) from None


class ProxyLogin:
    """Gives each browser one session, for as long as its tokens name the same user and groups."""

    def __init__(self, header: str, front: Front, sessions: Sessions) -> None:
        self._header = header
        self._front = front
        self._sessions = sessions
        self._key = secrets.token_bytes(32)

    async def admit(
        self, request: Request, cookie: str, *, is_activity: bool, in_outage: bool
    ) -> Session | None:
        """Check the request's token, and set `cluster` in its state to a connection with that token.

        Returns None if a page refreshes itself after its session has expired. Only a person opens a new one.
        Raises RefusalError, or CommandError if there are too many sessions.
        """
        call = request.state.call
        with self._front.auditing(call):
            token = forwarded_token(self._header, request.headers.getlist(self._header))
        visitor = await request.state.held.enter_async_context(
            self._front.visit(Token(token), call, max_age_s=0, in_outage=in_outage)
        )
        request.state.cluster = cluster_of(visitor.client)
        # Tabs that open together have no cookie yet, and must all be given the same one.
        browser = cookie if _BROWSER_ID.fullmatch(cookie) else self._digest("browser", token)
        who, session = visitor.identity, self._sessions.of_browser(browser, is_activity=is_activity)
        # The CSRF token is derived, so that a user's open forms outlast a session that is replaced.
        csrf_token = self._digest("csrf", browser, who.principal)
        if session is None and is_same_token(request.headers.get(PAGE_HEADER, ""), csrf_token):
            return None
        if session is None or (session.principal, session.identity.groups) != (who.principal, who.groups):
            if session is not None:
                await self._sessions.end(session)
            session = Session(
                who.principal,
                None,
                ClientSecurity(),
                is_personal=True,
                browser=browser,
                csrf_token=csrf_token,
            )
            await self._sessions.open(session)
        session.security = ClientSecurity(self._front.visitors.tls, visitor.credentials)
        session.forwarded, session.token = who, token
        return session

    def _digest(self, *parts: str) -> str:
        return hmac.digest(self._key, ascii(parts).encode(), "sha256").hex()
