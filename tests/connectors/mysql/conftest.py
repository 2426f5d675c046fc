import pytest

from tests.connectors.mysql_server import MysqlServer
from tests.connectors.sql.delivery import Delivery


@pytest.fixture(scope="session", params=["mariadb", "mysql"])
def server(request):
    # With its binary log, MySQL itself refuses a MyISAM table in a transaction.
    with MysqlServer(request.param, "--skip-log-bin") as server:
        yield server


@pytest.fixture
def target(server):
    yield server.create_database()
    server.main.sql(
        "set global sql_mode = default, global time_zone = 'SYSTEM', global default_storage_engine = InnoDB"
    )


@pytest.fixture
def delivery(streamkeep_cluster, target):
    return Delivery(streamkeep_cluster, target)
