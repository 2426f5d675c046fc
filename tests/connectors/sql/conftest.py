import pytest

from tests.connectors.sql.delivery import Delivery, SqliteFile


@pytest.fixture(params=["postgresql", "postgresql-copy", "sqlite"])
def target(request, tmp_path, monkeypatch):
    if request.param == "postgresql-copy":
        monkeypatch.setattr("streamkeep.connect.connectors.sql.postgresql.COPY_FROM_ROWS", 1)
    return SqliteFile(tmp_path / "sink.db") if request.param == "sqlite" else request.getfixturevalue("db")


@pytest.fixture
def delivery(streamkeep_cluster, target):
    return Delivery(streamkeep_cluster, target)
