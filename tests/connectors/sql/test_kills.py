"""The task is killed at each of its awaits in turn."""

import itertools
from contextlib import asynccontextmanager

import pytest

from streamkeep.connect import Batching
from streamkeep.connect.connectors.sql.sink import Sql
from streamkeep.connect.testing import kill_at_every_await
from tests.connectors.sql.delivery import Delivery


@pytest.mark.parametrize("target", ["postgresql", "sqlite"], indirect=True)
async def test_no_row_is_missing_or_written_twice(streamkeep_cluster, target, monkeypatch):
    monkeypatch.setattr(Sql, "batching", lambda _: Batching(max_records=2))
    rounds = itertools.count()

    @asynccontextmanager
    async def scenario():
        # Appended rows show a repeat, which an upsert would hide.
        delivery, table = Delivery(streamkeep_cluster, target), f"log{next(rounds)}"
        delivery.config.update(table=table, mode="insert")
        delivery.keep_dead_letters()
        target.sql(f"create table {table} (n int check (n <> 2))")
        await delivery.send(*((n, {"n": n}) for n in range(5)))
        yield delivery.definition
        assert delivery.rows() == [(0,), (1,), (3,), (4,)]
        assert {letter.key for letter in delivery.dead_letters()} == {b"2"}

    kills = await kill_at_every_await(streamkeep_cluster.bootstrap, scenario)
    print(f"killed at {kills} awaits")
    assert kills > 5
