"""Other projects' programs against Streamkeep's Kafka protocol. `make kafka-tools` installs and runs them."""

import pytest

from tests.support.documents import Typist
from tests.support.kafka.java import run_tool


@pytest.fixture(scope="session")
def dev(tmp_path_factory):
    """A user with the cluster of `streamctl dev`, whose Kafka address is `kafka_bootstrap`."""
    user = Typist(tmp_path_factory.mktemp("home"), serves_kafka=True)
    user.shell(".venv/bin/streamctl dev --detach")
    yield user
    user.shell(".venv/bin/streamctl dev stop")


@pytest.fixture(scope="session")
def kafka(dev):
    def run(tool, arguments, **options):
        return run_tool(tool, "--bootstrap-server", dev.kafka_bootstrap, *arguments.split(), **options)

    return run
