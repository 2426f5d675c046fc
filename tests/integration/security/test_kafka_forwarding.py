"""A request that a broker forwards runs on the coordinator as the client, and only brokers may forward."""

import json
import ssl
from dataclasses import replace
from pathlib import Path

import pytest

from streamkeep import Acl, Tls, blocking
from streamkeep.testing import Cluster
from streamkeep_broker.kafka.wire.errors import ErrorCode
from streamkeep_broker.kafka.wire.topics import CREATE_TOPICS, CreatableTopic, CreateTopicsRequest
from streamkeep_common import methods
from streamkeep_common.seams import CallInfo, RpcError, Status
from streamkeep_common.security.networks import client_network
from streamkeep_common.security.server_calls import forwarding_headers
from streamkeep_local.certificates import Authority
from streamkeep_local.security import tls_files
from tests.support.kafka.raw_client import RawClient
from tests.support.waiting import DEADLINE_S, until

pytestmark = pytest.mark.process

USER = "Zoë 100%"


@pytest.fixture(scope="module")
def audit_log(tmp_path_factory):
    return tmp_path_factory.mktemp("coordinator") / "audit.jsonl"


@pytest.fixture(scope="module")
def cluster(audit_log):
    """Only the coordinator enforces ACLs, so that every denial is its own."""
    settings = {
        "coordinator_settings": {"audit_log": str(audit_log)},
        "broker_settings": {"authorizer": "off"},
    }
    with Cluster(secure=True, kafka=True, **settings) as cluster:
        with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as admin:
            admin.add_acls([Acl(f"User:{USER}", "create", "topic", "allowed")])
        yield cluster


async def test_the_coordinator_authorizes_and_audits_the_client(cluster, audit_log):
    authority = Authority(Path(cluster.tls.ca_file).parent)
    tls = ssl.create_default_context(cafile=authority.ca_file)
    tls.load_cert_chain(*authority.issue(USER))
    request = CreateTopicsRequest(topics=[CreatableTopic(name="allowed"), CreatableTopic(name="denied")])
    async with RawClient(cluster.kafka_bootstrap, client_id="provisioner", tls=tls) as client:
        results = (await client.call(CREATE_TOPICS, request)).topics

    def events():
        lines = audit_log.read_text().split("\n")[:-1]
        return [each for each in map(json.loads, lines) if each["client_id"] == "provisioner"]

    assert [each.error_code for each in results] == [ErrorCode.NONE, ErrorCode.TOPIC_AUTHORIZATION_FAILED]
    await until(lambda: len(events()) == 2, DEADLINE_S)
    assert {(each["principal"], each["mechanism"], each["host"], each["allowed"]) for each in events()} == {
        (f"User:{USER}", "certificate", "127.0.0.1", False),
        (f"User:{USER}", "certificate", "127.0.0.1", True),
    }


@pytest.mark.parametrize(
    ("caller", "method", "reason"),
    [
        ("admin", methods.CREATE_TOPICS, "is not a broker"),
        ("coordinator", methods.CREATE_TOPICS, "is not a broker"),
        ("broker", methods.REMOVE_COORDINATOR, "on behalf of a client"),
        ("broker", methods.ALLOCATE_PRODUCER_IDS, "on behalf of a client"),
    ],
)
async def test_only_brokers_forward_and_only_some_calls(cluster, caller, method, reason):
    tls = Tls(**tls_files(Path(cluster.tls.ca_file).parents[1], caller))
    channel = client_network(tls, None).dial(cluster.bootstrap)
    forwarded = replace(method, headers=forwarding_headers(CallInfo("127.0.0.1:1", principal="User:admin")))
    try:
        with pytest.raises(RpcError, match=reason) as raised:
            await channel.call(forwarded, method.request_type(), timeout_s=DEADLINE_S)
    finally:
        await channel.close()
    assert raised.value.status is Status.PERMISSION_DENIED
