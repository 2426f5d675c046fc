"""Flights reach pandas, Polars and DuckDB equal to the CSV, also after each has sent them back, and random
predicates give the same rows with and without pushdown.

    python -m tests.trials.tables [--file path/to/flights.csv.gz] [--predicates 300] [--seed 1]

Each library's own CSV reader provides what is expected.
"""

from __future__ import annotations

import argparse
from pathlib import Path

import duckdb
import pandas
import polars
import polars.testing

from streamkeep.blocking import Client, Producer
from streamkeep.tables import TopicTable, send_table
from streamkeep.testing import Cluster
from tests.support.tables import JANUARY, KEEP_FOREVER, PARTITIONS, compare_predicates, read_flights

ORDER = ["time_hour", "carrier", "flight", "origin", "sched_dep_time"]


def through_pandas(table: TopicTable, path: Path) -> pandas.DataFrame:
    expected = pandas.read_csv(path, dtype_backend="numpy_nullable", parse_dates=["time_hour"])
    expected = expected.astype(dict.fromkeys(expected.select_dtypes("string"), "str"))
    found = pandas.DataFrame.from_arrow(table)[list(expected)]
    pandas.testing.assert_frame_equal(
        *(each.sort_values(ORDER, ignore_index=True) for each in (found, expected)), check_exact=True
    )
    return found


def through_polars(table: TopicTable, path: Path) -> polars.DataFrame:
    expected = polars.read_csv(path, null_values="NA", try_parse_dates=True)
    found = polars.DataFrame(table)[expected.columns]
    polars.testing.assert_frame_equal(found.sort(ORDER), expected.sort(ORDER), check_exact=True)
    return found


def through_duckdb(table: TopicTable, path: Path) -> duckdb.DuckDBPyRelation:
    database = duckdb.connect()
    table.register(database, "flights")
    database.execute("create table expected as from read_csv(?, nullstr = 'NA')", [str(path)])
    database.execute("create table found as select columns('^[^_]') from flights")
    assert database.sql("describe found").fetchall() == database.sql("describe expected").fetchall()
    for left, right in (("found", "expected"), ("expected", "found")):
        assert database.sql(f"from {left} except all from {right}").fetchall() == []
    return database.sql("from found")


def sent(cluster: Cluster, client: Client, frame) -> TopicTable:
    topic = cluster.topic("flights", partitions=6, settings=KEEP_FOREVER)
    with Producer(client) as producer:
        send_table(producer, topic, frame, key="tailnum", timestamp="time_hour")
    return TopicTable(client, topic, columns={"time_hour": "timestamp"})


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--file", type=Path, default=JANUARY)
    parser.add_argument("--predicates", type=int, default=300)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    with Cluster(processes=True) as cluster, Client(cluster.bootstrap) as client:
        flights = read_flights(arguments.file)
        table = sent(cluster, client, flights)
        for name, through in (
            ("pandas", through_pandas),
            ("Polars", through_polars),
            ("DuckDB", through_duckdb),
        ):
            back = sent(cluster, client, through(table, arguments.file)).to_arrow()
            keys = [(column, "ascending") for column in ORDER]
            assert back.select(flights.schema.names).sort_by(keys).equals(flights.sort_by(keys))
            print(f"{name}: {len(back):,} flights equal to the CSV, and equal again after send_table")
        topic = cluster.topic(partitions=PARTITIONS, settings=KEEP_FOREVER)
        pruned = compare_predicates(client, topic, arguments.seed, 60, arguments.predicates)
        print(f"{arguments.predicates} random predicates agree with a plain table; {pruned} skipped records")


if __name__ == "__main__":
    main()
