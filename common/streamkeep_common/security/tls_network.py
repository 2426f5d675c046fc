"""A wrapper around a client's network that explains TLS failures and reconnects when the PEM files change."""

from __future__ import annotations

import asyncio
import re
import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

from streamkeep_common.methods import WHO_AM_I
from streamkeep_common.seams import (
    Channel,
    ClientStream,
    Headers,
    Network,
    RpcError,
    Status,
    StreamMethod,
    UnaryMethod,
)
from streamkeep_common.seams.failures import NOT_CONNECTED, SERVER_EXPIRED
from streamkeep_common.seams.network import Q, R
from streamkeep_common.seams.tls.contexts import LoadedTls, TlsContexts
from streamkeep_common.security.layers import ExplainedStream
from streamkeep_common.security.renewal import TIMEOUT_S, RenewalTimer
from streamkeep_common.security.tls_diagnosis import diagnose
from streamkeep_proto.v1.authentication_pb2 import WhoAmIRequest

DIAGNOSIS_S: Final = 0.5
"""How long the diagnosis of a TLS failure is reused for further failures at the same address."""
CHECK_FILES_S: Final = 10.0
"""A channel that uses a client certificate checks at least this often whether the file has been replaced."""

_NOT_REACHED: Final = re.compile(r"connection refused|timed out|timeout|unreachable|no route", re.IGNORECASE)
"""Matches gRPC's messages for failures that precede the TLS handshake."""


class TlsNetwork:
    """A `seams.Network` wrapper that explains TLS failures and reconnects when the TLS files change.

    `inner` must dial with `contexts`. `on_refused` receives a log message for each rejected call.
    """

    def __init__(
        self, inner: Network, contexts: TlsContexts, on_refused: Callable[[str], None] = lambda _: None
    ) -> None:
        self.serve = inner.serve
        self.serve_bytes = inner.serve_bytes
        self.inner = inner
        self.contexts = contexts
        self.has_worked = False
        """Whether a call has succeeded. A server's expired certificate is then an outage, and no mistake."""
        self._on_refused = on_refused
        self._diagnoses: dict[str, tuple[float, LoadedTls, RpcError | None]] = {}

    def dial(self, address: str) -> Channel:
        return _Channel(address, self)

    async def explain(self, address: str, error: RpcError, loaded: LoadedTls) -> RpcError:
        """Return an error with the cause if TLS made a call fail, and otherwise `error`."""
        may_be_tls = NOT_CONNECTED in error.detail and not _NOT_REACHED.search(error.detail)
        if may_be_tls and (cause := await self._diagnose(address, loaded)):
            error = RpcError(cause.status, cause.detail)
        if error.status in (Status.UNAUTHENTICATED, Status.PERMISSION_DENIED):
            self._on_refused(f"a call to {address} was refused: {error.detail}")
        if self.has_worked and SERVER_EXPIRED in error.detail:
            return RpcError(Status.UNAVAILABLE, error.detail)
        return error

    async def _diagnose(self, address: str, loaded: LoadedTls) -> RpcError | None:
        now_s = asyncio.get_running_loop().time
        until_s, made_with, cause = self._diagnoses.get(address, (0.0, None, None))
        if made_with is not loaded or now_s() >= until_s:
            cause = await diagnose(address, loaded)
            self._diagnoses[address] = now_s() + DIAGNOSIS_S, loaded, cause
        return cause


@dataclass(slots=True, eq=False)
class _Dialed:
    """A gRPC channel, the TLS files that it was created with, and its unfinished calls and streams."""

    channel: Channel
    loaded: LoadedTls
    users: set[object] = field(default_factory=set)

    def use(self) -> Callable[[], None]:
        """Mark the channel as in use, and return a function that releases it."""
        user = object()
        self.users.add(user)
        return partial(self.users.discard, user)


class _Channel:
    """A channel that reconnects when the TLS files change, without interrupting its open streams."""

    # A gRPC channel cannot change its TLS files, so new files need a new one. Calls switch to it once the
    # server accepts its certificate or the old one fails. The old one stays open until its streams end. Both
    # send the same renewal id, so the server applies the new certificate to those streams too.
    def __init__(self, address: str, network: TlsNetwork) -> None:
        self._address = address
        self._network = network
        self._renewal_id = secrets.token_hex(16)
        self._all: list[_Dialed] = []
        self._active = self._dial()
        self._presented = self._active.loaded
        """The TLS files whose client certificate currently authenticates this channel's open streams."""
        self._headers = Headers()
        """Headers copied from a recent call, to authenticate the call that presents a renewed certificate."""
        self._timer = RenewalTimer(self._remaining_s, self._present_new_files, longest_wait_s=CHECK_FILES_S)
        self._is_closed = False

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        used = self._active
        release = used.use()
        try:
            marked = replace(method, headers=self._marked(method.headers))
            response = await used.channel.call(marked, request, timeout_s=timeout_s)
            self._network.has_worked = True
            return response
        except RpcError as error:
            release()
            explained = await self._explain(used, error)
            if error.status is not Status.UNAUTHENTICATED or self._active is used:
                raise explained from None
        finally:
            release()
        return await self.call(method, request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        used = self._active
        stream = used.channel.open(replace(method, headers=self._marked(method.headers)))
        return ExplainedStream(stream, partial(self._explain, used), used.use())

    async def close(self) -> None:
        self._is_closed = True
        self._timer.close()
        while self._all:
            await self._all.pop().channel.close()

    def _dial(self) -> _Dialed:
        loaded = self._network.contexts.current()
        self._all.append(_Dialed(self._network.inner.dial(self._address), loaded))
        return self._all[-1]

    def _marked(self, headers: Headers) -> Headers:
        """Return `headers` with this channel's id added, and start watching for new TLS files."""
        self._timer.start()
        # The id tells the server which open streams a renewed certificate applies to.
        marked = replace(headers, renewal_id=self._renewal_id)
        if headers.authorization or not self._headers.authorization:
            self._headers = replace(marked, forwarded_for="")
        return marked

    async def _explain(self, used: _Dialed, error: RpcError) -> RpcError:
        if error.status in (Status.UNAVAILABLE, Status.UNAUTHENTICATED) and not self._is_closed:
            if self._network.contexts.current() is not self._active.loaded:
                self._active = self._dial()
            await self._close_unused()
            if self._active is not used:
                return RpcError(Status.UNAVAILABLE, error.detail)
        return await self._network.explain(self._address, error, used.loaded)

    def _remaining_s(self) -> float:
        """Return the seconds until this channel's client certificate expires."""
        now_ms = self._network.contexts.clock.now_ms()
        # Use the open streams' certificate while it is valid, and after that the one for new calls.
        oldest = self._presented if now_ms < self._presented.expires_ms else self._active.loaded
        return (oldest.expires_ms - now_ms) / 1_000

    async def _present_new_files(self) -> None:
        current = self._network.contexts.current()
        if current is not self._presented:
            candidate = self._active if self._active.loaded is current else self._dial()
            release = candidate.use()
            with suppress(RpcError):  # The timer tries again, and callers get their own errors.
                await self._present(candidate)
                self._active, self._presented = candidate, candidate.loaded
            release()
        await self._close_unused()

    async def _present(self, candidate: _Dialed) -> None:
        method = replace(WHO_AM_I, headers=self._headers)
        try:
            await candidate.channel.call(method, WhoAmIRequest(), timeout_s=TIMEOUT_S)
        except RpcError as error:
            raise await self._network.explain(self._address, error, candidate.loaded) from None

    async def _close_unused(self) -> None:
        while unused := [each for each in self._all if each is not self._active and not each.users]:
            self._all.remove(unused[0])
            await unused[0].channel.close()
