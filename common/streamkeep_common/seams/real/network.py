"""Implements the network interface with gRPC over TCP."""

from __future__ import annotations

import os
from collections.abc import Sequence

# gRPC's C core reads its log verbosity at import. Every relevant failure reaches Streamkeep as a status, and
# a user can set the variable for debugging.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

# Disable the C core's fork handlers. grpc.aio has never worked with them, and they can crash any child with
# SIGSEGV (grpc pull request 41455). Without them a child runs, and is rejected below only if it uses gRPC.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

from streamkeep_common.platforms import require_real_threads
from streamkeep_common.seams.network import ByteHandler, Channel, Listener, Service
from streamkeep_common.seams.real.grpc_forks import GRPC_USE
from streamkeep_common.seams.real.grpc_poller import choose_poller, hide_poller_errors
from streamkeep_common.seams.tcp.byte_streams import listen_for_bytes
from streamkeep_common.seams.tls.accepting import ServerTls
from streamkeep_common.seams.tls.contexts import TlsContexts

choose_poller()

from streamkeep_common.seams.real.network_client import GrpcChannel  # noqa: E402 (imports grpc)


class GrpcNetwork:
    """A `seams.Network` on gRPC.

    It cannot be used in a fork of a process in which gRPC was running. gRPC's C core does not work after
    that, even for objects that are created afterwards.
    """

    def __init__(self, tls: TlsContexts | None = None) -> None:
        """Create the network. If `tls` is given, every channel that it dials uses TLS."""
        self._tls = tls
        GRPC_USE.check()

    def dial(self, address: str) -> Channel:
        self._begin_use()
        hide_poller_errors()
        channel = GrpcChannel(address, GRPC_USE.check, self._tls)
        GRPC_USE.watch(channel)
        return channel

    async def serve(
        self, address: str, services: Sequence[Service], tls: ServerTls | None = None
    ) -> Listener:
        from streamkeep_common.seams.real.network_server import listen

        self._begin_use()
        return await listen(address, services, tls)

    async def serve_bytes(self, address: str, handler: ByteHandler, tls: ServerTls | None = None) -> Listener:
        return await listen_for_bytes(address, handler, tls)

    @classmethod
    def check_usable(cls) -> None:
        """Raise RuntimeError if gRPC cannot work in this process."""
        GRPC_USE.check()
        require_real_threads()

    def _begin_use(self) -> None:
        self.check_usable()
        GRPC_USE.begin()
