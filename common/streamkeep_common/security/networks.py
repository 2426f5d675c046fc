"""Builds the network for a client's or server's outgoing calls, with TLS and authentication as needed."""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams import Network, RpcError, Status
from streamkeep_common.seams.real.client_network import ClientNetwork
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.tls.contexts import LoadedTls, TlsContexts
from streamkeep_common.seams.tls.files import Tls
from streamkeep_common.security.authenticating import AuthenticatingChannel, NamedChannel
from streamkeep_common.security.credentials import Credentials
from streamkeep_common.security.layers import WrappedChannels
from streamkeep_common.security.login import login_with
from streamkeep_common.security.tls_network import TlsNetwork

_logger = logging.getLogger(__name__)

WINDOW_S: Final = 60.0
MAX_LINES: Final = 50


def client_network(
    tls: Tls | None, credentials: Credentials | None, client_id: str = "", *, use_grpcio: bool = True
) -> Network:
    """Build the network through which a client connects, with its TLS settings, credentials and client id.

    Raises OSError for unusable TLS files, and ImportError if password login needs a missing package.
    """
    contexts = None if tls is None else TlsContexts(tls, clock=RealClock())
    network: Network = RecordNetwork(ClientNetwork(contexts, use_grpcio=use_grpcio), tls=contexts)
    if contexts is not None:
        network = TlsNetwork(network, contexts)
    if client_id:
        network = WrappedChannels(network, lambda channel: NamedChannel(channel, client_id))
    if credentials is not None:
        login = login_with(credentials)
        network = WrappedChannels(network, lambda channel: AuthenticatingChannel(channel, login))
    return network


def server_network(contexts: TlsContexts, transport: Network) -> Network:
    """Wrap a server's transport so that its calls to other servers reload TLS files and log rejections."""
    return _BetweenServers(transport, contexts, RefusalLog(_logger).warn)


class _BetweenServers(TlsNetwork):
    """A server passes errors on to its clients, which must not conclude that their own login has failed."""

    async def explain(self, address: str, error: RpcError, loaded: LoadedTls) -> RpcError:
        error = await super().explain(address, error, loaded)
        if error.status is not Status.UNAUTHENTICATED:
            return error
        return RpcError(
            Status.UNAVAILABLE,
            f"a server's certificate was refused between servers, in a call to {address}: {error.detail}",
        )


class RefusalLog:
    """Logs why other servers reject this server's calls.

    To avoid flooding the log, it logs at most MAX_LINES messages per WINDOW_S, and each of them only once.
    """

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._logged: set[str] = set()
        self._window_ends_s = 0.0

    def warn(self, line: str) -> None:
        now_s = asyncio.get_running_loop().time()
        if now_s >= self._window_ends_s:
            self._logged.clear()
            self._window_ends_s = now_s + WINDOW_S
        if line not in self._logged and len(self._logged) < MAX_LINES:
            self._logged.add(line)
            self._logger.warning("%s", line)
