"""The connections and cluster metadata that producers, consumers and admins share."""

from __future__ import annotations

import asyncio
import random
import sys
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from types import TracebackType
from typing import Any, Self, TypeVar

from google.protobuf.message import Message

import streamkeep.errors  # noqa: F401 - makes tracebacks name errors as users import them
from streamkeep._cluster.connections import Connections, OwnLoop, Purpose
from streamkeep._cluster.coordinators import Coordinators
from streamkeep._cluster.metadata_cache import MetadataCache
from streamkeep.security import ClientSecurity, Credentials, Tls
from streamkeep_common.allocator import keep_freed_memory
from streamkeep_common.errors import from_rpc
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.memory.addresses import is_in_process
from streamkeep_common.seams.network import Network, RpcError, UnaryMethod

BROKER_TIMEOUT_S = 5.0
"""The default timeout of one call to a broker. A slower call is abandoned so that it can be retried, perhaps
on a new leader.
"""

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


def is_interrupted() -> bool:
    """Return whether the caller is cleaning up after Ctrl-C or a cancellation, and so must be quick."""
    return isinstance(sys.exception(), KeyboardInterrupt | asyncio.CancelledError)


class Client:
    """A connection to one cluster. Producers, consumers and admins that are given the same client share its
    connections and metadata.

    `bootstrap` names one or more coordinators, as "host:port", "host:port,host:port" or a list. One is
    enough: the client discovers the others. A broker's address raises NotACoordinatorError on first use.
    `request_timeout_ms` limits single calls, such as looking up a topic.

    `tls` and `credentials` are for a secured cluster: see `Tls`, `Password` and `Token`. Producers, consumers
    and admins accept them too, unless they are given a client. `client_id` identifies the client for quotas.

    With `use_grpcio=False` the client never starts grpcio, so that children which the process forks later can
    use that library themselves. This needs the extra `fork`.

    The client connects on first use and is then bound to that event loop. Use it with `async with`, or call
    `close`. If nothing answers within two seconds, the logger `streamkeep.bootstrap` gets a warning.
    """

    def __init__(
        self,
        bootstrap: str | Sequence[str],
        *,
        request_timeout_ms: int = 30_000,
        tls: Tls | None = None,
        credentials: Credentials | None = None,
        client_id: str = "",
        use_grpcio: bool = True,
        network: Network | None = None,
        clock: Clock | None = None,
        rng: random.Random | None = None,
    ) -> None:
        keep_freed_memory()
        self.clock = clock or _real_clock()
        self.rng = rng or random.SystemRandom()  # It has no state, so forked processes draw different ids.
        self.request_timeout_s = request_timeout_ms / 1_000
        addresses = parse_bootstrap(bootstrap)
        check = partial(_check_process, addresses, use_grpcio=use_grpcio)
        self.loop = OwnLoop("client", check if network is None else None)
        is_real_network = _uses_grpc(addresses, network)
        on_servers = _remember_names if is_real_network else None
        security = ClientSecurity(tls, credentials)
        network = _network_of(addresses, network, security, client_id, use_grpcio=use_grpcio)
        self.connections = Connections(network, self.loop)
        self.coordinators = Coordinators(addresses, self.connections, self.clock, self.rng, on_servers)
        self.coordinators.warns_of_silence = is_real_network
        self.metadata = MetadataCache(self.coordinators, self.loop, self.clock, self.rng)
        self._flushes: dict[Callable[[], Awaitable[None]], None] = {}
        """For each producer that is open, the function that waits for its buffered records."""
        self._closed = False
        self._ended = asyncio.Event()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    async def close(self) -> None:
        """Close all connections. Calls that still use them fail with ClosedError or UnavailableError.
        Concurrent calls of `close` all wait until the client is closed.

        Producers that are still open first deliver their buffers, except after Ctrl-C or a cancellation.
        """
        try:
            for flush in () if is_interrupted() else list(self._flushes):
                await flush()
        finally:
            await self._close()

    async def _close(self) -> None:
        if self._closed:
            await self._ended.wait()
            return
        self._closed = True
        self.coordinators.close()
        try:
            await self.metadata.close()
        finally:
            try:
                await self.connections.close()
            finally:
                self._ended.set()

    async def call_broker(
        self, address: str, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float = BROKER_TIMEOUT_S
    ) -> R:
        """Make one call to one broker, without retries. Raises a StreamkeepError if the call itself fails."""
        channel = self.connections.channel(address, Purpose.CONTROL)
        try:
            return await channel.call(method, request, timeout_s=timeout_s)
        except RpcError as error:
            raise from_rpc(error) from None


def client_for(
    bootstrap: str | Sequence[str] | Client, tls: Tls | None, credentials: Credentials | None, **options: Any
) -> Client:
    """Return `bootstrap` if it is a shared client, or else a new client."""
    if not isinstance(bootstrap, Client):
        return Client(bootstrap, tls=tls, credentials=credentials, **options)
    if tls is not None or credentials is not None:
        raise ValueError(
            "`tls` and `credentials` cannot be combined with a shared Client; "
            "give tls and credentials to the Client when you create it"
        )
    return bootstrap


def parse_bootstrap(bootstrap: str | Sequence[str]) -> list[str]:
    """Return the addresses in `bootstrap`. Raises ValueError unless each one is host:port."""
    named = bootstrap.split(",") if isinstance(bootstrap, str) else bootstrap
    addresses = [address.strip() for address in named if address.strip()]
    if not addresses:
        raise ValueError("no coordinator was named: give bootstrap as 'host:port' or 'host:port,host:port'")
    for address in addresses:
        host, _, port = address.rpartition(":")
        if not host or "/" in host or not address.isprintable() or not _is_port(port):
            raise ValueError(f"'{address}' is not an address: give a coordinator's as 'host:port'")
    return addresses


def _is_port(text: str) -> bool:
    return text.isascii() and text.isdecimal() and len(text) <= 5 and 0 < int(text) < 65_536


def _real_clock() -> Clock:
    from streamkeep_common.seams.real.clock import RealClock

    return RealClock()


def _remember_names(cluster_id: str, addresses: Sequence[str]) -> None:
    from streamkeep_common.seams.tcp.resolver import RESOLVER

    RESOLVER.remember(cluster_id, addresses)


def _uses_grpc(addresses: Sequence[str], given: Network | None) -> bool:
    return given is None and not any(map(is_in_process, addresses))


def _check_process(addresses: Sequence[str], *, use_grpcio: bool) -> None:
    """Refuse a process that cannot connect, before a background task would be the one to find out."""
    if _uses_grpc(addresses, None):
        from streamkeep_common.seams.real.client_network import prepare_to_dial

        prepare_to_dial(use_grpcio=use_grpcio)
    else:
        from streamkeep_common.seams.memory.network import check_not_inherited

        check_not_inherited(addresses)


def _network_of(
    addresses: Sequence[str],
    given: Network | None,
    security: ClientSecurity,
    client_id: str,
    *,
    use_grpcio: bool,
) -> Network:
    """Return the network to connect through: `given` if it is set, the in-memory network if the addresses
    belong to an in-process test cluster, and otherwise the real network.
    """
    if _uses_grpc(addresses, given):
        from streamkeep_common.security.networks import client_network

        return client_network(security.tls, security.credentials, client_id, use_grpcio=use_grpcio)
    if security.tls is not None:
        raise ValueError(
            "an in-memory network does not support TLS; to test TLS, start a test cluster with secure=True"
        )
    from streamkeep_common.seams.memory.network import MemoryNetwork

    return given or MemoryNetwork()
