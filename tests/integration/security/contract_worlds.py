"""Both wires with TLS and a password, for the contract suites. `make security` runs them."""

import os
import tempfile
from dataclasses import replace
from functools import partial
from pathlib import Path

import uvloop

from streamkeep import Password
from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.seams.real.workers import RealWorkers
from streamkeep_common.seams.tls.contexts import TlsContexts
from streamkeep_common.security.authenticating import AuthenticatingChannel
from streamkeep_common.security.login import login_with
from streamkeep_common.security.secured_listener import SecuredListener
from streamkeep_common.security.tls_network import TlsNetwork
from tests.integration.security.world import PASSWORD, World
from tests.simulator.contracts.worlds import TALK, Http2Network, run_in


class _SecuredWorld:
    def __init__(self, folder, record_streams, network):
        self.clock, self.workers = RealClock(), RealWorkers()
        self.server_network = self.client_network = self
        self._world = World(folder)
        tls = TlsContexts(self._world.trust, clock=RealClock())
        self._network = TlsNetwork(RecordNetwork(network(tls), streams=record_streams, tls=tls), tls)

    def dial(self, address):
        return AuthenticatingChannel(self._network.dial(address), login_with(Password("alice", PASSWORD)))

    async def serve(self, address, services):
        settings = replace(self._world.settings().all_listeners[0], listen=address)
        listener = SecuredListener(settings, self._world, self.clock, cluster_id=str)
        await listener.start(self._network, services)
        return listener


def _run(record_streams, scenario, network=GrpcNetwork):
    with tempfile.TemporaryDirectory() as folder:
        run_in(partial(_SecuredWorld, Path(folder), record_streams, network), scenario, uvloop.new_event_loop)


_ALL = {
    "secured-grpc": partial(_run, []),
    "secured-http2": partial(_run, [], network=Http2Network),
    "secured-records": partial(_run, [TALK]),
}
SECURED_WORLDS = _ALL if os.environ.get("SECURED") else {}
