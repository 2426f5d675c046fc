"""`to_rows` writes flat rows that carry their identity."""

from dataclasses import dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import NamedTuple
from uuid import UUID

import pydantic
import pytest
from msgspec import Struct

from streamkeep.datatypes.row_keys import key_columns
from streamkeep.streams import App, TopologyError, count, session, total, tumbling
from streamkeep.streams.codecs import key_codec
from streamkeep.streams.rows import declared_key

ID = UUID(int=7)


class Place(Struct, frozen=True, rename="camel"):
    zip_code: int
    city: str


@dataclass(frozen=True)
class Shop:
    shop: int


class Pair(NamedTuple):
    right: str
    left: int


class Model(pydantic.BaseModel):
    price: Decimal


KEYS = [
    (str, "DE", "a", b"DE", {"a": "DE"}),
    (str, "", "a", b"", {"a": ""}),
    (str, "42", "a", b"42", {"a": "42"}),
    (str, '{"a":null}', "a", b'{"a":"{\\"a\\":null}"}', {"a": '{"a":null}'}),
    (str, '"DE"', "a", b'{"a":"\\"DE\\""}', {"a": '"DE"'}),
    (int, 42, "a", b"42", {"a": 42}),
    (date, date(2013, 1, 1), "a", b"2013-01-01", {"a": "2013-01-01"}),
    (date | None, date(2013, 1, 1), "a", b"2013-01-01", {"a": "2013-01-01"}),
    (UUID, ID, "a", str(ID).encode(), {"a": str(ID)}),
    (Decimal, Decimal("1.50"), "a", b"1.5", {"a": "1.5"}),
    (tuple[str | None, int], (None, 1), ("b", "a"), b'{"a":1,"b":null}', {"b": None, "a": 1}),
    (Place, Place(1, "Ulm"), None, b'{"city":"Ulm","zipCode":1}', {"zipCode": 1, "city": "Ulm"}),
    (Shop, Shop(3), None, b"3", {"shop": 3}),
    (Pair, Pair("x", 1), None, b'{"left":1,"right":"x"}', {"right": "x", "left": 1}),
]


@pytest.mark.parametrize(("kind", "group", "names", "record_key", "columns"), KEYS)
def test_a_row_and_its_deletion_have_a_key_that_reads_back(kind, group, names, record_key, columns):
    app = App("shop")
    groups = app.table("orders", key=int, value=dict).group_by(lambda _: group, key=kind)
    groups.agg(orders=count()).to_rows("out", key=names)
    with app.test() as test:
        test.send("orders", {}, key=1)
        test.send("orders", None, key=1)
        assert test.read("out", key=bytes) == [(record_key, columns | {"orders": 1}), (record_key, None)]
        for record in test.records("out", key=bytes):
            codec = key_codec(kind)
            assert codec.decode(declared_key(codec, record.key, key_columns(record.headers))) == group


def test_each_window_has_a_row_which_its_correction_replaces():
    app = App("visits")
    app.stream("clicks", key=str).window(tumbling("1h"), allowed_lateness="1d").count().to_rows(
        "out", key="page"
    )
    with app.test() as test:
        for at in ("08:10", "09:10", "10:10", "08:20"):
            test.send("clicks", b"", key="home", at=f"2024-05-06T{at}")
        test.end()
        rows = dict(test.read("out"))
        record = test.records("out", key=bytes)[0]
    assert [row["count"] for row in rows.values()] == [2, 1, 1]
    assert rows['{"page":"home","window_start":"2024-05-06T08:00:00Z"}'] == {
        "page": "home",
        "window_start": "2024-05-06T08:00:00Z",
        "window_end": "2024-05-06T09:00:00Z",
        "count": 2,
    }
    codec = key_codec(tuple[str, datetime])
    key = codec.decode(declared_key(codec, record.key, key_columns(record.headers)))
    assert key == ("home", datetime(2024, 5, 6, 8, tzinfo=UTC))


def test_rows_publish_the_types_that_json_does_not_show():
    app = App("shop")
    orders = app.table("orders", key=int, value=dict)
    days = orders.group_by(lambda order: (order["day"], "7"), key=tuple[date, str])
    days.agg(n=count(), sum=total(lambda order: order["price"])).to_rows("days", key=("day", "zip"))
    orders.map(lambda order: order | {"price": "free"}).to_rows("copy", key="id")
    with app.test() as test:
        types = {"streamkeep.types": "id=integer,day=date,price=decimal(9,2)"}
        test.send("orders", {"id": 1, "day": "2013-01-01", "price": "9.90"}, key=1, headers=types)
        published = [dict(test.records(each)[0].headers)["streamkeep.types"] for each in ("days", "copy")]
    assert published == [b"day=date,zip=text,sum=decimal", b"day=date,price=text"]


@pytest.mark.parametrize(
    ("value", "fields"),
    [
        (Place(1, "Ulm"), {"zipCode": 1, "city": "Ulm"}),
        (Pair("x", 1), {"right": "x", "left": 1}),
        (Model(price=Decimal("1.10")), {"price": "1.10"}),
        ("text", {"value": "text"}),
        ([1, 2], {"value": [1, 2]}),
        ({"id": "1"}, {"id": "1"}),
    ],
)
def test_any_value_becomes_columns(value, fields):
    app = App("shop")
    app.table("orders", key=int, value=dict).map(lambda _: value).to_rows("out", key="id")
    with app.test() as test:
        test.send("orders", {}, key=1)
        assert test.read("out") == [("1", {"id": 1} | fields)]


def test_a_field_does_not_replace_the_key_column_of_its_name():
    app = App("shop")
    app.table("orders", key=int, value=dict).to_rows("out", key="id")
    with app.test() as test, pytest.raises(Exception, match=r"field 'id' is 2.*must be 1"):
        test.send("orders", {"id": 2}, key=1)


@pytest.mark.parametrize(
    ("key", "window", "names", "problem"),
    [
        (bytes, tumbling("1h"), "page", "keys are bytes"),
        (str, tumbling("1h"), None, "need a name"),
        (tuple[tuple[str, int], int], tumbling("1h"), ("a", "b"), "has 3 part"),
        (str, tumbling("1h"), "window_end", "two columns named"),
        (str, session("1h"), "page", "sessions cannot be rows"),
    ],
)
def test_rows_that_could_not_be_told_apart_are_refused_at_once(key, window, names, problem):
    results = App("visits").stream("clicks", key=key).window(window, emit="updates").count()
    with pytest.raises(TopologyError, match=problem):
        results.to_rows("out", key=names)
