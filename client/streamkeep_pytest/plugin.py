"""Fixtures that provide one cluster for the session and a new topic for each test.

The SDK is not imported until a test requests the cluster. See the testing guide.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from streamkeep.testing import Cluster

_CLUSTER: Final[pytest.StashKey[Cluster]] = pytest.StashKey()


@pytest.fixture(scope="session")
def streamkeep_cluster_options() -> dict[str, Any]:
    """The arguments of the session's `Cluster`. Override this fixture to change them."""
    return {}


@pytest.fixture(scope="session")
def streamkeep_cluster(
    request: pytest.FixtureRequest, streamkeep_cluster_options: dict[str, Any]
) -> Iterator[Cluster]:
    """A Streamkeep cluster shared by the whole session. Each test should create its own topics with
    `topic()`.

    Brokers that a test has stopped or killed are restarted before the next test.
    """
    from streamkeep.testing import Cluster

    used = {name for item in request.session.items for name in getattr(item, "fixturenames", ())}
    needs = {"kafka": "streamkeep_kafka_bootstrap" in used, "registry": "streamkeep_registry_url" in used}
    options: dict[str, Any] = {**needs, **streamkeep_cluster_options}
    with Cluster(**options) as cluster:
        request.session.stash[_CLUSTER] = cluster
        try:
            yield cluster
        finally:
            del request.session.stash[_CLUSTER]


@pytest.fixture(scope="session")
def streamkeep_kafka_bootstrap(streamkeep_cluster: Cluster) -> str:
    """The `bootstrap.servers` value of the test session's cluster. The cluster is started with Kafka
    listeners if any test uses this fixture.
    """
    return streamkeep_cluster.kafka_bootstrap


@pytest.fixture(scope="session")
def streamkeep_registry_url(streamkeep_cluster: Cluster) -> str:
    """The URL of the session's schema registry, which is started if any test uses this fixture."""
    return streamkeep_cluster.registry_url


@pytest.fixture
def streamkeep_topic(streamkeep_cluster: Cluster) -> str:
    """The name of a new single-partition topic for this test."""
    return streamkeep_cluster.topic()


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    """Restart the brokers that a test left stopped, after its fixtures are torn down, even if that failed.

    This is an old-style hook wrapper because the plugin must load with every version of pluggy.
    """
    yield
    cluster = item.session.stash.get(_CLUSTER, None)
    if cluster is not None and cluster.has_stopped_brokers:
        cluster.restore()
