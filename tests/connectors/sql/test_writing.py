"""Records become rows, alike in all databases."""

import pytest

from streamkeep.connect import Context, Partition, Range, Record, Refused, Unavailable, testing
from streamkeep.connect.connectors.sql.sink import Sql
from tests.connectors.sql.delivery import ITEMS


async def test_the_last_record_of_a_key_wins_and_a_tombstone_deletes(delivery, target):
    target.sql(ITEMS)
    await delivery.run(
        (1, {"name": "a"}), (1, {"name": "b"}), (2, {"name": "c"}), (None, {"ID": 3, "name": "d", "stock": 1})
    )
    await delivery.run(({"id": 2}, None), (3, None), (3, {"name": "e"}), (4, None))
    assert delivery.rows() == [(1, "b", None), (3, "e", None)]


async def test_an_absent_field_keeps_its_column_and_null_clears_it(delivery, target):
    target.sql(ITEMS, "insert into items values (1, 'a', 5), (2, 'b', 5)")
    await delivery.run((1, {"stock": None}), (2, {"name": "c"}), (2, {}))
    assert delivery.rows() == [(1, "a", None), (2, "c", 5)]


async def test_a_composite_key_is_matched_by_name(delivery, target):
    target.sql("create table items (a int, b int, primary key (b, a))")
    await delivery.run((None, {"a": 1, "b": 2}), (None, {"a": 2, "b": 1}), ({"b": 2, "a": 1}, None))
    assert delivery.rows() == [(2, 1)]


async def test_a_unique_value_can_pass_from_row_to_row(delivery, target):
    target.sql(
        "create table items (id int primary key, name varchar(9) unique)",
        "insert into items values (1, 'a'), (2, 'b')",
    )
    await delivery.run((1, {"name": "spare"}), (2, {"name": "a"}), (1, {"name": "b"}))
    assert delivery.rows() == [(1, "b"), (2, "a")]


async def test_records_that_do_not_fit_become_dead_letters_and_the_rest_is_written(delivery, target):
    target.sql(ITEMS)
    delivery.keep_dead_letters()
    bad = [
        b"not json",
        b"[1]",
        b'{"name": "\xff"}',
        {"name": None},
        {"stock": 1},
        {"name": "a", "colour": "red"},
    ]
    bad += [{"name": "a", "stock": stock} for stock in (-1, 1.5, "many", 10**30)]
    await delivery.run((100, {"name": "a"}), *enumerate(bad), (None, None), (101, {"name": "b"}))
    assert delivery.rows() == [(100, "a", None), (101, "b", None)]
    reasons = {each.key: dict(each.headers)["error.message"] for each in delivery.dead_letters()}
    assert len(reasons) == len(bad) + 1
    assert b"no column 'colour'" in reasons[b"5"]


@pytest.mark.parametrize("kind", ["date", "timestamp"])
async def test_the_order_of_day_and_month_is_never_guessed(delivery, target, kind):
    target.sql(f"create table items (id int primary key, day {kind})")
    delivery.keep_dead_letters()
    iso = "2024-02-01" if kind == "date" else "2024-02-01T00:00:00"
    await delivery.run(
        *enumerate({"day": day} for day in (iso, "01/02/2024", "01.02.2024", "01/02/03", "today"))
    )
    assert [row[0] for row in delivery.rows()] == [0]
    assert len(delivery.dead_letters()) == 4


async def test_without_dead_letters_nothing_is_skipped(delivery, target):
    target.sql(ITEMS)
    with pytest.raises(Exception, match="no column 'colour'"):
        await delivery.run((1, {"name": "a", "colour": "red"}), (2, {"name": "b"}))
    delivery.config["ignore_unknown_fields"] = True
    await delivery.run()
    assert delivery.rows() == [(1, "a", None), (2, "b", None)]


async def test_tables_and_columns_are_created_under_any_name(delivery, target):
    delivery.config.update(auto_create=True, key={"items": ["id"]})
    odd = 'a"; drop table items; %s :x $1 ?'
    await delivery.run((0, None))
    await delivery.run((1, {"id": 1, "price": 1.5, "ok": True, odd: None, "100%": "a"}))
    await delivery.run((2, {"id": 2, "price": 2, odd: "'; --"}))
    assert delivery.rows() == [(1, 1.5, True, "a", None), (2, 2, None, None, "'; --")]


async def test_insert_mode_appends_once_even_after_a_reset(delivery, target):
    delivery.config.update(auto_create=True, mode="insert")
    await delivery.run((1, {"n": 1}), (1, {"n": 1}), (1, None))
    await delivery.run()
    assert target.sql("select next_offset from streamkeep_offsets") == [(3,)]
    await testing.delete(delivery.cluster.bootstrap, delivery.definition)
    with pytest.raises(Refused, match="empty the table items"):
        await delivery.run()
    assert delivery.rows() == [(1,), (1,)]
    target.sql("delete from items")
    await delivery.run()
    assert (delivery.rows(), target.sql("select next_offset from streamkeep_offsets")) == (
        [(1,), (1,)],
        [(3,)],
    )


async def test_a_writer_that_was_cut_off_cannot_put_old_rows_over_new_ones(target):
    target.sql(ITEMS)
    partition = Partition("items", 0, "id")
    records = [Record("items", b'{"name": "%b"}' % name, b"1") for name in (b"old", b"new")]
    cut_off, successor = Sql(target.url), Sql(target.url)
    for sink in (cut_off, successor):
        sink.context = Context(name="mirror", id="0" * 16, client=None)
        await sink.open()
        assert await sink.stored_offset(partition) == 0
    await successor.write_range(Range(partition, 0, 2), records)
    with pytest.raises(Unavailable, match="another writer"):
        await cut_off.write_range(Range(partition, 0, 1), records[:1])
    for sink in (cut_off, successor):
        await sink.close()
    assert target.sql("select name from items") == [("new",)]


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_money_is_not_rounded(delivery, target):
    target.sql("create table items (id int primary key, price money)")
    await delivery.run((1, {"id": 1, "price": "$1,234.50"}), (2, {"id": 2, "price": 0.25}))
    with pytest.raises(Exception, match="would round the value in column 'price'"):
        await delivery.run((3, {"id": 3, "price": 0.125}))


@pytest.mark.parametrize("target", ["postgresql"], indirect=True)
async def test_an_interval_is_not_rounded(delivery, target):
    target.sql("create table items (id int primary key, wait interval(0), term interval day)")
    await delivery.run((1, {"id": 1, "wait": "PT2S", "term": "P3D"}))
    with pytest.raises(Exception, match="would round the value in column 'term'"):
        await delivery.run((2, {"id": 2, "wait": "PT2S", "term": "P1DT12H"}))
