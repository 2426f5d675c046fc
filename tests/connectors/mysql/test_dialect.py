"""What MySQL and MariaDB store is what the record says, however the server and the table are set up."""

import json
import re
import string
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import datetime
from decimal import Decimal

import pytest

from streamkeep.connect import Context, Partition, Range, Record, Refused, Rejected, Unavailable
from streamkeep.connect.connectors.sql import mysql_columns
from streamkeep.connect.connectors.sql.settings import Settings
from streamkeep.connect.connectors.sql.writer import Writer

TEN, TEN_S = "2024-03-25T10:00:00Z", 1711360800


def write(target, *rows, partition=0, **settings):
    """Write rows or records to the table `t`, and return the notices."""
    records = [each if isinstance(each, Record) else Record("t", json.dumps(each).encode()) for each in rows]
    source, context = Partition("t", partition, "id"), Context(name="sink", id="0", client=None)
    with closing(Writer(Settings(target.url, **settings), context)) as writer:
        start = writer.stored_offset(source)
        writer.write(Range(source, start, start + len(records)), records)
    return {subject: text for subject, text in writer.notices.items() if text}


def tombstone(key):
    return Record("t", None, json.dumps({"id": key}).encode())


@pytest.mark.parametrize("mode", ["default", "''", "'ANSI,NO_BACKSLASH_ESCAPES'"])
def test_each_type_stores_its_value(target, mode):
    binary = ("binary(4)", "varbinary(9)", "tinyblob", "blob", "mediumblob", "longblob")
    cases = [
        *((kind, "AP9cJw==", b"\0\xff\\'") for kind in binary),
        ("boolean", True, 1),
        ("boolean", False, 0),
        ("tinyint(1)", 7, 7),
        ("bit(1)", True, b"\1"),
        ("bit(8)", 5, b"\5"),
        ("bigint unsigned", 2**64 - 1, 2**64 - 1),
        ("decimal(30,10)", "12345678901234567890.0123456789", Decimal("12345678901234567890.0123456789")),
        ("double", 0.1, 0.1),
        ("year", 2024, 2024),
        (
            "datetime(6)",
            "2024-03-25T12:00:00.000001+02:00",
            datetime.fromisoformat("2024-03-25T10:00:00.000001"),
        ),
        ("json", {"a": [1]}, '{"a": [1]}'),
        ("enum('a','b')", "b", "b"),
        ("text charset utf8mb4", "🦆 \\' %s ", "🦆 \\' %s "),
    ]
    kinds, values, stored = zip(*cases, strict=True)
    columns = ", ".join(f"c{number} {kind}" for number, kind in enumerate(kinds))
    target.sql(f"create table t (id int primary key, {columns})", f"set global sql_mode = {mode}")
    for _ in ("inserted", "updated"):
        assert not write(target, {"id": 1} | {f"c{number}": each for number, each in enumerate(values)})
        assert target.sql("select * from t") == [(1, *stored)]


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        ("varchar(3)", "too long"),
        ("varchar(9) charset latin1", "🦆"),
        ("tinyint", 300),
        ("int unsigned", -1),
        ("int check (id > 0)", 0),
        ("double", "inf"),
        ("decimal(4,2)", 100),
        ("decimal(4,2)", "NaN"),
        ("decimal(4,2)", "1e999999999"),
        ("enum('a')", "b"),
        ("timestamp", "1960-01-01"),
        ("timestamp", "9999-12-31T23:59:59"),
    ],
)
@pytest.mark.parametrize("mode", ["upsert", "insert"])
def test_a_server_that_is_not_strict_alters_no_value(target, kind, value, mode):
    target.sql(f"create table t (id {kind}, primary key (id))", "set global sql_mode = ''")
    with pytest.raises(Rejected):
        write(target, {"id": value}, mode=mode, timestamp_zone="utc")
    assert target.sql("select * from t") == []


def test_a_server_that_is_not_strict_still_fills_columns_without_a_default(target):
    target.sql(
        "create table t (id int primary key, a varchar(3), b int not null)", "set global sql_mode = ''"
    )
    write(target, {"id": 1, "a": "a"})
    for key in (1, 2):
        with pytest.raises(Rejected):
            write(target, {"id": 3}, {"id": key, "a": "too long"})
    assert target.sql("select * from t") == [(1, "a", 0)]


@pytest.mark.parametrize("zone", ["SYSTEM", "-03:30", "+00:00"])
def test_timestamps_keep_their_instants_and_defaults_keep_local_time(target, zone):
    target.sql(
        "create table t (id int primary key, at timestamp null, seen datetime default now())",
        f"set global time_zone = '{zone}'",
    )
    twice_half_past_two = [1729989000, 1729992600]
    write(target, *({"id": each, "at": each * 1000} for each in (TEN_S, *twice_half_past_two)))
    errors = target.sql("select unix_timestamp(at) - id, timestampdiff(minute, seen, now()) div 30 from t")
    assert errors == [(0, 0)] * 3


def test_a_new_sink_does_not_guess_whether_times_in_keys_are_shifted(target):
    target.sql("create table t (id timestamp primary key)")
    with pytest.raises(Refused, match="timestamp_zone"):
        write(target, {"id": TEN})
    assert not write(target, {"id": TEN}, timestamp_zone="utc")
    target.sql("set global time_zone = '+00:00'")
    assert not write(target, {"id": TEN})
    assert target.sql("select unix_timestamp(id) from t") == [(TEN_S,)]


def test_a_sink_that_has_shifted_its_keys_still_finds_their_rows(target):
    target.sql("create table t (id timestamp primary key, n int)")
    eleven = "2024-03-25T11:00:00Z"
    write(target, {"id": TEN, "n": 1}, {"id": eleven, "n": 2}, timestamp_zone="server")
    assert list(write(target, {"id": TEN, "n": 3}, tombstone(eleven))) == ["zone:t"]
    assert target.sql("select unix_timestamp(id), n from t") == [(TEN_S - 3600, 3)]


@pytest.mark.parametrize(
    ("kind", "key", "is_rounded"),
    [
        ("datetime", "2024-03-25T10:00:00.7Z", True),
        ("timestamp(3)", "2024-03-25T10:00:00.1237Z", True),
        ("time", "10:00:00.7", True),
        ("decimal(4,2)", "1.005", True),
        ("float", 0.1, False),
        ("binary(8)", "ann", False),
        ("int auto_increment", 0, False),
        ("bigint unsigned", 2**64 - 1, False),
    ],
)
def test_a_key_finds_the_row_that_it_made(target, kind, key, is_rounded):
    target.sql(f"create table t (id {kind} primary key, n int)")
    settings = {"timestamp_zone": "utc"}
    if is_rounded:
        with pytest.raises(Rejected, match="would round"):
            write(target, {"id": key, "n": 1}, **settings)
        settings["rounded_columns"] = ["id"]
    write(target, {"id": key, "n": 1}, {"id": key, "n": 2}, **settings)
    assert target.sql("select n from t") == [(2,)]
    write(target, tombstone(key), **settings)
    assert target.sql("select n from t") == []


@pytest.mark.parametrize(("index", "key"), [("primary key", []), ("unique", ["id"])])
def test_binary_keys_keep_their_bytes(target, index, key):
    target.sql(f"create table t (id varbinary(9) {index}, n int)", "insert t values ('aGk=', 1), ('bö', 1)")
    write(target, {"id": "aGk=", "n": 2}, tombstone("bö"), key=key)
    assert target.sql("select * from t") == [(b"aGk=", 2)]


def test_the_advised_binary_format_is_accepted(target):
    target.sql("create table t (id binary(2) primary key, note longblob)")
    row = {"id": "AP8=", "note": "plain text"}
    with pytest.raises(Rejected, match='id = "base64"'):
        write(target, row)
    with pytest.raises(Rejected, match='note = "text"'):
        write(target, row, binary_format={"id": "base64"})
    write(target, row, binary_format={"id": "base64", "note": "text"})
    assert target.sql("select * from t") == [(b"\0\xff", b"plain text")]


def test_a_column_that_may_hold_text_gets_a_warning_until_its_format_is_set(target, caplog):
    target.sql("create table t (id varbinary(9) primary key, photo blob, digest binary(4))")
    row = {"id": "a", "digest": "c0de"}
    mysql_columns._warn_of_decoding.cache_clear()
    write(target, row, binary_format={"digest": "text"})
    assert "base64" not in caplog.text
    write(target, row)
    assert re.findall(r"base64 for column '(\w+)'", caplog.text) == ["digest"]


@pytest.mark.parametrize("key", [["id"], ["id", "n", "region"]])
def test_a_created_table_merges_no_keys_whatever_the_defaults(target, key):
    target.sql("alter database character set latin1", "set global default_storage_engine = MyISAM")
    target.url = target.url.replace("mariadb:", "mysql:")
    keys, long = ["a", "A", "a ", "ä", "a\u0308", "a\0", "", "🦆", "🦉", "x" * 300], "🦆" * 70_000
    rows = [{"id": each, "n": 1, "region": "eu", "paid": True} for each in keys]
    assert not write(target, *rows, auto_create=True, key=key)
    write(target, rows[0] | {"note": long}, auto_create=True, key=key)
    assert dict(target.sql("select id, note from t")) == dict.fromkeys(keys) | {"a": long}


@pytest.mark.parametrize("mode", ["default", "'ANSI_QUOTES'"])
def test_a_column_may_have_any_punctuation_in_its_name(target, mode):
    target.sql(f"set global sql_mode = {mode}")
    names = [f"a{each}b" for each in (*string.punctuation, " ", "%s", "%(a)s", "``", '""', "` int")]
    key, row = '`k"', dict.fromkeys(names, 1)
    for value in (1, 2):
        write(target, {key: 1} | dict.fromkeys(names[: 20 * value], value), auto_create=True, key=[key])
    write(target, {key: 2} | row)
    assert target.sql("select * from t") == [(1, *[2] * len(names)), (2, *row.values())]


@pytest.mark.parametrize("name", ["space ", "🦆"])
def test_a_field_that_cannot_be_a_column_adds_no_other(target, name):
    target.sql("create table t (id int primary key)", "insert t values (1)")
    with pytest.raises(Rejected, match="name of a column"):
        write(target, {"id": 1, "fine": 1, name: 1}, auto_create=True)
    assert target.sql("select * from t") == [(1,)]


@pytest.mark.parametrize(("collation", "twin"), [("utf8mb4_general_ci", "A"), ("utf8mb4_bin", "a ")])
def test_a_collation_that_merges_keys_is_noticed_until_the_advice_is_followed(target, collation, twin):
    target.sql(f"create table t (id varchar(9) collate {collation} primary key)")
    notice = write(target, {"id": "a"}, {"id": twin})["collation:t"]
    assert target.sql("select count(*) from t") == [(1,)]
    target.sql("alter table t modify id varchar(9) " + re.search(r"COLLATE \w+", notice)[0])
    assert not write(target, {"id": "a"}, {"id": twin})
    assert target.sql("select count(*) from t") == [(2,)]


def test_tables_without_transactions_are_named_with_their_remedy(target):
    target.sql("create table t (id int primary key) engine MyISAM")
    notice = write(target, {"id": 1})["engine:t"]
    target.sql("alter table streamkeep_offsets engine MyISAM")
    with pytest.raises(Unavailable) as failure:
        write(target, {"id": 2})
    target.sql(*re.findall("ALTER .*;", f"{notice}\n{failure.value}"))
    assert not write(target, {"id": 2})


def test_a_collision_in_another_unique_index_replaces_no_row(target):
    target.sql("create table t (id int primary key, n int unique)", "insert t values (1, 1)")
    with pytest.raises(Rejected):
        write(target, {"id": 2, "n": 1})
    assert target.sql("select * from t") == [(1, 1)]


def test_a_view_in_another_schema_with_a_generated_column_is_written(target):
    other = target.server.create_database()
    other.sql(
        "create table base (id int primary key, paid boolean, twice int as (id * 2))",
        "create view t as select id, paid from base",
    )
    write(target, {"id": 1, "paid": True}, schema=other.name, key=["id"])
    write(target, {"id": 2, "twice": 0}, schema=other.name, table="base")
    assert other.sql("select * from base") == [(1, 1, 2), (2, None, 4)]


def test_tasks_that_share_a_table_do_not_deadlock(target):
    write(target, {"id": -1}, auto_create=True, key=["id"])

    def write_partition(number):
        write(target, *({"id": each} for each in range(number, 600, 3)), partition=number)

    with ThreadPoolExecutor() as threads:
        list(threads.map(write_partition, range(3)))
    assert target.sql("select count(*) from t") == [(601,)]
