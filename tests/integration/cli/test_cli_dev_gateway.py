"""`streamctl dev --gateway`: the gateway starts and ends with its cluster."""

import socket

import httpx2
import pytest

from streamkeep import Acl, Tls
from streamkeep.blocking import Admin
from streamkeep_local.security import tls_files
from streamkeep_local.store import ClusterStore
from tests.support.cli.program import TIMEOUT_S, is_running, kill
from tests.support.ports import HOST, reserve_port

pytestmark = pytest.mark.process


def start(bare, *options, expect=0):
    small = (
        "--coordinators",
        "1",
        "--brokers",
        "1",
        "--port-base",
        "0",
        "--data-dir",
        str(bare.home / "dev"),
    )
    return bare.process("dev", *small, "--detach", "-o", "json", *options, expect=expect)


def post(process, auth=None):
    url = f"{process['gateway_url']}/v1/topics/orders/records"
    return httpx2.post(url, content=b"tea", auth=auth, timeout=TIMEOUT_S, trust_env=False)


def test_the_gateway_keeps_its_ports_and_does_not_outlive_its_cluster(bare):
    store = ClusterStore(bare.home / "dev")
    coordinator, broker = start(bare, "--gateway").json
    bare("topic", "create", "orders", "--partitions", "1", "--bootstrap", coordinator["address"])
    assert post(broker).json()["offset"] == 0
    assert "was killed" not in bare("dev", "stop-process", "gateway", "1").err
    assert "gateway 1 is stopped" in bare("dev", "status", expect=10).err
    bare.process("dev", "start-process", "gateway", "1")
    assert post(broker).json()["offset"] == 1
    for each in (coordinator, broker):
        kill(each["pid"])
    assert start(bare, "--gateway").json[0]["gateway_grpc"] == broker["gateway_grpc"]
    assert post(broker).json()["offset"] == 2
    gateway = store.read()[-1]
    bare("dev", "stop")
    assert not is_running(gateway.pid)


def test_a_secured_clusters_gateway_has_only_its_callers_rights(bare):
    coordinator, _ = start(bare, "--secure", "--gateway").json
    with Admin(coordinator["address"], tls=Tls(**tls_files(bare.home / "dev"))) as admin:
        admin.create_topic("orders")
        admin.add_acls(
            [Acl("User:shop", "write", "topic", "orders"), Acl("User:guest", "read", "topic", "orders")]
        )
        for user in ("shop", "guest"):
            admin.create_user(user, "correct horse")
    logins = (None, ("guest", "correct horse"), ("shop", "correct horse"))
    assert [post(coordinator, each).status_code for each in logins] == [401, 403, 200]


def test_a_gateway_that_cannot_start_leaves_nothing_running(bare):
    with socket.create_server((HOST, port := reserve_port())):
        refused = start(bare, "--gateway-port", str(port), expect=1)
    assert f"{port}, for the gateway, is in use" in refused.err
    assert bare("dev", "status", "-o", "json", expect=3).json == []
