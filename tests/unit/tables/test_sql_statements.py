"""Valid DuckDB statements run on topics as on tables, and local CSV files are read as their authors meant."""

from __future__ import annotations

import gzip
from itertools import chain

import duckdb
import pytest

from streamctl.errors import CommandError
from streamctl.sql.session import Options, Session
from streamkeep.blocking import Producer

EXPORT = "Sales by city\n\ncity;total;day\nKöln;1.234,50;25.03.2024\nBonn;9,90;01.02.2024\nSumme;1.244,40;\n"


@pytest.fixture(scope="module", autouse=True)
def orders(cluster, client):
    cluster.create_topic("orders")
    with Producer(client) as producer:
        producer.send_many("orders", [b'{"n": 1, "k": "a"}', b'{"n": 2, "k": "b"}']).result()


@pytest.fixture
def session(client, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with Session(client, ["orders"], Options(str(tmp_path / "spill"))) as session:
        yield session


def rows(session, sql):
    return [row for result in session.run(sql) for row in chain.from_iterable(result.chunks)]


@pytest.mark.parametrize("is_restricted", [False, True])
@pytest.mark.parametrize(
    "sql",
    [
        "with orders as (select n from orders where n > 1) select sum(n) from orders",
        "with Orders as (select n from ORDERS) select sum(n) from orders",
        "with recursive r as (select 1 n union all select n + 1 from r where n < 3) select sum(n) from r",
        "select sum(n) from orders; -- all of them",
        "select 'é;' -- one\n from orders /* two */ ; ; /* three; */",
        "pivot (select k, n from orders) on k using sum(n); -- wide",
        "with p as (pivot (select k, n from orders) on k using sum(n)) select a + b from p",
    ],
)
def test_a_query_gives_the_same_rows_as_on_a_table(client, tmp_path, sql, is_restricted):
    with duckdb.connect() as database:
        database.execute("create table orders as from (values (1, 'a'), (2, 'b')) t(n, k)")
        expected = [tuple(map(str, row)) for row in database.execute(sql).fetchall()]
    with Session(client, ["orders"], Options(str(tmp_path), is_restricted=is_restricted)) as session:
        assert rows(session, sql) == expected


@pytest.mark.parametrize(
    "sql", ["create table t as pivot orders on k", "copy (pivot orders on k) to 'a.csv'"]
)
def test_a_restricted_session_refuses_a_statement_that_only_contains_a_pivot(client, tmp_path, sql):
    options = Options(str(tmp_path), is_restricted=True)
    with Session(client, ["orders"], options) as session, pytest.raises(CommandError, match="only a single"):
        rows(session, sql)


@pytest.mark.parametrize(
    "sql",
    [
        "select sum(total), min(day) from 'sales.csv'",
        "select sum(sales.total), min(day) from orders, \"sales.csv\" where n = 1 and 'é' != 'sales.csv'",
        "select sum(s.total), min(day) from orders join 'sales.csv' s on n = 1",
        "create table t as from 'sal*.csv'; select sum(total), min(day) from t",
        "copy (from 'sales.csv.gz') to 'out.csv'; select sum(total), min(day) from read_csv('out.csv')",
    ],
)
def test_a_csv_file_may_have_a_title_decimal_commas_and_totals(client, session, tmp_path, sql):
    (tmp_path / "sales.csv").write_text(EXPORT, encoding="utf-8-sig")
    (tmp_path / "sales.csv.gz").write_bytes(gzip.compress(EXPORT.encode()))
    with pytest.raises(CommandError, match=r"line 6: this looks like a row of totals .* --total-row skip"):
        rows(session, sql)
    with Session(client, ["orders"], Options(str(tmp_path / "spill"), total_row="skip")) as skipping:
        assert rows(skipping, sql) == [("1244.4", "2024-02-01")]
        assert not skipping.warnings()


@pytest.mark.parametrize("text", ["a,b\n1,2\n,\n3,4\n\n,\n", 'a\n1\n""\n3\n\n'])
def test_empty_rows_of_a_csv_file_are_left_out_with_a_warning(session, tmp_path, text):
    (tmp_path / "gaps.csv").write_text(text)
    assert rows(session, "select count(*) from 'gaps.csv'") == [("2",)]
    assert [each.partition(": ")[2] for each in session.warnings()] == [
        "rows without any value are left out (2 of them)."
    ]


def test_a_plain_csv_file_keeps_the_types_that_duckdb_gives_it(session, tmp_path):
    (tmp_path / "plain.csv").write_text(
        'id,zip,price,at,clock,ok,note\n1234567890123456789,01234,1.5,2024-01-01T10:00:00Z,10:00:00,true,"a,\nb"\n'
        "2,99999,,2024-01-02T10:00:00+02:00,11:00:00,false,#\n"
    )
    for form in ("describe {}", "from {}"):
        assert rows(session, form.format("'plain.csv'")) == rows(
            session, form.format("(from read_csv('plain.csv'))")
        )
    assert session.warnings() == []


def test_a_csv_column_that_cannot_be_read_without_guessing_is_text_with_a_warning(session, tmp_path):
    (tmp_path / "a.csv").write_text("day;n;price\n01/02/2024;1;1,5\n03/04/2024;2;2,5\n05/06/2024;many;1,0\n")
    assert [row[1] for row in rows(session, "describe 'a.csv'")] == ["VARCHAR", "VARCHAR", "DOUBLE"]
    assert rows(session, "select count(*) from 'a.csv'") == [("3",)]
    day, number = session.warnings()
    assert "could be" in day and "'many'" in number and "read as text" in number


def test_a_csv_file_without_a_header_is_left_to_duckdb_with_a_warning(session, tmp_path):
    (tmp_path / "a.csv").write_text("1,2\n3,4\n")
    assert rows(session, "select sum(column0) from 'a.csv'") == [("4",)]
    assert "DuckDB's reader has guessed" in session.warnings()[0]


def test_the_file_of_a_copy_statement_is_not_converted(session, tmp_path):
    (tmp_path / "a.csv").write_text("n\n1\n")
    rows(session, "create table t (n int); copy t from 'a.csv'; copy t from 'a.csv'; copy t to 'a.csv'")
    assert (tmp_path / "a.csv").read_text() == "n\n1\n1\n"


@pytest.mark.parametrize(
    ("first", "second", "kind", "values", "warning"),
    [
        ("9", "", "BIGINT", ["9", None], ""),
        ("9", "n/a", "BIGINT", ["9", None], ""),
        ("9", "1,5", "DOUBLE", ["9.0", "1.5"], ""),
        ("1,50", "01234", "VARCHAR", ["1,50", "01234"], "in different files"),
        ("7", "89490200001234567891", "DECIMAL(38,0)", ["7", "89490200001234567891"], ""),
        ("25.03.2024", "2024-03-26 08:00", "TIMESTAMP", ["2024-03-25 00:00:00", "2024-03-26 08:00:00"], ""),
        ("25/03/2024", "01/02/2024", "VARCHAR", ["25/03/2024", "01/02/2024"], "could be"),
        ("25.03.24", "01.04.24", "VARCHAR", ["25.03.24", "01.04.24"], "without guessing"),
        ("25-03-24", "01-04-24", "VARCHAR", ["25-03-24", "01-04-24"], "without guessing"),
    ],
)
def test_a_csv_column_has_one_type_in_all_files(session, tmp_path, first, second, kind, values, warning):  # noqa: PLR0917
    (tmp_path / "1.csv").write_bytes(f'item;"Price\n(EUR)"\r\ntea;{first}\r\n'.encode())
    (tmp_path / "2.csv").write_bytes(f'"price\n(EUR)";item\n{second};pot\n'.encode())
    assert rows(session, "select #2, typeof(#2) from '?.csv'") == [(each, kind) for each in values]
    assert [warning in each for each in session.warnings()] == [True] * bool(warning)


@pytest.mark.parametrize("cell", ["n/a", "many"])
def test_a_union_of_csv_files_warns_if_it_turns_numbers_into_text(session, tmp_path, cell):
    (tmp_path / "a.csv").write_text("item,n\ntea,9\npot,80\n")
    (tmp_path / "b.csv").write_text(f"item,N\ncup,{cell}\n")
    assert rows(session, "select max(a.n) from 'a.csv', 'b.csv'") == [("80",)] and not session.warnings()
    rows(session, "select max(n) from (from 'a.csv' union all from 'b.csv')")
    assert ["only one side of the union, so it becomes text" in each for each in session.warnings()] == [True]


def test_an_empty_csv_column_takes_the_type_of_the_one_that_it_is_united_with(session, tmp_path):
    (tmp_path / "a.csv").write_text("item,n\ntea,9\npot,80\n")
    (tmp_path / "b.csv").write_text("item,n\ncup,\n")
    assert rows(session, "select max(n) from (from 'a.csv' union all from 'b.csv')") == [("80",)]
    assert rows(session, "select count(*) from 'b.csv' where n like 'a%' or n = 'b' or n > 1") == [("0",)]
