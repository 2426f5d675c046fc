"""A key may be NULL where the table allows it, and a key in quotes does not pass unseen."""

import pytest

pytestmark = pytest.mark.parametrize("target", ["postgresql", "postgresql-copy"], indirect=True)


@pytest.mark.parametrize("constraint", ["", "deferrable"])
async def test_a_row_with_a_null_key_is_replaced_and_deleted(delivery, target, constraint):
    if target.version < 15:
        pytest.skip("NULLS NOT DISTINCT needs PostgreSQL 15")
    target.sql(
        f"create table items (a date, b numeric(3,1), n int, unique nulls not distinct (a, b) {constraint})"
    )
    keys = [{"a": None, "b": 1}, {"a": None, "b": None}, {"a": "2013-01-01", "b": None}]
    await delivery.run(
        *((key, key | {"n": n + 10 * turn}) for turn in range(2) for n, key in enumerate(keys))
    )
    assert target.sql("select n from items order by n") == [(10,), (11,), (12,)]
    await delivery.run((keys[1], None))
    assert target.sql("select n from items order by n") == [(10,), (12,)]
    with pytest.raises(Exception, match="nor its key has the key column 'a'"):
        await delivery.run((None, {"b": 1, "n": 0}))


async def test_a_null_key_is_rejected_with_the_constraint_that_it_needs(delivery, target):
    target.sql("create table items (id text primary key)")
    with pytest.raises(Exception, match=r"UNIQUE NULLS NOT DISTINCT \(id\)"):
        await delivery.run(({"id": None}, {"id": None}))


async def test_a_date_in_quotes_is_stored_without_them(delivery, target):
    target.sql("create table items (id text primary key, n int)")
    await delivery.run((b'"2024-03-25"', {"n": 1}))
    assert target.sql("select id from items") == [("2024-03-25",)]


async def test_a_table_with_keys_in_quotes_gets_no_second_rows(delivery, target):
    target.sql("create table items (id text primary key, n int)")
    target.sql("""insert into items values ('"2024-03-25"', 0)""")
    with pytest.raises(Exception, match="stored with their quotes"):
        await delivery.run((b'"2024-03-25"', {"n": 1}))
