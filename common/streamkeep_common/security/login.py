"""The client's side of a login: turns credentials into an `authorization` header that a server accepts."""

from __future__ import annotations

import asyncio
import math
import secrets
from contextlib import suppress
from dataclasses import replace
from types import ModuleType
from typing import Final, Protocol

from streamkeep_common.methods import LOGIN, WHO_AM_I
from streamkeep_common.seams import Channel, ClientStream, Clock, Headers, RpcError, Status
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.security import scram
from streamkeep_common.security.credentials import Credentials, Password, Token
from streamkeep_common.security.renewal import TIMEOUT_S
from streamkeep_common.security.rotation import LATE_PASSWORD_S, PasswordWait, SessionFate
from streamkeep_common.security.token_source import TokenSource
from streamkeep_proto.v1.authentication_pb2 import LoginRequest, LoginResponse, WhoAmIRequest

LATE_TOKEN_S: Final = 10.0
"""How long to keep retrying logins after a token expires, while waiting for the application's next token."""
FATE_TIMEOUT_S: Final = 3.0
"""How long a silent server delays the error of a refused login, when it is asked about its session."""

_BEARER: Final = "Bearer "
_SESSION: Final = "Session "

_Stream = ClientStream[LoginRequest, LoginResponse]


class Login(Protocol):
    """Obtains the `authorization` header for all channels of a client.

    Its methods raise RpcError, with the status UNAUTHENTICATED if a retry would not help.
    """

    async def __call__(self, channel: Channel) -> str:
        """Log in, and return the value of the `authorization` header to send with later calls."""
        ...

    async def renew(self, channel: Channel, header: str) -> str:
        """Return a renewed `authorization` header, or the current `header` if it could not be renewed."""
        ...

    def remaining_s(self, header: str) -> float:
        """Return the seconds until the credentials in `header` (an `authorization` header) expire.

        The result is infinite if there is no renewal to schedule: the expiry is unknown, or the credentials
        cannot be renewed.
        """
        ...


def login_with(credentials: Credentials) -> Login:
    """Return the `Login` for a password or token. Raises ImportError if a required extra is not installed."""
    if isinstance(credentials, Token):
        return _TokenLogin(TokenSource(credentials, RealClock()), RealClock())
    return _PasswordLogin(credentials, RealClock())


class _PasswordLogin:
    def __init__(self, password: Password, clock: Clock) -> None:
        self._scramp = scram.library()
        self._password = password
        self._clock = clock
        self._has_been_read = False
        self._sessions: dict[Channel, str] = {}
        """The latest session on each channel, if the password comes from a file."""
        self._wait = PasswordWait()

    async def __call__(self, channel: Channel) -> str:
        password = self._read()
        if self._wait.is_worth_trying(password, self._clock.monotonic()):
            try:
                return await self._log_in(channel, password)
            except RpcError as error:
                if error.status is not Status.UNAUTHENTICATED or not await self._awaits_file(password):
                    raise
        raise RpcError(
            Status.UNAVAILABLE,
            f"the password of {self._password.user!r} has changed in the cluster or in "
            f"{self._password.file}: waiting up to {LATE_PASSWORD_S:g} s for the other to follow",
        )

    async def renew(self, channel: Channel, header: str) -> str:  # noqa: ARG002 (the signature of Login)
        return await _presented(await self._log_in(channel, self._read()), channel)

    async def _log_in(self, channel: Channel, password: str) -> str:
        user, stream = self._password.user, channel.open(LOGIN)
        try:
            async with asyncio.timeout(TIMEOUT_S):
                header = await _exchange(self._scramp, user, password, stream)
        except (ValueError, self._scramp.ScramException) as error:
            raise self._cannot_log_in(error) from None
        except TimeoutError:
            raise RpcError(Status.UNAVAILABLE, f"no answer to the login within {TIMEOUT_S:g} s") from None
        finally:
            stream.cancel()
        if self._password.file:
            self._sessions[channel] = header
            self._wait.accepted()
        return header

    async def _awaits_file(self, refused: str) -> bool:
        """Return whether the refusal of this password is due to a change that may still be completed."""
        fates = await asyncio.gather(*(_fate(header, each) for each, header in self._sessions.items()))
        return self._wait.refused(refused, fates, self._clock.monotonic())

    def remaining_s(self, header: str) -> float:
        expires_ms = header.removeprefix(_SESSION).partition(".")[0]
        return (float(expires_ms) - self._clock.now_ms()) / 1_000 if expires_ms.isdecimal() else math.inf

    def _read(self) -> str:
        """Return the current password.

        If the password file was readable before but is not now, it is probably being replaced, so the error
        raised is retriable.
        """
        try:
            password = self._password.read()
        except ValueError as error:
            if self._has_been_read:
                raise RpcError(Status.UNAVAILABLE, str(error)) from None
            raise self._cannot_log_in(error) from None
        self._has_been_read = True
        return password

    def _cannot_log_in(self, error: Exception) -> RpcError:
        return RpcError(Status.UNAUTHENTICATED, f"cannot log in as {self._password.user!r}: {error}")


async def _fate(header: str, channel: Channel) -> SessionFate:
    """Ask the server that issued a session what has become of it."""
    try:
        await _presented(header, channel, FATE_TIMEOUT_S)
    except RpcError as error:
        return SessionFate.of(error.detail)
    return SessionFate.VALID


async def _exchange(scramp: ModuleType, user: str, password: str, stream: _Stream) -> str:
    """Answer the SCRAM-SHA-256 challenge, and then the SCRAM-SHA-512 one if the server sends it."""
    nonce = secrets.token_hex(16)
    clients = [scramp.ScramClient([each], user, password, c_nonce=nonce) for each in scram.HASHES]
    (first,) = {each.get_client_first() for each in clients}
    response = await _ask(stream, LoginRequest(scram=first, offers_sha_512=True))
    for client in clients:
        client.set_server_first(response.scram)
        response = await _ask(stream, LoginRequest(scram=client.get_client_final()))
        if response.session:
            client.set_server_final(response.scram)
            return _SESSION + response.session
    raise ValueError("the server issued no session")


async def _ask(stream: _Stream, request: LoginRequest) -> LoginResponse:
    with suppress(RpcError):  # the stream has ended, and `receive` raises the server's reason
        await stream.send(request)
    response = await stream.receive()
    if response is None:
        raise RpcError(Status.UNAVAILABLE, "the server closed the stream before the login completed")
    return response


class _TokenLogin:
    def __init__(self, source: TokenSource, clock: Clock) -> None:
        self._clock = clock
        self._stale_since_s: float | None = None
        self._source = source
        self._accepted = ""
        """The last token that a server accepted. It is kept until a server accepts a newer token."""

    async def __call__(self, channel: Channel) -> str:
        try:
            return await self._log_in(channel)
        except RpcError as error:
            if error.status is Status.UNAUTHENTICATED and self._awaits_successor():
                raise RpcError(Status.UNAVAILABLE, error.detail) from None
            raise

    async def _log_in(self, channel: Channel) -> str:
        latest = self._source.latest
        refusals: dict[str, RpcError] = {}
        for token in dict.fromkeys(filter(None, (self._accepted, latest))):
            try:
                return await self._present(token, channel)
            except RpcError as error:
                if error.status is not Status.UNAUTHENTICATED:
                    raise
                refusals[token] = error
        token = await self._source.successor_of(latest)
        if token in refusals:
            raise refusals[token]
        return await self._present(token, channel)

    async def renew(self, channel: Channel, header: str) -> str:
        token = await self._source.refreshed()
        return header if _BEARER + token == header else await self._present(token, channel)

    def remaining_s(self, header: str) -> float:
        return self._source.remaining_s(header.removeprefix(_BEARER))

    async def _present(self, token: str, channel: Channel) -> str:
        try:
            header = await _presented(_BEARER + token, channel)
        except RpcError as error:
            if error.status is Status.UNAUTHENTICATED:
                self._source.refused(token)
            raise
        self._source.accepted(token)
        self._accepted, self._stale_since_s = token, None
        return header

    def _awaits_successor(self) -> bool:
        """Return whether to keep waiting for the application to replace an expired token.

        The wait lasts at most LATE_TOKEN_S.
        """
        if not self._accepted or self._source.remaining_s(self._accepted) > 0:
            return False
        if self._stale_since_s is None:
            self._stale_since_s = self._clock.monotonic()
        return self._clock.monotonic() - self._stale_since_s < LATE_TOKEN_S


async def _presented(header: str, channel: Channel, timeout_s: float = TIMEOUT_S) -> str:
    await channel.call(replace(WHO_AM_I, headers=Headers(header)), WhoAmIRequest(), timeout_s=timeout_s)
    return header
