"""Implements the network interface with gRPC over TCP."""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import ClassVar

# gRPC's C core reads its log verbosity at import. Every relevant failure reaches Streamkeep as a status, and
# a user can set the variable for debugging.
os.environ.setdefault("GRPC_VERBOSITY", "NONE")

# Disable the C core's fork handlers. grpc.aio has never worked with them, and they can crash any child with
# SIGSEGV (grpc pull request 41455). Without them a child runs, and its clients use `seams.http2`.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")

from streamkeep_common.platforms import has_gevent_threads, require_real_threads
from streamkeep_common.seams.network import ByteHandler, Channel, Listener, Service
from streamkeep_common.seams.real.grpc_poller import choose_poller, hide_poller_errors
from streamkeep_common.seams.tcp.byte_streams import listen_for_bytes
from streamkeep_common.seams.tls.accepting import ServerTls
from streamkeep_common.seams.tls.contexts import TlsContexts

choose_poller()

from streamkeep_common.seams.real.network_client import GrpcChannel  # noqa: E402 (imports grpc)

_EXTRA = "clients work here with `pip install 'streamkeep[fork]'`"


class GrpcNetwork:
    """A `seams.Network` on gRPC.

    It cannot be used in a fork of a process that had already used gRPC. gRPC's C core does not work after
    that, even for objects that are created afterwards.
    """

    _user_id: ClassVar[int | None] = None
    """The pid of the process that first used gRPC. After a fork, this may be an ancestor's pid."""

    def __init__(self, tls: TlsContexts | None = None) -> None:
        """Create the network. If `tls` is given, every channel that it dials uses TLS."""
        self._tls = tls
        self._check_process()

    def dial(self, address: str) -> Channel:
        self._begin_use()
        hide_poller_errors()
        return GrpcChannel(address, self._check_process, self._tls)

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
        cls._check_process()
        if has_gevent_threads():
            raise RuntimeError(f"grpcio needs real threads, but gevent has patched them; {_EXTRA}")
        require_real_threads()

    def _begin_use(self) -> None:
        self.check_usable()
        GrpcNetwork._user_id = os.getpid()

    @classmethod
    def _check_process(cls) -> None:
        if cls._user_id not in (None, os.getpid()):
            raise RuntimeError(
                "this process was forked after its parent had used a Streamkeep client, and grpcio does not "
                f"survive a fork, even if that client is closed; {_EXTRA}"
            )
