import pytest

from streamkeep import Admin
from streamkeep.testing import Cluster
from tests.integration.gateway.clients import gateway_of


@pytest.fixture(scope="module")
def cluster():
    with Cluster(registry=True, kafka=True) as running:
        yield running


@pytest.fixture
async def gateway(cluster):
    async with gateway_of(
        cluster, schema_registry=cluster.registry_url, allow_origins=("https://shop.example",)
    ) as clients:
        yield clients


@pytest.fixture
async def admin(cluster):
    async with Admin(cluster.bootstrap, tls=cluster.tls) as connected:
        yield connected


@pytest.fixture
def topic(cluster):
    return cluster.topic()
