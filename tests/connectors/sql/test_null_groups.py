"""A table that the sink creates for the results of Streams has room for their NULL group."""

import asyncio
from decimal import Decimal

import pytest

from streamkeep.streams import App, count


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
@pytest.mark.parametrize(("as_rows", "is_late"), [(True, False), (True, True), (False, True)])
async def test_a_created_table_stores_updates_and_deletes_the_null_group(delivery, as_rows, is_late):
    source, results = delivery.topic, f"{delivery.topic}-results"
    app = App(f"{source}-app")
    countries = app.table(source, key=str, value=dict).group_by(lambda order: order["country"])
    counts = countries.agg(orders=count())
    counts.to_rows(results, key="country") if as_rows else counts.to(results)
    delivery.definition["topics"] = [results]
    delivery.config |= {"auto_create": True, "key": ["country"]}

    async def rows_after(*orders):
        await delivery.send(*orders)
        await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
        await delivery.run()
        return set(delivery.rows())

    if is_late:
        assert await rows_after((b"1", {"country": "DE"})) == {("DE", 1)}
    assert await rows_after((b"1", {"country": "DE"}), (b"2", {"country": None})) == {("DE", 1), (None, 1)}
    assert await rows_after((b"1", {"country": None})) == {(None, 2)}
    assert await rows_after((b"1", None), (b"2", {"country": "FR"})) == {("FR", 1)}


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_the_decimals_that_to_writes_get_a_numeric_column(delivery):
    source, results = delivery.topic, f"{delivery.topic}-results"
    app = App(f"{source}-app")
    app.table(source, key=str, value=dict).map(lambda it: it | {"price": Decimal(it["price"])}).to(results)
    delivery.definition["topics"] = [results]
    delivery.config |= {"auto_create": True, "key": ["id"]}
    await delivery.send((b"a", {"price": "9.99", "zip": "007"}))
    await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
    await delivery.run()
    assert set(delivery.rows()) == {("a", Decimal("9.99"), "007")}
