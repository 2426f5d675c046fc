"""A layer over a network that dials with TLS: it names the cause of a failure, and takes up new files."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from functools import partial
from typing import Final

from streamkeep_common.seams import (
    Channel,
    ClientStream,
    Network,
    RpcError,
    Status,
    StreamMethod,
    UnaryMethod,
)
from streamkeep_common.seams.network import Q, R
from streamkeep_common.seams.tls.contexts import LoadedTls, TlsContexts
from streamkeep_common.seams.tls.diagnosis import diagnose
from streamkeep_common.security.layers import ExplainedStream

DIAGNOSIS_S: Final = 0.5
"""For this long a diagnosis also answers for further failures at the same address."""

_NOT_CONNECTED: Final = "failed to connect"
_NOT_REACHED: Final = re.compile(r"connection refused|timed out|timeout|unreachable|no route", re.IGNORECASE)
"""gRPC's words for failures that come before TLS."""


class TlsNetwork:
    """See `seams.Network`. `inner` dials with `contexts`; `on_refused` is given a line for a log."""

    def __init__(
        self, inner: Network, contexts: TlsContexts, on_refused: Callable[[str], None] = lambda _: None
    ) -> None:
        self.serve = inner.serve
        self.inner = inner
        self.contexts = contexts
        self._on_refused = on_refused
        self._diagnoses: dict[str, tuple[float, LoadedTls, str]] = {}

    def dial(self, address: str) -> Channel:
        return _Channel(address, self)

    async def explain(self, address: str, error: RpcError, loaded: LoadedTls) -> RpcError:
        """UNAUTHENTICATED if TLS is why no connection was made; else the same error."""
        may_be_tls = _NOT_CONNECTED in error.detail and not _NOT_REACHED.search(error.detail)
        if may_be_tls and (cause := await self._diagnose(address, loaded)):
            error = RpcError(Status.UNAUTHENTICATED, cause)
        if error.status in (Status.UNAUTHENTICATED, Status.PERMISSION_DENIED):
            self._on_refused(f"a call to {address} was refused: {error.detail}")
        return error

    async def _diagnose(self, address: str, loaded: LoadedTls) -> str:
        now_s = asyncio.get_running_loop().time
        until_s, made_with, cause = self._diagnoses.get(address, (0.0, None, ""))
        if made_with is not loaded or now_s() >= until_s:
            cause = await diagnose(address, loaded)
            self._diagnoses[address] = now_s() + DIAGNOSIS_S, loaded, cause
        return cause


class _Channel:
    """A gRPC channel keeps the files that it was made with. It is replaced at its first failure after they
    have changed, so a renewal alone interrupts nothing."""

    def __init__(self, address: str, network: TlsNetwork) -> None:
        self._address = address
        self._network = network
        self._loaded = network.contexts.current()
        self._inner = network.inner.dial(address)
        self._is_closed = False

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        loaded = self._loaded
        try:
            return await self._inner.call(method, request, timeout_s=timeout_s)
        except RpcError as error:
            explained = await self._explain(loaded, error)
            if error.status is not Status.UNAUTHENTICATED or self._loaded is loaded:
                raise explained from None
        return await self.call(method, request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        return ExplainedStream(self._inner.open(method), partial(self._explain, self._loaded))

    async def close(self) -> None:
        self._is_closed = True
        await self._inner.close()

    async def _explain(self, used: LoadedTls, error: RpcError) -> RpcError:
        if error.status in (Status.UNAVAILABLE, Status.UNAUTHENTICATED) and not self._is_closed:
            await self._renew()
            if self._loaded is not used:
                return RpcError(Status.UNAVAILABLE, error.detail)
        return await self._network.explain(self._address, error, used)

    async def _renew(self) -> None:
        current = self._network.contexts.current()
        if current is not self._loaded:
            outdated = self._inner
            self._loaded, self._inner = current, self._network.inner.dial(self._address)
            await outdated.close()
