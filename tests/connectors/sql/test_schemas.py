"""A table's columns follow the types of the records' registered schema."""

import pytest

from streamkeep.connect import Refused
from tests.support import sales
from tests.support.schema_registry import MockRegistry


@pytest.mark.parametrize("kind", sales.KINDS)
@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_a_created_table_has_the_types_of_the_schema(delivery, target, kind):
    with MockRegistry() as registry:
        delivery.config |= {"schema_registry": registry.url, "auto_create": True, "key": ["id"]}
        await delivery.run((sales.key(registry, 7), sales.sale(registry, kind)))
    types = ", ".join(f"pg_typeof({name})::text" for name in ("id", *sales.FIELDS))
    assert target.sql(f"select {types} from items") == [
        ("bigint", "text", "numeric", "timestamp with time zone", "bytea", "jsonb")
    ]
    assert target.sql("select price::text, at = '2024-03-25T08:00Z', raw from items") == [
        (sales.PRICE, True, b"\0\xff")
    ]


def _item(registry, number, kind):
    schema = {"type": "record", "name": "Item", "fields": [{"name": "raw", "type": kind}]}
    return sales.key(registry, number), sales.encoded(registry, schema, '{"raw":"abcd"}')


@pytest.mark.parametrize("target", ["sqlite", "postgresql"], indirect=True)
@pytest.mark.parametrize(
    ("first", "second", "column"), [("bytes", "string", "(binary|bytea)"), ("string", "bytes", "text")]
)
async def test_a_column_does_not_mix_strings_and_bytes(delivery, target, first, second, column):
    with MockRegistry() as registry:
        delivery.config |= {"schema_registry": registry.url, "auto_create": True, "key": ["id"]}
        await delivery.run(_item(registry, 1, first))
        with pytest.raises(Refused, match=f"column 'raw' is {column}"):
            await delivery.run(_item(registry, 2, second))
    assert target.sql("select id from items") == [(1,)]


@pytest.mark.parametrize("target", ["sqlite"], indirect=True)
async def test_bytes_beside_strings_in_json_are_warned_of(delivery, target, caplog):
    with MockRegistry() as registry:
        delivery.config |= {"schema_registry": registry.url, "auto_create": True, "key": ["id"]}
        target.sql("create table items (id integer primary key, raw json)")
        items = _item(registry, 1, "string"), _item(registry, 2, "bytes")
        registry.subjects.clear()  # As versions of one subject, both would be read as bytes.
        await delivery.run(*items)
    assert "'raw' is a string in one schema and bytes in another" in caplog.text
