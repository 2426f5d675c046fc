"""The pure parts of the records page: filters, columns, typed times and drafts."""

import json
import random
from datetime import UTC, datetime

import duckdb
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from streamctl.console.codecs import TITLES
from streamctl.console.records.drafts import bytes_of, draft_of, headers_text, parse_headers
from streamctl.console.records.field_filter import FieldCondition
from streamctl.console.records.fields import FieldNames, cells, columns_text, parse_columns
from streamctl.console.records.matching import _with_key
from streamctl.console.records.positions import parse_bounds, position_text
from streamctl.escaping import escape_text
from streamkeep.datatypes.time_bounds import exact_condition

ORDER = (
    b'{"status":"paid","total":150.10,"items":[{"sku":"tea"},{"sku":"cup"}],'
    b'"first name":"O\'Neil Jr","to":"OR"}'
)
NOW_MS = int(datetime(2026, 2, 3, 23, 30, tzinfo=UTC).timestamp()) * 1_000


def test_random_filters_select_what_duckdb_selects():
    rng, texts = random.Random(1), ["a", "b and c", "it's", "x>1", ""]
    rows = [(rng.choice([None, -1, 2, 10]), rng.choice([None, *texts])) for _ in range(40)]
    values = [
        json.dumps({k: v for k, v in zip("ns", row, strict=True) if v is not None}).encode() for row in rows
    ]

    def condition(depth):
        if depth and rng.random() < 0.7:
            joined = rng.choice([" and ", " OR "]).join([condition(depth - 1), condition(depth - 1)])
            return rng.choice([joined, f"({joined})"])
        sign, text = (
            rng.choice(["=", "!=", "<>", "<", " <= ", ">", ">="]),
            rng.choice(texts).replace("'", "''"),
        )
        return rng.choice([f"n{sign}{rng.choice([2, 2.5, 10])}", f"s{sign}'{text}'"])

    with duckdb.connect() as database:
        database.execute("create table t (n int, s text)").executemany("insert into t values (?, ?)", rows)
        for text in (condition(3) for _ in range(200)):
            found = [
                row for row, value in zip(rows, values, strict=True) if FieldCondition(text).search(value)
            ]
            assert found == database.table("t").filter(text).fetchall(), text


def test_paths_reach_into_lists_and_words_need_no_quotes():
    true = [
        "items[0].sku=tea",
        "items[-1].sku=cup",
        "items[*].sku=cup",
        "first name=O'Neil Jr",
        "to=OR&&total>1",
    ]
    false = ["items[1].sku=tea", "items[2].sku!=tea", "status[0]=p"]
    assert [each for each in true + false if FieldCondition(each).search(ORDER)] == true


@pytest.mark.parametrize(
    ("text", "said"),
    [
        *[
            (each, "not understood")
            for each in (
                "status=paid total>1",
                "status=paid, total>1",
                "status=paid and",
                "status=paid or open",
                "total=>1",
                "1<total<200",
                "status='paid",
                "status=~pa",
                "(total>1",
                "status in (paid)",
                "status!=a total>1",
                "(" * 50,
            )
        ],
        ("value.status=paid", "has the field 'value.status'; did you mean 'status'?"),
        ("status=open and totl>1", "has the field 'totl'; did you mean 'total'?"),
        ("status=paid or items[5].sku=tea", "has the field 'items[5].sku'"),
        ("total>1,000", "compared with the text '1,000'"),
        ("_timestamp>yesterday", "compared with the text 'yesterday'"),
    ],
)
def test_a_mistyped_filter_is_never_answered_with_silence(text, said):
    (names := FieldNames()).add([ORDER])
    try:
        (condition := FieldCondition(text)).observe([ORDER])
        condition.search(ORDER)
        (message,) = condition.doubts(names)
    except ValueError as error:
        message = str(error)
    assert said in message


@pytest.mark.parametrize("value", ["War and Peace", "/a?b=c", "Bonn (Rhein)", "YQ==", ""])
def test_one_equality_needs_no_quotes_if_a_record_has_that_value(value):
    condition, data = FieldCondition(f"title={value}"), json.dumps({"title": value}).encode()
    condition.observe([data])
    assert condition.search(data) and condition.doubts(FieldNames()) == []


@pytest.mark.parametrize("value", [ORDER, b"not JSON", None])
def test_the_condition_that_sql_names_is_a_filter_for_any_value(value):
    condition = FieldCondition(exact_condition(NOW_MS, NOW_MS + 2))
    assert [each for each in range(-1, 3) if condition.search(value, NOW_MS + each)] == [0, 1]
    assert not condition.unreadable


@pytest.mark.parametrize("text", ["title!=", "title<>"])
def test_not_equal_without_a_value_finds_what_is_not_empty(text):
    condition = FieldCondition(text)
    assert condition.search(b'{"title": "a"}') and not condition.search(b'{"title": ""}')


def test_one_comparison_needs_no_quotes_around_its_field():
    assert FieldCondition("price (EUR)>5").search(b'{"price (EUR)": 6}')


def test_columns_keep_digits_and_any_name():
    paths = ("total", "items.sku", "items[0]", 'a,"b"')
    assert cells(ORDER, parse_columns(columns_text(paths))) == ["150.10", "tea, cup", '{"sku":"tea"}', None]


@pytest.mark.parametrize(
    ("texts", "meaning"),
    [
        ("9h30m|2026-02-03T15:00+01:00|2026-02-03 2:00 PM|2026-02-03 15:00 CET", "2026-02-03 14:00:00 UTC"),
        ("2026-02-02|@2026-02-02|2026-02-02 00:00:00 UTC", "2026-02-02 00:00:00 UTC"),
        ("60m|@-1h| 1h ", "2026-02-03 22:30:00 UTC"),
        ("2026-02-04 0:15 +01:00|2026-02-03 23:15:00.000", "2026-02-03 23:15:00 UTC"),
        ("2632|2,632", "offset 2632"),
        ("-5", "the last 5 of each partition"),
    ],
)
def test_a_position_is_typed_as_on_the_command_line(texts, meaning):
    for text in texts.split("|"):
        assert position_text(parse_bounds(text, "", now_ms=NOW_MS)[0]) == meaning, text


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        *((text, "is not an offset") for text in ("03/04/2026", "14.30", "yesterday", "-")),
        *((text, "is not a time") for text in ("2026-02-03 14:00 CST", "2026-02-03 08.30", "@")),
        ("14:00", "time of day without a date"),
        ("100:200", "is a range"),
    ],
)
def test_an_ambiguous_or_impossible_time_is_refused(text, reason):
    with pytest.raises(ValueError, match=reason):
        parse_bounds(text, "", now_ms=NOW_MS)


def test_a_range_that_ends_before_it_starts_is_refused():
    with pytest.raises(ValueError, match="ends before it starts"):
        parse_bounds("1h", "2h", now_ms=NOW_MS)


TEXTS = st.text("a =\\nx0\r\n\t\0\u202eü", max_size=8)


@settings(max_examples=200, derandomize=True, deadline=None)
@given(TEXTS, st.binary(max_size=8) | TEXTS.map(str.encode), st.sampled_from(list(TITLES)))
def test_a_draft_passes_through_a_page_without_losing_a_byte(name, data, form):
    draft, headers = draft_of(data, data, form), [(name, data)] * 2
    assert bytes_of(draft._replace(text=escape_text(draft.text)), data, "value") == data
    assert parse_headers(escape_text(headers_text(headers))) == headers


def test_a_key_with_a_schema_is_found_however_its_json_is_typed():
    shown = [b'{"id":1,"shop":"a"}', b'{"id":12,"shop":"a"}', b'{"id":1,"shop":"a"}', None]
    stored = [b"\0first", b"\0second", shown[2], None]
    assert _with_key('{"shop": "a", "id": 1}', stored, shown, range(4)) == [0]


def test_a_filter_that_is_nested_too_deeply_is_told_the_limit():
    assert FieldCondition("(" * 20 + "total>1 and total<200" + ")" * 20).search(ORDER)
    with pytest.raises(ValueError, match="at most 20 levels of parentheses"):
        FieldCondition("(" * 21 + "total>1 and total<200" + ")" * 21)
