"""A column that an odd record has degraded warns once, with the offset and a declaration that mends it."""

import json
import shlex
from base64 import b64encode

import pytest
from google.protobuf import descriptor_pb2, text_format

from streamctl.errors import CommandError
from streamctl.formats.lines import BLANK_NOTE, LineRows
from streamctl.sql.session import Options, Session
from streamkeep.datatypes.declarations import parse_declarations
from streamkeep.tables import ColumnError, TopicTable, to_arrow
from tests.unit.tables import test_sql_types
from tests.unit.tables.test_decoding import batch
from tests.unit.tables.test_sql_session import rows
from tests.unit.tables.test_sql_types import avro, record
from tests.unit.tables.test_topic_table import put

registry, view, session_of = test_sql_types.registry, test_sql_types.view, test_sql_types.session_of
MORNING = "2024-03-25T08:00:00Z"


def encoded(values):
    return [json.dumps(each).encode() for each in values]


def drifting(usual, odd, at):
    return encoded({"n": n, "a": odd if n == at else usual} for n in range(1_100))


def advised(warning):
    words = shlex.split(warning.rpartition("Use --columns ")[2].removesuffix("."))
    return {"columns": parse_declarations(words[0]), "on_error": "null" if words[1:] else "raise"}


@pytest.mark.parametrize("at", [0, 550, 1_099])
@pytest.mark.parametrize(
    ("usual", "odd"),
    [
        (9, "10"),
        (9.5, "n/a"),
        (True, "yes"),
        (MORNING, "soon"),
        ([1, 2], "none"),
        ([{"sku": 1}], [{"sku": "1-B"}]),
        ({"t": MORNING}, {"t": ""}),
    ],
)
def test_an_odd_record_fails_the_query_wherever_it_is(session_of, usual, odd, at):
    session, run = session_of(drifting(usual, odd, at))
    assert run("select max(n) from TOPIC") == [("1099",)] and not session.warnings()
    with pytest.raises(CommandError, match=f"offset {at}: field 'a'"):
        run("select max(a) from TOPIC")


@pytest.mark.parametrize("at", [0, 550])
def test_an_odd_record_that_converts_exactly_leaves_the_type_as_it_is(session_of, at):
    session, run = session_of(drifting([{"sku": "x"}], [{"sku": 7}], at))
    assert run("select sum(len(a)), min(a[1].sku) from TOPIC") == [("1100", "7")] and not session.warnings()


@pytest.mark.parametrize("at", [7, 550])
@pytest.mark.parametrize(
    ("usual", "odd", "expression", "answer"),
    [(9, "10", "max(a)", "10"), ([{"sku": 1}], [{"sku": "1-B"}], "sum(len(a))", "1100")],
)
def test_the_advice_for_an_odd_record_keeps_the_kind_of_its_column(
    session_of, *, usual, odd, at, expression, answer
):
    _, run = session_of(values := drifting(usual, odd, at))
    with pytest.raises(CommandError) as raised:
        run(query := f"select {expression} from TOPIC")
    (declared,) = shlex.split(raised.value.message.partition("--columns ")[2].partition(" to keep")[0])
    _, run = session_of(values, columns=parse_declarations(declared))
    assert run(query) == [(answer,)]


@pytest.mark.parametrize(
    ("usual", "odd", "at", "expression", "answer"),
    [
        (None, MORNING, 550, "count_if(a < '2024-03-25 12:00')", "1"),
        ({"t": None}, {"t": MORNING}, 550, "count_if(a.t < '2024-03-25 12:00')", "1"),
        ([], [[1, 2]], 550, "sum(len(a[1]))", "2"),
    ],
)
def test_a_degraded_column_warns_once_with_advice_that_mends_it(
    session_of, *, usual, odd, at, expression, answer
):
    session, run = session_of(values := drifting(usual, odd, at))
    assert run("select max(n) from TOPIC") and not session.warnings()
    run(query := f"select {expression} from TOPIC")
    (warning,) = session.warnings()
    assert f"offset {at}" in warning and "'a'" in warning
    session, run = session_of(values, **advised(warning))
    assert run(query) == [(answer,)]
    assert all("read with nulls" in each for each in session.warnings())


def test_strings_in_a_map_of_unions_match_after_the_advice(registry, session_of):
    schema = record(a={"type": "map", "values": ["string", "long"]})
    session, run = session_of(values := [avro(registry, schema, {"a": {"plan": "gold", "n": 1, "m": 2}})])
    run(query := "select a['plan'] = 'gold' from TOPIC")
    session, run = session_of(values, **advised(*session.warnings()))
    assert run(query) == [("true",)] and not session.warnings()


def test_strings_among_free_form_values_are_named(caplog):
    def read(value, declared):
        headers = {0: [("streamkeep.types", declared)]}
        to_arrow(batch(*encoded([{"a": value}]), headers=headers), types="full")
        return caplog.text

    assert not read({"plan": {"name": "gold"}, "seats": 1}, b"a=map<text, json>")
    assert not read("gold", b"a=json")
    assert "map<text, text>" in read({"seats": 1, "plan": "gold"}, b"a=map<text, json>")


@pytest.mark.parametrize("odd", ["2024-03-25T08:00:00", "2024-03-25"])
@pytest.mark.parametrize("at", [7, 550])
@pytest.mark.parametrize("within", [str, lambda time: {"t": time}, lambda time: [{"t": time}]])
def test_a_time_without_the_zone_of_the_others_is_named(session_of, odd, at, within):
    session, run = session_of(drifting(within(MORNING), within(odd), at))
    run("select max(a) from TOPIC")
    (warning,) = session.warnings()
    assert "adds the time zone UTC" in warning


@pytest.mark.parametrize("is_set", [False, True])
def test_field_masks_and_empty_messages_are_read_without_a_warning(registry, session_of, is_set):
    schema = text_format.Parse(
        """syntax: "proto3" dependency: ["google/protobuf/field_mask.proto", "google/protobuf/empty.proto"]
        message_type { name: "E"
            field { name: "masks" number: 1 label: LABEL_REPEATED type_name: ".google.protobuf.FieldMask" }
            field { name: "e" number: 2 type_name: ".google.protobuf.Empty" }
            field { name: "i" number: 3 type_name: ".I" } }
        message_type { name: "I" field { name: "e" number: 1 type_name: ".google.protobuf.Empty" } }""",
        descriptor_pb2.FileDescriptorProto(),
    )
    prefix = registry.add("m", b64encode(schema.SerializeToString()).decode(), "PROTOBUF").to_bytes(5) + b"\0"
    session, run = session_of([prefix + (b"\n\3\n\1a\x12\0\x1a\2\n\0" if is_set else b"")])
    assert run("select len(masks), e, i.e from TOPIC") == [("1", "{}", "{}") if is_set else ("0", None, None)]
    assert not session.warnings()


def test_a_key_without_the_schema_of_the_others_is_named(registry, session_of):
    keys = [avro(registry, "long", 9), avro(registry, "long", 10), b"test"]
    session, run = session_of([b"{}"] * 3, keys)
    run(query := "select max(_key) from TOPIC")
    _, run = session_of([b"{}"] * 3, keys, **advised(*session.warnings()))
    assert run(query) == [("10",)]


@pytest.mark.parametrize("column", ["_key", "_value"])
def test_one_record_does_not_make_text_binary(session_of, column):
    texts = [b'{"c": "Bonn"}', b'{"c": "Bonn"}', b'{"c": "K\xf6ln"}']
    _, run = session_of(texts, texts)
    with pytest.raises(CommandError, match="offset 2"):
        run(query := f"select count({column}->>'c') from TOPIC")
    _, run = session_of(texts, texts, on_error="null")
    assert run(query) == [("2",)]


def test_a_value_that_does_not_fit_a_published_type_is_named():
    values = encoded({"a": each} for each in ("9.90", "10.00", "free"))
    with pytest.raises(ColumnError, match=r"offset 12.*decimal\(9,2\)"):
        to_arrow(batch(*values, headers={0: [("streamkeep.types", b"a=decimal(9,2)")]}), types="full")


@pytest.mark.parametrize("at", [7, 550])
def test_another_spelling_of_a_field_is_named(session_of, at):
    session, run = session_of(encoded({"n": n, "userID" if n == at else "userId": 7} for n in range(1_100)))
    run('select count("userID") from TOPIC')
    (warning,) = session.warnings()
    assert f"offset {at}" in warning and "'userID'" in warning


@pytest.mark.parametrize("usual", [{}, {"userId": None}, {"kind": "UserID", "by": {"USERID": 1}}])
def test_one_other_spelling_of_an_optional_field_is_found_among_many_nulls(session_of, usual):
    values = [{"userId": 7, "n": 1}, *[usual] * 3_000]
    session, run = session_of(encoded(values))
    assert run(query := "select count(userId) from TOPIC") and not session.warnings()
    values[2_222] = {"userID": 7}
    session, run = session_of(encoded(values))
    assert run(query) and "offset 2222" in session.warnings()[0]


def test_another_spelling_in_an_unsampled_schema_is_found(registry, session_of):
    values = [avro(registry, record(userId=["null", "long"], n="long"), {"userId": None, "n": 1})] * 3_000
    values[2_222] = avro(registry, {**record(userID="long"), "name": "Other"}, {"userID": 7})
    session, run = session_of(values)
    assert run("select count(userId) from TOPIC") and "offset 2222" in session.warnings()[0]


def test_a_spelling_that_leaves_the_old_one_null_is_named(session_of):
    session, run = session_of(encoded([{"userId": 7}, {"userId": None, "userID": 7}]))
    assert run("select count(userId) from TOPIC") and "offset 1" in session.warnings()[0]


def test_two_fields_that_differ_in_case_warn_only_a_query_that_gets_the_wrong_one(session_of):
    session, run = session_of([b'{"e": "trade", "E": 5}', b'{"e": null, "E": 6}'])
    assert run("select e, E_1, * from TOPIC") and not session.warnings()
    run('select "E" from TOPIC')
    assert "'E_1'" in session.warnings()[0]


@pytest.mark.parametrize(("types", "latest"), [("basic", False), ("full", False), ("full", True)])
def test_a_dataframe_names_an_odd_record(cluster, client, types, latest):
    put(client, topic := cluster.topic(), drifting(1, "x", 7), keys=encoded(range(1_100)))
    with pytest.raises(ColumnError, match="offset 7"):
        TopicTable(client, topic, types=types, latest=latest).to_arrow()


@pytest.mark.parametrize(
    ("values", "options"),
    [
        (drifting([1], ["x"], 7), {"types": "basic"}),
        (drifting(None, MORNING, 550), {"types": "basic"}),
        (drifting([1], ["x"], 7), {"columns": {"a": "text"}}),
        (drifting("a remark", MORNING, 7), {}),
        (drifting(None, "a remark", 550), {}),
        (drifting(1, 1.5, 7), {}),
        (encoded({"a": {f"id{n}": 1}} for n in range(300)), {}),
        ([n.to_bytes(4) for n in range(130)], {}),
        ([b"a", b"b", b"\xff"], {"columns": {"_value": "binary"}}),
    ],
)
def test_a_column_with_its_natural_or_requested_type_gives_no_warning(cluster, client, values, options):
    put(client, topic := cluster.topic(), values)
    TopicTable(client, topic, on_notice=(notices := []).append, **{"types": "full", **options}).to_arrow()
    assert notices == []


def test_an_error_that_a_mixture_causes_names_a_record(session_of):
    _, run = session_of(encoded([{"a": [1, 2, "x"]}] * 3))
    with pytest.raises(CommandError, match=r"offset 0 .*--columns"):
        run("select list_sum(a) from TOPIC")


@pytest.mark.parametrize(("is_console", "advice"), [(False, "--columns"), (True, "Column types")])
def test_a_field_that_the_sample_missed_gets_advice(cluster, client, tmp_path, is_console, advice):
    put(client, topic := cluster.topic(), [b'{"s": {"x": 1}}'])
    with Session(client, [topic], Options(str(tmp_path), is_restricted=is_console)) as session:
        for name in ("rare", "t.rare", "s.rare", "rare.x", "sum(user)", "user::date"):
            with pytest.raises(CommandError, match=advice):
                rows(session, f'select {name} from "{topic}" t')
        assert rows(session, f'select user from "{topic}", (select 1 as user)') == [("1",)]
        assert not session.warnings()
        rows(session, f'select user from "{topic}"')
        assert "user=text" in session.warnings()[0]


@pytest.mark.parametrize("broken", [b"{", b"", b'{"a": "x"}'])
@pytest.mark.parametrize("replacement", [b'{"a": 0}', None])
def test_only_the_latest_record_of_a_key_must_fit(cluster, client, broken, replacement):
    def read(latest=True):
        return TopicTable(client, topic, latest=latest, columns={"a": "integer"}).to_arrow()["a"].to_pylist()

    topic = cluster.topic(settings={"cleanup_policy": "compact"})
    put(client, topic, [b'{"a": 1}', broken], keys=[b"other", b"k"])
    with pytest.raises(ColumnError, match="offset 1"):
        read()
    put(client, topic, [replacement], keys=[b"k"])
    assert sum(read()) == 1
    with pytest.raises(ColumnError, match="offset 1"):
        read(latest=False)


@pytest.mark.parametrize(
    ("chunks", "is_noted"),
    [
        ([b'{"a": 1}\n', b"\n"], True),
        ([b'{"a": 1}\r\n\r\n'], True),
        ([b'{"a": 1}\n'], False),
        ([b"a\n\n"], False),
    ],
)
def test_produce_points_out_a_blank_line_among_json(chunks, is_noted):
    reader = LineRows(separator=None, max_record_bytes=10_000)
    assert any(BLANK_NOTE in reader.feed(each).notes for each in chunks) == is_noted
