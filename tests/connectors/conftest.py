import pytest

from tests.connectors.postgres_server import PostgresServer


@pytest.fixture(scope="session")
def postgres():
    with PostgresServer(wal_sender_timeout="5s") as server:
        yield server


@pytest.fixture
def db(postgres):
    """An empty database. Its slots go with it."""
    database = postgres.create_database()
    yield database
    postgres.main.sql(
        f"select pg_terminate_backend(pid, 5000) from pg_stat_activity where datname = '{database.name}'",
        f"drop database {database.name} with (force)",
    )


@pytest.fixture(scope="session")
def streamkeep_cluster_options():
    return {"broker_settings": {"group_grace_ms": "0"}}
