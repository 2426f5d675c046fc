"""A listener that authenticates each caller before it runs a handler, on both gRPC and plain TCP."""

from __future__ import annotations

import math
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, Final, Protocol
from weakref import WeakKeyDictionary

from streamkeep_common.methods import ADDRESS_SERVICE, AUTHENTICATION_SERVICE, LOGIN
from streamkeep_common.platforms import open_file_limit
from streamkeep_common.seams import (
    CallInfo,
    Clock,
    Network,
    RpcError,
    ServerStream,
    Service,
    Status,
    StreamMethod,
)
from streamkeep_common.seams.network import ANONYMOUS, Connection, StreamHandler, UnaryHandler
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.receiving import receive_each
from streamkeep_common.seams.sending import sender_at_once, waiter_for_client
from streamkeep_common.seams.tls.accepting import RELAYED_DESCRIPTORS, ServerTls
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.seams.tls.pending import PendingConnections
from streamkeep_common.security import server_calls
from streamkeep_common.security.accounts import Accounts
from streamkeep_common.security.authenticator import Authenticator
from streamkeep_common.security.fair_share import SERVERS
from streamkeep_common.security.identity import Identity, RefusedError
from streamkeep_common.security.passwords import LoginStream
from streamkeep_common.security.revocation import Revocations
from streamkeep_common.settings.listeners import ListenerSettings

MAX_PENDING: Final = 2_048
"""The maximum number of unauthenticated connections per listener."""


class Room(Protocol):
    """Decides which connections a server has room for; see `server.admission`."""

    def admit(self, listener: str, principal: str, descriptors: int) -> Callable[[], None]: ...

    def spare_descriptors(self) -> int: ...


class SecuredListener:
    """A `seams.Listener` that authenticates every call.

    `on_failure` gets the mechanism of each failed login. `admission` decides which connections have room.
    """

    def __init__(
        self,
        settings: ListenerSettings,
        accounts: Accounts,
        clock: Clock,
        *,
        cluster_id: Callable[[], str],
        on_failure: Callable[[str], None] = lambda _: None,
        admission: Room | None = None,
    ) -> None:
        self.contexts: TlsContexts | None = None
        """The listener's TLS contexts. `start` sets them if the listener serves TLS."""
        self._on_failure = on_failure
        self._admission = admission
        self._admitted: set[Connection] = set()
        self._settings = settings
        self._accounts = accounts
        self._authenticator = Authenticator(settings, accounts, clock, cluster_id)
        self._revocations = Revocations(clock)
        self._audited: WeakKeyDictionary[Connection, object] = WeakKeyDictionary()
        """The login that was last audited on each connection."""

    @property
    def address(self) -> str:
        return self._listener.address

    async def start(self, network: Network, services: Sequence[Service]) -> None:
        """Start listening. Raises OSError if the address or the TLS files cannot be used."""
        login = Service(AUTHENTICATION_SERVICE, {}, {LOGIN: self._log_in})
        # A client checks the address before it shows its credentials.
        guarded = [*(each if each.name == ADDRESS_SERVICE else self._guard(each) for each in services), login]
        tls = server_tls(self._settings, self._handshake_failed, self._pending_room)
        self.contexts = None if tls is None else tls.contexts
        self._listener = await network.serve(self._settings.listen, guarded, tls)

    async def stop(self, grace_s: float) -> None:
        await self._listener.stop(grace_s)
        self._authenticator.close()

    def _pending_room(self) -> float:
        return (
            math.inf if self._admission is None else self._admission.spare_descriptors() / RELAYED_DESCRIPTORS
        )

    def _handshake_failed(self, peer: str, reason: str) -> None:
        self._on_failure("tls")
        self._report(CallInfo(peer), "", reason)

    def _guard(self, service: Service) -> Service:
        """Return the service with authentication added to every method.

        Unary methods are served as streams, which is identical on the wire. Otherwise gRPC would read the
        whole request before the credentials could be checked.
        """
        streams = {method: self._stream(method.path, handler) for method, handler in service.streams.items()}
        for method, handler in service.unary.items():
            as_stream = StreamMethod(method.path, method.request_type, method.response_type)
            streams[as_stream] = self._call(method.path, handler)
        return replace(service, unary={}, streams=streams)

    def _call(self, path: str, handler: UnaryHandler) -> StreamHandler:
        """Return a handler that authenticates the caller and then runs the unary `handler`."""

        async def serve(stream: ServerStream[Any, Any]) -> None:
            # A call is rejected only before it has any effect, so clients may retry with new credentials.
            info, identity = await self._admit(path, stream.info)
            with self._refusing(path, info):
                request = await self._revocations.run(stream.receive(), identity, info.headers.renewal_id)
            if request is None:
                raise RpcError(Status.INVALID_ARGUMENT, "the call has no request message")
            await stream.send(await handler(request, info))

        return serve

    def _stream(self, path: str, handler: StreamHandler) -> StreamHandler:
        async def serve(stream: ServerStream[Any, Any]) -> None:
            info, identity = await self._admit(path, stream.info)
            with self._refusing(path, info):
                serving = handler(_AuthenticatedStream(stream, info))
                await self._revocations.run(serving, identity, info.headers.renewal_id)

        return serve

    async def _admit(self, path: str, info: CallInfo) -> tuple[CallInfo, Identity]:
        with self._refusing(path, info, _attempted_mechanism(info)):
            identity = await self._authenticator.identify(info)
        self._revocations.renew(identity, info.headers.renewal_id)
        info = server_calls.authenticated(info, identity, self._settings)
        self._admit_connection(path, info)
        self._audit_login(info, path)
        if reason := server_calls.denial(path, info, self._settings):
            self._report(info, path, reason)
            raise RpcError(Status.PERMISSION_DENIED, reason)
        return server_calls.effective_caller(info), identity

    async def _log_in(self, stream: LoginStream) -> None:
        with self._refusing(LOGIN.path, stream.info, "scram"):
            response, identity = await self._authenticator.log_in(stream)
        info = server_calls.authenticated(stream.info, identity, self._settings)
        self._admit_connection(LOGIN.path, info)
        self._audit_login(info, LOGIN.path)
        await stream.send(response)

    def _admit_connection(self, path: str, info: CallInfo) -> None:
        """Count a connection for the first principal that authenticates on it, and lift its limits.

        If the server has no room for it, close it and raise RpcError.
        """
        connection = info.connection
        if connection is None or connection in self._admitted:
            return
        if self._admission is not None:
            holder = SERVERS if server_calls.is_server(path, info, self._settings) else info.principal
            try:
                release = self._admission.admit(self._settings.name, holder, connection.descriptors)
            except RpcError:
                connection.close()
                raise
            connection.when_closed(release)
        self._admitted.add(connection)
        connection.when_closed(partial(self._admitted.remove, connection))
        connection.admit()

    def _audit_login(self, info: CallInfo, path: str) -> None:
        """Every call carries credentials, so a login is one whose credentials are new to its connection."""
        if self._settings.audit_logins == "off" or info.connection is None or info.principal == ANONYMOUS:
            return
        login = info.principal, info.mechanism, info.groups, info.expires_ms
        if self._audited.get(info.connection) != login:
            self._audited[info.connection] = login
            self._accounts.logged_in(info, path)

    @contextmanager
    def _refusing(self, path: str, info: CallInfo, mechanism: str = "") -> Iterator[None]:
        """Audit a RefusedError raised in the block, and convert it to RpcError(UNAUTHENTICATED).

        If `mechanism` is given, the error also counts as a failed login.
        """
        try:
            yield
        except RefusedError as error:
            if mechanism:
                self._on_failure(mechanism)
            self._report(info, path, str(error), error.user)
            raise RpcError(Status.UNAUTHENTICATED, str(error)) from None

    def _report(self, info: CallInfo, path: str, reason: str, user: str = "") -> None:
        self._accounts.refused(info, path, user, reason)


class _AuthenticatedStream:
    """A `seams.ServerStream` whose `info` includes the authenticated principal."""

    def __init__(self, stream: ServerStream[Any, Any], info: CallInfo) -> None:
        self.info = info
        self.receive = stream.receive
        self.receive_each = partial(receive_each, stream)
        self.send = stream.send
        self.send_at_once = sender_at_once(stream)
        self.wait_for_client = waiter_for_client(stream)


def _attempted_mechanism(info: CallInfo) -> str:
    """Return the authentication mechanism that the caller tried, for the failed-login metric.

    For a session token from an earlier password login, return "" so that the failure is not counted. Such
    failures are routine, because every server restart invalidates the tokens.
    """
    if scheme := info.headers.authorization.partition(" ")[0].lower():
        return {"bearer": "oidc", "session": ""}.get(scheme, "none")
    return "certificate" if info.connection is not None and info.connection.certificate else "none"


def server_tls(
    settings: ListenerSettings,
    on_refused: Callable[[str, str], None],
    pending_room: Callable[[], float] = lambda: math.inf,
) -> ServerTls | None:
    """Load a listener's TLS files, or return None if it has no TLS. Raises OSError if they cannot be used."""
    if not settings.serves_tls:
        return None
    verify = ssl.CERT_OPTIONAL if settings.asks_for_certificate else ssl.CERT_NONE
    if settings.tls_client_certificate == "required":
        verify = ssl.CERT_REQUIRED
    contexts = TlsContexts(settings.tls_files, verify, purpose=settings.tls_purpose, clock=RealClock())
    return ServerTls(contexts, PendingConnections(pending_limit(), pending_room), on_refused)


def pending_limit() -> int:
    """Return the maximum number of unauthenticated connections for a listener.

    Each uses up to four file descriptors, and together they may use a quarter of the process's limit.
    """
    return min(MAX_PENDING, open_file_limit() // 16)
