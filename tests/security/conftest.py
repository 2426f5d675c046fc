import pytest

from streamkeep_common.security import jwks, passwords, revocation
from tests.security.world import WIRES, World


@pytest.fixture
async def world(tmp_path, monkeypatch):
    monkeypatch.setattr(revocation, "CHECK_INTERVAL_S", 0.02)
    monkeypatch.setattr(passwords, "FAILURE_DELAY_S", 0.01)
    monkeypatch.setattr(jwks, "MIN_INTERVAL_S", 0.02)
    async with World(tmp_path) as made:
        yield made


@pytest.fixture(params=WIRES)
def wire(request):
    """A stream method that travels on that wire."""
    return WIRES[request.param]
