"""Keeps one connection to the cluster for each password or token that callers are using."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from typing import NamedTuple

from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.security import Credentials, Tls
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import AuthenticationFailedError, UnsupportedFeatureError
from streamkeep_common.seams import Clock
from streamkeep_common.seams.network import ANONYMOUS
from streamkeep_common.security.fair_share import FairShare
from streamkeep_common.tasks import run_watched
from streamkeep_services.web.refusals import RefusalError

IDLE_S = 60.0

_logger = get_logger("streamkeep.web.visitors")


class Identity(NamedTuple):
    """Who the cluster takes the bearer of some credentials to be."""

    principal: str
    mechanism: str
    groups: frozenset[str] = frozenset()
    expires_ms: float = math.inf


NOBODY = Identity(ANONYMOUS, "anonymous")


@dataclass(eq=False, slots=True)
class Visitor:
    """The callers who use one password or token, and their client."""

    credentials: Credentials
    identity: Identity
    client: Client
    ended: asyncio.Event = field(default_factory=asyncio.Event)
    """Set when the credentials are refused or the service stops."""
    resources: AsyncExitStack = field(default_factory=AsyncExitStack)
    """What a service has built on the client. It is closed before the client."""
    address: str = ""
    """Where the credentials were last used."""
    holds: int = 0
    used_s: float = 0.0


class Visitors:
    """The principals share `limit` visitors. One that nobody holds is closed when idle, or to make room."""

    def __init__(self, bootstrap: str, tls: Tls, clock: Clock, *, timeout_s: float, limit: int) -> None:
        self.tls = replace(tls, certificate_file=None, key_file=None)
        """Visitors trust the service's CA, but never present its client certificate."""
        self._bootstrap = bootstrap
        self._clock = clock
        self._timeout_ms = round(timeout_s * 1_000)
        self._share = FairShare(limit)
        self._open: dict[Credentials, Visitor] = {}
        self._counted_for: dict[Visitor, str] = {}
        """The principal at the first login. The servers may map a token to another one later."""
        self._closing: set[asyncio.Task[None]] = set()

    async def identify(self, credentials: Credentials) -> Identity:
        """Ask the cluster. Raises AuthenticationFailedError, and ends the visitor, if it refuses them."""
        if (visitor := self._open.get(credentials)) is None:
            return await self._log_in(credentials)
        with self._holding(visitor):
            try:
                visitor.identity = await self._who_is(visitor.client)
            except AuthenticationFailedError:
                self._end(visitor)
                raise
        return visitor.identity

    @contextmanager
    def hold(self, credentials: Credentials, identity: Identity, address: str) -> Iterator[Visitor]:
        """Keep a visitor open while the block runs. Raises RefusalError if there is no room for it."""
        if credentials not in self._open:
            if not self._make_room(identity.principal):
                limit = self._share.limit
                raise RefusalError(
                    HTTPStatus.SERVICE_UNAVAILABLE,
                    f"{limit} other passwords or tokens are in use, which is the limit. Try again.",
                )
            self._add(Visitor(credentials, identity, self._client(credentials)))
        visitor = self._open[credentials]
        visitor.address = address
        with self._holding(visitor):
            yield visitor

    def held(self) -> list[Visitor]:
        return [each for each in self._open.values() if each.holds]

    def end_idle(self) -> None:
        for each in list(self._open.values()):
            if not each.holds and self._clock.monotonic() - each.used_s >= IDLE_S:
                self._end(each)

    async def close(self) -> None:
        for each in list(self._open.values()):
            self._end(each)
        await asyncio.gather(*self._closing, return_exceptions=True)

    async def _log_in(self, credentials: Credentials) -> Identity:
        """Only accepted credentials take a place, so that wrong ones displace nobody."""
        async with AsyncExitStack() as unless_kept:
            client = await unless_kept.enter_async_context(self._client(credentials))
            identity = await self._who_is(client)
            if credentials not in self._open and self._make_room(identity.principal):
                self._add(Visitor(credentials, identity, client, used_s=self._clock.monotonic()))
                unless_kept.pop_all()
        return identity

    def _client(self, credentials: Credentials) -> Client:
        return Client(
            self._bootstrap, request_timeout_ms=self._timeout_ms, tls=self.tls, credentials=credentials
        )

    async def _who_is(self, client: Client) -> Identity:
        who = await ClusterAdmin(client, request_timeout_ms=self._timeout_ms).who_am_i()
        if who.mechanism not in ("scram", "oidc"):
            raise UnsupportedFeatureError(
                "it checks no passwords or tokens; enable the mechanism scram or oidc on the coordinators"
            )
        return Identity(who.principal, who.mechanism, frozenset(who.groups), who.expires_ms or math.inf)

    def _make_room(self, principal: str) -> bool:
        share = self._share
        while share.total >= share.limit and (idle := [it for it in self._open.values() if not it.holds]):
            self._end(min(idle, key=lambda each: each.used_s))
        return share.admits(principal)

    def _add(self, visitor: Visitor) -> None:
        self._open[visitor.credentials] = visitor
        self._counted_for[visitor] = visitor.identity.principal
        self._share.take(visitor.identity.principal)

    @contextmanager
    def _holding(self, visitor: Visitor) -> Iterator[None]:
        visitor.holds += 1
        try:
            yield
        finally:
            visitor.holds -= 1
            visitor.used_s = self._clock.monotonic()
            self._close_if_done(visitor)

    def _end(self, visitor: Visitor) -> None:
        if not visitor.ended.is_set():
            del self._open[visitor.credentials]
            self._share.release(self._counted_for.pop(visitor))
            visitor.ended.set()
            self._close_if_done(visitor)

    def _close_if_done(self, visitor: Visitor) -> None:
        async def close() -> None:
            async with visitor.client:
                await visitor.resources.aclose()

        def warn(error: Exception) -> None:
            _logger.warning("closing the connection of %s failed: %s", visitor.identity.principal, error)

        if visitor.ended.is_set() and not visitor.holds:
            self._closing.add(task := run_watched(close(), warn))
            task.add_done_callback(self._closing.discard)
