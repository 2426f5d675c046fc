"""A new PostgreSQL table gets the types of the records' registered schema."""

import pytest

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
