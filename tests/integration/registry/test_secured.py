"""`streamctl registry run --login` on a secured cluster, with the role `registry` and real clients."""

import base64
import http.client
import json
import os
import signal
import ssl
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlsplit

import pytest
from click.testing import CliRunner
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient

from streamctl.main import cli
from streamkeep import blocking
from streamkeep.testing import Cluster
from streamkeep_services.registry.routes import ROUTES
from tests.simulator.registry.process import avro

pytestmark = pytest.mark.process

PASSWORD = "correct-horse"
ROLES = {
    "registry": "--role registry",
    "reader": "--role reader --topic orders",
    "writer": "--role writer --topic orders",
    "operator": "--role operator",
    "nobody": None,
}
V1, V2 = avro("R", "a"), avro("R", "b")


def add_users(admin, tls, environment):
    identity = ["--certificate-file", str(tls.certificate_file), "--key-file", str(tls.key_file)]
    for user, role in ROLES.items():
        admin.create_user(user, PASSWORD)
        if role:
            arguments = ["acl", "add", f"User:{user}", *role.split(), *identity]
            result = CliRunner().invoke(cli, arguments, env=environment)
            assert result.exit_code == 0, result.output


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    home = str(tmp_path_factory.mktemp("home"))
    with Cluster(secure=True) as cluster, blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        tls = cluster.tls
        environment = {
            "XDG_CONFIG_HOME": home,
            "XDG_STATE_HOME": home,
            "STREAMKEEP_BOOTSTRAP": cluster.bootstrap,
            "STREAMKEEP_CA_FILE": str(tls.ca_file),
        }
        add_users(admin, tls, environment)
        server = min(Path(tls.ca_file).parent.glob("broker*.crt"))
        command = [
            *(
                Path(sys.executable).with_name("streamctl"),
                "registry",
                "run",
                "--listen",
                "localhost:0",
                "--login",
            ),
            *("--https-certificate-file", server, "--https-key-file", server.with_suffix(".key")),
            *("--user", "registry"),
        ]
        with subprocess.Popen(
            command,
            env=os.environ | environment | {"STREAMKEEP_PASSWORD": PASSWORD},
            stdout=subprocess.PIPE,
            text=True,
        ) as process:
            try:
                found = SimpleNamespace(url=process.stdout.readline().strip(), ca_file=str(tls.ca_file))
                assert found.url.startswith("https://localhost:")
                assert call(found, "operator", "POST", "/subjects/secret/versions", {"schema": V2})[0] == 200
                assert (
                    call(found, "writer", "POST", "/subjects/orders-value/versions", {"schema": V1})[0] == 200
                )
                yield found
            finally:
                process.send_signal(signal.SIGINT)


def call(running, user, method, path, body=None, *, password=PASSWORD):
    context = ssl.create_default_context(cafile=running.ca_file)
    connection = http.client.HTTPSConnection(urlsplit(running.url).netloc, context=context)
    login = base64.b64encode(f"{user}:{password}".encode()).decode()
    try:
        connection.request(
            method, path, body and json.dumps(body), {"Authorization": f"Basic {login}"} if user else {}
        )
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()


def path_of(route):
    values = {"{subject}": "secret", "{version}": "1", "{id}": "1"}
    return "/" + "/".join(values.get(each, each) for each in route.segments)


def test_only_the_fixed_answers_need_no_credentials(running):
    answers = {
        (each.method, path_of(each)): call(running, None, each.method, path_of(each)) for each in ROUTES
    }
    assert {path for (_, path), (status, _) in answers.items() if status != 401} == {"/", "/v1/metadata/id"}
    for user in ("reader", "unknown"):
        assert call(running, user, "GET", "/subjects", password="wrong")[0] == 401


@pytest.mark.parametrize("user", ["nobody", "reader", "writer"])
def test_no_route_shows_or_changes_a_subject_without_a_rule_for_it(running, user):
    allowed = set()
    for route in ROUTES:
        body = {"POST": {"schema": V2}, "PUT": {"mode": "READONLY"}}.get(route.method)
        status, answer = call(running, user, route.method, path_of(route), body)
        if status != 403:
            assert (status, route.method) == (200, "GET")
            assert "secret" not in json.dumps(answer)
            allowed.add(path_of(route))
    assert allowed == {
        *("/", "/v1/metadata/id", "/contexts", "/schemas/types"),
        *("/subjects", "/schemas", "/config", "/mode"),
    }


def test_roles_give_the_subjects_of_their_topics(running):
    versions = "/subjects/orders-value/versions"
    assert call(running, "reader", "GET", "/subjects") == (200, ["orders-value"])
    assert call(running, "reader", "GET", "/schemas/ids/2") == (200, {"schema": V1})
    assert call(running, "reader", "POST", versions, {"schema": V2})[0] == 403
    referring = {"schema": V1, "references": [{"name": "R", "subject": "secret", "version": 1}]}
    assert call(running, "writer", "POST", versions, referring)[0] == 403
    assert call(running, "writer", "POST", versions, {"schema": V1, "id": 2})[0] == 403
    assert call(running, "writer", "DELETE", "/subjects/orders-value")[0] == 403
    options = {
        "url": running.url,
        "ssl.ca.location": running.ca_file,
        "basic.auth.user.info": f"writer:{PASSWORD}",
    }
    with SchemaRegistryClient(options) as client:
        assert client.register_schema("orders-value", Schema(V2, "AVRO")) == 1


@pytest.mark.parametrize(
    ("options", "said"),
    [
        ("--listen 0.0.0.0:0", "needs --login"),
        ("--listen 8081", "is not HOST:PORT"),
        ("--login", "needs a cluster with TLS"),
        ("--login --tls --listen 0.0.0.0:0", "to protect passwords"),
        ("--login --tls --insecure", "not both"),
    ],
)
def test_unsafe_options_are_refused_before_anything_listens(options, said, tmp_path):
    environment = {"XDG_CONFIG_HOME": str(tmp_path), "STREAMKEEP_BOOTSTRAP": "unused.invalid:7101"}
    result = CliRunner().invoke(cli, ["registry", "run", *options.split()], env=environment)
    assert result.exit_code == 2
    assert said in result.output
