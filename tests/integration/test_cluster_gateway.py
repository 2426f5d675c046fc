"""`Cluster(gateway=True)`."""

import grpc
import httpx2
import pytest

from streamkeep import Acl
from streamkeep.blocking import Admin
from streamkeep.gateway.v1.gateway_pb2 import NewRecord, PublishRequest
from streamkeep.gateway.v1.gateway_pb2_grpc import GatewayServiceStub
from streamkeep.testing import Cluster, ClusterError, MissingExtraError
from tests.support.waiting import DEADLINE_S


def post(url, **options):
    return httpx2.post(url, timeout=DEADLINE_S, trust_env=False, **options)


def test_a_cluster_in_this_process_serves_grpc_and_http_with_its_registry():
    with Cluster(gateway=True, registry=True) as cluster:
        topic = cluster.topic()
        with grpc.insecure_channel(cluster.gateway_grpc, [("grpc.enable_http_proxy", 0)]) as channel:
            GatewayServiceStub(channel).Publish(
                PublishRequest(topic=topic, records=[NewRecord(value=b"tea")])
            )
        post(f"{cluster.registry_url}/subjects/{topic}-value/versions", json={"schema": '"string"'})
        url = f"{cluster.gateway_url}/v1/topics/{topic}/records?value_format=registry"
        post(url, json="jam").raise_for_status()
        assert [each.value for each in cluster.records(topic)] == [b"tea", b"\0\0\0\0\x01\x06jam"]
    with pytest.raises(httpx2.ConnectError):
        post(url)


@pytest.mark.process
def test_the_gateway_of_a_secured_cluster_does_not_act_as_its_super_user():
    with Cluster(gateway=True, secure=True) as cluster, Admin(cluster.bootstrap, tls=cluster.tls) as admin:
        admin.create_user(*(login := ("shop", "correct horse")))
        admin.add_acls(
            [Acl("User:shop", "write", "topic", "own"), Acl("User:shop", "read", "topic", "other")]
        )
        own, other = (
            f"{cluster.gateway_url}/v1/topics/{cluster.create_topic(each)}/records"
            for each in ("own", "other")
        )
        answers = post(own), post(other, auth=login), post(own, auth=login)
        assert [each.status_code for each in answers] == [401, 403, 200]


def test_a_missing_option_or_extra_is_named(monkeypatch):
    with Cluster() as cluster, pytest.raises(ClusterError, match="gateway=True"):
        _ = cluster.gateway_url
    monkeypatch.setattr("streamkeep_services.gateway.is_installed", lambda: False)
    with pytest.raises(MissingExtraError, match="'gateway'"):
        Cluster(gateway=True)
