"""The columns that the sink creates have the types that the records publish, without any setting."""

import json
import re
from datetime import timedelta

import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, testing
from tests.support import sales
from tests.support.schema_registry import MockRegistry

BOTH = pytest.mark.parametrize("target", ["sqlite", "postgresql"], indirect=True)
POSTGRESQL = pytest.mark.parametrize("target", ["postgresql"], indirect=True)


async def send(delivery, types, *values, first=0):
    delivery.config |= {"auto_create": True, "key": ["id"]}
    headers = {"streamkeep.types": f"id=integer,v={types}"} if types else {}
    async with Producer(delivery.cluster.bootstrap) as producer:
        for number, value in enumerate(values, first):
            row = json.dumps({"id": number, "v": value}).encode()
            await producer.send(delivery.topic, row, key=b"%d" % number, headers=headers)


async def copy(delivery, types, *values, first=0):
    await send(delivery, types, *values, first=first)
    await testing.run_once(delivery.cluster.bootstrap, delivery.definition)


@POSTGRESQL
@pytest.mark.parametrize(
    ("published", "values", "column"),
    [
        ("decimal(12,2)", ["9.99", "NaN"], "numeric"),
        ("decimal", [None], "numeric"),
        ("decimal", ["1." + "1" * 50], "numeric"),
        ("double", [1], "numeric"),
        ("timestamp", ["0001-01-01T00:00:00Z", "2024-03-25T08:00:00.123456789Z"], "timestamp with time zone"),
        ("local_timestamp", ["0044-03-15 12:00:00 BC", "infinity"], "timestamp without time zone"),
        ("time", ["24:00:00"], "time without time zone"),
        ("interval", ["P1M", "-PT9H"], "interval"),
        ("json", [1, "a"], "jsonb"),
        ("text", ["2024-03-25"], "text"),
        ("", ["2024-03-25"], "date"),
        ("", ["03:45"], "text"),
        ("", ["9.99"], "text"),
        ("", [9, 100, "15"], "bigint"),
        ("", [2**64], "numeric"),
    ],
)
async def test_a_new_column_holds_every_value_of_its_type(delivery, target, published, values, column):
    await copy(delivery, published, *values)
    assert target.sql("select pg_typeof(v)::text from items") == [(column,)] * len(values)


@BOTH
@pytest.mark.parametrize("published", ["decimal(12,2)", "decimal(38,2)", "decimal", "integer"])
async def test_a_value_that_does_not_fit_is_a_failed_record_and_no_reason_for_text(
    delivery, target, published
):
    delivery.keep_dead_letters()
    await copy(delivery, published, "n/a", "9", "100")
    assert target.sql("select max(v), count(*) from items") == [(100, 2)]
    assert [each.key for each in delivery.dead_letters()] == [b"0"]


@BOTH
async def test_durations_compare_by_their_length(delivery, target):
    await copy(delivery, "interval", "PT9H", "P2DT0.5S", "-P3D")
    assert target.sql("select max(v) from items")[0][0] in (timedelta(2, 0.5), 172_800.5)


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
@pytest.mark.parametrize(("published", "value"), [("decimal", "0.12345678901234567891"), ("interval", "P1M")])
async def test_sqlite_rejects_what_it_cannot_store_exactly(delivery, target, published, value):
    delivery.keep_dead_letters()
    await copy(delivery, published, value)
    assert (len(delivery.dead_letters()), delivery.rows()) == (1, [])


@POSTGRESQL
@pytest.mark.parametrize("stored", [{}, {"types": "basic"}, {"types": "full"}])
@pytest.mark.parametrize(
    ("published", "old", "new"),
    [("decimal(12,2)", "9.99", "100.00"), ("binary", "AP8=", "AAA="), ("interval", "PT9H", "P2D")],
)
async def test_a_table_of_0_8_0_keeps_its_types_and_grows(delivery, target, stored, *, published, old, new):
    target.sql("create table items (id bigint primary key, v text)", f"insert into items values (0, '{old}')")
    delivery.config |= stored
    await copy(delivery, published, new, first=1)
    assert delivery.rows() == [(0, old), (1, new)]


@BOTH
async def test_a_renamed_field_keeps_its_column(delivery, target):
    def order(registry, number, name, **more):
        schema = {"type": "record", "name": "Order", "fields": [{"name": name, "type": "long", **more}]}
        return sales.key(registry, number), sales.encoded(registry, schema, json.dumps({name: 5}))

    with MockRegistry() as registry:
        delivery.config |= {"schema_registry": registry.url, "auto_create": True, "key": ["id"]}
        await delivery.run(order(registry, 1, "amount"))
        await delivery.run(order(registry, 2, "total", aliases=["amount"]))
    assert delivery.rows() == [(1, 5, "Order"), (2, 5, "Order")]


@POSTGRESQL
@pytest.mark.parametrize(
    ("before", "after", "largest"),
    [
        (("integer", 9), ("double", 26.5), "26.5"),
        (("integer", 9), ("integer", 2**64), str(2**64)),
        (("", 9), ("", "a"), "a"),
        (("", "2024-03-25"), ("", "2024-03-25T08:00:00"), "2024-03-25 08:00:00"),
        (("", "2024-03-25"), ("", "n/a"), "n/a"),
        (("", 9), ("", 26.5), "26.5"),
        (("integer", 9), ("text", "007"), "9"),
        (("text", "9"), ("decimal", "100"), "100"),
        (("date", "2024-03-25"), ("local_timestamp", "2024-03-25T08:00:00"), "2024-03-25 08:00:00"),
    ],
)
async def test_a_changed_type_stops_the_sink_with_advice_that_works(delivery, target, before, after, largest):
    await copy(delivery, *before)
    with pytest.raises(Refused, match=r"'v'.*ALTER TABLE") as stop:
        await copy(delivery, *after, first=1)
    target.sql(re.search("ALTER TABLE .*?;", str(stop.value))[0])
    await copy(delivery, *before, first=2)
    assert target.sql("select max(v)::text, count(*) from items") == [(largest, 3)]


@POSTGRESQL
async def test_earlier_values_can_keep_their_type_when_a_field_becomes_text(delivery, target):
    await copy(delivery, "integer", 9, 100)
    with pytest.raises(Refused, match="RENAME") as stop:
        await copy(delivery, "text", "open", first=2)
    target.sql(re.findall("ALTER TABLE .*?;", str(stop.value))[-1])
    await copy(delivery, "text")
    assert target.sql("select max(v_2), max(v) from items") == [(100, "open")]


@POSTGRESQL
async def test_values_that_cannot_be_converted_stay_in_a_column_of_their_own(delivery, target):
    await copy(delivery, "integer", 9)
    with pytest.raises(Refused, match="RENAME") as stop:
        await copy(delivery, "date", "2024-03-25", first=1)
    target.sql(re.search("ALTER TABLE .*?;", str(stop.value))[0])
    await copy(delivery, "date")
    assert target.sql("select v_2, v::text from items order by id") == [(9, None), (None, "2024-03-25")]


@POSTGRESQL
@pytest.mark.parametrize("has_table", [False, True])
@pytest.mark.parametrize(
    ("before", "after", "rows"),
    [
        (("integer", 9), ("text", "a"), [{"v_2": 9}, {"v": "a"}]),
        (("integer", 2**64), ("integer", 1), [{"v": 2**64}, {"v": 1}]),
    ],
)
async def test_advice_works_for_a_column_that_the_same_batch_adds(
    delivery, target, has_table, *, before, after, rows
):
    if has_table:
        target.sql("create table items (id bigint primary key)")
    await send(delivery, *before)
    with pytest.raises(Refused, match="ALTER TABLE") as stop:
        await copy(delivery, *after, first=1)
    target.sql(re.findall("ALTER TABLE .*?;", str(stop.value))[-1])
    await copy(delivery, "")
    found = target.sql("select jsonb_strip_nulls(to_jsonb(items) - 'id') from items order by id")
    assert [each for (each,) in found] == rows


@POSTGRESQL
async def test_a_record_without_a_key_gives_no_column_its_type(delivery, target):
    delivery.keep_dead_letters()
    target.sql("create table items (id bigint primary key)")
    await delivery.send((None, {"v": "junk"}))
    await copy(delivery, "", 9)
    assert delivery.rows() == [(0, 9)]
