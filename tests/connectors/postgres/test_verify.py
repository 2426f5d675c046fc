"""`connect verify` compares a table with its topic."""

import pytest

from streamkeep import Producer
from tests.connectors.postgres.capture import fill
from tests.connectors.verifying import compare, differences


@pytest.mark.parametrize("form", ["table", "debezium"])
@pytest.mark.parametrize(
    "transform", [(), [{"type": "cast", "fields": {"id": "string"}}, {"type": "route", "topic": r"\1.x"}]]
)
async def test_a_correct_copy_has_no_differences_and_each_wrong_row_is_found(capture, form, transform):
    capture.config["format"] = form
    capture.definition["transform"] = transform
    await capture.run(fill(1, 50))
    await capture.run("delete from items where id = 3", "update items set name = null where id = 4")
    capture.db.sql("alter table items add note text")
    assert await differences(capture.cluster, capture.definition) == {}

    capture.db.sql(fill(99, 99), "update items set name = 'x' where id = 5", "delete from items where id = 6")
    key = '{{"id":{}}}' if form == "debezium" else "{}"
    assert await differences(capture.cluster, capture.definition) == {
        key.format(99): "missing",
        key.format(5): "stale",
        key.format(6): "extra",
    }


async def test_records_of_other_writers_are_differences_but_those_of_other_tables_are_not(capture):
    await capture.run(fill(1, 3))
    topic = f"{capture.name}.public.items"
    async with Producer(capture.cluster.bootstrap) as producer:
        await producer.send(topic, None, key=b"1")
        await producer.send(topic, b"not JSON", key=b"2")
        await producer.send(topic, b"{}", key=b"7")
        await producer.send(topic, b"{}", key=b"8", headers=[("source", b"shop/public.other")])
    assert await differences(capture.cluster, capture.definition) == {
        "1": "missing",
        "2": "stale",
        "7": "extra",
    }


async def test_changes_that_reach_the_topic_after_the_snapshot_are_not_differences(capture, monkeypatch):
    from streamkeep.connect.verification.comparison import Comparison

    async def is_running(_self):
        await capture.run()
        return True

    def write_during_the_scan(_table, activity, count):
        if activity == "reading the table" and count == 16:
            capture.db.sql(fill(99, 99), "update items set name = 'x'", "delete from items where id = 40")

    await capture.run(fill(1, 50))
    monkeypatch.setattr(Comparison, "_is_running", is_running)
    result = await compare(capture.cluster, capture.definition, write_during_the_scan)
    assert (result.rows, result.differences) == (50, [])
