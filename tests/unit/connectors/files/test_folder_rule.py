"""A new file merges with those of its folder, or the sink names the field and gives advice that works."""

import asyncio
import json
import re
import shutil
import tomllib
from collections import Counter
from datetime import UTC, datetime
from decimal import Decimal

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from streamkeep.connect import Context, Partition, Range, Record, Refused, Rejected
from streamkeep.connect.connectors.files.writing.folder import Folder
from streamkeep.connect.connectors.objects.sink import ObjectsSink
from streamkeep.connect.records import DecodedRecord
from streamkeep.connect.settings.transforms import Rename
from streamkeep.datatypes.field_changes import NO_CHANGES, FieldChanges

TABLE = [("lsn", b"1"), ("source", b"shop.sales")]
NULL = "__HIVE_DEFAULT_PARTITION__"


class Lake:
    """Unless a flush is given a task, it is made by one that has just started."""

    def __init__(self, folder):
        self.folder, self.settings, self.id, self.offset = folder, {}, "0" * 16, 0

    def task(self):
        sink = ObjectsSink(url=str(self.folder), **self.settings)
        sink.context = Context(name="lake", id=self.id, client=None)
        return sink

    def records(self, *rows, types="", headers=(), changes=None, key=None):
        headers = [("streamkeep.types", types.encode()), *headers]
        values = [row and json.dumps(row).encode() for row in rows]
        records = [Record("t", it, key, 0, headers, 0, self.offset + n) for n, it in enumerate(values)]
        self.offset += len(rows)
        return [DecodedRecord.of(each, NO_CHANGES, changes) for each in records] if changes else records

    async def write(self, records, task=None):
        task, span = (
            task or self.task(),
            Range(Partition("t", 0, "1"), records[0].offset, records[-1].offset + 1),
        )
        await task.store(span, await task.encode(span, records))

    async def flush(self, *rows, task=None, **how):
        await self.write(self.records(*rows, **how), task)

    def read(self, column="v"):
        reader = "read_" + self.settings.get("format", "parquet").replace("jsonl", "json")
        files = f"{reader}('{self.folder}/t/**/*.*', union_by_name = true, hive_partitioning = false)"
        return [each for (each,) in duckdb.sql(f"select {column} from {files} order by _offset").fetchall()]

    def folders(self):
        return sorted(each.parent.name for each in self.folder.glob("t/**/t-*"))

    async def follow(self, error, *flushes):
        """Do what an error says first. The last of the flushes is the one that has failed."""
        advice = str(error).partition(" If all are numbers")[0]
        self.settings |= advised(advice, "columns")
        if "--reset" in advice:
            shutil.rmtree(self.folder / "t")
            self.id = "1" * 16
        for records in flushes if "--reset" in advice else flushes[-1:]:
            await self.write(records)


def advised(error, setting):
    return tomllib.loads(re.search(rf"`({setting} = .*?)`", str(error))[1])


@pytest.fixture
def lake(tmp_path):
    return Lake(tmp_path)


@pytest.mark.parametrize(
    ("first", "second", "types", "expected"),
    [
        (9, "15", ("", ""), [9, 15]),
        (9, "n/a", ("", ""), ["9", "n/a"]),
        ("a", 1, ("", ""), ["a", "1"]),
        (2**53 + 1, 0.5, ("", ""), [2**53 + 1, Decimal("0.5")]),
        (1, 2.5, ("v=integer",) * 2, [1, Decimal("2.5")]),
        ({"a": 1}, {"a": "2"}, ("", ""), [{"a": 1}, {"a": 2}]),
        ({"a": 1}, [1], ("", ""), ['{"a":1}', "[1]"]),
        ("2024-01-01", "soon", ("", ""), ["2024-01-01", "soon"]),
        ("1.5", "Infinity", ("v=decimal",) * 2, [1.5, float("inf")]),
        ("1.5", "0." + "3" * 20, ("v=decimal",) * 2, [Decimal("1.5"), Decimal("0." + "3" * 20)]),
        (0.5, "70008.6878", ("v=float", "v=decimal"), [0.5, 70008.6878]),
        ("PT1S", "P1M", ("v=interval",) * 2, [10**6, 30 * 86_400 * 10**6]),
        (1, "a", ("v=integer", "v=text"), ["1", "a"]),
        ("9", 10, ("v=text", "v=integer"), [9, 10]),
        (
            [{"a": 1}],
            [{"a": "x"}],
            ("v=list<struct<a: integer>>", "v=list<struct<a: text>>"),
            [[{"a": "1"}], [{"a": "x"}]],
        ),
    ],
)
async def test_a_change_that_does_not_merge_is_named_and_its_advice_works(
    lake, first, second, types, expected
):
    flushes = [
        lake.records({"v": value}, types=each) for value, each in zip((first, second), types, strict=True)
    ]
    await lake.write(flushes[0])
    before = lake.read()
    with pytest.raises((Rejected, Refused), match=r"the field 'v(\.a)?'") as error:
        await lake.write(flushes[1])
    assert lake.read() == before
    await lake.follow(error.value, *flushes)
    assert lake.read() == expected


async def test_another_published_type_stops_the_sink_and_can_continue_in_a_new_column(lake):
    await lake.flush({"v": 1}, types="v=integer")
    records = lake.records({"v": "2024-01-01T00:00:00Z"}, types="v=timestamp")
    with pytest.raises(Refused, match="'v' now has the type timestamp") as error:
        await lake.write(records)
    await lake.write(list(map(Rename(**advised(error.value, "fields")), records)))
    assert (lake.read(), lake.read("year(v_2)")) == ([1, None], [None, 2024])


@pytest.mark.parametrize("odd", ["15", True, [1]])
@pytest.mark.parametrize("place", [0, 2])
async def test_one_odd_record_of_a_first_flush_is_the_one_that_fails(lake, odd, place):
    values = [9, 100]
    values.insert(place, odd)
    with pytest.raises(Rejected, match="'v'") as error:
        await lake.flush(*({"v": each} for each in values))
    assert error.value.indexes == (place,)


@pytest.mark.parametrize(
    ("values", "types"),
    [
        ((1, 2.5, 3), ("", "", "")),
        ((None, 1, None), ("", "", "")),
        ((1, "2.25", 3), ("v=integer", "v=decimal(5,2)", "v=integer")),
        ((0.5, 0.1, 2**24 + 1), ("v=float", "v=double", "v=integer")),
    ],
)
async def test_a_type_widens(lake, values, types):
    for value, each in zip(values, types, strict=True):
        await lake.flush({"v": value}, types=each)
    assert lake.read() == [Decimal(each) if isinstance(each, str) else each for each in values]


@pytest.mark.parametrize("types", ["", "v=timestamp", "v=timestamp_ns"])
async def test_nanoseconds_and_the_year_1_share_a_column(lake, types):
    for each in ("2024-03-25T10:00:00.123456789Z", "0001-01-02T00:00:00Z"):
        await lake.flush({"v": each}, types=types)
    assert lake.read("year(v)") == [2024, 1]


async def test_the_default_writes_no_type_that_spark_refuses(lake):
    row = {"id": "0" * 8 + "-0000" * 3 + "-" + "0" * 12, "clock": "10:00:00", "took": "P2D"}
    await lake.flush(
        row | {"inner": row}, types="id=uuid,clock=time,took=interval,inner=struct<took: interval>"
    )
    columns = pq.ParquetFile(next(lake.folder.rglob("*.parquet"))).schema
    kinds = {each.path: str(each.logical_type) for each in columns if not each.path.startswith("_")}
    expected = {"id": "String", "clock": "String", "took": "None"}
    assert kinds == expected | {f"inner.{name}": each for name, each in expected.items()}


async def test_of_tasks_that_race_for_a_column_one_wins(lake):
    values = [1, True, {"a": 1}, [1]]
    results = await asyncio.gather(*(lake.flush({"v": each}) for each in values), return_exceptions=True)
    assert sorted(type(each).__name__ for each in results) == ["NoneType", *["Rejected"] * 3]
    assert lake.read() == [values[results.index(None)]]


async def test_a_running_task_learns_what_another_has_changed(lake):
    one, other = lake.task(), lake.task()
    await lake.flush({"v": 1}, task=one)
    await lake.flush({"v": 2.5}, task=other)
    with pytest.raises(Rejected, match="'v'"):
        await lake.flush({"v": 2**53 + 1}, task=one)


async def test_a_flush_neither_lists_nor_reads_and_a_restart_reads_one_file(lake, monkeypatch):
    task, calls = lake.task(), Counter()
    await lake.flush({"v": 1}, task=task)

    def counted(name, method):
        return lambda self, place, *rest: calls.update([(name, place[:8])]) or method(self, place, *rest)

    for name in ("names_in", "files_below", "read"):
        monkeypatch.setattr(Folder, name, counted(name, getattr(Folder, name)))
    await lake.flush({"v": 2}, task=task)
    assert not calls
    await lake.flush({"v": 3})
    assert calls == {("names_in", ".columns"): 1, ("read", ".columns"): 1}


async def test_a_damaged_catalog_stops_the_sink_until_it_is_deleted(lake):
    await lake.flush({"v": 1})
    (lake.folder / ".columns/t/parquet/00000001").write_text("{")
    with pytest.raises(Refused, match="damaged"):
        await lake.flush({"v": 2})
    shutil.rmtree(lake.folder / ".columns/t/parquet")
    with pytest.raises(Rejected, match="'v'"):
        await lake.flush({"v": "2"})


async def test_a_folder_without_a_catalog_keeps_its_types(lake):
    (lake.folder / "t").mkdir()
    at = pa.array([datetime(2024, 1, 1, tzinfo=UTC)], pa.timestamp("ns", "UTC"))
    earlier = {"price": ["9.99"], "who": ['{"a":1}'], "at": at, "n": [2**60], "_offset": [-1]}
    pq.write_table(pa.table(earlier), lake.folder / "t/old.parquet")
    await lake.flush({"price": 100, "who": {"a": 2}}, types="price=decimal(9,2),who=struct<a: integer>")
    assert (lake.read("price"), lake.read("who")) == (["9.99", "100"], ['{"a":1}', '{"a":2}'])
    for name, value in {"at": "0001-01-02T00:00:00Z", "n": 0.5}.items():
        with pytest.raises(Rejected, match=repr(name)):
            await lake.flush({name: value})


@pytest.mark.parametrize("has_catalog", [True, False])
@pytest.mark.parametrize(
    "settings", [{}, {"format": "csv"}, {"format": "jsonl"}, {"format": "jsonl", "compression": "gzip"}]
)
async def test_a_field_keeps_its_column_through_several_renames(lake, settings, has_catalog):
    lake.settings = {"schema_registry": "http://registry.invalid", **settings}
    await lake.flush({"a": 1})
    if not has_catalog:
        shutil.rmtree(lake.folder / ".columns")
    await lake.flush({"b": 2}, changes=FieldChanges({"b": ["a"]}))
    await lake.flush({"c": 3}, changes=FieldChanges({"c": ["b"]}))
    await lake.flush({"c": 4})
    assert lake.read("a") == [1, 2, 3, 4]


async def test_settings_and_a_task_that_is_behind_may_use_the_earlier_name(lake):
    lake.settings = {"partition_by": ("a",), "columns": {"a": "text"}}
    await lake.flush({"b": 1}, changes=FieldChanges({"b": ["a"]}))
    await lake.flush({"a": 2})
    assert (lake.read("b"), lake.folders()) == (["1", "2"], ["a=1", "a=2"])


async def test_a_new_field_does_not_take_the_column_of_a_renamed_one(lake):
    await lake.flush({"a": 1})
    records = lake.records({"b": 2, "a": 7}, changes=FieldChanges({"b": ["a"]}))
    with pytest.raises(Refused, match="'b' and 'a'") as error:
        await lake.write(records)
    await lake.write(list(map(Rename(**advised(error.value, "fields")), records)))
    assert (lake.read("a"), lake.read("a_2")) == ([1, 2], [None, 7])


async def test_what_a_custom_transform_returns_is_not_given_an_earlier_name(lake):
    await lake.flush({"a": 1})
    with pytest.raises(Refused, match="'b' was renamed from 'a'"):
        await lake.flush({"b": 2}, changes=FieldChanges({"b": ["a"]}, is_final=True))


async def flush_table(lake, **row):
    await lake.flush(row, types=",".join(f"{name}=integer" for name in row), headers=TABLE)


@pytest.mark.parametrize("file_format", ["parquet", "jsonl", "csv"])
async def test_a_tables_column_is_recognized_by_its_place(lake, file_format):
    lake.settings = {"format": file_format}
    await flush_table(lake, id=1, a=1, b=1, z=1)
    await flush_table(lake, id=1, renamed=2, b=2, z=1)
    await flush_table(lake, id=1, renamed=3, z=1, added=3)
    await flush_table(lake, id=1, a=4, b=4, z=1)
    await flush_table(lake, id=1, renamed=5, z=1)
    await flush_table(lake, id=1, renamed=6, z=1, later=6)
    assert (lake.read("a"), lake.read("b")) == ([1, 2, 3, 4, 5, 6], [1, 2, None, 4, None, None])


@pytest.mark.parametrize("is_renamed", [True, False])
async def test_a_tables_last_column_may_be_renamed_or_new(lake, is_renamed):
    await flush_table(lake, id=1, a=1)
    records = lake.records({"id": 1, "b": 2}, types="id=integer,b=integer", headers=TABLE)
    with pytest.raises(Refused, match="'a' is gone, and 'b'") as error:
        await lake.write(records)
    if is_renamed:
        await lake.write(list(map(Rename(**advised(error.value, "fields")), records)))
    else:
        await lake.follow(error.value, records)
    assert lake.read("a") == [1, 2 if is_renamed else None]


@pytest.mark.parametrize("is_rename_seen", [True, False])
async def test_a_tables_new_column_does_not_continue_the_one_whose_name_it_takes(lake, is_rename_seen):
    await flush_table(lake, id=1, a=1, z=1)
    if is_rename_seen:
        await flush_table(lake, id=1, b=0, z=1)
    row = {"id": 1, "b": 2, "z": 1, "a": 100}
    records = lake.records(row, types=",".join(f"{name}=integer" for name in row), headers=TABLE)
    with pytest.raises(Refused, match="'a'") as error:
        await lake.write(records)
    await lake.write(list(map(Rename(**advised(error.value, "fields")), records)))
    assert (lake.read("sum(a) over ()")[0], lake.read("a_2")[-1]) == (3, 100)


async def test_no_advice_cuts_the_time_off_a_date(lake):
    await lake.flush({"v": "2024-03-25"})
    with pytest.raises(Rejected) as error:
        await lake.flush({"v": "2024-03-25T10:00:00Z"})
    assert advised(error.value, "columns") == {"columns": {"v": "timestamp"}}


async def test_a_path_follows_dots_unless_a_name_has_them(lake):
    lake.settings = {"partition_by": ("m.c",)}
    for row in ({"m": {"c": "x"}}, {"m.c": "y"}, {"m": None}):
        await lake.flush(row)
    assert lake.folders() == [f"m.c={NULL}", "m.c=x", "m.c=y"]


async def test_a_tombstone_is_in_the_day_that_its_key_has(lake):
    lake.settings = {"partition_by": ("day(at)",)}
    await lake.flush(None, key=b'{"at":"2024-03-25","id":1}')
    await lake.flush(None, key=b"1")
    assert lake.folders() == ["at_day=2024-03-25", f"at_day={NULL}"]


@pytest.mark.parametrize(("metadata", "first"), [(True, "Paid"), (False, None)])
async def test_rows_of_several_types_say_which_they_are(lake, metadata, first):
    lake.settings = {"schema_registry": "http://registry.invalid", "metadata": metadata}
    for number, name in enumerate(("Paid", "Refunded", "Paid")):
        await lake.flush({"v": number}, changes=FieldChanges(record_type=name))
    files = f"read_parquet('{lake.folder}/t/*', union_by_name = true)"
    assert duckdb.sql(f"select list(_record_type order by v) from {files}").fetchall()[0] == (
        [first, "Refunded", "Paid"],
    )
