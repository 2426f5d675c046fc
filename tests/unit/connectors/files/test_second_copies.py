"""A folder gets a table's rows twice only if its readers expect that, and the advice for a column works."""

import re
import shutil
import tomllib
from pathlib import Path

import pytest

from streamkeep.connect import Partition, Range, Refused, Rejected
from streamkeep.connect.settings.transforms import Rename
from tests.unit.connectors.files.test_folder_rule import TABLE, Lake, advised

FIRST, SECOND = "0/1", "0/2 column tax was added with values"


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


def rows(lake, *values, op="r", copy="", table="shop/public.sales"):
    headers = {"op": op, "lsn": "1", "source": table} | ({"copy": copy} if copy else {})
    headers = [(name, text.encode()) for name, text in headers.items()]
    return lake.records(*({"v": each} for each in values), types="v=integer", headers=headers)


async def write_to(lake, partition, records):
    task, span = lake.task(), Range(Partition("t", partition, "1"), records[0].offset, records[-1].offset + 1)
    await task.store(span, await task.encode(span, records))


def move_files(error):
    pattern, folder = re.search(r"move the files `(.*?)` out of `(.*?)`", str(error)).groups()
    for each in list(Path(folder).rglob(pattern)):
        each.unlink()


@pytest.mark.parametrize("settings", [{}, {"format": "jsonl"}, {"partition_by": ("v",)}])
@pytest.mark.parametrize("has_catalog", [True, False])
async def test_a_second_copy_stops_the_sink_until_it_can_replace_the_first(lake, settings, has_catalog):
    lake.settings = settings
    await lake.write(rows(lake, 1, copy=FIRST))
    await lake.write(rows(lake, 2, copy=FIRST) + rows(lake, 3, op="c"))
    if not has_catalog:
        shutil.rmtree(lake.folder / ".columns")
    begin, rest = rows(lake, 1, 2, copy=SECOND), rows(lake, 3, copy=SECOND)
    with pytest.raises(Refused, match=r"public\.sales was copied again \(column tax was added") as error:
        await lake.write(begin)
    assert lake.read() == [1, 2, 3]
    move_files(error.value)
    for each in (begin, begin, rest):  # The first flush is repeated, as after a crash.
        await lake.write(each)
    assert lake.read() == [1, 2, 3]


async def test_two_copies_never_share_a_flush(lake):
    with pytest.raises(Refused, match="copied again"):
        await lake.write(rows(lake, 1, copy=FIRST) + rows(lake, 1, copy=SECOND))


async def test_each_partition_is_replaced_when_it_reaches_the_copy(lake):
    for partition in (1, 10):
        await write_to(lake, partition, rows(lake, partition, copy=FIRST))
    for partition in (1, 10):
        records = rows(lake, partition, copy=SECOND)
        with pytest.raises(Refused) as error:
            await write_to(lake, partition, records)
        move_files(error.value)
        await write_to(lake, partition, records)
        assert sorted(lake.read()) == [1, 10]


async def test_the_advised_setting_appends_the_copy(lake):
    await lake.write(rows(lake, 1, op="c"))
    records = rows(lake, 1, copy=SECOND)
    with pytest.raises(Refused) as error:
        await lake.write(records)
    lake.settings = advised(error.value, "on_second_copy")
    await lake.write(records)
    assert lake.read() == [1, 1]


@pytest.mark.parametrize("op", ["u", "d"])
async def test_a_folder_that_is_already_a_log_of_changes_takes_another_copy(lake, op):
    await lake.write(rows(lake, 1, copy=FIRST) + rows(lake, 2, op=op))
    await lake.write(rows(lake, 2, copy=SECOND))
    assert lake.read() == [1, 2, 2]


async def test_a_folder_without_keys_stops_even_after_updates(lake):
    lake.settings = {"metadata": False}
    await lake.write(rows(lake, 1, copy=FIRST) + rows(lake, 2, op="u"))
    with pytest.raises(Refused, match="copied again"):
        await lake.write(rows(lake, 2, copy=SECOND))


async def test_the_first_copy_of_another_table_in_the_topic_stops_nothing(lake):
    await lake.write(rows(lake, 1, copy=FIRST))
    await lake.write(rows(lake, 2, copy="0/2", table="shop/public.refunds"))
    assert lake.read() == [1, 2]


def table_row(lake, name, value, column_type):
    types = f"id=integer,{name}={column_type},z=integer"
    return lake.records({"id": 1, name: value, "z": 1}, types=types, headers=TABLE)


async def test_the_advice_for_a_renamed_column_names_it_as_the_records_do(lake):
    await lake.write(table_row(lake, "a", 1, "integer"))
    await lake.write(table_row(lake, "b", 2, "integer"))
    records = table_row(lake, "b", True, "boolean")
    with pytest.raises(Refused, match="now has the type boolean") as error:
        await lake.write(records)
    records = list(map(Rename(**advised(error.value, "fields")), records))
    with pytest.raises(Refused, match="If it is a new column") as error:
        await lake.write(records)
    await lake.follow(error.value, records)
    assert (lake.read("a"), lake.read("b_2")) == ([1, 2, None], [None, None, True])


@pytest.mark.parametrize("name", ["a", "b"])
async def test_the_new_column_for_a_rejected_value_holds_it_whatever_comes_first(lake, name):
    await lake.write(table_row(lake, "a", "1.5", "decimal"))
    usual, odd = table_row(lake, name, "2.5", "decimal"), table_row(lake, name, "Infinity", "decimal")
    with pytest.raises(Rejected) as error:
        await lake.write(usual + odd)
    advice = str(error.value).partition("Or continue in a new column")[2]
    lake.settings = advised(advice, "columns")
    for each in (usual, odd):
        await lake.write(list(map(Rename(**advised(advice, "fields")), each)))
    assert lake.read(f"{name}_2") == [None, 2.5, float("inf")]


def test_a_rename_whose_name_a_new_column_takes_says_how_to_keep_both(lake):
    (record,) = lake.records({"b": 1, "a_2": 2, "a": 3})
    with pytest.raises(Rejected, match="'b' and 'a' would both be 'a'") as error:
        Rename({"b": "a"})(record)
    entry = tomllib.loads(re.search("put `(.*?)`", str(error.value))[1])
    assert Rename({"b": "a"} | entry)(record).value == b'{"a":1,"a_2":2,"a_2_2":3}'
