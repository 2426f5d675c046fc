import pytest

from streamkeep.connect.connectors.postgres import reader, source
from tests.connectors.postgres.capture import ITEMS, Capture


@pytest.fixture(autouse=True)
def short_intervals(monkeypatch):
    monkeypatch.setattr(reader, "CATALOG_INTERVAL_S", 0.3)
    monkeypatch.setattr(reader, "IDLE_OFFSET_INTERVAL_S", 0.1)
    monkeypatch.setattr(source, "CONFIRM_INTERVAL_S", 0.05)
    monkeypatch.setattr(source, "HEALTH_INTERVAL_S", 0.2)


@pytest.fixture
def capture(streamkeep_cluster, db):
    """A connector for the empty table `items`, not yet started."""
    db.sql(ITEMS)
    return Capture(streamkeep_cluster, db)
