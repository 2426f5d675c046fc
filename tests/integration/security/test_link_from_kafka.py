"""Both of a link's Kafka clients use its credentials, and what ACLs hide is named."""

import json
import threading
from contextlib import aclosing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl

import jwt
import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    pkcs12,
)

from streamkeep import Acl, Admin
from streamkeep.mirror import Endpoint, LinkConfig, MirrorOperationError
from streamkeep.mirror.link import open_kafka
from streamkeep.mirror.sources.kafka.tokens import Tokens
from streamkeep.testing import Cluster
from tests.support.kafka.secured import secured_cluster
from tests.support.mirrors import running
from tests.support.waiting import eventually

PASSWORD = {"sasl.username": "link", "sasl.password": "a long password"}
JWT_BEARER = "urn:ietf:params:oauth:grant-type:jwt-bearer"
KEY = rsa.generate_private_key(65537, 2048)


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    with secured_cluster(tmp_path_factory.mktemp("secured")) as secured:
        admin = secured.admin
        admin.create_user("link", PASSWORD["sasl.password"])
        for topic in ("orders", "private"):
            admin.create_topic(topic, partitions=1)
        admin.alter_group_offsets("billing", {("orders", 0): 0})
        grants = [("read", "topic", "orders"), ("describe", "topic", "private"), ("describe", "group", "*")]
        admin.add_acls([Acl("User:link", *each) for each in grants])
        yield secured


def is_asserted(form):
    """librdkafka has to pass this check too, so both clients send the same grant and claims."""
    if form["grant_type"] != JWT_BEARER:
        return False
    required = {"require": ["iat", "exp", "nbf", "jti"]}
    claims = jwt.decode(form["assertion"], KEY.public_key(), ["RS256"], required, audience="idp", issuer="us")
    return (claims["sub"], claims["team"]) == ("link", "data")


@pytest.fixture(scope="module")
def token_url(secured):
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
            is_known = self.headers["Authorization"] == "Basic aWQ6c2VjcmV0" or is_asserted(form)
            self.send_response(200 if is_known else 401)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps({"access_token": secured.provider.token("link")}).encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/token"
        server.shutdown()


def link_of(secured, properties, destination="localhost:1"):
    properties = {"ssl.ca.location": str(secured.authority.ca_file)} | properties
    source = Endpoint(f"kafka://{secured.address}", kafka=properties)
    return LinkConfig(name="in", source=source, destination=Endpoint(destination), topics=("*",))


def keystore(secured, folder):
    certificate, key = (Path(each).read_bytes() for each in secured.authority.issue("link"))
    contents = serialization.load_pem_private_key(key, None), x509.load_pem_x509_certificate(certificate)
    path = folder / "link.p12"
    path.write_bytes(
        pkcs12.serialize_key_and_certificates(b"link", *contents, None, BestAvailableEncryption(b"pin"))
    )
    return {"security.protocol": "SSL", "ssl.keystore.location": str(path), "ssl.keystore.password": "pin"}


def assertion(token_url, login, folder):
    path, claims = folder / "assertion", {"aud": "idp", "iss": "us", "sub": "link"}
    if login == "assertion file":
        path.write_text(
            jwt.encode(claims | {"team": "data", "iat": 1, "nbf": 1, "exp": 2**32, "jti": "1"}, KEY, "RS256")
        )
        options = {"file": str(path)}
    else:
        path.write_text(json.dumps({"header": {"kid": "1"}, "payload": {"team": "data"}}))
        pem = KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(b"word"))
        options = {f"claim.{name}": value for name, value in claims.items()} | {
            "claim.jti.include": "true",
            "jwt.template.file": str(path),
            "private.key.pem": pem.decode(),
            "private.key.passphrase": "word",
        }
    oidc = {"method": "oidc", "grant.type": JWT_BEARER, "token.endpoint.url": token_url}
    oidc |= {f"assertion.{name}": value for name, value in options.items()}
    login = {"security.protocol": "SASL_SSL", "sasl.mechanism": "OAUTHBEARER"}
    return login | {f"sasl.oauthbearer.{name}": value for name, value in oidc.items()}


def properties_of(secured, token_url, login, folder):
    if login == "keystore":
        return keystore(secured, folder)
    if login.startswith("assertion"):
        return assertion(token_url, login, folder)
    properties = {"security.protocol": "SASL_SSL", "sasl.mechanism": login} | PASSWORD
    if login == "OAUTHBEARER":
        oidc = {
            "method": "oidc",
            "client.id": "id",
            "client.secret": "secret",
            "token.endpoint.url": token_url,
        }
        properties |= {f"sasl.oauthbearer.{name}": value for name, value in oidc.items()}
    elif login in ("files", "pem"):
        properties = {"security.protocol": "SSL"}
        for name, path in zip(("ssl.certificate", "ssl.key"), secured.authority.issue("link"), strict=True):
            properties |= (
                {f"{name}.pem": Path(path).read_text()} if login == "pem" else {f"{name}.location": str(path)}
            )
    return properties


@pytest.mark.parametrize(
    "login",
    ["SCRAM-SHA-256", "PLAIN", "OAUTHBEARER", "files", "pem", "keystore", "assertion file", "assertion key"],
)
async def test_groups_are_read_with_each_kind_of_credentials(secured, token_url, login, tmp_path):
    properties = properties_of(secured, token_url, login, tmp_path)
    async with aclosing(open_kafka(link_of(secured, properties))) as source:

        async def take_point():
            return await source.take_point([(await source.describe()).topics["orders"]])

        point = await eventually(take_point)
    assert ([each.group for each in point.groups], dict(point.unread_groups)) == (["billing"], {})


async def test_a_topic_that_cannot_be_read_is_named_and_holds_up_only_the_switchover(secured):
    async with Cluster() as west, Admin(west.bootstrap) as admin:
        login = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN"} | PASSWORD
        config = link_of(secured, login, west.bootstrap)

        async def has_copied_the_other():
            topics = {each.topic: each for each in (await admin.describe_mirror("in")).topics}
            assert topics["orders"].lag_s is not None
            private = topics["private"]
            assert (private.state, private.detail) == ("missing", "Kafka's ACLs do not let the link read it")

        async with running(config):
            await eventually(has_copied_the_other)
            with pytest.raises(MirrorOperationError, match="has not copied private"):
                await admin.switchover(config)
            report = await admin.drill(config)
        assert report.findings == [
            "the link has not copied private (missing: Kafka's ACLs do not let the link read it)"
        ]
        assert "Describe on the cluster" in " ".join(report.warnings)


def test_an_unsigned_token_has_the_principal_and_the_extensions_of_its_config():
    config = "principal=link scope=a,b lifeSeconds=60 extension_zone=east"
    tokens = Tokens({"enable.sasl.oauthbearer.unsecure.jwt": "true", "sasl.oauthbearer.config": config})
    claims = jwt.decode(tokens.token(), options={"verify_signature": False})
    assert (claims["sub"], claims["scope"], claims["exp"] - claims["iat"]) == ("link", ["a", "b"], 60)
    assert tokens.extensions() == {"zone": "east"}
