"""Decides when and where a gRPC channel connects, for both gRPC clients.

A channel dials only when a call needs it, and looks its name up each time, so that a new address wins. If the
lookup fails or hangs, it dials the last known addresses. Another machine may have them by now, so no call is
sent there until the server has said who it is. TLS alone does not tell, because servers may share a
certificate. Such a link is also given up once the name resolves elsewhere.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Sequence
from typing import Final, Protocol

from streamkeep_common.seams.network import (
    CONNECT_TIMEOUT_MS,
    OUTAGE_AFTER_MS,
    Channel,
    ClientStream,
    Q,
    R,
    RpcError,
    Status,
    StreamMethod,
    UnaryMethod,
)
from streamkeep_common.seams.opening import Openings
from streamkeep_common.seams.tcp.resolver import RESOLVER, UnresolvedError, host_of, needs_name_server
from streamkeep_proto.v1.address_pb2 import CheckAddressRequest, CheckAddressResponse
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest, WhoAmIResponse

CLOSED: Final = "the channel is closed"
FIRST_PAUSE_S, MAX_PAUSE_S, OUTAGE_PAUSE_S = 0.05, 0.2, 1.0
"""How long calls fail at once after an attempt to connect has failed."""

_WHO_AM_I: Final = UnaryMethod("/streamkeep.v1.AuthenticationService/WhoAmI", WhoAmIRequest, WhoAmIResponse)
_CHECK_ADDRESS: Final = UnaryMethod(
    "/streamkeep.v1.AddressService/CheckAddress", CheckAddressRequest, CheckAddressResponse
)


class Link(Channel, Protocol):
    """One attempt to connect, and the calls on that connection."""

    @property
    def takes_calls(self) -> bool:
        """False once the attempt has failed, the connection is lost, or the server is closing it."""
        ...

    @property
    def has_calls(self) -> bool: ...


OnFailure = Callable[[RpcError], None]
"""Is told that an attempt to connect has failed."""
MakeLink = Callable[[Sequence[str], OnFailure], Link]
"""Makes a link to the first of these IP addresses that answers. Without any, it dials the address itself."""


class RedialingChannel:
    """A `seams.Channel` that makes a new link whenever a call finds no usable one."""

    def __init__(self, address: str, make_link: MakeLink, *, is_tls: bool) -> None:
        self._address, self._make_link, self._is_tls = address, make_link, is_tls
        self._current: Link | None = None
        self._last_known_ips: Sequence[str] = ()
        """The addresses of the current link, if it was made while lookups failed."""
        self._links: list[Link] = []
        self._dialing = asyncio.Lock()
        self._openings = Openings()
        self._failure: str | None = None
        """Why the latest attempt failed, if it did."""
        self._failing_since_s = self._paused_until_s = -math.inf
        self._is_closed = False

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        if (link := self._usable()) is None:
            now_s = asyncio.get_running_loop().time
            deadline_s = now_s() + timeout_s
            try:
                async with asyncio.timeout(timeout_s):
                    link = await self._link()
            except TimeoutError:
                raise RpcError(
                    Status.DEADLINE_EXCEEDED, f"no connection to {self._address} in time"
                ) from None
            timeout_s = max(0.0, deadline_s - now_s())
        return await link.call(method, request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        link = self._usable()
        return self._openings.start(self._open(method)) if link is None else link.open(method)

    async def close(self) -> None:
        self._is_closed = True
        self._openings.cancel()
        while self._links:
            await self._links.pop().close()

    def _check_open(self) -> None:
        if self._is_closed:
            raise RpcError(Status.CANCELLED, CLOSED)

    def _usable(self) -> Link | None:
        self._check_open()
        if self._current is not None and (
            not self._current.takes_calls
            or (self._last_known_ips and RESOLVER.has_moved(host_of(self._address), self._last_known_ips))
        ):
            self._current = None
        return self._current

    async def _open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        return (await self._link()).open(method)

    async def _link(self) -> Link:
        async with self._dialing:
            if (link := self._usable()) is not None:
                return link
            now_s = asyncio.get_running_loop().time()
            if self._failure is None:
                self._failing_since_s = now_s
            elif now_s < self._paused_until_s:
                raise RpcError(Status.UNAVAILABLE, self._failure)
            self._failure = None
            await self._close_unused()
            try:
                self._current = await self._dial()
            except UnresolvedError as unresolved:
                self._failed(error := RpcError(Status.UNAVAILABLE, str(unresolved)))
                raise error from None
            return self._current

    async def _dial(self) -> Link:
        host, cluster_id = host_of(self._address), RESOLVER.cluster_at(self._address)
        self._last_known_ips = ()
        if not needs_name_server(host):
            return self._add_link(())
        if RESOLVER.knows(host) and (self._is_tls or cluster_id):
            found = await RESOLVER.resolve(host, or_last_known=True)
            link = self._add_link(found.ips)
            if found.is_current:
                return link
            if await self._is_right_server(link, cluster_id):
                self._last_known_ips = found.ips
                return link
            await link.close()
        if await RESOLVER.is_slow(host):
            # The system's resolver waits 5 s for a silent name server per query. grpcio's moves on sooner.
            return self._add_link(())
        return self._add_link((await RESOLVER.resolve(host, or_last_known=False)).ips)

    async def _is_right_server(self, link: Link, cluster_id: str) -> bool:
        """Ask who answers at a last known address. With TLS, the certificate vouches for the cluster."""
        if not self._is_tls:
            identity = await _ask(link, _WHO_AM_I, WhoAmIRequest(expected_cluster_id=cluster_id))
            if identity is None or not identity.is_expected_cluster:
                return False
        check = await _ask(link, _CHECK_ADDRESS, CheckAddressRequest(address=self._address))
        return check is not None and not check.is_another_server

    def _add_link(self, ips: Sequence[str]) -> Link:
        self._check_open()
        self._links.append(self._make_link(ips, self._failed))
        return self._links[-1]

    async def _close_unused(self) -> None:
        while unused := [each for each in self._links if not each.has_calls]:
            self._links.remove(unused[0])
            await unused[0].close()

    def _failed(self, error: RpcError) -> None:
        now_s = asyncio.get_running_loop().time()
        self._failure = error.detail
        self._paused_until_s = now_s + pause_s(now_s - self._failing_since_s)


def pause_s(failing_s: float) -> float:
    """Return the pause before the next attempt, when attempts have been failing for this long."""
    if failing_s * 1_000 >= OUTAGE_AFTER_MS:
        return OUTAGE_PAUSE_S
    return min(FIRST_PAUSE_S + failing_s / 2, MAX_PAUSE_S)


async def _ask(link: Link, method: UnaryMethod[Q, R], request: Q) -> R | None:
    """Return the answer, or None if the server refuses this call. Raises RpcError if none answers."""
    try:
        return await link.call(method, request, timeout_s=CONNECT_TIMEOUT_MS / 1_000)
    except RpcError as error:
        if error.status in (Status.UNAVAILABLE, Status.DEADLINE_EXCEEDED, Status.CANCELLED):
            raise
        return None
