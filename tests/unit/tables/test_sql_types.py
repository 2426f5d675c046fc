"""The types that SQL gives to fields and keys, and its warnings about text that is compared."""

from __future__ import annotations

import base64
import io
import json
import struct

import duckdb
import fastavro
import pytest
from google.protobuf import descriptor_pb2

from streamctl.errors import CommandError
from streamctl.sql.comparisons import TextUses
from streamctl.sql.session import HELD_BYTES, Options, Session
from streamkeep.serializers.registry import JsonView, RegistrySerializer, serializer
from tests.support.schema_registry import MockRegistry
from tests.unit.tables.test_sql_session import rows
from tests.unit.tables.test_topic_table import put


@pytest.fixture(scope="module")
def registry():
    with MockRegistry() as registry:
        yield registry


@pytest.fixture
def view(registry):
    return JsonView(RegistrySerializer(registry.url))


@pytest.fixture
def session_of(cluster, client, view, tmp_path):
    def session_of(values, keys=None, **options):
        put(client, topic := cluster.topic(), values, keys=keys)
        options = Options(
            str(tmp_path), table_options={"value_serializer": view, **options}, held_bytes=HELD_BYTES
        )
        sessions.append(session := Session(client, [topic], options))
        return session, lambda sql: rows(session, sql.replace("TOPIC", f'"{topic}"'))

    sessions = []
    yield session_of
    for each in sessions:
        each.__exit__()


def avro(registry, schema, value):
    fastavro.schemaless_writer(out := io.BytesIO(), schema, value)
    return registry.add(json.dumps(schema), json.dumps(schema)).to_bytes(5) + out.getvalue()


def record(**fields):
    return {"type": "record", "name": "R", "fields": [{"name": k, "type": v} for k, v in fields.items()]}


@pytest.mark.parametrize(
    ("sql", "is_compared"),
    [
        ("select max(p) from t", True),
        ("from t order by all", True),
        ("select n, p from t order by 2", True),
        ("from t where coalesce(t.p, '0') between '1' and '2'", True),
        ("from t where p = '9.9'", True),
        ("select arg_max(n, p) from t", True),
        ("select sum(n) over (order by p) from t", True),
        ("with w as (select p as q from t) select q from w order by q", True),
        ("select max(s->>'p') from t", True),
        ("summarize t", True),
        ("copy (from t order by p) to 'f.csv'", True),
        ("create table u as select min(p) from t", True),
        ("select p from t", False),
        ("select n, p from t order by 1", False),
        ("select max(p::decimal(9,2)), max(length(p)), arg_max(p, n) from t", False),
        ("select p::double as q from t where p = 9.9 order by q", False),
        ("copy (select p from t order by n) to 'f.csv'", False),
        ("copy t to 'f.csv'", False),
    ],
)
def test_comparisons_of_a_text_column_are_found(sql, is_compared):
    with duckdb.connect() as database:
        assert TextUses("P", is_code=False).is_compared(database, sql) == is_compared


def test_the_advice_for_numbers_in_text_mends_the_answer(session_of):
    values = [b'{"p": "9.90", "zip": "01234"}', b'{"p": "100.00"}', b'{"p": "n/a"}']
    session, run = session_of(values)
    assert run("select p from TOPIC where zip = '01234'") == [("9.90",)] and not session.warnings()
    run("select max(p) from TOPIC")
    assert session.warnings()[0].endswith("Use --columns 'p=decimal(38,2)' --on-error null.")
    with pytest.raises(CommandError, match="--columns 'p=decimal"):
        run("select avg(p) from TOPIC")
    _, run = session_of(values, columns={"p": "decimal(38,2)"}, on_error="null")
    assert run("select max(p) from TOPIC") == [("100.00",)]


def test_a_published_decimal_with_more_digits_than_the_sample_gets_advice(cluster, client, tmp_path):
    values = [b'{"v": "%s"}' % (b"9.125" if each == 13_337 else b"8.80") for each in range(30_000)]
    put(client, topic := cluster.topic(), values, headers=[[("streamkeep.types", b"v=decimal")]] * 30_000)
    advice = r"offset 13337.*v=decimal\(38,3\)"
    with (
        Session(client, [topic], Options(str(tmp_path))) as session,
        pytest.raises(CommandError, match=advice),
    ):
        rows(session, f'select max(v) from "{topic}"')


def test_queries_that_take_times_and_objects_for_text_still_run(session_of):
    session, run = session_of([b'{"paid": "2024-03-25T08:00:00Z", "s": {"x": "a"}, "l": [1]}'])
    assert run("select s->>'x', s.x, l->>0 from TOPIC where paid < '2024-03-25 09:00'") == [("a", "a", "1")]
    assert not session.warnings()
    assert run("select substr(paid, 11, 1) from TOPIC where paid like '2024-03%'") == [("T",)]
    assert not session.warnings()
    assert run("select paid like '%T08%' from (select paid from TOPIC)") == [("true",)]
    assert "read paid as text" in session.warnings()[0]
    assert run("select count(*) from TOPIC where paid < '2025' and s.x = 'a'") == [("1",)]
    assert run("select hour(paid) from TOPIC") == [("8",)]


def test_a_field_is_printed_alike_whatever_else_the_query_does(session_of):
    session, run = session_of([b'{"paid": "2024-03-25T10:00:00+02:00", "s": {"x": 1}}'])
    for rest in ("", "order by 1", "group by all", "where hour(paid) = 8", "where paid like '%T10%'"):
        assert run(f"select paid, s from TOPIC {rest}") == [("2024-03-25 08:00:00+00", '{"x":1}')]
    assert run("select s.* from TOPIC") == [("1",)] and not session.warnings()
    assert run("describe TOPIC")[0][1] == "TIMESTAMP WITH TIME ZONE"


def test_a_condition_on_stored_text_matches_whatever_else_is_selected(session_of):
    _, run = session_of([b'{"p": {"at": "2024-03-25T%02d:30:00Z", "n": 1}}' % each for each in range(24)])
    for table in ("TOPIC", "(from TOPIC)", "(with w as (select *, 1 as one from TOPIC) from w) o"):
        assert run(f"select count(*), sum(p.n) from {table} where p->>'at' >= '2024-03-25T12'") == [
            ("12", "12")
        ]
    assert run("select count(*) from (select p from TOPIC) where p->>'n' = '1'") == [("24",)]
    assert run("select list_transform([1], lambda p: p::varchar) from TOPIC limit 1") == [('["1"]',)]
    assert run("select column_name from (describe select p->>'at' from TOPIC)") == [("(p ->> 'at')",)]


@pytest.mark.parametrize(
    "sql",
    [
        "select q->>'at' from (select p as q from TOPIC)",
        "select p.at::varchar from TOPIC group by p",
        "select p['at'] || '' from TOPIC",
        "select to_json(p)->>'at' from TOPIC",
        "select max(p)->>'at' from TOPIC",
        "select u::text from (select p.at as u from TOPIC)",
        'select "at"::text from (select unnest(p) from TOPIC)',
        'select "at"::text from (select p.* from TOPIC)',
        "select unnest::text from TOPIC, unnest([p.at])",
        """select "max(p)"->>'at' from (select max(p) from TOPIC)""",
        "select q.at::text from (select * rename (p as q) from TOPIC)",
        "select value.at::text from (unpivot (select p from TOPIC) on p)",
        "select p.at from TOPIC except select '2024-03-25T08:00:00Z'::text",
        "from (select 'a' as s where false union all select p.at from TOPIC)",
        "select min(p.at)::varchar from TOPIC",
        "select (case when true then p end)->>'at' from TOPIC",
        "select (select p from TOPIC)->>'at'",
        "select list_transform([p], lambda x: x->>'at')[1] from TOPIC",
    ],
)
def test_text_that_cannot_be_the_stored_one_gives_a_warning(session_of, sql):
    session, run = session_of([b'{"p": {"at": "2024-03-25T08:00:00Z"}}'])
    assert run(sql) == [("2024-03-25 08:00:00+00",)] and "_value->>'p'" in session.warnings()[0]


def test_whatever_makes_text_of_a_time_gets_the_stored_text_or_gives_a_warning(session_of):
    at = "2024-03-25T10:00:00+02:00"
    session, run = session_of([json.dumps({"t": at, "l": [at]}).encode()])
    stored = ["format('{}', t)", "printf('%s', t)", "concat_ws(' ', t)", "listagg(t)", "t::nvarchar"]
    assert [run(f"select {each} from TOPIC") for each in stored] == [[(at,)]] * len(stored)
    safe = "count(t), hash(t), typeof(t), date_add(t, interval 1 day), list_first(l), t is null, t::date"
    assert run(f"select {safe}, list_aggr(l, 'max'), len(l) from TOPIC group by t, l")
    assert not session.warnings()
    converted = ["to_json(t)", "json_object('k', t)", "array_to_string(l, '')", "list_aggr(l, 'string_agg')"]
    converted += ["l::text[]", "list_last(l)::text", "columns('^t$')::text", "#1::text", "o::text"]
    for each in (*converted, "concat(*columns('^t$'))", "t.concat('')", "own(t)"):
        session._warnings.clear()
        found = run(f"create or replace macro own(x) as x::text; select {each} from TOPIC o")
        assert "08:00:00+00" in found[0][0] and "DuckDB's text" in session.warnings()[0], each


@pytest.mark.parametrize(
    "sql",
    [
        "insert into x select t, t from TOPIC",
        "insert into x (b, a) select t, max(p.at) from TOPIC group by t",
        "insert into x by name select t as b, p as a from TOPIC",
        "with w as (select t as u from TOPIC) insert into main.x (a) (from w) returning b",
        "insert into x (a) select * from (select t from TOPIC)",
        "update x set a = o.t from TOPIC o",
        "update x set a = (select max(p.at) from TOPIC)",
        "merge into x using TOPIC o on a = o.s when matched then update set a = o.t",
        "select count(*) from (select t from TOPIC intersect select s from TOPIC)",
        "with w as (from TOPIC), v as (select s from w except select p.at from w) select count(*) from v",
        "select 1 where 'a' in (select s from TOPIC union all by name select t as s from TOPIC)",
        "create table y as select [t] as l from TOPIC union all select [s] from TOPIC",
        "select (select count(*) from (select o.t union select o.s)) from TOPIC o",
    ],
)
def test_a_time_that_goes_into_a_column_of_text_gives_a_warning(session_of, sql):
    at = "2024-03-25T10:00:00+02:00"
    session, run = session_of([json.dumps({"t": at, "p": {"at": at}, "s": "a"}).encode()])
    run(
        "create table x (a text, b timestamptz); insert into x select s, t from TOPIC;"
        "insert into x by name select t as b, s as a from TOPIC; insert into x (b) select p.at from TOPIC;"
        "with w as (from TOPIC) select count(*) from (from w union from w); update x set a = s from TOPIC;"
        "select t, s from TOPIC union by name select s, t from TOPIC; select 1"
    )
    assert not session.warnings()
    run(f"{sql}; select 1")
    assert "DuckDB's text" in session.warnings()[0]


def test_text_in_a_list_or_under_a_new_name_beside_a_time_gives_no_warning(session_of):
    session, run = session_of([b'{"t": "2024-03-25T08:00:00Z", "s": "a", "tags": ["a"]}'])
    for sql in (
        "select array_to_string(tags, ',') || tags[1] from TOPIC",
        "select unnest(tags) || 'a' from TOPIC",
        "select u || s from TOPIC, (values ('a')) v(u)",
        "select i || s from TOPIC, unnest(['a']) v(i)",
        "with w(x, y) as (select t, s from TOPIC) select y || 'a' from w",
        "select distinct s || 'a' from (select t, s from TOPIC union all select t, s from TOPIC)",
    ):
        assert run(sql) == [("aa",)] and not session.warnings(), sql


@pytest.mark.parametrize(
    ("first", "second", "effect"),
    [
        ("9", "abc", "becomes text"),
        ("true", "1", "true is 1"),
        ("9007199254740993", "0.5", "rounds integers"),
        ("2", "0.5", None),
        ("", "abc", None),
    ],
)
def test_a_union_that_changes_the_values_of_a_csv_file_warns(session_of, tmp_path, first, second, effect):
    session, run = session_of([b"{}"])
    (tmp_path / "a.csv").write_text(f"k,v\nx,{first}\ny,{first}\n")
    (tmp_path / "b.csv").write_text(f"k,w\nx,{second}\ny,{second}\n")
    run(f"select count(*) from (from '{tmp_path}/a.csv' union from '{tmp_path}/b.csv')")
    assert [effect in each for each in session.warnings()] == ([True] if effect else [])


@pytest.mark.parametrize("value", [b"Infinity", b"-Infinity", b"NaN", b'"NaN"'])
def test_comparing_a_field_without_a_finite_number_as_text_gives_a_warning(session_of, value):
    session, run = session_of([b'{"a": null}', b'{"a": %b}' % value])
    run("select a from TOPIC")
    assert not session.warnings()
    run("select count(*) from TOPIC where a in ('inf', 'nan')")
    assert "--columns a=double" in session.warnings()[0]


@pytest.mark.parametrize("sql", ["from TOPIC where a <> '1'", "from TOPIC l join TOPIC r on l.a = r.a"])
def test_a_placeholder_among_whole_numbers_is_not_tested_for_equality_without_a_warning(session_of, sql):
    session, run = session_of([b'{"a": "1"}', b'{"a": "n/a"}'])
    run(f"select count(*) {sql}")
    assert "--columns a=integer" in session.warnings()[0]


def test_text_that_is_computed_from_a_time_or_beside_it_gives_no_warning(session_of):
    session, run = session_of([b'{"p": {"at": "2024-03-25T08:00:00Z", "n": 1}}'])
    computed = "max(hour(p.at))::varchar, max(p.n) || '!', arg_max(p.n, p.at)::text, max(p.at::date)::text"
    assert run(f"select {computed} from TOPIC") == [("8", "1!", "1", "2024-03-25")] and not session.warnings()
    assert (
        run("select p.at, 'a' as s from TOPIC union select p.at, 'b' from TOPIC") and not session.warnings()
    )


def test_the_members_of_a_struct_are_not_taken_for_the_fields_of_the_topic(session_of):
    _, run = session_of([b'{"day": "2020-01-01", "p": {"day": "2024-03-25"}}'])
    for outputs, day in (("p.*", "2024-03-25"), ("p.*, _value", "2024-03-25"), ("o.*", "2020-01-01")):
        assert run(f"select day::varchar from (select {outputs} from TOPIC o)") == [(day,)]


def test_a_record_with_a_byte_order_mark_has_stored_text_too(session_of):
    _, run = session_of([b'\xef\xbb\xbf{"p": {"at": "2024-03-25T08:00:00Z"}}'])
    assert run("select p->>'at' from TOPIC") == [("2024-03-25T08:00:00Z",)]


def test_a_member_is_not_taken_for_its_namesake_in_another_column(session_of):
    session, run = session_of([b'{"before": {"price": "9"}, "after": {"price": 1, "more": {"none": {}}}}'])
    assert run("select max(after.price) from TOPIC") == [("1",)] and not session.warnings()
    run("select max(before.price) from TOPIC")
    assert "'price' in 'before'" in session.warnings()[0]


def test_old_records_have_the_newest_names_and_defaults_and_their_branch(registry, session_of):
    def written(fields, value):
        schema = [{"type": "record", "name": each, "fields": fields} for each in ("Paid", "Refunded")]
        return RegistrySerializer(registry.url, "history", schema).encode(value)

    old = written(
        [{"name": "amt", "type": "int"}, {"name": "x", "type": "int"}], ("Refunded", {"amt": 10, "x": 1})
    )
    amount, shop = {"name": "amount", "type": "long", "aliases": ["amt"]}, {"name": "shop", "type": "string"}
    new = written([amount, shop | {"default": "web"}], ("Paid", {"amount": 5, "shop": "a"}))
    session, run = session_of([old, new])
    found = run("select _branch, amount, shop, x from TOPIC order by _offset")
    assert found == [("Refunded", "10", "web", "1"), ("Paid", "5", "a", None)] and not session.warnings()
    assert run("select _value from TOPIC where _offset = 0") == [('{"Refunded":{"amt":10,"x":1}}',)]


def test_a_query_that_takes_fields_for_text_has_the_answer_of_the_basic_types(session_of):
    values = [b'{"n": 1, "t": "2024-03-25T10:00:00+02:00", "s": {"at": "2024-03-25T10:00:00Z"}, "l": ["a"]}']
    values.append(b'{"n": 2, "s": {"x": 1.5}}')
    (_, run), (_, basic) = session_of(values), session_of(values, types="basic")
    for sql in (
        "select t::varchar, cast(l as text), s::json from TOPIC",
        """select count(*) from TOPIC where s::varchar like '%"x":1%'""",
        "select s->>'at', s->'at', json_keys(s), json_exists(s, '$.x') from TOPIC",
        "select t || '!', concat(l, '!') from TOPIC",
        "select t[1:10] from TOPIC",
        """select count(*) from TOPIC where contains(l, '"a"')""",
        "select j.key from TOPIC o, json_each(o.s) j order by j.key",
        "select string_agg(t, ',') from TOPIC",
        "select s->>'at', count(*) from TOPIC where n = 1 group by all",
        "select t::varchar, l from (from TOPIC) where n = 1",
        "with a as (from TOPIC), b as (from a) select s::varchar from b order by n",
    ):
        assert run(sql) == basic(sql), sql


def test_an_export_has_the_stored_text_of_what_it_casts(session_of, tmp_path):
    _, run = session_of([b'{"t": "2024-03-25T10:00:00+02:00", "s": {"x": 1}}'])
    path, query = tmp_path / "out.csv", "select t::varchar, s::varchar from TOPIC"
    ((text,),) = run(f"copy ({query}) to '{path}' (header false); select content from read_text('{path}')")
    assert text == '2024-03-25T10:00:00+02:00,"{""x"":1}"\n'


@pytest.mark.parametrize("number", ["1,200.50", "1.200,50", "9,90", "$9.90", "9,90 €", "12%"])
def test_ordering_formatted_numbers_gives_a_warning(session_of, number):
    session, run = session_of([json.dumps({"p": each}).encode() for each in (number, "900")])
    run("select max(p) from TOPIC")
    assert "'p' holds numbers but is text" in session.warnings()[0]


@pytest.mark.parametrize(
    ("column", "values"),
    [
        ("_value", [b"9", b"100"]),
        ("t", [b'{"t": "25/03/2024"}', b'{"t": "25/03/2020"}', b'{"t": "2020-03-25"}']),
    ],
)
def test_ordering_bare_numbers_or_a_mixture_of_times_gives_a_warning(session_of, column, values):
    session, run = session_of(values)
    run("from TOPIC order by _offset")
    assert not session.warnings()
    run(f"select max({column}) from TOPIC")
    assert "letter by letter" in session.warnings()[0]


def test_ordering_durations_as_text_gives_a_warning_whose_advice_works(session_of):
    values = [b'{"d": "PT9S"}', b'{"d": "PT10S"}']
    session, run = session_of(values)
    assert run("select count(*) from TOPIC where d = 'PT9S'") == [("1",)]
    assert not session.warnings()
    run("select max(d) from TOPIC")
    assert "d=interval" in session.warnings()[0]
    _, run = session_of(values, columns={"d": "interval"})
    assert run("select arg_max(_offset, d) from TOPIC") == [("1",)]


def test_a_csv_file_has_its_own_name(session_of, tmp_path):
    _, run = session_of([b"{}"])
    (tmp_path / "a.csv").write_text("name,n\nx,1\n")
    (tmp_path / "b.csv").write_text("filename;n\nx;1,5\n")
    assert run(f"select filename from '{tmp_path}/a*.csv'") == [(str(tmp_path / "a.csv"),)]
    assert run(f"select filename, n from '{tmp_path}/b.csv'") == [("x", "1.5")]


def test_a_time_is_compared_as_a_time_under_every_name(session_of):
    _, run = session_of([b'{"t": "2024-03-25T10:00:00+02:00"}'])
    for table in (
        "(select t as u from TOPIC)",
        "(select a as u from (select t as a from TOPIC))",
        "(with w(u) as (select t from TOPIC) from w)",
        "(with w as (select t as u from TOPIC) select distinct u from w)",
        "(select t from TOPIC) as w(u)",
    ):
        assert run(f"select count(*) from {table} where u < '2024-03-25 09:00'") == [("1",)], table


def test_a_value_that_the_inferred_time_does_not_hold_fails_the_query(session_of):
    _, run = session_of([b'{"d": "soon"}' if n == 550 else b'{"d": "2024-03-25"}' for n in range(1_100)])
    with pytest.raises(CommandError, match="offset 550"):
        run("select max(d) from TOPIC")


def test_another_spelling_of_an_inferred_uuid_is_not_taken_for_the_same_value(session_of):
    text = b"0f8fad5b-d9cb-469f-a165-70867728950e"
    _, run = session_of([b'{"u": "%b"}' % (text.upper() if n == 550 else text) for n in range(1_100)])
    with pytest.raises(CommandError, match="offset 550"):
        run("select count(distinct u) from TOPIC")


def test_comparing_bytes_with_a_string_gives_a_warning(registry, session_of):
    session, run = session_of([avro(registry, record(b="bytes"), {"b": b"ab"})])
    assert run("select count(*) from TOPIC where b = from_base64('YWI=')") == [("1",)]
    assert not session.warnings()
    run("select count(*) from TOPIC where b in ('YWI=')")
    assert "from_base64" in session.warnings()[0]


def test_a_query_that_stops_early_still_names_the_fields_that_it_left_out(session_of):
    session, run = session_of([b'{"n": 1, "rare": 1}' if n == 550 else b'{"n": 1}' for n in range(30_000)])
    assert len(run("from TOPIC limit 600")) == 600
    assert "'rare'" in session.warnings()[0]


def test_counting_needs_no_field_to_fit(session_of):
    _, run = session_of([b'{"n": 1.5}' if n == 550 else b'{"n": 1}' for n in range(1_100)])
    assert run("select count(*) from TOPIC") == [("1100",)]


@pytest.mark.parametrize(
    ("schema", "key", "condition"),
    [
        ("long", 42, "_key = 42"),
        ("string", "bob", "_key = 'bob'"),
        (record(id="int"), {"id": 7}, "_key.id = 7"),
    ],
)
def test_keys_have_the_type_of_their_schema(registry, session_of, schema, key, condition):
    _, run = session_of([b"{}"], keys=[avro(registry, schema, key)])
    assert run(f"select count(*) from latest.TOPIC where {condition}") == [("1",)]


def test_versions_of_a_schema_share_the_wider_type(registry, session_of):
    def money(scale):
        return record(p={"type": "bytes", "logicalType": "decimal", "precision": 5, "scale": scale})

    _, run = session_of([avro(registry, money(scale), {"p": b"\x01"}) for scale in (1, 3)])
    assert run("select sum(p), any_value(typeof(p)) from TOPIC") == [("0.101", "DECIMAL(7,3)")]


def test_times_beyond_pythons_years_and_infinite_doubles_can_be_read(registry, view, session_of):
    schema = record(t={"type": "long", "logicalType": "timestamp-millis"}, f="double")
    never, early = (avro(registry, schema, {"t": t, "f": float("inf")}) for t in (2**63 - 1, -(10**14)))
    assert RegistrySerializer(registry.url).decode(never)["t"] == 2**63 - 1
    assert view.decode(never) == b'{"t":"+292278994-08-17T07:12:55.807Z","f":"Infinity"}'
    _, run = session_of([never, early])
    assert run("select max(t), epoch_ms(min(t)) from TOPIC") == [("infinity", str(-(10**14)))]


def test_a_view_keeps_the_digits_of_json_and_of_confluents_decimals(registry, view):
    prefix = registry.add("s", "{}", "JSON").to_bytes(5)
    assert view.decode(prefix + b'{"n": 1.000000000000000001}') == b'{"n":1.000000000000000001}'
    file = descriptor_pb2.FileDescriptorProto(syntax="proto3", dependency=["confluent/type/decimal.proto"])
    file.message_type.add(name="R").field.add(
        name="p", number=1, type=11, label=3, type_name=".confluent.type.Decimal"
    )
    prefix = registry.add("s", base64.b64encode(file.SerializeToString()).decode(), "PROTOBUF").to_bytes(5)
    assert view.decode(prefix + bytes.fromhex("00 0a06 0a0207c6 1802")) == b'{"p":[19.90]}'


async def test_keys_that_only_look_like_schema_ids_cost_few_requests(registry, view, monkeypatch):
    monkeypatch.setattr(serializer, "RECHECK_S", 0)
    keys, key_view = [struct.pack(">q", 10**14 + n * 10**11) for n in range(2_000)], view.for_keys()
    registry.requests.clear()
    while not key_view.can_decode(keys):
        await key_view.prepare(keys)
    for lookup in view._registry._lookups.values():  # They must not outlive the registry.
        lookup.join()
    assert list(map(key_view.decode, keys)) == keys and len(registry.requests) < 100
    assert view.decode(avro(registry, record(new="string"), {"new": "ab"})) == b'{"new":"ab"}'


@pytest.mark.parametrize("options", [{}, {"columns": {"cents": "integer"}}])
def test_a_renamed_field_is_also_found_under_its_earlier_name(registry, session_of, options):
    def sale(**field):
        return {"type": "record", "name": "Renamed", "fields": [{"type": "long", **field}]}

    versions = {"cents": sale(name="cents"), "amount": sale(name="amount", aliases=["cents"])}
    values = [
        RegistrySerializer(registry.url, "renamed", it).encode({name: 5}) for name, it in versions.items()
    ]
    session, query = session_of(values, **options)
    everything = query("from TOPIC")
    assert query("select sum(cents), sum(amount) from TOPIC") == query("select 10, 10")
    assert query("select t.CENTS from log.TOPIC t where _offset = 1") == query("select 5")
    assert query("from TOPIC") == everything and session.warnings() == []
    shadowed = query("from (values (7)) p(cents) where cents in (select cents from TOPIC)")
    assert ["now named 'amount'" in each for each in session.warnings()] == [True] * len(shadowed)


@pytest.mark.parametrize(
    ("values", "added"),
    [
        (["03:45"], "seconds"),
        ([{"laps": ["03:45"]}], "seconds"),
        (["2024-03-01T10:00:00", "2024-03-01T10:00:00+02:00"], "the time zone UTC"),
        (["2024-03-01", "2024-03-01T10:00:00"], "a time of day"),
        (["03:45:10"], None),
    ],
)
def test_a_query_warns_of_what_an_inferred_type_adds_to_a_time(session_of, values, added):
    session, query = session_of([json.dumps({"n": 1, "t": each}).encode() for each in values])
    query("select n from TOPIC")
    assert session.warnings() == []
    query("select t from TOPIC")
    assert [f"adds {added}" in each and "t=text" in each for each in session.warnings()] == [True] * bool(
        added
    )
