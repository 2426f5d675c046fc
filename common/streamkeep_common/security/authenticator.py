"""Authenticates the callers of one listener, by their `authorization` header or client certificate."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from streamkeep_common.seams import CallInfo, Clock
from streamkeep_common.seams.network import ANONYMOUS
from streamkeep_common.security import certificates
from streamkeep_common.security.accounts import Accounts
from streamkeep_common.security.identity import Identity, RefusedError
from streamkeep_common.security.passwords import LoginStream, Passwords
from streamkeep_common.security.tokens import Tokens
from streamkeep_common.settings.security import SecuritySettings
from streamkeep_proto.v1.authentication_pb2 import LoginResponse

_ANONYMOUS_IDENTITY: Final = Identity(ANONYMOUS, "anonymous")
_ACCEPTED: Final = {
    "certificate": "a client certificate",
    "scram": "a user and password",
    "oidc": "a bearer token",
    "anonymous": "clients without credentials",
}


class Authenticator:
    """Identifies the callers of one listener.

    Its methods raise RefusedError to reject a caller, or RpcError(UNAVAILABLE) if they cannot decide yet.
    """

    def __init__(
        self, settings: SecuritySettings, accounts: Accounts, clock: Clock, cluster_id: Callable[[], str]
    ) -> None:
        self._settings = settings
        self._mechanisms = settings.mechanisms
        self._clock = clock
        self._passwords = Passwords(accounts, clock, cluster_id) if "scram" in self._mechanisms else None
        self._tokens = Tokens(settings, clock) if "oidc" in self._mechanisms else None

    async def identify(self, info: CallInfo) -> Identity:
        """Return the caller's identity.

        If the caller's password or token is rejected, the call fails. It does not fall back to a client
        certificate or to anonymous access.
        """
        authorization = info.headers.authorization
        expires_ms = self._check_connection(info, has_credentials=bool(authorization))
        identity = await self._by_header(authorization) if authorization else self._by_connection(info)
        if lapse := identity.lapse(self._clock.now_ms()):
            raise RefusedError(lapse)
        return identity if identity.expires_ms <= expires_ms else replace(identity, expires_ms=expires_ms)

    async def log_in(self, stream: LoginStream) -> tuple[LoginResponse, Identity]:
        response, identity = await self.passwords(stream.info).log_in(stream)
        return response, self.bounded_by_certificate(identity, stream.info)

    def passwords(self, info: CallInfo) -> Passwords:
        """Return the listener's password authenticator.

        Raises RefusedError if this connection may not use passwords.
        """
        self._check_connection(info, has_credentials=True)
        if self._passwords is None:
            raise self._not_accepted("passwords are not accepted")
        return self._passwords

    def bounded_by_certificate(self, identity: Identity, info: CallInfo) -> Identity:
        """Return the identity with its expiry capped at that of the connection's client certificate."""
        expires_ms = self._check_connection(info, has_credentials=True)
        return replace(identity, expires_ms=min(identity.expires_ms, expires_ms))

    def close(self) -> None:
        if self._tokens is not None:
            self._tokens.close()

    def _check_connection(self, info: CallInfo, *, has_credentials: bool) -> float:
        """Check the connection's use of TLS, and return when its client certificate expires, in ms.

        Returns infinity without a certificate. Raises RefusedError if the certificate has expired, or if the
        connection is plaintext where TLS is required. The expiry is checked on every call, because TLS checks
        it only during the handshake.
        """
        connection = info.connection
        if connection is None or not connection.is_tls:
            if not self._settings.serves_plaintext:
                raise RefusedError("this listener requires TLS, and the client connected in plaintext")
            if has_credentials and not self._settings.accepts_plaintext_credentials:
                raise RefusedError("credentials are accepted only over TLS")
        if connection is None or connection.certificate is None:
            return math.inf
        expires_ms = certificates.expiry_ms(connection.certificate)
        if self._clock.now_ms() >= expires_ms:
            connection.close()  # so that the client's next connection can bring a new one
            raise RefusedError("the client certificate has expired")
        return expires_ms

    async def _by_header(self, authorization: str) -> Identity:
        scheme, _, value = authorization.partition(" ")
        if scheme.lower() == "bearer":
            if self._tokens is None:
                raise self._not_accepted("tokens are not accepted")
            return await self._tokens.identify(value)
        if scheme.lower() == "session" and self._passwords is not None:
            return self._passwords.identify(value)
        raise self._not_accepted("the scheme of the authorization header is not accepted")

    def _by_connection(self, info: CallInfo) -> Identity:
        certificate = None if info.connection is None else info.connection.certificate
        if certificate is not None and "certificate" in self._mechanisms:
            return certificates.identify(certificate, self._settings.certificate_principal)
        if "anonymous" in self._mechanisms:
            return _ANONYMOUS_IDENTITY
        raise self._not_accepted("the client gave no credentials")

    def _not_accepted(self, what: str) -> RefusedError:
        accepted = " or ".join(_ACCEPTED[each] for each in self._mechanisms)
        return RefusedError(f"{what}: this listener accepts {accepted}")
