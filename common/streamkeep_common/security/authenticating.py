"""A wrapper around a client's network that logs in, and adds the credentials and client id to every call."""

from __future__ import annotations

import asyncio
import logging
from dataclasses import replace

from streamkeep_common.client_log import get_logger
from streamkeep_common.seams import (
    Channel,
    ClientStream,
    Headers,
    RpcError,
    Status,
    StreamMethod,
    UnaryMethod,
)
from streamkeep_common.seams.network import Q, R
from streamkeep_common.seams.opening import Openings
from streamkeep_common.security.layers import ExplainedStream
from streamkeep_common.security.login import Login
from streamkeep_common.security.renewal import RenewalTimer

_logger = get_logger(__name__)


class NamedChannel:
    """A `seams.Channel` that adds the client id to each call."""

    def __init__(self, inner: Channel, client_id: str) -> None:
        self._inner = inner
        self._client_id = client_id

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        headers = replace(method.headers, client_id=self._client_id)
        return await self._inner.call(replace(method, headers=headers), request, timeout_s=timeout_s)

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        return self._inner.open(replace(method, headers=replace(method.headers, client_id=self._client_id)))

    async def close(self) -> None:
        await self._inner.close()


class AuthenticatingChannel:
    """A `seams.Channel` that logs in, and adds the resulting `authorization` header to each call.

    The header is normally renewed before it expires. A server may still reject it, for example after a
    restart. A unary call is then retried once after a new login. A stream, or a call that is rejected again,
    fails with UNAVAILABLE, so that the caller retries. Authentication fails permanently only if the login
    itself is rejected.
    """

    def __init__(self, inner: Channel, login: Login) -> None:
        self._inner = inner
        self._login = login
        self._headers: Headers | None = None
        self._accepted = ""
        """The last `authorization` header that the server accepted. Renewal is timed by its expiry."""
        self._timer = RenewalTimer(self._remaining_s, self._renew)
        self._logging_in = asyncio.Lock()
        self._failure: RpcError | None = None
        self._openings = Openings()
        self._is_closed = False

    async def call(self, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float) -> R:
        try:
            async with asyncio.timeout(timeout_s):
                return await self._call(method, request, timeout_s)
        except TimeoutError:
            raise RpcError(Status.DEADLINE_EXCEEDED, f"no answer within {timeout_s} s") from None

    def open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        if self._is_closed:
            raise RpcError(Status.CANCELLED, "the channel is closed")
        return self._openings.start(self._open(method))

    async def close(self) -> None:
        self._is_closed = True
        self._timer.close()
        self._openings.cancel()
        await self._inner.close()

    async def _call(self, method: UnaryMethod[Q, R], request: Q, timeout_s: float) -> R:
        headers = await self._logged_in()
        try:
            return await self._inner.call(replace(method, headers=headers), request, timeout_s=timeout_s)
        except RpcError as error:
            self._forget(headers, error)
            if error.status is not Status.UNAUTHENTICATED:
                raise
        headers = await self._logged_in()
        try:
            return await self._inner.call(replace(method, headers=headers), request, timeout_s=timeout_s)
        except RpcError as error:
            raise self._retriable(headers, error) from None

    async def _open(self, method: StreamMethod[Q, R]) -> ClientStream[Q, R]:
        headers = await self._logged_in()

        async def explain(error: RpcError) -> RpcError:
            return self._retriable(headers, error)

        return ExplainedStream(self._inner.open(replace(method, headers=headers)), explain)

    def _retriable(self, headers: Headers, error: RpcError) -> RpcError:
        """Return the error to raise for a failed call, turning UNAUTHENTICATED into UNAVAILABLE.

        The caller then retries and logs in again, which shows whether the credentials are still valid.
        """
        self._forget(headers, error)
        return RpcError(Status.UNAVAILABLE, error.detail) if error.status is Status.UNAUTHENTICATED else error

    def _forget(self, headers: Headers, error: RpcError) -> None:
        if self._headers is headers and error.status in (Status.UNAUTHENTICATED, Status.UNAVAILABLE):
            self._headers = None

    async def _logged_in(self) -> Headers:
        """Return the authentication headers, logging in first if needed.

        Concurrent callers share one login.
        """
        earlier = self._failure
        async with self._logging_in:
            if self._headers is not None:
                return self._headers
            if self._failure is not None and self._failure is not earlier:
                raise RpcError(self._failure.status, self._failure.detail)
            try:
                header = await self._login(self._inner)
            except RpcError as error:
                self._failure = error
                raise
            self._headers, self._accepted = Headers(header), header
            self._timer.restart()
            return self._headers

    def _remaining_s(self) -> float:
        return self._login.remaining_s(self._accepted)

    async def _renew(self) -> None:
        """Renew the credentials before they expire. Calls keep using the old ones until that succeeds."""
        old = self._accepted
        try:
            header = await self._login.renew(self._inner, old)
        except RpcError as error:
            level = logging.WARNING if error.status is Status.UNAUTHENTICATED else logging.DEBUG
            _logger.log(level, "could not renew the credentials, will retry: %s", error.detail)
            return
        if header != old and self._accepted == old:
            self._headers, self._accepted = Headers(header), header
