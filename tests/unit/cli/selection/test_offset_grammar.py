from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamctl.formats.batch_text import moment
from streamctl.selection.offset_grammar import (
    MAX_OFFSET,
    Kind,
    OffsetRange,
    OffsetSyntaxError,
    Position,
    parse_offsets,
    parse_span,
    resolve,
    since,
    unit_question,
)
from streamkeep_common.limits import MAX_TIMESTAMP_MS

NOW_MS = 1_700_000_000_000
START, END = Position(Kind.START), Position(Kind.END)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("start", START),
        ("beginning", START),
        ("end", END),
        ("0", Position(Kind.OFFSET, 0)),
        ("42", Position(Kind.OFFSET, 42)),
        ("-100", Position(Kind.LAST, 100)),
        ("@1357034400000", Position(Kind.TIME, 1_357_034_400_000)),
        ("@2013-01-01", Position(Kind.TIME, 1_356_998_400_000)),
        ("@2013-01-01T10:00:00Z", Position(Kind.TIME, 1_357_034_400_000)),
        ("@2013-01-01T05:00:00-05:00", Position(Kind.TIME, 1_357_034_400_000)),
        ("@-1h", Position(Kind.TIME, NOW_MS - 3_600_000)),
        ("@-1h30m", Position(Kind.TIME, NOW_MS - 5_400_000)),
        ("@-250ms", Position(Kind.TIME, NOW_MS - 250)),
        ("1h30m", Position(Kind.TIME, NOW_MS - 5_400_000)),
        ("2013-01-01", Position(Kind.TIME, 1_356_998_400_000)),
        ("2013-01-01 12:00:00 +02:00", Position(Kind.TIME, 1_357_034_400_000)),
        ("2013-01-01T10:00:00.250", Position(Kind.TIME, 1_357_034_400_250)),
        ("2013-01-01-10:00", Position(Kind.TIME, 1_357_034_400_000)),
        ("2013-01-01t10:00:00", Position(Kind.TIME, 1_357_034_400_000)),
        ("@20130101_05:00-05:00", Position(Kind.TIME, 1_357_034_400_000)),
    ],
)
def test_a_single_position_says_where_to_start(text: str, expected: Position) -> None:
    assert parse_offsets(text, now_ms=NOW_MS) == OffsetRange(expected)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10:20", OffsetRange(Position(Kind.OFFSET, 10), Position(Kind.OFFSET, 20))),
        ("2013-01-01:20", OffsetRange(Position(Kind.TIME, 1_356_998_400_000), Position(Kind.OFFSET, 20))),
        (":20", OffsetRange(START, Position(Kind.OFFSET, 20))),
        ("10:", OffsetRange(Position(Kind.OFFSET, 10), END)),
        (":", OffsetRange(START, END)),
        ("-5:end", OffsetRange(Position(Kind.LAST, 5), END)),
        (
            "@-2h:@-1h",
            OffsetRange(Position(Kind.TIME, NOW_MS - 7_200_000), Position(Kind.TIME, NOW_MS - 3_600_000)),
        ),
        (
            "@2013-01-01T10:00:00Z:@2013-01-01T10:00:01Z",
            OffsetRange(Position(Kind.TIME, 1_357_034_400_000), Position(Kind.TIME, 1_357_034_401_000)),
        ),
        ("@2013-01-01T10:00Z:end", OffsetRange(Position(Kind.TIME, 1_357_034_400_000), END)),
    ],
)
def test_a_range_also_says_where_to_stop(text: str, expected: OffsetRange) -> None:
    assert parse_offsets(text, now_ms=NOW_MS) == expected


@pytest.mark.parametrize(
    "text", ["", "x", "1.5", "--5", "@", "@yesterday", "@-1", "@-1y", "1:2:3", str(MAX_OFFSET + 1)]
)
def test_anything_else_is_refused_with_the_grammar(text: str) -> None:
    with pytest.raises(OffsetSyntaxError, match=r"use "):
        parse_offsets(text, now_ms=NOW_MS)


@pytest.mark.parametrize("text", ["2013-01-01+02:00", "@2013-01-01+02", "@20130101+0200"])
def test_a_zone_is_not_taken_for_a_time_of_day(text: str) -> None:
    assert parse_offsets(text, now_ms=NOW_MS) == parse_offsets("2012-12-31T22:00", now_ms=NOW_MS)


@pytest.mark.parametrize("separator", ["T", "t", " ", "_", "  ", ", "])
@pytest.mark.parametrize("clock", ["08:30", "8:30", "08.30", "08:30:00", "08:30:0", "08:30.0", "08:30:00,0"])
@pytest.mark.parametrize("zone", ["+02:00", " +02:00", "+2:00", " +0200", " UTC+02:00", "+02:0"])
def test_a_written_time_is_read_right_or_refused_and_never_taken_for_a_range(separator, clock, zone) -> None:
    try:
        wanted = parse_offsets(f"2013-01-01{separator}{clock}{zone}", now_ms=NOW_MS)
    except OffsetSyntaxError:
        return
    assert wanted == parse_offsets("2013-01-01T06:30", now_ms=NOW_MS)


@pytest.mark.parametrize("filler", ["1", " "])
def test_a_long_text_is_refused_before_it_is_searched(filler: str) -> None:
    with pytest.raises(OffsetSyntaxError, match="too long"):
        parse_offsets(f"2013-01-01T{filler * 1_000}:", now_ms=NOW_MS)


def test_a_time_is_one_that_a_record_can_have() -> None:
    assert parse_offsets("@-99999w", now_ms=NOW_MS).start == Position(Kind.TIME, 0)
    assert parse_offsets("@1850-01-01", now_ms=NOW_MS).start == Position(Kind.TIME, 0)
    assert parse_offsets(f"@{MAX_TIMESTAMP_MS}", now_ms=NOW_MS).start == Position(Kind.TIME, MAX_TIMESTAMP_MS)
    with pytest.raises(OffsetSyntaxError, match="is too late"):
        parse_offsets(f"@{MAX_TIMESTAMP_MS + 1}", now_ms=NOW_MS)


@pytest.mark.parametrize("text", ["7:5", "@-1h:@-2h", "@2013-02-01:@2013-01-31"])
def test_a_range_that_ends_before_it_starts_is_refused(text: str) -> None:
    with pytest.raises(OffsetSyntaxError, match="ends before it starts"):
        parse_offsets(text, now_ms=NOW_MS)


@given(st.text(max_size=30))
def test_no_text_does_worse_than_a_syntax_error(text: str) -> None:
    try:
        parse_offsets(text, now_ms=NOW_MS)
    except OffsetSyntaxError:
        return


@pytest.mark.parametrize(
    ("position", "expected"),
    [
        (START, 10),
        (END, 50),
        (Position(Kind.LAST, 15), 33),
        (Position(Kind.OFFSET, 7), 7),
        (Position(Kind.TIME, 1), 33),
    ],
)
def test_positions_become_offsets_of_one_partition(position: Position, expected: int) -> None:
    assert resolve(position, log_start=10, end=50, found=33) == expected


def test_a_time_after_the_last_record_means_the_end() -> None:
    assert resolve(Position(Kind.TIME, 1), log_start=10, end=50, found=None) == 50


@pytest.mark.parametrize(
    ("text", "time_ms"),
    [
        ("1h", NOW_MS - 3_600_000),
        ("-1h", NOW_MS - 3_600_000),
        ("@-1h", NOW_MS - 3_600_000),
        ("2013-01-01T10:00:00Z", 1_357_034_400_000),
        ("1357034400000", 1_357_034_400_000),
    ],
)
def test_since_takes_times_as_they_are_typed(text: str, time_ms: int) -> None:
    assert parse_offsets(since(text), now_ms=NOW_MS) == OffsetRange(Position(Kind.TIME, time_ms))
    assert parse_span(since(text), "end", now_ms=NOW_MS).stop == END


@pytest.mark.parametrize("year_ms", [0, 1_079_000_000_000, 2_150_000_000_000, 8_600_000_000_000])
def test_a_time_that_log_dump_prints_comes_back_to_the_millisecond(year_ms: int) -> None:
    for time_ms in range(year_ms, year_ms + 10**9, 9_999_973):
        assert parse_offsets(f"@{moment(time_ms)}", now_ms=NOW_MS).start.value == time_ms


@pytest.mark.parametrize("text", ["", "end", "soon", "2013-99-01", "1y"])
def test_since_takes_nothing_but_times(text: str) -> None:
    with pytest.raises(OffsetSyntaxError, match="is not a time"):
        parse_offsets(since(text), now_ms=NOW_MS)


def test_a_span_is_a_start_and_where_to_stop_said_apart() -> None:
    assert parse_span("start", None, now_ms=NOW_MS) == parse_offsets("start", now_ms=NOW_MS)
    assert parse_span("-10", "end", now_ms=NOW_MS) == parse_offsets("-10:end", now_ms=NOW_MS)
    assert parse_span("5", "9", now_ms=NOW_MS) == parse_offsets("5:9", now_ms=NOW_MS)
    assert parse_span("1:2", None, now_ms=NOW_MS) == parse_offsets("1:2", now_ms=NOW_MS)
    for start, until, complaint in (
        ("9", "5", "the range '9:5' ends before it starts"),
        ("1:2", "3", "and --until cannot be used together"),
        ("1", "2:3", "and --until cannot be used together"),
        ("1", "soon", "is not an offset"),
    ):
        with pytest.raises(OffsetSyntaxError, match=complaint):
            parse_span(start, until, now_ms=NOW_MS)


def test_a_time_with_a_blank_is_one_time_and_no_range() -> None:
    for time in ("2013-01-31 08:30", "2013-01-31 08:30:15", "2013-01-31 08:30:15+01:00"):
        assert parse_offsets(since(time), now_ms=NOW_MS) == parse_offsets(
            since(time.replace(" ", "T")), now_ms=NOW_MS
        )


@pytest.mark.parametrize("text", ["14:30", "8:05", "14:30:15", "14:30Z", "14:30+01:00", "2:30 pm", "@14:30"])
def test_a_time_of_day_is_no_range_of_offsets(text: str) -> None:
    with pytest.raises(OffsetSyntaxError, match="without a date; use 2013-01-31T14:30"):
        since(text)
    with pytest.raises(OffsetSyntaxError, match="without a date"):
        parse_span("start", text, now_ms=NOW_MS)
    with pytest.raises(OffsetSyntaxError, match="without a date"):
        parse_offsets(f"@{text.removeprefix('@')}", now_ms=NOW_MS)


def test_since_takes_a_range_of_times_and_none_of_offsets() -> None:
    times = OffsetRange(Position(Kind.TIME, NOW_MS - 7_200_000), Position(Kind.TIME, NOW_MS - 3_600_000))
    assert parse_offsets(since("@-2h:@-1h"), now_ms=NOW_MS) == times
    for text in ("100:200", "1:2", "@1:2"):
        with pytest.raises(OffsetSyntaxError, match="a range of offsets, not a time; use -O"):
            since(text)


@pytest.mark.parametrize(
    ("text", "unit"),
    [
        ("@1790000000", "1970: is it in seconds"),
        ("start:@1790000000", "seconds"),
        ("@1790000000000000", "58692: is it in microseconds"),
        ("@1790000000000", None),
        ("1790000000", None),
        ("1970-02-01", None),
        ("@0", None),
        ("@20261231", "write a date"),
        ("@202612310800", "1976: write a date"),
        ("@20261231080000", "2612: write a date"),
        ("start:@3600", "a time ago"),
        ("1970-01-01T00:00:00.001", None),
    ],
)
def test_a_number_that_is_of_our_time_in_another_unit_is_asked_about(text: str, unit: str | None) -> None:
    question = unit_question(parse_offsets(text, now_ms=NOW_MS), text)
    assert question is None if unit is None else unit in (question or "")
