"""A table that the sink creates for the results of Streams has room for their NULL group."""

import asyncio

import pytest

from streamkeep.streams import App, count


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_a_created_table_stores_updates_and_deletes_the_null_group(delivery):
    source, results = delivery.topic, f"{delivery.topic}-results"
    app = App(f"{source}-app")
    countries = app.table(source, key=str, value=dict).group_by(lambda order: order["country"])
    countries.agg(orders=count()).to_rows(results, key="country")
    delivery.definition["topics"] = [results]
    delivery.config |= {"auto_create": True, "key": ["country"]}

    async def rows_after(*orders):
        await delivery.send(*orders)
        await asyncio.to_thread(app.run, delivery.cluster.bootstrap, until="end")
        await delivery.run()
        return set(delivery.rows())

    assert await rows_after((b"1", {"country": "DE"}), (b"2", {"country": None})) == {("DE", 1), (None, 1)}
    assert await rows_after((b"1", {"country": None})) == {(None, 2)}
    assert await rows_after((b"1", None), (b"2", {"country": "FR"})) == {("FR", 1)}
