"""`connect verify` compares a topic with its sink's table."""

import pytest

from streamkeep.connect import Refused
from tests.connectors.sql.delivery import ITEMS, SqliteFile
from tests.connectors.verifying import compare, differences


async def test_missing_stale_and_extra_rows_are_found(delivery):
    delivery.target.sql(ITEMS)
    await delivery.run(*[(n, {"id": n, "name": f"item {n}", "stock": None}) for n in range(6)], (5, None))
    assert await differences(delivery.cluster, delivery.definition) == {}
    delivery.target.sql(
        "delete from items where id = 1",
        "update items set stock = 0 where id = 2",
        "insert into items values (5, 'back', 1), (9, 'new', 1)",
    )
    expected = {"1": "missing", "2": "stale", "5": "extra", "9": "extra"}
    assert await differences(delivery.cluster, delivery.definition) == expected


async def test_values_are_compared_as_the_database_stores_them(delivery):
    more = "" if isinstance(delivery.target, SqliteFile) else ", tags int[], doc jsonb"
    delivery.target.sql(
        "create table items (shop text, id numeric, price numeric(6, 2), at timestamptz, ok boolean, "
        f"data bytea, ratio real, seen text default 'now'{more}, primary key (shop, id))"
    )
    row = {
        "shop": "a",
        "price": "1.505",
        "at": "2024-03-25T12:00:00+02:00",
        "ok": True,
        "data": "AAE=",
        "ratio": 0.1,
    }
    row |= {"tags": [1, None], "doc": {"b": 1, "a": [2]}} if more else {}
    delivery.config["rounded_columns"] = ["price"]
    await delivery.run((1, {**row, "id": "1.0"}), (1, {**row, "id": "1.00", "ok": False}))
    result = await compare(delivery.cluster, delivery.definition)
    assert (result.rows, result.differences) == (1, [])


async def test_rejected_and_unwritten_records_are_differences(delivery):
    delivery.target.sql(ITEMS)
    delivery.keep_dead_letters()
    await delivery.run(
        (1, {"id": 1, "name": "a"}), (1, {"id": 1, "name": "b", "stock": "many"}), (None, b"?")
    )
    await delivery.send((2, {"id": 2, "name": "late"}))
    result = await compare(delivery.cluster, delivery.definition)
    assert sorted(result.differences) == [
        ("missing", f"(offset 2 of {delivery.topic}-0)".encode()),
        ("missing", b"2"),
        ("stale", b"1"),
    ]
    assert "not running" in result.notes[0]


async def test_an_append_only_table_is_refused(delivery):
    delivery.target.sql(ITEMS)
    delivery.config["mode"] = "insert"
    with pytest.raises(Refused, match="upsert"):
        await compare(delivery.cluster, delivery.definition)


async def test_rows_that_row_security_hides_are_explained(delivery):
    if isinstance(delivery.target, SqliteFile):
        pytest.skip("SQLite has no row-level security")
    delivery.target.sql(ITEMS)
    await delivery.run((1, {"id": 1, "name": "a"}))
    reader = f"reader_{delivery.target.name}"
    delivery.target.sql(
        f"create user {reader} password 'secret'",
        f"grant select on all tables in schema public to {reader}",
        "alter table items enable row level security",
    )
    delivery.config["url"] = delivery.target.url_of(reader, "secret")
    result = await compare(delivery.cluster, delivery.definition)
    assert result.differences == [("missing", b"1")]
    assert "Row-level security" in result.notes[0]
