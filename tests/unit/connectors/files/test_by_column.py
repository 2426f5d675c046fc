"""Handling whole columns gives the results of handling each value by itself."""

import io
import re
from datetime import date
from itertools import product
from random import Random

import pyarrow.parquet as pq
import pytest

from streamkeep.connect import Record, Rejected
from streamkeep.connect.connectors.files.writing.folder_columns import FolderColumns
from streamkeep.connect.connectors.files.writing.layout import Layout
from streamkeep.connect.connectors.files.writing.parquet_format import parquet_file
from streamkeep.connect.connectors.files.writing.paths import Level
from streamkeep.connect.connectors.files.writing.rows import chunks_of
from streamkeep.connect.records import ColumnarRecords
from streamkeep.datatypes.arrow_values import arrow_array
from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import TYPES_HEADER, parse_type
from streamkeep.datatypes.ticks import USUAL_TIMES
from streamkeep.datatypes.values import decode
from tests.support.json_columns import FAMILIES, ODD, json_column

NUMBERS = ["double", "decimal(38,18)", "decimal(6,3)", "decimal(4,2)", "decimal(3,3)", "decimal(19,0)"]
TYPES = {
    **{family: ["text", "integer", *NUMBERS] for family in FAMILIES},
    **{family: ["date", "local_timestamp", "timestamp"] for family in ("date", "local time", "instant")},
    "uuid": ["uuid", "text"],
    "boolean": ["boolean", "text"],
}
INVALID = [None, b"", b"[]", b"{", b"{}", b'{"_key":1}', b'{"at":"soon"}', b"\0\0\0\0\1x"]
INVALID += [b'{"v":' + b"[" * 300 + b"]" * 300 + b"}"]


def columnar(values, headers=()):
    offsets = list(range(len(values)))
    return ColumnarRecords(
        "t", 3, values, [b"k\xff"] * len(values), offsets, [headers] * len(values), offsets
    )


def records_of(texts, headers=()):
    return columnar([f'{{"v":{each}}}'.encode() for each in texts], headers)


def rejection(layout, records):
    try:
        layout.arrange(records, FolderColumns(), "c")
    except Rejected as error:
        return error
    return None


def table_of(layout, records):
    contents = layout.arrange(records, FolderColumns(), "c")
    data = parquet_file(records, contents.columns, contents.rows, "none")
    return contents.columns, pq.read_table(io.BytesIO(data))


def assert_stored_as_each_value_converts(layout, texts, headers=()):
    columns, table = table_of(layout, records_of(texts, headers))
    values = [decode(each.encode()) for each in texts]
    expected = [None if each is None else columns["v"].convert(each) for each in values]
    # As text, because NaN differs from itself, and the two zeros of a double do not differ.
    shown = [
        it.to_string(window=len(texts))
        for it in (table["v"].chunk(0), arrow_array(expected, columns["v"].column_type))
    ]
    assert shown[0] == shown[1], texts


def fits(convert, text):
    try:
        if text != "null":
            convert(decode(text.encode()))
    except CONVERSION_ERRORS:
        return False
    return True


@pytest.mark.parametrize("family", FAMILIES)
def test_a_declared_column_takes_and_rejects_what_its_type_does(family):
    rng = Random(family)
    for _ in range(100):
        texts, declared = json_column(rng, family, rng.randint(1, 6)), parse_type(rng.choice(TYPES[family]))
        time_format = rng.choice([None, None, "seconds", "%Y-%d-%m"])
        layout = Layout(
            file_format="parquet", declared={"v": declared}, metadata=False, time_formats=time_format
        )
        convert = Conversion("declared", time_format, truncates_times=True).to(declared)
        misfits = [index for index, each in enumerate(texts) if not fits(convert, each)]
        error = rejection(layout, records_of(texts))
        assert list(error.indexes if error else ()) == misfits, (declared, texts)
        if kept := [each for each in texts if fits(convert, each)]:
            assert_stored_as_each_value_converts(layout, kept)


@pytest.mark.parametrize("kind", [*NUMBERS, *USUAL_TIMES])
def test_an_odd_value_keeps_its_meaning_in_a_column_of_its_own(kind):
    layout = Layout(file_format="parquet", declared={"v": parse_type(kind)}, metadata=False)
    convert = Conversion("declared", truncates_times=True).to(parse_type(kind))
    for text in ODD:
        assert (rejection(layout, records_of([text])) is None) == fits(convert, text), text
        if fits(convert, text):
            assert_stored_as_each_value_converts(layout, [text])


@pytest.mark.parametrize("family", FAMILIES)
def test_a_published_or_inferred_column_holds_each_value_that_it_takes(family):
    rng, layout = Random(family), Layout(file_format="parquet", declared={}, metadata=False)
    for _ in range(100):
        texts = json_column(rng, family, rng.randint(1, 6))
        headers = rng.choice([(), [(TYPES_HEADER, f"v={rng.choice(TYPES[family])}".encode())]])
        while error := rejection(layout, records_of(texts, headers)):
            texts = [each for index, each in enumerate(texts) if index not in error.indexes]
        if texts:
            assert_stored_as_each_value_converts(layout, texts, headers)


@pytest.mark.parametrize("file_format", ["parquet", "csv", "jsonl"])
def test_an_invalid_record_is_rejected_among_others_as_it_is_alone(file_format, monkeypatch):
    monkeypatch.setattr("streamkeep.connect.connectors.files.writing.rows.CHUNK_ROWS", 7)
    rng = Random(file_format)
    for _ in range(100):
        levels = rng.choice([(), [Level("day(at)")]])
        layout = Layout(
            file_format=file_format,
            levels=levels,
            optional_fields=["at"],
            declared={},
            metadata=rng.random() < 0.5,
        )
        records = columnar([rng.choice(INVALID) if rng.random() < 0.2 else b'{"v":1}' for _ in range(20)])
        records.timestamps_ms = [rng.choice([-(10**15), 10**15, *range(60)]) for _ in records]
        alone = {at: str(error) for at, each in enumerate(records) if (error := rejection(layout, [each]))}
        error = rejection(layout, records)
        first = next(iter(alone.values()), None)
        assert (error and str(error)) == first
        assert list(error.indexes if error else ()) == [at for at, cause in alone.items() if cause == first]


def test_columnar_records_give_the_file_that_single_ones_give():
    records = columnar([b'{"a":1}', None, b'{"b":"x","a":2}', b"{}"])
    records.headers[2] = [(TYPES_HEADER, b"a=integer,b=text")]
    layout = Layout(file_format="parquet", declared={}, metadata=True)
    table = table_of(layout, records)[1]
    assert table == table_of(layout, [Record.copy(each) for each in records])[1]
    assert table.drop_columns("_timestamp").to_pydict() == {
        "a": [1, None, 2, None],
        "b": [None, None, "x", None],
        "_key": ["k\\xff"] * 4,
        "_partition": [3] * 4,
        "_offset": [0, 1, 2, 3],
        "_deleted": [False, True, False, False],
    }
    assert table["_timestamp"].cast("int64").to_pylist() == [0, 1_000, 2_000, 3_000]


def test_large_records_are_decoded_a_few_at_a_time(monkeypatch):
    monkeypatch.setattr("streamkeep.connect.connectors.files.writing.rows._CHUNK_BYTES", 100)
    texts = [f'"{"x" * size}"' for size in (1, 200, 30, 30, 30, 30, 1, 1, 1)]
    chunks = list(chunks_of(records_of(texts)))
    assert [start + at for start, chunk in chunks for at in range(len(chunk))] == list(range(len(texts)))
    assert all(len(chunk) == 1 or sum(map(len, chunk.values)) <= 100 for _, chunk in chunks)
    assert_stored_as_each_value_converts(Layout(file_format="parquet", declared={}, metadata=True), texts)


def test_the_usual_dates_are_in_the_calendar():
    days = range(date(1900, 1, 1).toordinal(), date(2200, 1, 1).toordinal())
    texts = (f"{y}-{m:02}-{d:02}" for y, m, d in product(range(1890, 2210), range(14), range(33)))
    usual = set(filter(re.compile(USUAL_TIMES["date"]).fullmatch, texts))
    assert usual == {date.fromordinal(each).isoformat() for each in days} - {"2000-02-29"}
