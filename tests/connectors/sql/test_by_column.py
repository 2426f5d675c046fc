"""Converting whole columns gives the rows and the rejections of converting each value by itself."""

from dataclasses import replace
from random import Random

import psycopg
import pytest
import sqlalchemy as sa

from streamkeep.connect import Rejected
from streamkeep.connect.connectors.sql.postgresql import PostgresDialect
from streamkeep.connect.connectors.sql.rows import Entry, plan_runs
from streamkeep.connect.connectors.sql.settings import Settings
from tests.support.json_columns import json_column

NUMBERS, TIMES = (
    ["integer", "short number", "long number", "quoted number"],
    ["date", "local time", "instant"],
)
FAMILIES = {
    **dict.fromkeys(("smallint", "bigint", "numeric", "numeric(6,2)", "real", "float8"), NUMBERS),
    **dict.fromkeys(("date", "timestamp", "timestamptz", "timestamptz(2)"), TIMES),
    **{"text": ["text"], "varchar(3)": ["text"], "boolean": ["boolean"], "uuid": ["uuid"]},
}
KEYS = [b"1", b"2", b'"a"', b'"a"\n"b"', b'"\xff"', b'{"id":"3"}', b'{"other":4}', b"null", None]


def described(db, settings, **notes):
    """Return the table, and the same one with every value converted by itself."""
    for column, kind in notes.items():
        note = f"Created by the SQL sink of Streamkeep for values of the type {kind}"
        db.sql(f"comment on column items.{column} is '{note}'")
    engine = sa.create_engine(db.url.replace("postgresql:", "postgresql+psycopg:"), poolclass=sa.NullPool)
    with engine.connect() as connection:
        table = PostgresDialect(connection, settings).describe("items")
    columns = {name: each._replace(plain_lines=None) for name, each in table.columns.items()}
    return table, replace(table, columns=columns)


def planned(table, batches, settings):
    """Return each row with what its run says of it, or else the first rejection."""
    try:
        runs = [run for entries in batches for run in plan_runs(table, entries, settings)]
    except Rejected as error:
        return str(error), error.indexes
    return [(run.is_delete, run.columns, run.other_key, row) for run in runs for row in run.rows]


def as_the_server_reads(connection, kind, plan):
    if not isinstance(plan, list):
        return plan
    query = f"select each::{kind}::text from unnest(%s::text[]) each"
    try:
        return connection.execute(query, [[row[-1] for *_, row in plan]]).fetchall()
    except psycopg.DataError as error:
        return str(error)


@pytest.mark.parametrize("is_own", [False, True])
@pytest.mark.parametrize("time_format", [None, "%Y-%d-%m"])
def test_postgresql_reads_a_column_as_it_reads_each_value(db, time_format, is_own):
    rng, settings = Random(1), Settings(url=db.url, table="items", time_format=time_format)
    for kind, families in FAMILIES.items():
        db.sql("drop table if exists items", f"create table items (v {kind})")
        table, by_value = described(db, settings, **({"v": kind} if is_own else {}))
        with db.connect() as connection:
            connection.execute("set timezone = 'Asia/Tokyo'")
            for _ in range(80):
                texts = json_column(rng, rng.choice(families), rng.randint(1, 5))
                entries = [Entry(at, None, {"v": each.encode()}) for at, each in enumerate(texts)]
                whole = planned(table, [entries], settings)
                single = planned(by_value, [[each] for each in entries], settings)
                read = [as_the_server_reads(connection, kind, each) for each in (whole, single)]
                assert read[0] == read[1], (kind, texts)


def random_fields(rng):
    usual = {"id": b'"7"', "n": b"1"}
    others = [
        None,
        None,
        {},
        {"n": b"2"},
        {"N": b"3"},
        {"n": b"4", "N": b"5"},
        {"n": b"1.5"},
        {"id": b"null"},
    ]
    others += [usual | {"twice": b"0"}, usual | {"x": b"null"}, usual | {"x": b"1"}]
    return rng.choice([usual] * 5 + others)


@pytest.mark.parametrize("key_format", ["auto", "json"])
def test_records_of_many_shapes_are_planned_together_as_they_are_alone(db, key_format):
    db.sql("create table items (id text primary key, n int, twice int generated always as (2 * n) stored)")
    rng, settings = Random(2), Settings(url=db.url, table="items", key_format=key_format)
    table, by_value = described(db, settings)
    for _ in range(1_000):
        shapes = [fields for _ in range(3) for fields in [random_fields(rng)] * rng.randint(1, 3)]
        keys = [rng.choice(KEYS if rng.random() < 0.3 else KEYS[:3]) for _ in shapes]
        entries = list(map(Entry, range(len(shapes)), keys, shapes))
        assert planned(table, [entries], settings) == planned(by_value, [[it] for it in entries], settings)
