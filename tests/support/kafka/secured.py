"""A secured cluster of real processes with two Kafka listeners, and the clients' side of SASL."""

import json
import ssl
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from scramp import ScramClient

from streamkeep import blocking
from streamkeep.testing import Cluster
from streamkeep_broker.kafka.wire.handshake import (
    SASL_AUTHENTICATE,
    SASL_HANDSHAKE,
    SaslAuthenticateRequest,
    SaslHandshakeRequest,
)
from streamkeep_local.certificates import Authority
from tests.integration.security.provider import Provider
from tests.support.kafka.raw_client import RawClient
from tests.support.ports import reserve_address


@dataclass
class SecuredCluster:
    """`address` needs TLS, and `plaintext_address` serves SASL_PLAINTEXT. Both enforce ACLs."""

    cluster: Cluster
    admin: blocking.Admin
    provider: Provider
    authority: Authority
    address: str
    plaintext_address: str
    metrics_address: str
    audit_log: Path

    @property
    def coordinator_audit_log(self):
        return self.audit_log.with_name("coordinator-audit.jsonl")

    def tls(self, name=None, **options):
        """Return a client's TLS context, with a certificate for `name` if one is given."""
        context = ssl.create_default_context(cafile=self.authority.ca_file)
        if name is not None:
            context.load_cert_chain(*self.authority.issue(name, **options))
        return context

    def connect(self, name=None, **options):
        return RawClient(self.address, tls=self.tls(name, **options))

    def audited(self, **wanted):
        """Return the broker's audit events that have these values."""
        lines = self.audit_log.read_text().split("\n")[:-1] if self.audit_log.exists() else []
        return [each for each in map(json.loads, lines) if wanted.items() <= each.items()]


@contextmanager
def secured_cluster(folder, **settings):
    provider, audit_log = Provider(folder), folder / "audit.jsonl"
    address, plaintext_address, metrics_address = (reserve_address() for _ in range(3))
    common = {**provider.settings, "authentication": "certificate,scram,oidc", "oidc_clock_skew_ms": "0"}
    common |= settings
    own = {
        "audit_log": str(audit_log),
        "metrics_listen": metrics_address,
        "listeners.kafka.listen": address,
        "listeners.kafka.protocol": "kafka",
        "listeners.plaintext.listen": plaintext_address,
        "listeners.plaintext.protocol": "kafka",
        "listeners.plaintext.tls_mode": "off",
        "listeners.plaintext.authentication": "scram,oidc",
        "listeners.plaintext.sasl_plaintext": "on",
    }
    with (
        Cluster(
            secure=True,
            coordinator_settings=common | {"audit_log": str(folder / "coordinator-audit.jsonl")},
            broker_settings=common | own,
        ) as cluster,
        blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin,
    ):
        authority = Authority(Path(cluster.tls.ca_file).parent)
        yield SecuredCluster(
            cluster, admin, provider, authority, address, plaintext_address, metrics_address, audit_log
        )


async def begin_sasl(client, mechanism):
    return await client.call(SASL_HANDSHAKE, SaslHandshakeRequest(mechanism=mechanism))


async def send_sasl(client, text):
    return await client.call(SASL_AUTHENTICATE, SaslAuthenticateRequest(auth_bytes=text.encode()))


async def log_in(client, mechanism, user, secret):
    """Run a whole exchange and return its last response. OAUTHBEARER takes `user` as authorization id."""
    if (handshake := await begin_sasl(client, mechanism)).error_code:
        return handshake
    if mechanism == "PLAIN":
        return await send_sasl(client, f"\0{user}\0{secret}")
    if mechanism == "OAUTHBEARER":
        return await send_sasl(client, f"n,{user and f'a={user}'},\x01auth=Bearer {secret}\x01\x01")
    scram = ScramClient([mechanism], user, secret)
    scram.set_server_first((await send_sasl(client, scram.get_client_first())).auth_bytes.decode())
    response = await send_sasl(client, scram.get_client_final())
    if not response.error_code:
        scram.set_server_final(response.auth_bytes.decode())
    return response
