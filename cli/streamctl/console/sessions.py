"""Browser sessions, and the one-time links that open them."""

from __future__ import annotations

import asyncio
import secrets
from collections import OrderedDict
from collections.abc import Callable, Hashable
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from streamctl.cluster import Cluster
from streamctl.console.snapshot import Scope
from streamctl.errors import CommandError, ExitCode
from streamctl.reports.problems import Problem
from streamkeep.security import ClientSecurity
from streamkeep_common.seams import Clock
from streamkeep_services.web.visitors import Identity, Visitor

IDLE_TIMEOUT_S = 30 * 60
MAX_AGE_S = 12 * 3_600
MAX_SESSIONS = 100
MAX_SESSIONS_PER_USER = 10
_SWEEP_INTERVAL_S = 10.0

V = TypeVar("V")


def new_token() -> str:
    return secrets.token_urlsafe(32)


def is_same_token(given: str, expected: str) -> bool:
    return secrets.compare_digest(given.encode(), expected.encode())


class Recent(Generic[V]):
    """A cache that keeps only the `size` most recently stored entries."""

    def __init__(self, size: int) -> None:
        self._size = size
        self._values: OrderedDict[Hashable, V] = OrderedDict()

    def get(self, key: Hashable) -> V | None:
        return self._values.get(key)

    def put(self, key: Hashable, value: V) -> None:
        self._values[key] = value
        self._values.move_to_end(key)
        if len(self._values) > self._size:
            self._values.popitem(last=False)


@dataclass(eq=False, slots=True)
class Session:
    """One browser's session with the console.

    `is_personal` means that a user logged in, and that the session holds a `visitor` with that user's
    credentials. Any other session uses the console's credentials, and never expires.

    With single sign-on, each request brings its own token. The personal session then has no `cluster` and no
    `visitor`, and `security` and `token` have the token of its latest request.
    """

    principal: str
    cluster: Cluster | None
    security: ClientSecurity = field(repr=False)
    is_personal: bool
    visitor: Visitor | None = None
    forwarded: Identity | None = None
    """With single sign-on, who the latest token names. All of them have the same user and groups."""
    browser: str = field(default="", repr=False)
    """With single sign-on, the value of the cookie."""
    token: str = field(default="", repr=False)
    resources: AsyncExitStack = field(default_factory=AsyncExitStack)
    id: str = field(default_factory=new_token, repr=False)
    csrf_token: str = field(default_factory=new_token, repr=False)
    opened_s: float = 0.0
    active_s: float = 0.0
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    warnings: list[str] = field(default_factory=list)
    """What the last action has warned of. The next page shows it with `message`."""
    message: str = ""
    """The outcome of the last action, to show on the next page."""
    scope: Scope = field(default_factory=Scope)
    scope_time_s: float | None = None
    """The time of the cluster snapshot for which `scope`, the things that this user may see, was computed."""
    workloads: tuple[float, list[Problem], list[str]] | None = None
    """The time of a snapshot, the workloads' problems that this user may see, and what was not checked."""

    @property
    def identity(self) -> Identity:
        if self.visitor is not None:
            return self.visitor.identity
        return self.forwarded or Identity(self.principal, "link")


class Sessions:
    """The open sessions, by id."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._open: dict[str, Session] = {}

    async def open(self, session: Session) -> None:
        """Add a session. If its user already has too many, the least recently active one is ended.

        Raises CommandError if the console has too many sessions in total. Those whose forwarded token has
        expired make room.
        """
        if len(self._open) >= MAX_SESSIONS:
            now_ms = self._clock.now_ms()
            if lapsed := [
                it for it in self._open.values() if it.forwarded and it.forwarded.expires_ms <= now_ms
            ]:
                await self.end(min(lapsed, key=lambda each: each.active_s))
        own = [each for each in self._open.values() if each.principal == session.principal]
        if len(own) < MAX_SESSIONS_PER_USER and len(self._open) >= MAX_SESSIONS:
            raise CommandError("the console has too many sessions; try again later", ExitCode.UNAVAILABLE)
        session.opened_s = session.active_s = self._clock.monotonic()
        self._open[session.id] = session
        if len(own) >= MAX_SESSIONS_PER_USER:
            await self.end(min(own, key=lambda each: each.active_s))

    def find(self, session_id: str, *, is_activity: bool) -> Session | None:
        """Return the session with this id, or None if it is unknown or has expired.

        With `is_activity`, the session's idle timeout is restarted.
        """
        session = self._open.get(session_id)
        if session is None or self._has_expired(session):
            return None
        if is_activity:
            session.active_s = self._clock.monotonic()
        return session

    def of_browser(self, browser: str, *, is_activity: bool) -> Session | None:
        """As `find`, for single sign-on."""
        own = (each for each in self._open.values() if is_same_token(browser, each.browser))
        return next(filter(None, (self.find(each.id, is_activity=is_activity) for each in own)), None)

    async def end(self, session: Session) -> None:
        """End a session, stop its streaming responses, and release its cluster connection, if any."""
        self._open.pop(session.id, None)
        session.ended.set()
        await session.resources.aclose()

    async def end_all(self) -> None:
        for session in list(self._open.values()):
            await self.end(session)

    async def run(self) -> None:
        """End expired sessions until cancelled."""
        while True:
            await self._clock.sleep(_SWEEP_INTERVAL_S)
            for session in list(filter(self._has_expired, self._open.values())):
                await self.end(session)

    def _has_expired(self, session: Session) -> bool:
        now_s = self._clock.monotonic()
        is_over = now_s - session.active_s > IDLE_TIMEOUT_S or now_s - session.opened_s > MAX_AGE_S
        is_revoked = session.visitor is not None and session.visitor.ended.is_set()
        return session.is_personal and (is_over or is_revoked)


class OneTimeLink:
    """The secret URL that logs a user in to a console that has no login form.

    The URL is passed to the browser as a command-line argument, where other users of the machine could see
    it. It therefore works only once. After each use, `announce` is called with a new URL.
    """

    def __init__(self, origin: str, announce: Callable[[str], None]) -> None:
        self.origin = origin
        self._announce = announce
        self._token = new_token()

    @property
    def url(self) -> str:
        return f"{self.origin}/login?token={self._token}"

    def redeem(self, token: str) -> bool:
        if not is_same_token(token, self._token):
            return False
        self._token = new_token()
        self._announce(self.url)
        return True
