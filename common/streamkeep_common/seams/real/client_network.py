"""Chooses the gRPC client of a process at its first use: grpcio where it can run, and otherwise `http2`.

Importing `real.network` sets gRPC's environment variables, so this module does that only then.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import cache
from importlib import import_module
from importlib.util import find_spec

from streamkeep_common import client_log
from streamkeep_common.forks import Process, is_forked, this_process
from streamkeep_common.platforms import has_gevent_threads
from streamkeep_common.seams.network import ByteHandler, Channel, Listener, Network, Service
from streamkeep_common.seams.tls.accepting import ServerTls
from streamkeep_common.seams.tls.contexts import TlsContexts


class ClientNetwork:
    """A `seams.Network` on gRPC that can also dial in a forked child and under gevent."""

    def __init__(self, tls: TlsContexts | None = None, *, use_grpcio: bool = True) -> None:
        self._tls, self._use_grpcio = tls, use_grpcio
        if is_forked() and f"{__package__}.network" in sys.modules and not find_spec("h2"):
            _grpcio()  # This raises at once if the parent has connected.

    def dial(self, address: str) -> Channel:
        if not self._use_grpcio or _uses_http2():
            from streamkeep_common.seams.http2.channel import Http2Channel

            return Http2Channel(address, self._tls)
        return _grpcio(self._tls).dial(address)

    async def serve(
        self, address: str, services: Sequence[Service], tls: ServerTls | None = None
    ) -> Listener:
        return await _grpcio().serve(address, services, tls)

    async def serve_bytes(self, address: str, handler: ByteHandler, tls: ServerTls | None = None) -> Listener:
        return await _grpcio().serve_bytes(address, handler, tls)


def prepare_to_dial(*, use_grpcio: bool = True) -> None:
    """Load the gRPC client. Raises RuntimeError if none can work in this process."""
    if not use_grpcio and not find_spec("h2"):
        raise RuntimeError("a client that does not use grpcio needs `pip install 'streamkeep[fork]'`")
    if not use_grpcio or _uses_http2():
        import_module("streamkeep_common.seams.http2.channel")
    else:
        _grpcio()
        client_log.relay_library("grpc")


def _grpcio(tls: TlsContexts | None = None) -> Network:
    from streamkeep_common.seams.real.network import GrpcNetwork

    GrpcNetwork.check_usable()
    return GrpcNetwork(tls)


def _uses_http2() -> bool:
    return (has_gevent_threads() or _may_have_inherited_grpcio(this_process())) and bool(find_spec("h2"))


@cache
def _may_have_inherited_grpcio(_process: Process) -> bool:
    """Any library of the parent may have started gRPC's C core, and grpcio offers no way to ask."""
    return is_forked() and "grpc" in sys.modules
