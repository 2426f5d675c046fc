"""Tables pass from PostgreSQL through Streams to PostgreSQL, a webhook, files, `streamctl sql` and a View.

Each reader must end with the rows of PostgreSQL's own GROUP BY, JOIN or row_number(). No step between them
converts anything, and no sink has a setting for formats. All topics have several partitions.
"""

import asyncio
import json
import random
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

import duckdb

from streamkeep.connect.testing import run_once
from streamkeep.streams import App, View
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PostgresServer
from tests.trials.streams.rows.readers import create_destination, difference, webhook
from tests.trials.streams.rows.tables import Row, draw, read_back

CHANGES_PER_TABLE = 40
PARTITIONS = 3
STREAMCTL = str(Path(sys.executable).with_name("streamctl"))
CURRENT_ROWS = """
select to_json(rows) from (
    select * from read_parquet(?, union_by_name = true)
    qualify row_number() over (partition by _key order by _offset desc) = 1 and not _deleted
) rows"""


class Trial:
    def __init__(self, stack, seed):
        self.rng = random.Random(seed)
        self.tables = draw(self.rng)
        self.results = [each for results in self.tables.values() for each in results]
        self.results += map(read_back, self.tables)
        self.folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.db = stack.enter_context(PostgresServer(max_slot_wal_keep_size="1GB")).main
        self.connection = stack.enter_context(self.db.connect())
        cluster = Cluster(processes=True, broker_settings={"group_grace_ms": "0"})
        self.bootstrap = stack.enter_context(cluster).bootstrap
        self.url, self.received = stack.enter_context(webhook())
        self.db.sql(*(table.definition for table in self.tables))
        for each in self.results:
            create_destination(self.connection, each)

    def change(self):
        for table in self.tables:
            for _ in range(CHANGES_PER_TABLE):
                self.connection.execute(*table.change(self.rng))

    def deliver(self):
        source = {"dsn": self.db.url, "tables": [each.name for each in self.tables]}
        self._connect("postgres", source, new_topics={"partitions": PARTITIONS})
        app = App("results")
        inputs = {
            table.name: app.table(f"postgres.public.{table.name}", key=table.key_type, value=Row)
            for table in self.tables
        }
        for table, results in self.tables.items():
            for each in results:
                others = (inputs[name] for name in each.joined)
                each.build(inputs[table.name], *others).to_rows(each.name, key=each.key)
        for table in self.tables:
            result = read_back(table)
            copy = app.table(f"{table.name}_copy", key=table.key_type, value=Row)
            result.build(copy, inputs[table.name]).to_rows(result.name, key=result.key)
        app.run(self.bootstrap, until="end")
        topics = [each.name for each in self.results]
        self._connect("sql", {"url": self.db.url}, topics=topics)
        self._connect("http", {"url": self.url, "envelope": True}, topics=topics)
        self._connect(
            "files-sink", {"path": self.folder, "format": "parquet", "metadata": True}, topics=topics
        )

    def _connect(self, connector, config, **more):
        definition = {"name": connector, "connector": connector, "config": config, **more}
        asyncio.run(run_once(self.bootstrap, definition))

    def compare(self, *, with_streamctl):
        """Return the number of rows that each reader has."""
        for each in self.results:
            self._require(each, "the sql sink")
            with View(self.bootstrap, each.name, key=each.key_type, value=dict) as view:
                viewed = dict(view.items())
                assert all(view[key] == row for key, row in viewed.items()), each.name
            paths = list(map(str, Path(self.folder, each.name).rglob("*.parquet")))
            files = duckdb.execute(CURRENT_ROWS, [paths]).fetchall() if paths else []
            readers = {
                "the webhook": list(self.received[each.name].values()),
                "the View": list(viewed.values()),
                "the files": [json.loads(row, parse_float=str) for (row,) in files],
            }
            if with_streamctl:
                readers["streamctl sql"] = self._queried(each.name)
            for reader, rows in readers.items():
                self._require(each, reader, rows)
        return sum(self.db.value(f"select count(*) from {each.name}") for each in self.results)

    def _queried(self, topic):
        command = [STREAMCTL, "sql", f"select * from {topic}", "-o", "json", "--bootstrap", self.bootstrap]
        done = subprocess.run(command, check=False, capture_output=True)
        assert done.returncode == 0, done.stderr.decode()
        return [json.loads(line, parse_float=str) for line in done.stdout.splitlines()]

    def _require(self, result, reader, rows=None):
        found = difference(self.connection, result, rows)
        assert not found, f"{result.name}: {reader} {found}"

    def joined_rows(self):
        return sum(self.db.value(f"select count(*) from {it.name}") for it in self.results if it.joined)

    def null_groups(self):
        counts = (f"select count(*) from {it.name} where {it.key[0]} is null" for it in self.results)
        return sum(map(self.db.value, counts))


def main(seed, rounds):
    with ExitStack() as stack:
        trial = Trial(stack, seed)
        for number in range(1, rounds + 1):
            trial.change()
            trial.deliver()
            rows = trial.compare(with_streamctl=number == rounds)
            print(
                f"seed {seed}, round {number}: {len(trial.results)} results with {rows} rows, "
                f"{trial.null_groups()} of them in NULL groups and {trial.joined_rows()} of foreign-key "
                "joins, equal PostgreSQL's",
                flush=True,
            )


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]))
