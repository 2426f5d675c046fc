"""Random tables take every route into a topic and out of it, and random queries are compared with
DuckDB's answers on the original table, and on the JSON lines of topics that have a few odd records.

    python -m tests.trials.column_types [--examples 2000] [--seed 0] [--only routes|queries|drift]

An example's seed also chooses its route, so `--seed N --examples 1` repeats it.
"""

from __future__ import annotations

import argparse
import tempfile
import traceback
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

from streamkeep.blocking import Client
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PostgresServer
from tests.support.schema_registry import MockRegistry
from tests.support.typed_tables.drift import DRIFTS, check_drift
from tests.support.typed_tables.properties import QUERY_ROUTES, World, check_queries, check_routes
from tests.support.typed_tables.routes_in import ROUTES_IN

PROPERTIES = {
    "routes": (check_routes, [*ROUTES_IN]),
    "queries": (check_queries, [*ROUTES_IN, *QUERY_ROUTES]),
    "drift": (check_drift, [*DRIFTS, "odd value", "odd value"]),
}


def run(world: World, name: str, seeds: range) -> int:
    """Return the number of examples that failed."""
    (check, routes), failures = PROPERTIES[name], 0
    for seed in seeds:
        route = routes[seed % len(routes)]
        # The SQL sink writes to PostgreSQL and to SQLite in turn.
        uses_sqlite = route != "PostgreSQL" and seed // len(routes) % 2
        try:
            check(replace(world, postgres=None) if uses_sqlite else world, seed, route)
        except Exception:
            traceback.print_exc(limit=-3)
            failures += 1
    print(f"{name}: {len(seeds) - failures:,} of {len(seeds):,} examples passed")
    return failures


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--examples", type=int, default=2_000)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--only", choices=PROPERTIES)
    arguments = parser.parse_args()
    seeds = range(arguments.seed, arguments.seed + arguments.examples)
    with (
        Cluster() as cluster,
        Client(cluster.bootstrap) as client,
        MockRegistry() as registry,
        nullcontext() if arguments.only == "drift" else PostgresServer() as postgres,
        tempfile.TemporaryDirectory() as folder,
    ):
        world = World(cluster, client, registry, Path(folder), postgres and postgres.create_database())
        failures = sum(
            run(world, name, seeds) for name in ([arguments.only] if arguments.only else PROPERTIES)
        )
    for way in dict.fromkeys(each[:2] for each in sorted(world.outcomes)):
        counts = (f"{world.outcomes[*way, each]} {each}" for each in ("equal", "warned", "refused"))
        print(f"{way[0]} to {way[1]}: {', '.join(counts)}")
    return int(failures > 0)


if __name__ == "__main__":
    raise SystemExit(main())
