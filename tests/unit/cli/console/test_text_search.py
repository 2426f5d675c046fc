"""A search finds whatever the console shows of a record, however the record spells it."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from streamctl.console.codecs import parsed, shown
from streamctl.console.records.field_filter import FieldCondition
from streamctl.console.records.text import formatted, pattern_of, preview
from streamctl.escaping import escape_text

TEXTS = st.text('aÖüé東😀 "\\/$.+[<\n\x01', min_size=1, max_size=8)
VALUES = st.dictionaries(TEXTS, TEXTS | st.integers() | st.lists(TEXTS, max_size=2), min_size=1, max_size=3)


@settings(max_examples=150, derandomize=True, deadline=None)
@given(VALUES, st.booleans(), st.sampled_from([(",", ":"), (", ", ": ")]))
def test_plain_text_finds_every_line_that_is_shown_and_every_string(value, is_ascii, separators):
    data = json.dumps(value, ensure_ascii=is_ascii, separators=separators).encode()
    panes = ["".join(text for _, text in formatted(data, form)[0]) for form in ("json", "text")]
    lines = [line.strip() for pane in panes for line in escape_text(pane).split("\n")]
    for text in (*lines, preview(data).removesuffix("…"), *value, *map(str.upper, value)):
        assert pattern_of(text, is_plain=True).search(data), text


@pytest.mark.parametrize(
    ("pattern", "data", "is_found"),
    [
        ("Müller", rb'"M\u00fcller"', True),
        ("Müller", "Mu\u0308ller".encode(), True),
        ("Müller", rb'"M\\u00fcller"', False),
        ("(?i)özil", "ÖZIL".encode(), True),
        ("[Ä]", "Ö".encode(), False),
        ("^.$", "東".encode(), True),
        ('"id": 77,', b'{"id":77,"a":1}', True),
        ("a, b", b'{"text":"a,b"}', False),
        (r"\x00\xff", b"\0\xff", True),
    ],
)
def test_a_regular_expression_matches_characters(pattern, data, is_found):
    assert pattern_of(pattern).search(data) == is_found


def test_a_field_filter_compares_numbers_as_numbers_and_keeps_their_digits():
    data = (
        b'{"total":9.90,"quoted":"100.00","id":9007199254740993,"a.b":{"c":[{"d":"K\\u00f6ln"}]},"paid":true}'
    )
    true = [
        "total<25",
        "total=9.9",
        "quoted>25",
        "id>9007199254740992",
        "a.b.c.d = Köln",
        "paid=true",
        "id!=x",
    ]
    false = [
        "total>25",
        "id=9007199254740992",
        'total="9.90"',
        'paid="true"',
        "absent!=1",
        "a.b.c.d>1",
        "paid=1",
    ]
    assert [each for each in true + false if FieldCondition(each).search(data)] == true
    with pytest.raises(ValueError, match="must look like"):
        FieldCondition("total")


def test_a_field_filter_takes_both_spellings_of_not_equal():
    values = [b'{"s": "paid"}', b'{"s": "open"}']
    for text in ("s!=paid", "s <> paid"):
        assert list(filter(FieldCondition(text).search, values)) == values[1:]


def test_a_field_filter_compares_times_as_times():
    data = b'{"at": "2024-03-25T10:00:00+02:00", "day": "2024-03-25", "note": "soon"}'
    true = ["at<2024-03-25 09:00", "at=2024-03-25T08:00:00Z", "at>2024-03-25", "day=2024-03-25", "at>2024-03"]
    false = ["at>2024-03-25 09:00", "at='2024-03-25T08:00:00Z'", "note>2024-03-25", "at>09:00"]
    assert [each for each in true + false if FieldCondition(each).search(data)] == true


@pytest.mark.parametrize(
    ("form", "text", "stored"),
    [
        ("int32", "-2", b"\xff\xff\xff\xfe"),
        ("int64", "258", b"\0\0\0\0\0\0\1\2"),
        ("base64", "AP8=", b"\0\xff"),
    ],
)
def test_a_format_shows_what_was_typed_and_refuses_what_does_not_fit(form, text, stored):
    assert (parsed(text, form, "key"), shown(stored, form)) == (stored, text.encode())
    with pytest.raises(ValueError, match="the key"):
        parsed("9" * 21, form, "key")
