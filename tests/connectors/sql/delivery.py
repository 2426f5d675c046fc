"""A sql connector under test, with a topic of its own."""

import json
import sqlite3
from contextlib import closing

from streamkeep import Producer
from streamkeep.connect import testing

ITEMS = "create table items (id int primary key, name text not null, stock int check (stock >= 0))"


class SqliteFile:
    def __init__(self, path):
        self.path = path
        self.url = f"sqlite:///{path}"

    def sql(self, *statements):
        with closing(sqlite3.connect(self.path, isolation_level=None)) as connection:
            return [connection.execute(statement).fetchall() for statement in statements][-1]


class Delivery:
    def __init__(self, cluster, target):
        self.cluster = cluster
        self.target = target
        self.topic = cluster.topic()
        self.config = {"url": target.url, "table": "items"}
        self.definition = {
            "name": self.topic,
            "connector": "sql",
            "topics": [self.topic],
            "config": self.config,
        }

    async def send(self, *records):
        """Each is a key and a value: bytes, None, or anything else as JSON."""
        async with Producer(self.cluster.bootstrap) as producer:
            for key, value in records:
                await producer.send(self.topic, _encoded(value), key=_encoded(key))

    async def run(self, *records):
        await self.send(*records)
        await testing.run_once(self.cluster.bootstrap, self.definition)

    def rows(self):
        return self.target.sql(f"select * from {self.config['table']} order by 1")

    def keep_dead_letters(self):
        self.definition["dead_letters"] = f"{self.topic}.dead"

    def dead_letters(self):
        return self.cluster.records(self.definition["dead_letters"])


def _encoded(value):
    return value if value is None or isinstance(value, bytes) else json.dumps(value).encode()
