import pytest

from streamkeep.testing import Cluster
from tests.connectors.s3_server import S3Server


@pytest.fixture(scope="module")
def cluster():
    with Cluster(broker_settings={"group_grace_ms": "0"}) as started:
        yield started.aio


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with S3Server(tmp_path_factory.mktemp("s3")) as server:
        yield server
