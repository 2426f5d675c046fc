"""A postgres connector under test, and what its topics hold."""

import asyncio
import json
import re
import uuid
from contextlib import aclosing
from unittest import mock

import pytest

from streamkeep.connect import Refused, testing
from streamkeep.connect.connectors.postgres.source import Postgres
from streamkeep.errors import UnknownTopicError

ITEMS = "create table items (id int primary key, name text)"
SLOT = "select slot_name from pg_replication_slots where database = current_database() and not temporary"


def fill(first, last):
    return f"insert into items select n, 'item ' || n from generate_series({first}, {last}) n"


def details_of(run):
    return {name: value for status in run.statuses for name, value in status.details.items()}


async def eventually(condition, within_s=40):
    """The condition may block."""
    async with asyncio.timeout(within_s):
        while not await asyncio.to_thread(condition):
            await asyncio.sleep(0.05)


class Capture:
    def __init__(self, cluster, db):
        self.cluster = cluster
        self.db = db
        self.name = f"shop-{uuid.uuid4().hex[:8]}"
        self.config = {"dsn": db.url, "tables": ["items"], "on_removed_partition": "keep"}
        self.definition = {"name": self.name, "connector": "postgres", "config": self.config}

    async def run(self, *statements):
        """Execute the statements, then run the connector until it has caught up."""
        if statements:
            self.db.sql(*statements)
        await testing.run_once(self.cluster.bootstrap, self.definition)

    async def run_watched(self, goes_on):
        """`goes_on(batch)` is awaited after each batch, and ends the run by returning False."""
        read = Postgres.read

        async def watched(*arguments):
            async with aclosing(read(*arguments)) as batches:
                async for batch in batches:
                    yield batch
                    if not await goes_on(batch):
                        return

        with mock.patch.object(Postgres, "read", watched):
            await self.run()

    async def run_one_batch(self, op=None):
        async def goes_on(batch):
            return batch.partial or not any(
                op is None or ("op", op) in each.headers for each in batch.records
            )

        await self.run_watched(goes_on)

    def running(self):
        return testing.running(self.cluster.bootstrap, self.definition)

    async def check(self):
        await testing.check(self.cluster.bootstrap, self.definition)

    async def follow_advice(self):
        """The check has to fail, and to pass once the SQL that it prints has been run."""
        with pytest.raises(Refused) as refusal:
            await self.check()
        self.db.sql(*re.findall(r"^  (.*;)$", str(refusal.value), re.MULTILINE))
        await self.check()

    async def delete(self):
        await testing.delete(self.cluster.bootstrap, self.definition)

    def records(self, table="items"):
        try:
            return self.cluster.records(f"{self.name}.public.{table}")
        except UnknownTopicError:
            return []

    def history(self, table="items"):
        """Such as `r1 u1 d1`: each record's operation and key."""
        return " ".join((dict(each.headers)["op"] + each.key).decode() for each in self.records(table))

    def values(self, table="items"):
        return [each.value and json.loads(each.value) for each in self.records(table)]

    def differences(self, table="items"):
        """The rows that only the compacted topic or only the table has."""
        latest = {each.key: each.value for each in self.records(table)}
        topic = [json.dumps(json.loads(value), sort_keys=True) for value in latest.values() if value]
        rows = {
            json.dumps(row, sort_keys=True) for (row,) in self.db.sql(f"select to_json(t) from {table} t")
        }
        assert len(topic) == len(set(topic)), "a row is in the topic under two keys"
        return rows ^ set(topic)

    async def caught_up(self, table="items"):
        await eventually(lambda: not self.differences(table))
