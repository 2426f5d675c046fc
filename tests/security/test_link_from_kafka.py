"""Both of a link's Kafka clients use its credentials, and what ACLs hide is named."""

import json
import threading
from contextlib import aclosing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from streamkeep import Acl, Admin
from streamkeep.mirror import Endpoint, LinkConfig, MirrorOperationError
from streamkeep.mirror.link import open_kafka
from streamkeep.testing import Cluster
from tests.support.kafka.secured import secured_cluster
from tests.support.mirrors import running
from tests.support.waiting import eventually

PASSWORD = {"sasl.username": "link", "sasl.password": "a long password"}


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


@pytest.fixture(scope="module")
def token_url(secured):
    class Tokens(BaseHTTPRequestHandler):
        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(200 if self.headers["Authorization"] == "Basic aWQ6c2VjcmV0" else 401)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps({"access_token": secured.provider.token("link")}).encode())

    with HTTPServer(("127.0.0.1", 0), Tokens) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}/token"
        server.shutdown()


def link_of(secured, properties, destination="localhost:1"):
    properties = {"ssl.ca.location": str(secured.authority.ca_file)} | properties
    source = Endpoint(f"kafka://{secured.address}", kafka=properties)
    return LinkConfig(name="in", source=source, destination=Endpoint(destination), topics=("*",))


def properties_of(secured, token_url, login):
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


@pytest.mark.parametrize("login", ["SCRAM-SHA-256", "PLAIN", "OAUTHBEARER", "files", "pem"])
async def test_groups_are_read_with_each_kind_of_credentials(secured, token_url, login):
    properties = properties_of(secured, token_url, login)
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
            with pytest.raises(MirrorOperationError, match="cannot be read: private"):
                await admin.switchover(config)
            report = await admin.drill(config)
        assert report.findings == ["topic private cannot be read: Kafka's ACLs do not let the link read it"]
        assert "Describe on the cluster" in " ".join(report.warnings)
