"""Applies seeded migrations to PostgreSQL, whose tables are copied to a SQL sink and a Parquet folder.

After each, both copies must equal each table, or a status must name the table, and following its advice must
make them equal. To test another checkout, run this with that checkout's Python.
"""

import argparse
import asyncio
import json
import logging
import random
import re
import shlex
import shutil
import tempfile
import tomllib
from collections import Counter
from pathlib import Path

import duckdb
from click.testing import CliRunner

import streamkeep
from streamctl.main import cli
from streamkeep.connect import Refused, testing
from streamkeep.connect.connectors.postgres import source
from streamkeep.testing import Cluster
from tests.connectors.postgres_server import PostgresServer
from tests.trials.migrations.application import TABLES, Application

SEQUENCE = 25
GUIDE = Path(streamkeep.__file__).parents[2] / "docs/guides/connect-objects.md"
CURRENT_ROWS = next(
    it for it in re.findall(r"```sql.*?\n(.*?)```", GUIDE.read_text(), re.DOTALL) if "qualify" in it
)


def texts(rows):
    return Counter(tuple(map(str, row)) for row in rows)


class Pipeline:
    def __init__(self, server, cluster, folder, rng):
        self.shop, self.mirror = server.create_database(), server.create_database()
        self.application = Application(self.shop, rng)
        self.bootstrap, self.folder, self.rng = cluster.bootstrap, folder, rng
        self.partitions = 1
        config = {"dsn": self.shop.url, "tables": list(TABLES), "on_removed_partition": "delete"}
        self.source = {"name": "shop", "connector": "postgres", "config": config}
        self.sinks = [self._sink("lake", "objects", TABLES, url=folder)]
        for table, key in zip(TABLES, ("id", "id, region"), strict=True):
            self.mirror.sql(f"create table {table} (id bigint, region int, primary key ({key}))")
            self.sinks.append(
                self._sink(table, "sql", [table], url=self.mirror.url, table=table, auto_create=True)
            )

    @staticmethod
    def _sink(name, connector, tables, **config):
        topics = [f"shop.public.{table}" for table in tables]
        return {"name": name, "connector": connector, "topics": topics, "config": config}

    def streamctl(self, *words):
        result = CliRunner().invoke(cli, [*words, "-b", self.bootstrap])
        assert result.exit_code == 0, result.output
        return result.stdout

    def change_topic(self):
        if self.rng.randrange(2):
            self.partitions += 2
            words = "topic", "alter", "shop.public.events", "--partitions", str(self.partitions), "--yes"
        else:
            words = "topic", "delete", "--yes", f"shop.public.{self.rng.choice(TABLES)}"
        self.streamctl(*words)
        return shlex.join(words)

    async def migrate(self):
        """Migrate under writes, while the source is either stopped or running."""
        with self.application.writing():
            await asyncio.sleep(0.1)
            if self.rng.randrange(2):
                statement = self.application.migrate()
                await asyncio.sleep(0.1)
                return statement
            async with testing.running(self.bootstrap, self.source):
                await asyncio.sleep(self.rng.uniform(0, 0.6))
                statement = await asyncio.to_thread(self.application.migrate)
                await asyncio.sleep(self.rng.uniform(0.1, 0.4))
            return statement

    async def catch_up(self):
        with self.application.writing():
            await testing.run_once(self.bootstrap, self.source)
        await testing.run_once(self.bootstrap, self.source)
        for each in self.sinks:
            await self._deliver(each)

    async def _deliver(self, sink):
        """Run a sink, and follow its advice until it has caught up."""
        while True:
            try:
                return await testing.run_once(self.bootstrap, sink)
            except Refused as error:
                if statements := re.findall(r"(?:ALTER TABLE|COMMENT ON) [^;]*;", str(error)):
                    self.mirror.sql(*statements)
                elif columns := re.search(r"set `(columns = .*?)`(, stop the sink, empty)?", str(error)):
                    sink["config"].setdefault("columns", {}).update(tomllib.loads(columns[1])["columns"])
                    if columns[2]:
                        self._empty_lake()
                        await testing.delete(self.bootstrap, sink)
                else:
                    raise

    def _empty_lake(self):
        for each in Path(self.folder).iterdir():
            shutil.rmtree(each)

    def notices(self):
        connectors = json.loads(self.streamctl("connect", "list", "-o", "json"))
        return [notice["text"] for each in connectors for notice in each.get("notices", ())]

    def follow(self, advice):
        if command := re.search(r"run: streamctl (.*)", advice):
            self.streamctl(*shlex.split(command[1]))
            return
        assert "orders has the key" in advice, f"unexpected advice: {advice}"
        self.mirror.sql("alter table orders drop constraint orders_pkey, add primary key (id, region)")
        self.streamctl("connect", "recopy", "shop", "orders")
        self.streamctl("connect", "dismiss", "orders", "key:orders")

    def differences(self, table):
        """Return some rows that differ, in the table's present columns. A missing column counts as null."""
        lake = CURRENT_ROWS.replace("s3://lake/raw/orders", f"{self.folder}/shop.public.{table}")
        with self.shop.connect() as shop, self.mirror.connect() as mirror, duckdb.connect() as files:
            cursor = shop.execute(f"table {table}")
            names, expected = [each[0] for each in cursor.description], texts(cursor.fetchall())
            copies = {
                "mirror": mirror.execute(f"table {table}"),
                "lake": files.execute(f"select * exclude (_timestamp) from ({lake})"),
            }
            for name, copy in copies.items():
                columns = [each[0] for each in copy.description]
                kept = [self._lake_column(each, columns) for each in names] if name == "lake" else names
                found = texts(map(dict(zip(columns, row, strict=True)).get, kept) for row in copy.fetchall())
                if found != expected:
                    return (
                        f"the {name} lacks {list(expected - found)[:3]} and has {list(found - expected)[:3]}"
                    )
        return ""

    def _lake_column(self, name, columns):
        """A renamed field keeps its column in the lake, unless it was declared as a new one."""
        while name not in columns and name in self.application.earlier_names:
            name = self.application.earlier_names[name]
        return name

    def check(self, step):
        print(step, flush=True)
        asyncio.run(self.catch_up())
        notices = self.notices()
        for table in TABLES:
            if not any(table in each for each in notices) and (difference := self.differences(table)):
                raise SystemExit(f"FAILED: no status names {table}, but {difference}")
        if notices:
            for each in notices:
                self.follow(each)
            asyncio.run(self.catch_up())
            if left := [*self.notices(), *filter(None, map(self.differences, TABLES))]:
                raise SystemExit(f"FAILED: after following {notices}: {left}")
        return len(notices)


def run_sequence(server, seed, count):
    with Cluster(broker_settings={"group_grace_ms": "0"}) as cluster, tempfile.TemporaryDirectory() as folder:
        pipeline = Pipeline(server, cluster, folder, rng := random.Random(seed))
        repairs = pipeline.check(f"SEED={seed}")
        for number in range(1, count + 1):
            repairs += pipeline.check(f"{number:4} {asyncio.run(pipeline.migrate())}")
            if rng.random() < 0.1:
                repairs += pipeline.check(f"     {pipeline.change_topic()}")
        asyncio.run(testing.delete(cluster.bootstrap, pipeline.source))
    return repairs


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--migrations", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1, help=f"of the first sequence of {SEQUENCE} migrations")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    source.CONFIRM_INTERVAL_S = 0.1  # A run may wait this long to learn that it has caught up.
    with PostgresServer() as server:
        sequences = enumerate(range(options.migrations, 0, -SEQUENCE), options.seed)
        repairs = sum(run_sequence(server, seed, min(left, SEQUENCE)) for seed, left in sequences)
    print(f"passed: {options.migrations} migrations, with {repairs} notices followed")


if __name__ == "__main__":
    main()
