import pytest

from streamkeep_common.seams.real import client_network
from streamkeep_common.security import jwks, passwords, revocation
from tests.integration.security.world import WIRES, World

ON_BOTH_CLIENTS = {"test_certificates", "test_passwords", "test_redialing", "test_renewal", "test_tokens"}


def pytest_generate_tests(metafunc):
    if "world" in metafunc.fixturenames and metafunc.definition.path.stem in ON_BOTH_CLIENTS:
        metafunc.parametrize("world", ["grpcio", "http2"], indirect=True)


@pytest.fixture
async def world(request, tmp_path, monkeypatch):
    monkeypatch.setattr(client_network, "_uses_http2", lambda: getattr(request, "param", "") == "http2")
    monkeypatch.setattr(revocation, "CHECK_INTERVAL_S", 0.02)
    monkeypatch.setattr(passwords, "FAILURE_DELAY_S", 0.01)
    monkeypatch.setattr(jwks, "MIN_INTERVAL_S", 0.02)
    async with World(tmp_path) as made:
        yield made


@pytest.fixture(params=WIRES)
def wire(request):
    """A stream method that travels on that wire."""
    return WIRES[request.param]
