import pytest

from streamkeep import blocking
from streamkeep.testing import Cluster
from tests.integration.security.provider import Provider


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    return Provider(tmp_path_factory.mktemp("provider"))


@pytest.fixture(scope="module")
def cluster(provider):
    """Real processes with TLS, every way to authenticate, and ACLs."""
    settings = {**provider.settings, "authentication": "certificate,scram,oidc"}
    with Cluster(secure=True, coordinator_settings=settings, broker_settings=settings) as running:
        yield running


@pytest.fixture(scope="module")
def admin(cluster):
    with blocking.Admin(cluster.bootstrap, tls=cluster.tls) as connected:
        yield connected
