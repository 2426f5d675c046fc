"""One secured server on loopback, in this process. Its streams answer each message with the caller's name."""

import asyncio
from contextlib import AsyncExitStack, contextmanager, suppress
from dataclasses import replace
from datetime import timedelta
from unittest.mock import patch

import pytest

from streamkeep import Tls
from streamkeep_common import methods
from streamkeep_common.image import ClusterImage
from streamkeep_common.record_network import RecordNetwork
from streamkeep_common.seams import RpcError, Service, Status
from streamkeep_common.seams.real.clock import RealClock
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.security.networks import client_network
from streamkeep_common.security.scram import make_verifier
from streamkeep_common.server.listeners import Listeners
from streamkeep_common.server.metrics import Metrics
from streamkeep_common.settings import BrokerSettings
from streamkeep_local.certificates import LOOPBACK, Authority
from streamkeep_proto.v1.broker_pb2 import ProduceRequest, ProduceResponse
from tests.integration.security.provider import Provider

PASSWORD = "correct horse"
WIRES = {
    "records": methods.PRODUCE,
    "grpc": replace(methods.PRODUCE, path=f"/{methods.BROKER_SERVICE}/Other"),
}
BETWEEN_SERVERS = (
    methods.EXCHANGE,
    methods.INSTALL_SNAPSHOT,
    methods.SESSION,
    methods.WATCH,
    methods.REPLICATE,
)


class _Clock(RealClock):
    ahead_ms = 0

    def now_ms(self):
        return super().now_ms() + self.ahead_ms


class World(AsyncExitStack):
    """It is also the server's `Accounts`."""

    def __init__(self, folder):
        super().__init__()
        self.authority = Authority(folder / "tls")
        self.provider = Provider(folder)
        self.trust = Tls(ca_file=self.authority.ca_file)
        self.certificate_file, self.key_file = self.authority.issue("broker", names=LOOPBACK)
        self.users = {"alice": make_verifier(PASSWORD), "bob": make_verifier(PASSWORD)}
        self.verifier = self.users.get
        self.clock = _Clock()
        self.image = ClusterImage(cluster_id="first")
        self.is_loaded = True
        self.refusals = []
        self.callers = []

    def let_pass(self, duration):
        """For authentication alone: TLS and the token library keep the machine's time."""
        self.clock.ahead_ms += duration // timedelta(milliseconds=1)

    def refused(self, info, path, user, reason):
        self.refusals.append((info.host, user, reason))

    def settings(self, **overrides):
        secured = {
            "tls_certificate_file": str(self.certificate_file),
            "tls_key_file": str(self.key_file),
            "tls_ca_file": str(self.authority.ca_file),
            "authentication": "certificate,scram,oidc",
            "broker_principals": "User:broker",
            "coordinator_principals": "User:coordinator",
        }
        required = {"id": "1", "listen": "127.0.0.1:0", "data_dirs": "unused"}
        return BrokerSettings.of(required | secured | self.provider.settings | overrides)

    async def start(self, is_another_server=lambda _: False, **overrides):
        services = [Service(methods.BROKER_SERVICE, {}, dict.fromkeys(WIRES.values(), self._answer))]
        services += [Service(each.path.split("/")[1], {}, {each: self._note}) for each in BETWEEN_SERVERS]
        self.metrics = Metrics()
        self.listeners = Listeners(self.metrics, is_another_server=is_another_server)
        settings = self.settings(**overrides).all_listeners
        with patch("streamkeep_common.server.listeners.RealClock", return_value=self.clock):
            await self.listeners.start(
                RecordNetwork(GrpcNetwork()), settings, services, lambda: self.image, self
            )
        self.push_async_callback(self.listeners.stop, 0)
        self.address = self.listeners.address

    def certified(self, name, authority=None, **options):
        certificate, key = (authority or self.authority).issue(name, **options)
        return replace(self.trust, certificate_file=certificate, key_file=key)

    def dial(self, tls, credentials=None, *, client_id="", address=None):
        channel = client_network(tls, credentials, client_id).dial(address or self.address)
        self.push_async_callback(channel.close)
        return channel

    async def _note(self, stream):
        self.callers.append(stream.info)

    async def _answer(self, stream):
        await self._note(stream)
        while await stream.receive() is not None:
            await stream.send(ProduceResponse(closing={"error": {"message": stream.info.principal}}))


async def principal(stream, padding=0):
    with suppress(RpcError):
        await stream.send(ProduceRequest(transactional_id="x" * padding))
    return (await stream.receive()).closing.error.message


async def principal_after_retries(channel, wire):
    """Opens the stream again after UNAVAILABLE, as producers and consumers do."""
    async with asyncio.timeout(30):
        while True:
            try:
                return await principal(channel.open(wire))
            except RpcError as error:
                if error.status is not Status.UNAVAILABLE:
                    raise
            await asyncio.sleep(0.02)


@contextmanager
def refused(reason, status=Status.UNAUTHENTICATED):
    with pytest.raises(RpcError, match=reason) as caught:
        yield
    assert caught.value.status is status
