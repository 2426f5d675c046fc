"""The client's side of a login: turns credentials into an `authorization` header that a server accepts."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from streamkeep_common.methods import LOGIN, WHO_AM_I
from streamkeep_common.seams import Channel, ClientStream, Headers, RpcError, Status
from streamkeep_common.security import scram
from streamkeep_common.security.credentials import Credentials, Password, Token
from streamkeep_proto.v1.authentication_pb2 import LoginRequest, LoginResponse, WhoAmIRequest

TIMEOUT_S: Final = 10.0

Login = Callable[[Channel], Awaitable[str]]
"""Raises RpcError; with UNAUTHENTICATED if trying again would not help."""

_Stream = ClientStream[LoginRequest, LoginResponse]


def login_with(credentials: Credentials) -> Login:
    """Raises ImportError if the credentials need an extra that is not installed."""
    if isinstance(credentials, Token):
        return _TokenLogin(credentials).log_in
    return partial(_log_in_by_password, scram.library(), credentials)


async def _log_in_by_password(scramp: Any, password: Password, channel: Channel) -> str:
    stream = channel.open(LOGIN)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            return await _exchange(
                scramp.ScramClient([scram.MECHANISM], password.user, password.read()), stream
            )
    except (ValueError, scramp.ScramException) as error:
        raise RpcError(Status.UNAUTHENTICATED, f"cannot log in as {password.user!r}: {error}") from None
    except TimeoutError:
        raise RpcError(Status.UNAVAILABLE, f"no answer to the login within {TIMEOUT_S:g} s") from None
    finally:
        stream.cancel()


async def _exchange(client: Any, stream: _Stream) -> str:
    client.set_server_first((await _ask(stream, client.get_client_first())).scram)
    last = await _ask(stream, client.get_client_final())
    client.set_server_final(last.scram)
    return f"Session {last.session}"


async def _ask(stream: _Stream, message: str) -> LoginResponse:
    with suppress(RpcError):  # the stream has ended, and `receive` raises the server's reason
        await stream.send(LoginRequest(scram=message))
    response = await stream.receive()
    if response is None:
        raise RpcError(Status.UNAVAILABLE, "the server ended the login")
    return response


class _TokenLogin:
    """All channels of a client share one token, so its source is asked once per expiry."""

    def __init__(self, token: Token) -> None:
        self._token = token
        self._header = ""
        self._reading = asyncio.Lock()

    async def log_in(self, channel: Channel) -> str:
        header = self._header or await self._successor_of("")
        try:
            return await _tried(header, channel)
        except RpcError as error:
            if error.status is not Status.UNAUTHENTICATED or await self._successor_of(header) == header:
                raise
        return await _tried(self._header, channel)

    async def _successor_of(self, refused: str) -> str:
        async with self._reading:
            if self._header == refused:
                self._header = f"Bearer {await self._read()}"
            return self._header

    async def _read(self) -> str:
        try:
            async with asyncio.timeout(TIMEOUT_S):
                return await self._token.read()
        except OSError as error:
            raise RpcError(Status.UNAVAILABLE, f"the token provider cannot be reached: {error!r}") from error
        except Exception as error:  # of the user's function; it must reach whoever waits for the call
            raise RpcError(Status.UNAUTHENTICATED, f"no token: {type(error).__name__}: {error}") from error


async def _tried(header: str, channel: Channel) -> str:
    await channel.call(replace(WHO_AM_I, headers=Headers(header)), WhoAmIRequest(), timeout_s=TIMEOUT_S)
    return header
