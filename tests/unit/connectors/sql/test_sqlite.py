"""The writer against a SQLite file. tests/connectors/sql has the whole sink."""

from contextlib import closing

import pytest

from streamkeep.connect import Context, Partition, Range, Record, Rejected
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.writer import Writer
from tests.connectors.sql.delivery import SqliteFile

PARTITION = Partition("t", 0, "id")


@pytest.fixture
def file(tmp_path):
    return SqliteFile(tmp_path / "sink.db")


def writer_of(file, **settings):
    return closing(Writer(Settings(file.url, **settings), Context(name="sink", id="0", client=None)))


def write(file, *records, **settings):
    with writer_of(file, **settings) as writer:
        start = writer.stored_offset(PARTITION)
        writer.write(Range(PARTITION, start, start + len(records)), records)


@pytest.mark.parametrize(
    ("kind", "value", "stored"),
    [
        ("text", b"1.10", "1.10"),
        ("integer", b'"7"', 7),
        ("real", b"1", 1.0),
        ("numeric", b'"1.5"', 1.5),
        ("boolean", b"true", 1),
        ("blob", b'"AP8="', b"\0\xff"),
        ("json", b'{"a": 1.0}', '{"a": 1.0}'),
        ("timestamp", b'"2013-01-01T09:00:00+09:00"', "2013-01-01T09:00:00+09:00"),
        ("timestamp", b"1711360800", 1711360800),
        ("datetime", b"2460394.5", 2460394.5),
        ("time", b'"2:30 PM"', "14:30:00"),
        ("", b"7", 7),
        ("", b'"7"', "7"),
    ],
)
def test_a_value_is_converted_by_its_column(file, kind, value, stored):
    file.sql(f"create table t (id int primary key, value {kind})")
    write(file, Record("t", b'{"value": %b}' % value, b"1"))
    assert file.sql("select value from t") == [(stored,)]


@pytest.mark.parametrize("kind", ["integer", "real", "numeric", "boolean", "blob", "date", "text check (0)"])
def test_a_rejected_record_leaves_rows_and_offset_as_they_were(file, kind):
    file.sql(f"create table t (id int primary key, value {kind})")
    with pytest.raises(Rejected):
        write(file, Record("t", b"{}", b"1"), Record("t", b'{"value": "?"}', b"2"))
    assert file.sql("select id from t union all select next_offset from streamkeep_offsets") == [(0,)]


def test_a_date_column_cuts_off_a_time_only_if_it_may_round(file):
    file.sql("create table t (id int primary key, day date)")
    record = Record("t", b'{"day": "2024-03-25T10:30:00"}', b"1")
    with pytest.raises(Rejected, match="would round the value in column 'day'"):
        write(file, record)
    write(file, record, rounded_columns=["day"])
    assert file.sql("select day from t") == [("2024-03-25",)]


def test_routed_records_reach_their_own_tables(file):
    records = Record("shop.a", b'{"n": 1}', b'"x"'), Record("shop.b-c", b'{"n": 2}', b'"y"')
    write(file, *records, table="{table}", auto_create=True, key=["id"], key_format="json")
    assert file.sql("select * from a union all select * from b_c") == [("x", 1), ("y", 2)]


def test_check_creates_no_file(file):
    with writer_of(file, auto_create=True) as writer:
        writer.check()
    assert not file.path.exists()


def test_nan_does_not_become_null(file):
    file.sql("create table t (id int primary key, value real)")
    with pytest.raises(Rejected, match="NaN"):
        write(file, Record("t", b'{"value": "NaN"}', b"1"))


@pytest.mark.parametrize("kind", ["uuid", "string", "interval", "point", "enum", "any"])
def test_a_type_name_that_sqlite_does_not_know_takes_text(file, kind):
    file.sql(f"create table t (id int primary key, value {kind})")
    write(file, Record("t", b'{"value": "Ada"}', b"1"))
    assert file.sql("select value from t") == [("Ada",)]


def test_text_does_not_silently_become_a_number(file):
    file.sql("create table t (id int primary key, value string)")
    with pytest.raises(Rejected, match="TEXT"):
        write(file, Record("t", b'{"value": "007"}', b"1"))


@pytest.mark.parametrize(
    ("kind", "value"), [("", b"42"), ("json", b'{"a":1}'), ("json", b'"a"'), ("real", b"0.1"), ("uuid", b"7")]
)
def test_a_tombstone_deletes_its_row_whatever_the_type_of_the_key(file, kind, value):
    file.sql(f"create table t (id {kind} primary key)")
    write(file, Record("t", b'{"id": %b}' % value, value), Record("t", None, value))
    assert file.sql("select * from t") == []


@pytest.mark.parametrize("key", [b'"a"', b'{"old_name": "a"}', b'{"schema": {}, "payload": {"id": "a"}}'])
def test_a_tombstone_does_not_silently_miss_its_row(file, key):
    file.sql("create table t (id text primary key)", "insert into t values ('a')")
    with pytest.raises(Rejected, match="key_format"):
        write(file, Record("t", None, key))
    assert file.sql("select * from t") == [("a",)]


def test_time_format_resolves_a_number(file):
    file.sql("create table t (id int primary key, at timestamptz)")
    record = Record("t", b'{"at": 1711360800000000}', b"1")
    with pytest.raises(Rejected, match="time_format"):
        write(file, record)
    write(file, record, time_format={"at": "microseconds"})
    assert file.sql("select at from t") == [("2024-03-25T10:00:00Z",)]
