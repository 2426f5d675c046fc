"""A few examples of the properties of column types. `make trial NAME=column-types` runs thousands."""

import pytest

from streamkeep.blocking import Client
from streamkeep.testing import Cluster
from tests.support.schema_registry import MockRegistry
from tests.support.typed_tables.drift import DRIFTS, check_drift
from tests.support.typed_tables.properties import QUERY_ROUTES, World, check_queries, check_routes
from tests.support.typed_tables.routes_in import REGISTRY_ROUTES, ROUTES_IN

ROUTES = [name for name in ROUTES_IN if name != "PostgreSQL"]


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    with Cluster() as cluster, Client(cluster.bootstrap) as client, MockRegistry() as registry:
        yield World(cluster, client, registry, tmp_path_factory.mktemp("types"))


@pytest.mark.parametrize("route", ROUTES)
def test_values_come_back_equal_or_are_refused_by_name(world, route):
    # JSON Schema's first three tables have integers beyond 64 bits, which the sinks refuse.
    for seed in range(6 if route == "JSON Schema" else 3):
        check_routes(world, seed, route)
    assert world.outcomes[route, "table", "equal"] and world.outcomes[route, "SQL", "equal"]
    if route in REGISTRY_ROUTES:
        assert world.outcomes[route, "Parquet sink", "equal"] and world.outcomes[route, "SQL sink", "equal"]


@pytest.mark.parametrize("route", [*ROUTES, *QUERY_ROUTES])
def test_a_query_gives_the_answer_of_the_original_table_or_a_warning(world, route):
    for seed in range(2):
        check_queries(world, seed, route, queries=4)
    assert world.outcomes[route, "query", "warned" if route == "text" else "equal"]


@pytest.mark.parametrize("drift", DRIFTS)
def test_a_query_on_a_drifting_topic_gives_duckdbs_answer_or_names_the_column(world, drift):
    for seed in range(3):
        check_drift(world, seed, drift)
