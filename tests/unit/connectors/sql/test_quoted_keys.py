"""JSON's quotes around a key do not reach the table, and no table gets a key in both forms."""

from enum import Enum

import pytest

from streamkeep.connect import Record, Refused
from streamkeep.datatypes.row_keys import JSON_KEY_HEADER
from streamkeep.streams import App
from tests.connectors.sql.delivery import SqliteFile
from tests.unit.connectors.sql.test_sqlite import write

DAY = b'"2024-03-25"'


@pytest.fixture
def file(tmp_path):
    file = SqliteFile(tmp_path / "sink.db")
    file.sql("create table t (id text primary key, n int)")
    return file


@pytest.mark.parametrize(
    ("text", "headers"),
    [
        ("2024-03-25", []),
        ("2024-03-25T10:00:00Z", []),
        ("0e3a6a5e-6a52-4c0e-9d0c-3f1f4a1f7b11", []),
        ("9.99", []),
        ("red", [JSON_KEY_HEADER]),
    ],
)
def test_a_json_string_is_stored_and_deleted_without_its_quotes(file, text, headers):
    key = f'"{text}"'.encode()
    write(file, Record("t", b'{"n": 1}', key, headers=headers))
    assert file.sql("select * from t") == [(text, 1)]
    write(file, Record("t", None, key, headers=headers))
    assert file.sql("select * from t") == []


def test_streams_says_that_the_quotes_of_an_enum_are_not_part_of_it(file):
    app, colour = App("a"), Enum("Colour", {"RED": "red"})
    app.table("in", key=colour, value=dict).to("t")
    with app.test() as test:
        test.send("in", {"n": 1}, key=colour.RED)
        write(file, *(Record("t", b'{"n": 1}', b'"red"', headers=each.headers) for each in test.records("t")))
    assert file.sql("select * from t") == [("red", 1)]


def test_quotes_that_may_belong_to_the_key_are_refused_unless_the_value_has_the_key(file):
    with pytest.raises(Refused, match="is in quotes"):
        write(file, Record("t", b'{"n": 1}', b'"a"'))
    write(file, Record("t", b'{"id": "\\"a\\"", "n": 1}', b'"a"'))
    assert file.sql("select * from t") == [('"a"', 1)]


@pytest.mark.parametrize("value", [b'{"n": 2}', None])
def test_a_table_whose_keys_have_quotes_is_refused_until_the_sink_is_told_to_keep_them(file, value):
    write(file, Record("t", b'{"n": 1}', DAY), key_format="plain")
    with pytest.raises(Refused, match="stored with their quotes"):
        write(file, Record("t", value, DAY))
    write(file, Record("t", value, DAY), key_format="plain")
    assert file.sql("select * from t") == ([(DAY.decode(), 2)] if value else [])
