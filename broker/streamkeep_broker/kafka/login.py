"""Authenticates the connections of a secured Kafka listener: by SASL, by certificate, or as anonymous.

A client that starts no SASL exchange is identified by its connection. A failed exchange closes the
connection, so credentials never fall back to a certificate or to anonymous access.
"""

from __future__ import annotations

import asyncio
import logging
import math
import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.framing import RequestPrefix
from streamkeep_broker.kafka.wire.handshake import (
    HANDSHAKE_KEYS,
    SaslAuthenticateResponse,
    SaslHandshakeResponse,
)
from streamkeep_broker.kafka.wire.primitives import MalformedError
from streamkeep_common.seams import ByteStream, CallInfo, Clock, Headers, RpcError, Worker, Workers
from streamkeep_common.seams.network import ANONYMOUS
from streamkeep_common.seams.tls.accepting import AUTHENTICATION_S, UNAUTHENTICATED_BYTES
from streamkeep_common.seams.tls.pending import PendingConnections
from streamkeep_common.security import scram
from streamkeep_common.security.accounts import Accounts
from streamkeep_common.security.authenticator import Authenticator
from streamkeep_common.security.identity import Identity, RefusedError
from streamkeep_common.security.revocation import Revocations
from streamkeep_common.security.secured_listener import pending_limit, server_tls
from streamkeep_common.server.admission import Admission
from streamkeep_common.settings.listeners import ListenerSettings

PLAIN: Final = "PLAIN"
OAUTHBEARER: Final = "OAUTHBEARER"
MAX_LIFETIME_MS: Final = 2**31 - 1
"""The longest SASL session lifetime to report.

Clients convert the lifetime from milliseconds to finer units, in which a larger value could overflow.
"""

_MECHANISMS: Final = {scram.MECHANISM: "scram", scram.SHA_512: "scram", PLAIN: "scram", OAUTHBEARER: "oidc"}
"""Maps each SASL mechanism to the value of the `authentication` setting that enables it."""
_BEARER_MESSAGE: Final = re.compile(
    r"n,(?:a=(?P<acts_as>[^,]*))?,\x01(?:[^\x01]+\x01)*?auth=(?i:bearer) +(?P<token>[!-~]+)\x01"
    r"(?:[^\x01]+\x01)*\x01"
)
"""Matches the client's message in a SASL/OAUTHBEARER exchange (RFC 7628). Extensions are ignored."""

_logger = logging.getLogger(__name__)


class ListenerSecurity:
    """The authentication state that all connections of one Kafka listener share.

    `on_failure` is called with the mechanism of each failed login. The constructor raises OSError if the TLS
    files cannot be used.
    """

    def __init__(
        self,
        settings: ListenerSettings,
        accounts: Accounts,
        *,
        admission: Admission,
        clock: Clock,
        workers: Workers,
        cluster_id: Callable[[], str],
        on_failure: Callable[[str], None],
    ) -> None:
        self.settings = settings
        self.admission = admission
        self.clock = clock
        self.tls = server_tls(settings, lambda peer, reason: self.refuse(CallInfo(peer), "tls", reason))
        self.mechanisms = [name for name, enabler in _MECHANISMS.items() if enabler in settings.mechanisms]
        self.authenticator = Authenticator(settings, accounts, clock, cluster_id)
        self.revocations = Revocations(clock)
        self.pending: PendingConnections[ByteStream] = PendingConnections(pending_limit())
        self._accounts, self._workers, self._on_failure = accounts, workers, on_failure
        self._worker: Worker | None = None
        self._one_at_a_time = asyncio.Lock()
        if settings.accepts_plaintext_credentials:
            _logger.warning(
                "listener %s accepts credentials without TLS: anyone on the network can read or replay them",
                settings.name,
            )

    def log_in(self, stream: ByteStream) -> Login:
        """Begin the authentication of a new connection, and return the `Login` that tracks its progress."""
        return Login(self, stream)

    def accept(self, info: CallInfo) -> None:
        """Record a successful authentication in the audit log, if the settings ask for that."""
        if self.settings.audit_logins == "on" and info.principal != ANONYMOUS:
            self._accounts.logged_in(
                info, "" if info.mechanism == "certificate" else "/kafka/SaslAuthenticate"
            )

    def refuse(self, info: CallInfo, mechanism: str, reason: str, user: str = "") -> None:
        """Record a failed authentication in the audit log and, if `mechanism` is known, in the metrics."""
        if mechanism:
            self._on_failure(mechanism)
        self._accounts.refused(info, "" if mechanism == "tls" else "/kafka/SaslAuthenticate", user, reason)

    async def run_in_thread(self, work: Callable[[], bool]) -> bool:
        """Run a password check on a worker thread, one check at a time.

        Checks wait on the event loop rather than in the thread's queue, so that a waiting check is cancelled
        when its connection closes.
        """
        async with self._one_at_a_time:
            self._worker = self._worker or self._workers.start("kafka-passwords")
            return await self._worker.run(work)

    async def close(self) -> None:
        self.authenticator.close()
        if self._worker is not None:
            await self._worker.close()


class Login:
    """The authentication state of one connection. `info` names its principal."""

    def __init__(self, security: ListenerSecurity, stream: ByteStream) -> None:
        self.info = stream.info
        self._security = security
        self._stream = stream
        self._identity: Identity | None = None
        self._is_in_use = False
        """Whether the connection's principal is final.

        It becomes final when SASL authentication completes, or when a request is served under it.
        """
        self._mechanism = ""
        self._is_exchanging = False
        self._has_bare_tokens = False
        self._scram: scram.ServerExchange | None = None
        self._unauthenticated_bytes = 0
        self._release: Callable[[], None] | None = None
        """Stops counting the connection for its principal."""

    @property
    def expects_bare_token(self) -> bool:
        """Whether the client's next message is a SASL token without a request header."""
        return self._is_exchanging and self._has_bare_tokens

    async def watch(self, serving: Awaitable[None]) -> None:
        """Run `serving`, the coroutine that serves the connection, and enforce authentication on it.

        The connection is ended if the client does not authenticate in time, or if its credentials become
        invalid.
        """
        security = self._security
        if surplus := security.pending.add(self._stream, self.info.host):
            surplus.abort()
        self._deadline = asyncio.get_running_loop().call_later(AUTHENTICATION_S, self._stream.abort)
        try:
            await security.revocations.run(serving, Identity("", "", revocation=self._lapse), "")
        except RefusedError as error:
            security.refuse(self.info, "", str(error))
        finally:
            self._stop_waiting()
            self._leave()

    async def admit(self, prefix: RequestPrefix) -> bool:
        """Return whether the client may send this request, given how far it has authenticated.

        Raises MalformedError if the request interrupts a SASL exchange, or if the client has sent too many
        bytes without authenticating.
        """
        if self._identity is None and not self._unauthenticated_bytes:
            # A client that needs no SASL may stay idle after ApiVersions, so its time limit must end here.
            # If there is no room for it, it may still log in as another principal.
            with suppress(RefusedError, RpcError):
                self._accept(await self._security.authenticator.identify(self.info))
        if prefix.key not in HANDSHAKE_KEYS:
            if self._is_exchanging:
                raise MalformedError(f"API key {prefix.key} was sent in the middle of a SASL exchange")
            self._is_in_use = self._identity is not None or await self._identify_by_connection()
            return self._is_in_use
        if self._identity is None:
            self._unauthenticated_bytes += prefix.size_bytes
            if self._unauthenticated_bytes > UNAUTHENTICATED_BYTES:
                raise MalformedError(f"more than {UNAUTHENTICATED_BYTES} bytes came before authentication")
        return True

    def handshake(self, mechanism: str, *, has_bare_tokens: bool) -> SaslHandshakeResponse:
        """Start a SASL exchange. With `has_bare_tokens`, its messages are not SaslAuthenticate requests.

        An authenticated client may re-authenticate with the same mechanism (KIP-368).
        """
        offered, error = self._security.mechanisms, ErrorCode.NONE
        if self._is_exchanging or not offered or (self._is_in_use and mechanism != self._mechanism):
            error = ErrorCode.ILLEGAL_SASL_STATE
        elif mechanism not in offered:
            error = ErrorCode.UNSUPPORTED_SASL_MECHANISM
            self._security.refuse(self.info, "none", f"the SASL mechanism {mechanism[:40]!r} is not accepted")
        else:
            self._mechanism, self._is_exchanging, self._scram = mechanism, True, None
            self._has_bare_tokens = has_bare_tokens
        return SaslHandshakeResponse(error_code=error, mechanisms=offered)

    async def authenticate(self, message: bytes) -> SaslAuthenticateResponse:
        """Handle one SaslAuthenticate message.

        Raises RpcError if the credentials cannot be checked right now, or if the principal has no room.
        """
        if not self._is_exchanging:
            reason = "SaslAuthenticate must follow SaslHandshake"
            return SaslAuthenticateResponse(error_code=ErrorCode.ILLEGAL_SASL_STATE, error_message=reason)
        try:
            reply, identity = await self._step(message)
            if identity is not None and self._is_in_use and identity.principal != self.info.principal:
                raise RefusedError(f"re-authentication cannot change the principal {self.info.principal}")
        except RefusedError as error:
            self._security.refuse(self.info, _MECHANISMS[self._mechanism], str(error), error.user)
            return SaslAuthenticateResponse(
                error_code=ErrorCode.SASL_AUTHENTICATION_FAILED,
                error_message=f"Authentication failed: {error}",
            )
        if identity is None:
            return SaslAuthenticateResponse(auth_bytes=reply.encode())
        self._accept(identity)
        self._is_in_use, self._is_exchanging = True, False
        return SaslAuthenticateResponse(
            auth_bytes=reply.encode(), session_lifetime_ms=self._lifetime_ms(identity)
        )

    async def _step(self, message: bytes) -> tuple[str, Identity | None]:
        """Process one message of the SASL exchange. Raises RefusedError if authentication fails.

        Returns the reply and the client's identity, which is None until the exchange is complete.
        """
        try:
            text = message.decode()
        except UnicodeDecodeError:
            raise RefusedError(f"the {self._mechanism} message is not valid UTF-8") from None
        if self._mechanism == OAUTHBEARER:
            return "", await self._check_token(text)
        authenticator = self._security.authenticator
        passwords = authenticator.passwords(self.info)
        if self._mechanism == PLAIN:
            reply, identity = (
                "",
                await passwords.check(*_plain_credentials(text), self._security.run_in_thread),
            )
        elif self._scram is None:
            self._scram = passwords.begin(self._mechanism, text)
            return self._scram.challenge, None
        else:
            reply, identity = await passwords.finish(self._scram, text)
        return reply, authenticator.bounded_by_certificate(identity, self.info)

    async def _check_token(self, text: str) -> Identity:
        match = _BEARER_MESSAGE.fullmatch(text)
        if match is None:
            raise RefusedError("the OAUTHBEARER message is malformed")
        info = replace(self.info, headers=Headers(authorization=f"Bearer {match['token']}"))
        identity = await self._security.authenticator.identify(info)
        named = f"User:{identity.prefix}{match['acts_as']}"
        if match["acts_as"] and named != identity.principal:
            raise RefusedError("the authorization id must be empty or equal to the token's principal claim")
        return identity

    async def _identify_by_connection(self) -> bool:
        try:
            self._accept(await self._security.authenticator.identify(self.info))
        except RefusedError as error:
            has_certificate = self.info.connection is not None and self.info.connection.certificate
            self._security.refuse(self.info, "certificate" if has_certificate else "none", str(error))
            return False
        except RpcError:  # There is no room, which the admission has logged.
            return False
        return True

    def _accept(self, identity: Identity) -> None:
        """Serve the connection as this identity. Raises RpcError if there is no room for its principal."""
        if self._release is None or identity.principal != self.info.principal:
            self._leave()
            self._release = self._security.admission.admit(self._security.settings.name, identity.principal)
        self._identity = identity
        self.info = replace(
            self.info,
            principal=identity.principal,
            mechanism=identity.mechanism,
            groups=identity.groups,
            expires_ms=identity.expires_ms,
        )
        self._security.accept(self.info)
        self._stop_waiting()
        if self.info.connection is not None:
            self.info.connection.admit()

    def _leave(self) -> None:
        if self._release is not None:
            self._release()
            self._release = None

    def _stop_waiting(self) -> None:
        self._deadline.cancel()
        self._security.pending.discard(self._stream)

    def _lapse(self) -> str:
        return "" if self._identity is None else self._identity.lapse(self._security.clock.now_ms())

    def _lifetime_ms(self, identity: Identity) -> int:
        """Return the milliseconds until the client must authenticate again, or 0 if it never has to."""
        if identity.expires_ms == math.inf:
            return 0
        return min(max(int(identity.expires_ms) - self._security.clock.now_ms(), 1), MAX_LIFETIME_MS)


def _plain_credentials(text: str) -> tuple[str, str]:
    """Return the user and password of a PLAIN message (RFC 4616). Raises RefusedError."""
    parts = text.split("\0")
    if len(parts) != 3 or len(text) > scram.MAX_MESSAGE_CHARACTERS:
        raise RefusedError("the PLAIN message is malformed or too long")
    acts_as, user, password = parts
    if acts_as not in ("", user):
        raise RefusedError("the authorization id must be empty or equal to the user name", user)
    return user, password
