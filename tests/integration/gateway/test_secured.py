"""`streamctl gateway --login` with TLS, started with an administrator's certificate in its environment."""

import base64
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from streamkeep import Acl
from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep.testing import Cluster
from streamkeep_services.gateway.errors import StartError
from tests.integration.gateway.clients import connected, fails, gateway_of, receive
from tests.support.waiting import eventually

pytestmark = pytest.mark.process

PASSWORD = "correct-horse"


@pytest.fixture(scope="module")
def cluster():
    with Cluster(secure=True) as running:
        yield running


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def addresses(cluster, home):
    files = {
        f"STREAMKEEP_{it.upper()}": getattr(cluster.tls, it)
        for it in ("ca_file", "certificate_file", "key_file")
    }
    server = min(Path(cluster.tls.ca_file).parent.glob("broker*.crt"))
    command = [
        *(
            Path(sys.executable).with_name("streamctl"),
            "gateway",
            "--bootstrap",
            cluster.bootstrap,
            "--login",
        ),
        *("--listen", "localhost:0", "--grpc-listen", "localhost:0", "--audit-log", home / "audit"),
        *("--https-certificate-file", server, "--https-key-file", server.with_suffix(".key")),
    ]
    environment = {**os.environ, **files, "XDG_CONFIG_HOME": home, "XDG_STATE_HOME": home}
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        yield [process.stdout.readline().strip() for _ in range(2)]
        process.terminate()
    assert process.returncode == 0


@pytest.fixture
async def gateway(cluster, addresses):
    async with connected(*addresses, Path(cluster.tls.ca_file)) as clients:
        yield clients


async def user_who_may(admin, gateway, operation, topic):
    user = f"{topic}-{operation}"
    await admin.add_acls(
        [
            Acl(f"User:{user}", operation, kind, topic, prefix=True)
            for kind in ("topic", "group")[: 1 + (operation == "read")]
        ]
    )
    await admin.create_user(user, PASSWORD)
    login = [("authorization", "Basic " + base64.b64encode(f"{user}:{PASSWORD}".encode()).decode())]

    async def is_known():
        method = "GET" if operation == "read" else "POST"
        assert (await gateway.http.request(method, f"/v1/topics/{topic}/records", headers=login)).is_success

    await eventually(is_known)
    return login


async def test_each_caller_has_its_own_rights_and_refusals_are_audited(gateway, admin, topic, home):
    writer, reader = [await user_who_may(admin, gateway, each, topic) for each in ("write", "read")]
    await fails(gateway.publish(topic, b"a"), "UNAUTHENTICATED")
    refusal = await fails(gateway.publish(topic, b"a", metadata=reader), "PERMISSION_DENIED")
    assert "streamkeep-outcomes" not in refusal.trailing_metadata()
    await fails(gateway.rpc.Read(pb.ReadRequest(topic=topic), metadata=writer).read(), "PERMISSION_DENIED")
    for kind in ("group", "queue"):
        await fails(gateway.join(topic, writer, **{kind: topic + kind}), "PERMISSION_DENIED")
        assert len(await receive(await gateway.join(topic, reader, **{kind: topic + kind}), 1)) == 1
    assert (await gateway.http.get(f"/v1/topics/{topic}/events", headers=writer)).status_code == 403

    async def is_audited():
        lines = map(json.loads, (home / "audit").read_text().splitlines())
        assert (f"User:{topic}-read", "Publish") in [(each["principal"], each["rpc"]) for each in lines]

    await eventually(is_audited)


async def test_deleting_a_user_ends_its_streams(gateway, admin, topic):
    reader = await user_who_may(admin, gateway, "read", topic)
    streams = [await gateway.join(topic, reader, **{kind: topic + kind}) for kind in ("group", "queue")]
    streams.append(gateway.rpc.Read(pb.ReadRequest(topic=topic), metadata=reader))
    await streams[-1].read()
    await admin.delete_user(f"{topic}-read")
    for stream in streams:
        await fails(receive(stream, 1), "UNAUTHENTICATED")


async def test_a_gateway_without_logins_does_not_lend_out_its_certificate(cluster):
    with pytest.raises(StartError, match="--login"):
        await gateway_of(cluster, tls=cluster.tls).__aenter__()


async def test_at_the_limit_of_streams_only_the_principal_with_the_most_is_refused(cluster, admin, topic):
    ca_file = Path(cluster.tls.ca_file)
    server = min(ca_file.parent.glob("broker*.crt"))
    files = {"https_certificate_file": str(server), "https_key_file": str(server.with_suffix(".key"))}
    async with gateway_of(cluster, ca_file, tls=cluster.tls, login=True, max_streams=2, **files) as gateway:
        await admin.add_acls([Acl(f"User:{topic}-write", "read", "topic", topic)])
        other, reader = [await user_who_may(admin, gateway, each, topic) for each in ("write", "read")]
        request = pb.ReadRequest(topic=topic)
        leaked = [gateway.rpc.Read(request, metadata=reader) for _ in range(2)]
        for stream in leaked:
            await stream.read()
        await fails(gateway.rpc.Read(request, metadata=reader).read(), "RESOURCE_EXHAUSTED")
        assert (await gateway.http.get(f"/v1/topics/{topic}/records", headers=other)).is_success
        for stream in leaked:
            stream.cancel()
