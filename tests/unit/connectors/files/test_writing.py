"""What the files sink and the objects sink write."""

import csv
import io
import json
import os
from datetime import UTC, date, datetime
from decimal import Decimal
from urllib.parse import unquote

import pyarrow.parquet as pq
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from streamkeep.connect import Context, Partition, Range, Record, Rejected
from streamkeep.connect.connectors.files.sink import FilesSink
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.layout import Layout
from streamkeep.connect.connectors.files.writing.parquet_format import parquet_file
from streamkeep.connect.connectors.objects.sink import ObjectsSink
from streamkeep.datatypes.declarations import parse_type


def records_of(values):
    encoded = [json.dumps(value).encode() if isinstance(value, dict) else value for value in values]
    return [Record("t", value, b"k", 86_400_000, partition=0, offset=n) for n, value in enumerate(encoded)]


async def write(folder, values, topic_id="1", **settings):
    """All files in the folder afterwards."""
    sink = FilesSink(path=str(folder), **settings)
    sink.context = Context(name="c", id="0" * 16, client=None)
    span = Range(Partition("t", 0, topic_id), 0, 100)
    await sink.store(span, await sink.encode(span, records_of(values)))
    return files_in(folder)


def files_in(folder):
    return sorted(path for path in folder.rglob("*") if path.is_file() and ".columns" not in path.parts)


@pytest.mark.parametrize("compression", [None, "gzip", "none"])
@pytest.mark.parametrize("file_format", ["csv", "jsonl", "parquet"])
async def test_the_source_reads_what_the_sink_wrote(inbox, file_format, compression):
    rows = [
        {"zip": "01234", "n": -1.5, "text": 'ë,"\n', "ok": True},
        {"zip": "9", "n": 2, "text": None, "ok": False},
    ]
    await write(inbox.folder, rows, format=file_format, compression=compression)
    assert await inbox.read() == rows


@pytest.mark.parametrize(
    ("values", "declared", "expected"),
    [
        ([1, 2.5], None, [1.0, 2.5]),
        ([1, "x", True], "text", ["1", "x", "true"]),
        ([2**53 + 1, 0.5], None, [2**53 + 1, Decimal("0.5")]),
        ([2**64 + 1], None, [2**64 + 1]),
        ([{"a": [1]}, {"b": "x"}], None, [{"a": [1], "b": None}, {"a": None, "b": "x"}]),
        ([{"a": [1]}, "x"], "text", ['{"a":[1]}', "x"]),
        ([{"a": [1]}, "x"], "json", ['{"a":[1]}', '"x"']),
        (["1.5", 2], "decimal(4,2)", [Decimal("1.50"), Decimal("2.00")]),
        (["2024-01-02"], "date", [date(2024, 1, 2)]),
        (["1970-01-01T01:00+01:00", 0], "timestamp", [datetime(1970, 1, 1, tzinfo=UTC)] * 2),
    ],
)
async def test_a_parquet_column_holds_all_its_values(tmp_path, values, declared, expected):
    rows = [{"first": None}] + [{"v": value} for value in values]
    (file,) = await write(tmp_path, rows, format="parquet", columns={"v": declared} if declared else {})
    assert pq.read_table(file)["v"].to_pylist() == [None, *expected]


@given(st.integers(-(10**19), 10**19), st.integers(1, 18))
@example(9999999999999999, 2)
def test_an_inferred_column_keeps_every_digit(digits, scale):
    number = Decimal(digits).scaleb(-scale)
    records = records_of([f'{{"v":{number}}}'.encode()])
    contents = Layout(file_format="parquet", declared={}, metadata=False).arrange(
        records, FolderColumns(), "c"
    )
    data = parquet_file(records, contents.columns, contents.rows, "none")
    (stored,) = pq.read_table(io.BytesIO(data))["v"].to_pylist()
    assert number in (
        {stored} if isinstance(stored, Decimal) else {Decimal(repr(stored)), Decimal(f"{stored:.17g}")}
    )


@pytest.mark.parametrize("text", ["0.30000000000000004", "0.10000000000000001", "19.90"])
async def test_a_printed_double_stays_a_double(tmp_path, text):
    (file,) = await write(tmp_path, [f'{{"v":{text}}}'.encode()], format="parquet")
    assert pq.read_table(file)["v"].to_pylist() == [float(text)]


SCALARS = st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=4)
TYPES = ["text", "integer", "double", "boolean", "date", "timestamp", "json", "decimal(38,2)", "decimal(1,1)"]


VALUES = st.recursive(
    SCALARS | st.sampled_from(["2024-01-01", "0001-01-01T00:00:00.123456789Z", "10:00", "P1M", "15", "NaN"]),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.sampled_from(["a", "A", "b", ""]), inner),
    max_leaves=4,
)
ROWS = st.lists(st.dictionaries(st.sampled_from(["a", "b", "", "\0"]), VALUES), max_size=3)


@given(st.lists(ROWS, min_size=1, max_size=3), st.sampled_from(TYPES))
def test_whatever_is_not_rejected_can_be_written(flushes, declared):
    layout = Layout(file_format="parquet", declared={"a": parse_type(declared)}, metadata=True)
    folder = FolderColumns()
    for rows in flushes:
        records = records_of([*rows, {}])
        while True:
            try:
                contents = layout.arrange(records, folder, "c")
                break
            except Rejected as error:
                del records[error.indexes[0]]
        folder = FolderColumns.decode(contents.folder_columns.encode())
        assert folder == contents.folder_columns
        data = parquet_file(records, contents.columns, contents.rows, "none")
        assert pq.ParquetFile(io.BytesIO(data)).metadata.num_rows == len(records)


@pytest.mark.parametrize(
    ("value", "settings", "cause"),
    [
        (b"[1]", {}, "not a JSON object"),
        (b'{"a":"\xff"}', {}, "not a JSON object"),
        (None, {}, "tombstone"),
        ({"_key": 1}, {"metadata": True}, "metadata column"),
        ({"v": 1.5}, {"columns": {"v": "integer"}}, "does not fit"),
        ({"v": "1.234"}, {"columns": {"v": "decimal(9,2)"}}, "does not fit"),
        ({"v": "x" * 300}, {"partition_by": ("v",)}, "too long"),
        ({"v": "soon"}, {"partition_by": ("day(v)",)}, "ISO 8601"),
        ({"v": 1_704_153_600}, {"partition_by": ("day(v)",)}, "milliseconds"),
        ({"v": 1_704_153_600}, {"columns": {"v": "timestamp"}}, "does not fit"),
        (dict.fromkeys(map(str, range(1001))), {}, "1000 columns"),
        pytest.param(b'{"v":' + b"[" * 300 + b"]" * 300 + b"}", {}, "nested", id="deep"),
    ],
)
async def test_rows_that_do_not_fit_are_named_before_anything_is_written(tmp_path, value, settings, cause):
    with pytest.raises(Rejected, match=cause) as rejected:
        await write(tmp_path, [{"v": 1}, value, {"v": 2}, value], format="parquet", **settings)
    assert (rejected.value.indexes, files_in(tmp_path)) == ((1, 3), [])


async def test_a_tombstone_is_a_row_marked_as_deleted(tmp_path):
    (file,) = await write(tmp_path, [None], metadata=True)
    expected = {
        "_key": "k",
        "_partition": 0,
        "_offset": 0,
        "_timestamp": "1970-01-02T00:00:00.000Z",
        "_deleted": True,
    }
    assert json.loads(file.read_text()) == expected


async def test_values_never_leave_their_folder(tmp_path):
    values = ["..", "../../../x", "/x", "a\\b", "\0\n", "", "%2F", "ë"]
    await write(tmp_path / "a/b/out", [{"v": value} for value in values], partition_by=("v",))
    files = files_in(tmp_path)
    assert {file.parent.parent for file in files} == {tmp_path / "a/b/out/t"}
    assert {unquote(file.parent.name) for file in files} == {f"v={value}" for value in values}


async def test_folders_by_record_time_field_time_and_field(tmp_path):
    row = {"at": "2024-01-01T00:30+01:00", "month": 7, "absent": None}
    (file,) = await write(tmp_path, [row], partition_by=("day", "hour(at)", "month", "absent"))
    assert (
        file.parent
        == tmp_path / "t/day=1970-01-02/at_hour=2023-12-31T23/month=7/absent=__HIVE_DEFAULT_PARTITION__"
    )


async def test_a_replay_keeps_the_file_and_a_recreated_topic_gets_its_own(tmp_path):
    await write(tmp_path, [{"n": 1}, {"n": 2}])
    (file,) = await write(tmp_path, [{"n": 2}])
    assert file.read_text() == '{"n":1}\n{"n":2}\n'
    assert len(await write(tmp_path, [{"n": 3}], topic_id="2")) == 2


async def test_a_full_disk_leaves_no_part_of_a_file(tmp_path, monkeypatch):
    def full(_):
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(OSError, match="No space"):
        await write(tmp_path, [{"n": 1}])
    assert files_in(tmp_path) == []


@pytest.mark.parametrize(("spreadsheet", "mark"), [(True, "'"), (False, "")])
async def test_csv_text_is_no_formula(tmp_path, spreadsheet, mark):
    formulas = ["=1+1", "+1", "-1+1", "@A1", "\t=1", " =1"]
    rows = [{"=name": value} for value in [*formulas, -1, "-1.50"]]
    (file,) = await write(tmp_path, rows, format="csv", spreadsheet=spreadsheet)
    cells = [cell for (cell,) in csv.reader(file.read_text("utf-8-sig").splitlines())]
    assert cells == [mark + text for text in ["=name", *formulas]] + ["-1", "-1.50"]


@pytest.mark.parametrize(
    ("settings", "cause"),
    [
        ({"url": "ftp://bucket"}, "url"),
        ({"url": "s3://bucket", "options": {"endpont": "x"}}, "endpont"),
        ({"url": "s3://bucket", "options": {"endpoint": "127.0.0.1:9000"}}, "endpoint"),
        ({"url": "s3:/bucket"}, "folder"),
        ({"columns": {"a": "decimal(2,3)"}}, "columns"),
        ({"partition_by": ("week(at)",)}, "partition_by"),
        ({"format": "jsonl", "compression": "zstd"}, "compression"),
        ({"flush_records": 0}, "flush_records"),
    ],
)
def test_a_bad_setting_is_named(settings, cause):
    with pytest.raises(ValueError, match=cause):
        ObjectsSink(**{"url": "out"} | settings)
