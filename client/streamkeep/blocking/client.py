"""A set of cluster connections that blocking producers, consumers and admins can share."""

from __future__ import annotations

import random
from collections.abc import Sequence
from functools import partial
from typing import TypeAlias, TypeVar

from google.protobuf.message import Message

from streamkeep._cluster.client import BROKER_TIMEOUT_S, is_interrupted
from streamkeep._cluster.client import Client as LoopClient
from streamkeep.blocking.handle import Handle
from streamkeep.security import Credentials, Tls
from streamkeep_common.seams.clock import Clock
from streamkeep_common.seams.network import Network, UnaryMethod

Q = TypeVar("Q", bound=Message)
R = TypeVar("R", bound=Message)


class Client(Handle):
    """A connection to one cluster, like `streamkeep.Client`. Use it with `with`, or call `close`.

    `bootstrap` names one or more coordinators, as "host:port", "host:port,host:port" or a list. One is
    enough: the client discovers the others. A broker's address raises NotACoordinatorError on first use.
    `request_timeout_ms` limits single calls, such as looking up a topic.

    `tls` and `credentials` are for a secured cluster: see `Tls`, `Password` and `Token`. Producers, consumers
    and admins accept them too, unless they are given a client. `client_id` identifies the client for quotas.

    With `use_grpcio=False` the client never starts grpcio, so that children which the process forks later can
    use that library themselves. This needs the extra `fork`.

    The client is thread-safe, and connects on first use.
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
        self._create = partial(
            LoopClient,
            bootstrap,
            request_timeout_ms=request_timeout_ms,
            tls=tls,
            credentials=credentials,
            client_id=client_id,
            use_grpcio=use_grpcio,
            network=network,
            clock=clock,
            rng=rng,
        )
        self._open()

    def _open(self) -> None:
        self._on_loop = self._create()
        super().__init__(self._on_loop)

    async def _start_afresh(self) -> None:
        self._open()

    def close(self) -> None:
        """Close all connections. Calls that still use them fail with ClosedError or UnavailableError.
        Concurrent calls of `close` all wait until the client is closed.

        Producers that are still open first deliver their buffers, except after Ctrl-C.
        """
        self._leave(self._close, delivers=not is_interrupted())

    async def _close(self, *, delivers: bool) -> None:
        try:
            if delivers:
                await self._taken().deliver_for_users()
        finally:
            await self._on_loop.close()

    def call_broker(
        self, address: str, method: UnaryMethod[Q, R], request: Q, *, timeout_s: float = BROKER_TIMEOUT_S
    ) -> R:
        """Make one call to one broker, without retries. Raises a StreamkeepError if the call itself fails."""
        self._check_process()
        return self._call(self._on_loop.call_broker, address, method, request, timeout_s=timeout_s)


Bootstrap: TypeAlias = str | Sequence[str] | Client


def on_loop(bootstrap: Bootstrap) -> str | Sequence[str] | LoopClient:
    """Convert a blocking API's `bootstrap` argument for the asyncio API. Addresses are returned unchanged,
    and a blocking `Client` is replaced by the asyncio client that it wraps.
    """
    if not isinstance(bootstrap, Client):
        return bootstrap
    bootstrap._check_process()
    bootstrap._taken().take()
    return bootstrap._on_loop
