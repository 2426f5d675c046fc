"""The rows of Streams get columns of their types, and a table with another key does not pass unseen."""

import asyncio
import json
from contextlib import suppress
from datetime import UTC, date, datetime
from decimal import Decimal

import pytest

from streamkeep.connect import Refused
from streamkeep.streams import App, total, tumbling


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_windows_get_typed_columns_without_a_setting(delivery, target):
    source = delivery.cluster.topic()
    delivery.topic, results = source, f"{source}-results"
    await delivery.send(*((b"2013-01-01", {"price": it}) for it in ("9.99", "100.00")))
    app = App(f"{source}-app")
    orders = app.stream(source, key=date, value=dict, time=lambda _: datetime(2024, 5, 6, 8, 30, tzinfo=UTC))
    orders.window(tumbling("1h")).agg(revenue=total(lambda it: Decimal(it["price"]))).to_rows(
        results, key="day"
    )
    await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
    delivery.definition["topics"] = [results]
    delivery.config |= {"auto_create": True, "key": ["day", "window_start"]}
    await delivery.run()
    start, end = (datetime(2024, 5, 6, hour, tzinfo=UTC) for hour in (8, 9))
    assert delivery.rows() == [(date(2013, 1, 1), start, end, Decimal("109.99"))]


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
@pytest.mark.parametrize(
    ("row_key", "table_key", "is_told"),
    [
        (("country", "rank"), "country, product", True),
        (("country", "rank"), "country", True),
        (("country", "rank"), "country, rank, product", True),
        (("country", "rank"), "id", True),
        (("country", "rank"), "rank, country", False),
        (("Country", "Rank"), "country, rank", False),
        (("country",), "product", True),
        (("country",), "country", False),
    ],
)
async def test_a_table_with_another_key_than_its_rows_is_reported(
    delivery, caplog, row_key, table_key, is_told
):
    await _write_best_product(delivery, row_key)
    delivery.target.sql(
        f"create table items (id int, country text, rank int, product text, primary key ({table_key}))"
    )
    with suppress(Refused):  # A record's key is no value for `id`.
        await delivery.run()
    assert (f"key = {json.dumps(row_key)}" in caplog.text) == is_told
    assert "recopy" not in caplog.text


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
async def test_a_key_column_that_a_transform_renames_is_not_reported(delivery, caplog):
    await _write_best_product(delivery, ("country",))
    delivery.target.sql("create table items (land text primary key, product text)")
    delivery.definition["transform"] = [{"type": "rename", "fields": {"country": "land"}}]
    await delivery.run()
    assert delivery.rows() == [("DE", "tea")]
    assert "key = " not in caplog.text


async def _write_best_product(delivery, key):
    await delivery.send((b"DE", {"product": "tea"}))
    app, results = App(f"{delivery.topic}-app"), f"{delivery.topic}-results"
    table = app.table(delivery.topic, key=str, value=dict)
    if len(key) > 1:
        table = table.group_by(lambda _: "DE").top(1, by=lambda it: it["product"])
    table.to_rows(results, key=key)
    await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
    delivery.definition["topics"] = [results]


@pytest.mark.parametrize("target", ["postgresql", "sqlite"], indirect=True)
@pytest.mark.parametrize(
    ("column", "later", "is_told"),
    [
        ("price int", {"product": "jam"}, True),
        ("price int", {"product": "jam", "price": None}, False),
        ("price int", {"product": "jam", "PRICE": 2}, False),
        ("price int", None, False),
        ("price int, seen int default 0", {"product": "jam", "price": 2}, False),
        (
            "price int, twice int generated always as (2 * price) stored",
            {"price": 2, "product": "jam"},
            False,
        ),
    ],
)
async def test_a_row_that_leaves_a_columns_old_value_is_reported(delivery, caplog, column, later, is_told):
    delivery.target.sql(f"create table items (country text primary key, product text, {column})")
    await _write_rows(delivery, [(b"DE", {"product": "tea", "price": 1}), (b"DE", later)])
    await delivery.run()
    assert caplog.text.count("keeps the value") == is_told
    assert ("has no field for the column 'price'" in caplog.text) == is_told


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
async def test_other_records_may_update_a_part_of_a_row_without_a_notice(delivery, caplog):
    delivery.target.sql("create table items (country text primary key, product text, price int)")
    await delivery.run((b"DE", {"product": "tea", "price": 1}), (b"DE", {"product": "jam"}))
    assert delivery.rows() == [("DE", "jam", 1)]
    assert "keeps the value" not in caplog.text


@pytest.mark.parametrize("target", ["postgresql", "sqlite"], indirect=True)
@pytest.mark.parametrize(
    ("number", "first"),
    [(Decimal, [None]), (float, [None]), (Decimal, [None, "296"]), (Decimal, ["296.00000000000000"])],
)
async def test_new_columns_take_and_sort_totals_whatever_the_first_ones_are(delivery, number, first):
    source, results = delivery.topic, f"{delivery.topic}-results"
    delivery.definition["topics"] = [results]
    delivery.config |= {"auto_create": True, "key": ["id"]}
    prices = [*first, "1000", "209.99"]
    records = [(str(index).encode(), {"id": index, "price": it}) for index, it in enumerate(prices)]
    for part in (records[: len(first)], records[len(first) :]):
        await delivery.send(*part)
        app = App(f"{source}-app")
        groups = app.table(source, key=int, value=dict).group_by(lambda it: it["id"], key=int)
        groups.agg(revenue=total(lambda it: it["price"] and number(it["price"]))).to_rows(results, key="id")
        await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
        await delivery.run()
    rows = delivery.target.sql("select id, revenue from items order by revenue nulls first")
    expected = [None] * prices.count(None) + sorted(float(each) for each in prices if each)
    assert [revenue and float(revenue) for _, revenue in rows] == expected
    assert {type(key) for key, _ in rows} == {int}


async def _write_rows(delivery, records):
    app, results = App(f"{delivery.topic}-app"), f"{delivery.topic}-results"
    app.table(delivery.topic, key=str, value=dict).to_rows(results, key="country")
    for record in records:  # One run would write only a key's latest row.
        await delivery.send(record)
        await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
    delivery.definition["topics"] = [results]
