"""A new JSON Lines folder has published decimals as numbers, and one that has strings keeps to strings."""

import asyncio
import json
import shutil
from decimal import Decimal

import duckdb
import pytest

from streamkeep.connect import Refused, Rejected
from streamkeep.connect.connectors.files.reading.progress import Progress
from streamkeep.connect.connectors.files.reading.text_reader import TextReader
from streamkeep.datatypes.values import decode
from tests.unit.connectors.files.test_folder_rule import TABLE, Lake

PRICE = {"types": "v=decimal,w=decimal(9,2)"}
SOURCES = pytest.mark.parametrize("headers", [TABLE, []])


@pytest.fixture
def lake(tmp_path):
    lake = Lake(tmp_path)
    lake.settings = {"format": "jsonl"}
    return lake


def files(lake):
    return sorted(lake.folder.glob("t/**/*.jsonl"))


def written(lake, name="v"):
    return [decode(line).get(name) for file in files(lake) for line in file.read_bytes().splitlines()]


def write_as_0_8_0(lake, *rows):
    (lake.folder / "t").mkdir()
    lines = (json.dumps({**row, "_offset": -1}) + "\n" for row in rows)
    (lake.folder / "t/a.jsonl").write_text("".join(lines))


@SOURCES
async def test_prices_compare_as_numbers_across_tasks_and_restarts(lake, headers):
    await asyncio.gather(*(lake.flush({"v": it}, headers=headers, **PRICE) for it in ("9.99", "100")))
    await lake.flush({"v": "0.5", "w": "1.50"}, None, headers=headers, **PRICE)
    assert lake.read() == [9.99, 100, 0.5, None]
    assert lake.read("w") == [None, None, 1.5, None]


async def test_whole_prices_do_not_make_a_reader_round_later_ones(lake):
    await lake.flush({"v": "100"}, {"v": "100"}, {"v": "100.49"}, **PRICE)
    query = f"select max(v) from read_json('{files(lake)[0]}', sample_size = 2)"
    assert duckdb.sql(query).fetchall() == [(100.49,)]


async def test_every_digit_reaches_the_files_source(lake):
    prices = ["1" * 40 + "." + "1" * 40, "-0.000000000000000010", "1.50"]
    lake.settings["columns"] = {"v": "double"}
    await lake.flush(*({"v": each} for each in prices), **PRICE)
    with files(lake)[0].open("rb") as file:
        chunks = TextReader(file, Progress("a", ""), "utf-8", None).chunks(settled=True)
        values = [decode(row.value)["v"] for rows, _ in chunks for row in rows]
    assert [format(each, "f") for each in values] == prices


@pytest.mark.parametrize("advice", [0, 1])
@pytest.mark.parametrize("value", ["1.000000000000000001", "9007199254740993"])
async def test_a_decimal_that_a_reader_would_round_fails_unless_its_column_is_declared(lake, value, advice):
    await lake.flush({"v": "1.500000000000000000"}, **PRICE)
    records = lake.records({"v": "2.5"}, {"v": value}, **PRICE)
    with pytest.raises(Rejected, match=r"the field 'v' .* would round") as error:
        await lake.write(records)
    assert error.value.indexes == (1,)
    await lake.follow(str(error.value).split(". To")[1 + advice], records)
    assert written(lake)[-1] == (Decimal(value) if advice else value)


async def test_a_whole_decimal_of_64_bits_is_read_exactly(lake):
    await lake.flush({"v": str(2**63 - 1)}, types="v=decimal(20,0)")
    assert lake.read() == [2**63 - 1]


async def test_nested_decimals_are_numbers_and_other_strings_stay(lake):
    row = {"v": [{"p": "1.5", "s": "1.5"}, None], "m": {"a": "2"}}
    await lake.flush(row, types="v=list<struct<p: decimal, s: text>>,m=map<text, decimal(20,0)>")
    assert written(lake) == [[{"p": Decimal("1.5"), "s": "1.5"}, None]]
    assert b'"m":{"a":2}' in files(lake)[0].read_bytes()


async def test_keys_and_paths_keep_their_text(lake):
    lake.settings["partition_by"] = ("v",)
    await lake.flush({"v": "7"}, key=b"7", **PRICE)
    assert (lake.folders(), written(lake, "_key"), written(lake)) == (["v=7"], ["7"], [7])


@pytest.mark.parametrize("value", ["NaN", "-Infinity", "n/a", '1,"x":2'])
async def test_a_value_that_is_no_number_fails_unless_its_column_is_declared(lake, value):
    records = lake.records({"v": "1.5"}, {"v": value}, **PRICE)
    with pytest.raises(Rejected, match="the field 'v'") as error:
        await lake.write(records)
    assert error.value.indexes == (1,)
    await lake.follow(error.value, records)
    assert written(lake) == ["1.5", value]


@SOURCES
@pytest.mark.parametrize("first", [{"v": "1.5"}, {"v": None}, {}])
async def test_a_folder_with_strings_goes_on_with_strings(lake, headers, first):
    write_as_0_8_0(lake, first, {"v": "9.99"})
    for value in ("100", "NaN"):
        await lake.flush({"v": value}, headers=headers, **PRICE)
    assert lake.read()[-2:] == ["100", "NaN"]


async def test_integers_in_a_folder_with_strings_are_not_mixed_with_them(lake):
    write_as_0_8_0(lake, {})
    await lake.flush({"v": 1}, types="v=integer", headers=TABLE)
    with pytest.raises(Refused, match="the field 'v' now has the type"):
        await lake.flush({"v": "1.5"}, types="v=decimal", headers=TABLE)


async def test_an_emptied_folder_gets_numbers_after_a_reset(lake):
    write_as_0_8_0(lake, {"v": "9.99"})
    await lake.flush({"v": "100"}, **PRICE)
    shutil.rmtree(lake.folder / "t")
    lake.id = "1" * 16
    await lake.flush({"v": "100"}, **PRICE)
    assert written(lake) == [100]


async def test_a_repeated_write_has_numbers_even_without_the_catalog(lake):
    await lake.flush({"v": "9.99"}, **PRICE)
    await lake.write(records := lake.records({"v": "100"}, **PRICE))
    before = (last := files(lake)[-1]).read_bytes()
    last.unlink()
    shutil.rmtree(lake.folder / ".columns")
    await lake.write(records)
    assert last.read_bytes() == before
