"""`make bench ONLY=sinks`: the CPU time of the Parquet sink and of the `sql` sink, beside their baselines.

A sink runs in this process as `streamctl connect run --once` runs it, so its time includes starting the task
and consuming the topic. A baseline gets the same JSON in memory, and knows that all of it is valid. The
broker and PostgreSQL are other processes, and do not count. The median of the rounds is shown.
"""

import argparse
import asyncio
import gc
import hashlib
import io
import json
import logging
import tempfile
import time
from itertools import count
from pathlib import Path
from statistics import median
from typing import NamedTuple

import pyarrow.json
import pyarrow.parquet

from streamkeep.blocking import Producer
from streamkeep.connect.testing import run_once
from streamkeep.connect.workers.child import prepare_process
from streamkeep.datatypes.declarations import TYPES_HEADER
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PostgresServer

SIZES = (10_000, 200_000)
HEADERS = {
    "plain JSON": [],
    "published types": [
        (TYPES_HEADER, b"id=integer,customer=integer,total=decimal(12,2),note=text,at=timestamp")
    ],
}
TABLE = "create table mirror (id bigint primary key, customer int, total numeric, note text, at timestamptz)"
NUMBERS = count()


class Topic(NamedTuple):
    name: str
    values: list[bytes]


def order(number):
    return {
        "id": number,
        "customer": number % 977,
        "total": number % 9_000 / 100,
        "note": hashlib.md5(b"%d" % number, usedforsecurity=False).hexdigest(),
        "at": f"2026-03-25T10:{number // 60 % 60:02}:{number % 60:02}.{number % 999_983:06}Z",
    }


def filled_topic(cluster, size, headers):
    topic = Topic(f"orders{next(NUMBERS)}", [json.dumps(order(each)).encode() for each in range(size)])
    cluster.create_topic(topic.name, partitions=1)
    with Producer(cluster.bootstrap) as producer:
        for number, value in enumerate(topic.values):
            producer.send(topic.name, value, key=b"%d" % number, headers=headers)
    return topic


def run_sink(cluster, topic, connector, **config):
    definition = {"name": f"sink{next(NUMBERS)}", "connector": connector, "topics": [topic.name]}
    asyncio.run(run_once(cluster.bootstrap, definition | {"config": config}))


class Parquet:
    title, target = "the Parquet sink, beside pyarrow's read_json and write_table", 4

    def __init__(self, cluster, root):
        self._cluster, self._root = cluster, root

    def reset(self):
        self._folder = Path(tempfile.mkdtemp(dir=self._root))

    def sink(self, topic):
        run_sink(self._cluster, topic, "objects", url=str(self._folder))

    def baseline(self, topic):
        table = pyarrow.json.read_json(io.BytesIO(b"\n".join(topic.values)))
        pyarrow.parquet.write_table(table, self._folder / "orders.parquet", compression="zstd")

    def stored_rows(self):
        return sum(pyarrow.parquet.read_metadata(each).num_rows for each in self._folder.rglob("*.parquet"))


class Sql:
    title, target = "the sql sink, beside json.loads and COPY", 2

    def __init__(self, cluster, db):
        self._cluster, self._db = cluster, db

    def reset(self):
        self._db.sql("drop table if exists mirror", TABLE)

    def sink(self, topic):
        run_sink(self._cluster, topic, "sql", url=self._db.url, table="mirror")

    def baseline(self, topic):
        with self._db.connect() as connection, connection.cursor().copy("copy mirror from stdin") as copy:
            for value in topic.values:
                copy.write_row(tuple(json.loads(value).values()))

    def stored_rows(self):
        return self._db.value("select count(*) from mirror")


def cpu_s(case, work, topic):
    case.reset()
    gc.collect()
    began_s = time.process_time()
    work(topic)
    used_s = time.process_time() - began_s
    assert case.stored_rows() == len(topic.values)
    return used_s


def report(case, topics, lone, rounds):
    for work in (case.sink, case.baseline):  # The first run imports the libraries.
        cpu_s(case, work, lone)
    start_s = median(cpu_s(case, case.sink, lone) for _ in range(3))
    print(f"{case.title}; the target is {case.target}. A run for one record takes {start_s * 1e3:.0f} ms")
    print(f"{'':34}{'sink':>9}{'baseline':>11}{'ratio':>8}{'without the start':>20}")
    for label, topic in topics.items():
        times = [[cpu_s(case, work, topic) for work in (case.sink, case.baseline)] for _ in range(rounds)]
        sink_s, baseline_s = map(median, zip(*times, strict=True))
        ratios = f"{sink_s / baseline_s:8.1f}{(sink_s - start_s) / baseline_s:20.1f}"
        print(f"{label:34}{sink_s * 1e3:6.0f} ms{baseline_s * 1e3:8.0f} ms{ratios}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    with (
        PostgresServer() as server,
        Cluster(brokers=1, processes=True) as cluster,
        tempfile.TemporaryDirectory() as folder,
    ):
        topics = {
            f"{size:,} rows, {kind}": filled_topic(cluster, size, headers)
            for kind, headers in HEADERS.items()
            for size in SIZES
        }
        lone = filled_topic(cluster, 1, [])
        prepare_process(logging.WARNING)
        for case in (Parquet(cluster, folder), Sql(cluster, server.main)):
            report(case, topics, lone, options.rounds)


if __name__ == "__main__":
    main()
