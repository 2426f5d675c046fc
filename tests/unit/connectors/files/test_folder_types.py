"""A folder of Parquet files reads as one table, in which no decimal is rounded."""

import asyncio
import json
import re
from datetime import date
from decimal import Decimal
from itertools import count

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from streamkeep.connect import Context, Partition, Range, Record, Refused, Rejected
from streamkeep.connect.connectors.objects.sink import ObjectsSink
from tests.support.documents import blocks
from tests.support.source import ROOT

GUIDE = "docs/guides/connect-objects.md"


class Lake:
    """Every flush is made by a sink that has just started."""

    def __init__(self, url, **settings):
        self.settings = {"url": str(url)} | settings
        self.files = f"{url}/orders/**/*.parquet"
        self.headers = []
        self._offsets = count()

    def flush(self, row=None, types="price=decimal", *, key=b"k", partition=0, time_ms=0, topic_id="1"):
        offset = next(self._offsets)
        value = row and json.dumps(row).encode()
        headers = [("streamkeep.types", types.encode()), *self.headers]
        record = Record("orders", value, key, time_ms, headers, partition, offset)
        span, sink = Range(Partition("orders", partition, topic_id), offset, offset + 1), self.start()
        asyncio.run(sink.store(span, asyncio.run(sink.encode(span, [record]))))

    def start(self):
        sink = ObjectsSink(**self.settings)
        sink.context = Context(name="c", id="0" * 16, client=None, topics=("orders",))
        asyncio.run(sink.open())
        return sink

    def read(self, column="price"):
        query = f"select {column} from read_parquet('{self.files}', union_by_name = true) order by _offset"
        return [each for (each,) in duckdb.sql(query).fetchall()]


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def write_as_0_3(folder, *prices, nested=False):
    (folder := folder / "orders/day=1").mkdir(parents=True)
    for number, price in enumerate(map(Decimal, prices)):
        kind = pa.decimal128(38, -price.as_tuple().exponent)
        column = pa.array([[price]], pa.list_(kind)) if nested else pa.array([price], kind)
        pq.write_table(pa.table({"price": column, "_offset": [number - 9]}), folder / f"{number}.parquet")


@pytest.mark.parametrize(
    ("declared", "wrap", "part"),
    [
        ("decimal", lambda it: it, "price"),
        ("list<decimal>", lambda it: [it], "price[1]"),
        ("struct<net: decimal>", lambda it: {"net": it}, "price.net"),
        ("map<text, decimal>", lambda it: {"a": it}, "price['a']"),
    ],
)
def test_a_decimal_without_a_scale_has_one_type(lake, tmp_path, caplog, *, declared, wrap, part):
    prices = [None, "19.99", "20", "0.75000000000000000000", "-" + "9" * 20]
    for price in prices:
        lake.flush({"price": wrap(price)}, f"price={declared}")
    assert lake.read(part) == [each and Decimal(each) for each in prices]
    assert len({pq.read_schema(each).field("price").type for each in tmp_path.rglob("*.parquet")}) == 1
    assert not caplog.messages


@pytest.mark.parametrize("price", ["0." + "3" * 20, "1" * 30, "Infinity"])
def test_a_value_that_the_type_cannot_hold_is_not_rounded(lake, price):
    lake.flush({"price": "19.99"})
    with pytest.raises(Rejected, match="'price' does not fit"):
        lake.flush({"price": price})
    assert lake.read() == [Decimal("19.99")]


def test_a_declared_scale_that_grows_rounds_nothing(lake):
    lake.flush({"price": "1.25"}, "price=decimal(12,2)")
    assert lake.read("typeof(price)") == ["DECIMAL(12,2)"]
    lake.flush({"price": "1.2345"}, "price=decimal(12,4)")
    assert list(map(Decimal, lake.read())) == [Decimal("1.25"), Decimal("1.2345")]


@pytest.mark.parametrize("nested", [False, True])
def test_an_older_folder_with_several_scales_gets_a_notice(lake, tmp_path, caplog, nested):
    write_as_0_3(tmp_path, "19.99", "20", nested=nested)
    lake.flush({"n": 1})
    assert "different types for 'price'" in caplog.text


def test_an_older_folder_gets_no_file_that_rounds(lake, tmp_path):
    write_as_0_3(tmp_path, "19.99")
    lake.flush({"price": "5"})
    with pytest.raises(Rejected, match="'price'"):
        lake.flush({"price": "0.125"})
    lake.settings["columns"] = {"price": "decimal(38,3)"}
    with pytest.raises(Refused, match="'price'"):
        lake.flush({"price": "0.125"})
    assert lake.read() == [Decimal("19.99"), 5]


def test_an_older_folder_with_a_declared_scale_gets_no_warning(lake, tmp_path, caplog):
    write_as_0_3(tmp_path, "19.99")
    lake.flush({"price": "5.00"}, "price=decimal(38,2)")
    assert (lake.read(), caplog.messages) == ([Decimal("19.99"), 5], [])


def test_a_damaged_file_does_not_stop_the_sink(lake, tmp_path, caplog):
    (tmp_path / "orders").mkdir()
    (tmp_path / "orders/a.parquet").write_bytes(b"\xff" * 9)
    lake.flush({"price": "1"})
    assert "cannot read the column types" in caplog.text


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_the_guides_recipes_read_a_folder_whose_columns_drift(tmp_path, monkeypatch, library):
    lake = Lake(tmp_path / "lake", partition_by=("country",))
    lake.flush({"country": "DE", "price": "20", "note": None, "weight": 1})
    lake.flush({"country": "FR", "price": "19.99", "note": "x", "weight": 2.5, "added": True})
    lake.flush(None)
    (recipe,) = [each.text for each in blocks(GUIDE) if f"import {library}" in each.text]
    monkeypatch.chdir(tmp_path)
    exec(recipe, names := {})
    rows = pa.table(names["orders"]).select(["country", "price", "note", "weight", "added"]).to_pylist()
    assert [list(each.values()) for each in rows] == [
        ["DE", 20, None, 1, None],
        ["FR", Decimal("19.99"), "x", 2.5, True],
        [None] * 5,
    ]


def test_the_query_for_current_rows_survives_added_partitions_and_a_recreated_topic(lake, tmp_path):
    lake.flush({"n": 4}, key=b"copied", time_ms=2, topic_id="2")
    lake.flush(None, key=b"deleted", partition=1, time_ms=2)
    lake.flush({"n": 2}, key=b"moved", partition=1, time_ms=2)
    for key in (b"copied", b"deleted", b"moved", b"stayed"):
        lake.flush({"n": 1}, key=key, time_ms=1)
    lake.flush({"n": 3}, key=b"stayed", time_ms=0)
    (query,) = [each.text for each in blocks(GUIDE) if each.kind == "sql"]
    rows = duckdb.sql(query.replace("s3://lake/raw", str(tmp_path))).select("_key, n").fetchall()
    assert sorted(rows) == [("copied", 4), ("moved", 2), ("stayed", 3)]


def prices_by_recipe(library):
    if library == "duckdb":
        (query,) = [each.text for each in blocks(GUIDE) if each.kind == "sql"]
        table = duckdb.sql(query.replace("s3://lake/raw", "lake"))
    else:
        (recipe,) = [each.text for each in blocks(GUIDE) if f"import {library}" in each.text]
        exec(recipe, names := {})
        table = names["orders"]
    rows = sorted(pa.table(table).select(["_offset", "price"]).to_pylist(), key=lambda row: row["_offset"])
    return [row["price"].rstrip("0") for row in rows]


@pytest.mark.parametrize("misfit", ["0." + "3" * 20, "NaN"])
def test_no_recipe_changes_a_value_that_is_declared_as_text(tmp_path, monkeypatch, misfit):
    lake = Lake(tmp_path / "lake", columns={"price": "text"})
    prices = ["19.99", misfit, "-" + "9" * 20 + "." + "9" * 18, "0." + "0" * 17 + "1"]
    for price in prices:
        lake.flush({"price": price}, key=price.encode())
    monkeypatch.chdir(tmp_path)
    assert prices_by_recipe("duckdb") == prices_by_recipe("polars") == prices_by_recipe("pandas") == prices


@pytest.mark.parametrize("settings", [{}, {"default_decimal": "decimal(29,9)"}])
def test_the_guides_expression_multiplies_decimals_without_a_scale(tmp_path, settings):
    lake = Lake(tmp_path, **settings)
    lake.flush({"price": "1234.56", "quantity": "1000.5"}, "price=decimal,quantity=decimal")
    (product,) = re.findall(r"`(price::.*?)`", (ROOT / GUIDE).read_text())
    assert lake.read(product) == [Decimal("1235177.28")]


def test_a_smaller_default_decimal_can_be_multiplied_as_it_is_and_is_never_rounded(tmp_path):
    lake = Lake(tmp_path, default_decimal="decimal(29,9)")
    lake.flush({"price": "1234.56"})
    assert lake.read("price * price") == [Decimal("1234.56") ** 2]
    with pytest.raises(Rejected, match="'price'"):
        lake.flush({"price": "0.0123456789"})


@pytest.mark.parametrize("text", ["decimal", "decimal(50,2)", "double", "29,9", ""])
def test_a_default_decimal_that_is_no_decimal_with_a_size_is_refused(tmp_path, text):
    with pytest.raises(ValueError, match="default_decimal"):
        Lake(tmp_path, default_decimal=text).start()


def test_a_default_decimal_that_would_have_no_effect_is_refused(tmp_path):
    with pytest.raises(ValueError, match="needs Parquet"):
        Lake(tmp_path, default_decimal="decimal(29,9)", format="csv").start()


def test_published_types_need_no_setting(lake):
    for price in ("9.99", "100.005"):
        lake.flush({"day": "2013-01-01", "price": price}, "day=date,price=decimal")
    lake.flush(None)
    assert lake.read() == [Decimal("9.99"), Decimal("100.005"), None]
    assert lake.read("day")[0] == date(2013, 1, 1)
