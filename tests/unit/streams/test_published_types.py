"""Untyped values arrive with the types that their records publish, and keep them through every step."""

from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from operator import itemgetter
from uuid import UUID

import msgspec
import pytest

from streamkeep.datatypes.intervals import Interval, read_interval
from streamkeep.streams import App, ProcessingError, count_distinct, least, most, total, tumbling
from streamkeep.streams.codecs import source_codec
from streamkeep.streams.published_types import with_types

VALUE = itemgetter("v")
ID = "0b1e4c2a-7d3f-4e5a-9b6c-8d7e6f5a4b3c"
VALUES = [
    ("decimal(12,2)", "9.90", Decimal("9.90")),
    ("decimal", 2.5, Decimal("2.5")),
    ("date", "2024-03-25", date(2024, 3, 25)),
    ("time", "09:30:00.5", time(9, 30, 0, 500_000)),
    ("timestamp", "2024-03-25T09:30:00Z", datetime(2024, 3, 25, 9, 30, tzinfo=UTC)),
    ("local_timestamp", "2024-03-25T09:30:00", datetime(2024, 3, 25, 9, 30)),
    ("interval", "P1DT-2H", timedelta(hours=22)),
    ("interval", "P1Y-1DT1S", Interval(12, timedelta(-1, 1))),
    ("uuid", ID, UUID(ID)),
    ("list<decimal>", [["1.0", None]], [[Decimal("1.0"), None]]),
    ("list<date>", ["2024-03-25", "infinity"], [date(2024, 3, 25), "infinity"]),
    ("struct<net: decimal>", {"net": "1.5", "zip": "01"}, {"net": Decimal("1.5"), "zip": "01"}),
    ("map<text, decimal>", {"eur": "1.5"}, {"eur": Decimal("1.5")}),
    ("timestamp", "infinity", "infinity"),
    ("text", "9.90", "9.90"),
    ("decimal", None, None),
]


def send(test, kind, value, key="k", topic="in"):
    test.send(topic, {"g": "g", "v": value}, key=key, headers={"streamkeep.types": f"g=text,v={kind}"})


def left(row, _):
    return row


def right(_, row):
    return row


def table(app, topic="in", **options):
    return app.table(topic, key=str, value=dict, **options)


def stream(app, topic="in"):
    return app.stream(topic, key=str, value=dict)


PATHS = {
    "source": stream,
    "repartition": lambda app: stream(app).key_by(itemgetter("g")).in_order(),
    "mapped": lambda app: stream(app).map(dict).key_by(itemgetter("g")).in_order(),
    "lookup": lambda app: stream(app, "other").join(table(app), right),
    "global": lambda app: stream(app, "other").join(table(app, everywhere=True), right, latest=True),
    "streams": lambda app: stream(app).join(stream(app, "other"), left, within="1m", grace="0s"),
    "tables": lambda app: table(app).filter(bool).join(table(app, "other"), left).changes(),
    "foreign key": lambda app: table(app, "other").join(table(app), right, on=lambda _: "k").changes(),
    "ranking": lambda app: table(app).group_by(itemgetter("g")).top(1, by=len).changes(),
}


@pytest.mark.parametrize("path", PATHS)
def test_values_have_their_published_types_after_every_kind_of_step(path):
    for kind, written, expected in VALUES:
        app, seen = App("a"), []
        PATHS[path](app).for_each(seen.append)
        with app.test() as test:
            send(test, kind, written)
            test.restart()
            if "other" in app._sources:
                test.send("other", {}, key="k")
            test.end()
        assert repr(seen) == repr([{"g": "g", "v": expected}])


@pytest.mark.parametrize("write", ["to", "to_rows"])
def test_the_reader_of_an_output_gets_the_types_of_new_fields(write):
    for kind, written, expected in VALUES:
        app = App("a")
        renamed = table(app).map(lambda row: {"w": row["v"]})
        renamed.to("out") if write == "to" else renamed.to_rows("out", key="id")
        rows = table(app, "out")
        with app.test() as test:
            send(test, kind, written)
            assert repr(rows.get("k")["w"]) == repr(expected)


AGGREGATES = {
    "table": lambda app, columns: table(app).group_by(itemgetter("g")).agg(**columns).changes(),
    "stream": lambda app, columns: stream(app).key_by(itemgetter("g")).agg(**columns).changes(),
    "window": lambda app, columns: (
        stream(app)
        .key_by(itemgetter("g"))
        .window(tumbling("1h"), grace="0s")
        .agg(**columns)
        .map(lambda it: it.value)
    ),
}
LONG = "1" * 30


@pytest.mark.parametrize("errors", ["stop", "skip"])
@pytest.mark.parametrize("step", AGGREGATES)
@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([("decimal", "9.99"), ("decimal", "100.00")], list(map(Decimal, ["9.99", "100.00", "109.99"]))),
        ([("decimal", LONG), ("decimal", "0.5")], list(map(Decimal, ["0.5", LONG, LONG + ".5"]))),
        ([("interval", "P1M"), ("interval", "P9D")], list(map(timedelta, [9, 30, 39]))),
        ([("interval", "PT10H"), ("interval", "PT2H")], [timedelta(hours=it) for it in (2, 10, 12)]),
        ([("integer", 9), ("decimal", "10.5")], [9, 10.5, 19.5]),
        ([("double", 9.25), ("decimal", "10.5")], [9.25, 10.5, 19.75]),
    ],
)
def test_aggregates_compare_and_add_by_type_also_when_it_changes(step, errors, values, expected):
    app, seen = App("a", errors=errors), []
    columns = {"low": least(VALUE), "high": most(VALUE), "sum": total(VALUE), "n": count_distinct(VALUE)}
    AGGREGATES[step](app, columns).for_each(seen.append)
    with app.test(partitions=2) as test:
        for key, (kind, value) in zip("ab", values, strict=True):
            send(test, kind, value, key)
            test.restart()
        test.end()
    assert list(seen[-1].values()) == [*expected, 2]


def test_a_value_that_is_not_of_its_published_type_fails_and_is_a_dead_letter_as_written():
    for errors in ("stop", "dead"):
        stream(app := App("a", errors=errors)).to("out")
        with app.test() as test:
            if errors == "stop":
                with pytest.raises(
                    ProcessingError, match=r"'v' is 'free', but its published type is decimal"
                ):
                    send(test, "decimal", "free")
            else:
                send(test, "decimal", "free")
                assert (test.read("out"), test.read("dead")) == ([], [("k", {"g": "g", "v": "free"})])


def test_a_declared_class_decides_and_can_replace_a_dict_or_be_replaced():
    class Row(msgspec.Struct):
        v: str

    stored = with_types(b'{"v":"1.50"}', [("streamkeep.types", b"v=decimal")])
    assert source_codec(Row).decode(stored) == Row("1.50")
    assert source_codec(dict[str, str]).decode(stored) == {"v": "1.50"}
    assert source_codec(dict | None).decode(stored) == {"v": Decimal("1.50")}


def test_a_date_can_be_the_event_time():
    app = App("a")
    app.stream("in", key=str, value=dict, time=VALUE).to("out")
    with app.test() as test:
        send(test, "date", "1970-01-02")
        assert test.records("out")[0].timestamp_ms == 86_400_000


def test_months_are_added_by_the_calendar_and_compared_as_thirty_days():
    month = read_interval("P1M")
    assert date(2024, 1, 31) + month == date(2024, 2, 29) == date(2024, 3, 31) - month
    assert datetime(2024, 12, 1, 9) + read_interval("P1MT2H") == datetime(2025, 1, 1, 11)
    assert timedelta(29) < month < timedelta(31) and len({month, timedelta(30)}) == 1
    assert str(timedelta(hours=1) + month + month) == "P2MT3600S"
