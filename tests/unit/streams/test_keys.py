"""Keys that are equal in their declared type are one key, and keys in the wrong partition are reported."""

import json
from dataclasses import dataclass, field
from datetime import datetime
from decimal import Decimal
from typing import Annotated
from uuid import UUID

import pytest
from msgspec import Struct
from pydantic import AfterValidator, BaseModel, Field

from streamkeep.streams import App, ProcessingError, StateError, TopologyError, tumbling
from streamkeep.streams.codecs import canonical_key, key_codec


@dataclass(frozen=True)
class Item:
    shop: str
    size: float


class Model(BaseModel, frozen=True):
    shop: str
    price: Decimal


ID = "0a1b2c3d-0000-4000-8000-00000000000f"
SPELLINGS = [
    (float, ["5.0", "5", "5e0"]),
    (float, ["0.0", "-0.0", "0"]),
    (int | float, ["5", "5.0"]),
    (Decimal, ['"1.5"', '"1.50"', "1.5"]),
    (Decimal, ['"100"', '"1E+2"', '"100.0"']),
    (Decimal, ['"0"', '"-0.00"']),
    (UUID, [f'"{ID}"', f'"{ID.upper()}"']),
    (datetime, ['"2024-01-01T08:00:00Z"', '"2024-01-01T10:00:00.000+02:00"']),
    (tuple[str, float], ['["é",1.0]', '[ "\\u00e9", 1 ]']),
    (frozenset[int], ["[1,2]", "[2,1,1]"]),
    (dict, ['{"a":1,"b":[2]}', '{"b": [2.0], "a": 1}']),
    (Item, ['{"shop":"a","size":1.0}', '{"size": 1, "shop": "a", "unknown": 0}']),
    (Model, ['{"shop":"a","price":"1.5"}', '{"price": "1.50", "shop": "a"}']),
]


@pytest.mark.parametrize(("kind", "spellings"), SPELLINGS)
def test_all_spellings_of_a_key_have_the_bytes_of_the_first(kind, spellings):
    codec = key_codec(kind)
    for data in map(str.encode, spellings):
        assert canonical_key(codec, data) == codec.encode(codec.decode(data)) == spellings[0].encode()


@pytest.mark.parametrize(("kind", "spellings"), SPELLINGS)
def test_equal_keys_are_grouped_and_joined_across_partitions(kind, spellings):
    app = App("a")
    keyed = app.stream("in", value=kind).key_by(lambda key: key, key=kind)
    counts = keyed.count()
    keyed.window(tumbling("1h"), grace="0s").count().map(lambda window: window.value).to("hours")
    keyed.join(app.table("names", key=kind, value=str), lambda _, name: name).to("named")
    with app.test(partitions=5) as test:
        test.send("names", "found", key=spellings[0].encode())
        for text in spellings:
            test.send("in", text.encode())
        test.end()
        assert counts.get(key_codec(kind).decode(spellings[-1].encode())) == len(spellings)
        assert test.read("hours") == [(spellings[0], len(spellings))]
        assert test.read("named") == [(spellings[0], "found")] * len(spellings)


def test_keys_that_differ_beyond_the_decimal_context_stay_apart():
    assert len({key_codec(Decimal).encode(Decimal("1" * 40 + digit)) for digit in "12"}) == 2


@pytest.mark.parametrize(("kind", "key"), [(Decimal, '"1.50"'), (datetime, '"2024-01-01T00:00:00+01:00"')])
def test_a_stream_that_keeps_its_keys_writes_them_as_they_were(kind, key):
    app = App("a")
    app.stream("in", key=kind, value=int).filter(bool).to("out")
    with app.test() as test:
        test.send("in", 1, key=key.encode())
        assert test.read("out") == [(key, 1)]


def send_spaced_keys(test):
    for size in range(10):
        test.send("prices", 1, key=json.dumps({"shop": "a", "size": size}).encode())


def test_a_table_in_other_partitions_than_a_repartitioned_stream_stops_the_join():
    app = App("a", errors="skip")
    sales = app.stream("sales", value=Item).key_by(lambda item: item, key=Item)
    sales.join(app.table("prices", key=Item, value=int), max)
    with (
        app.test(partitions=4) as test,
        pytest.raises(TopologyError, match=r"'prices' is in partition.*miss rows"),
    ):
        send_spaced_keys(test)


class Reversed(Struct):
    size: float
    shop: str


@pytest.mark.parametrize(
    ("left", "right"),
    [(int, float), (Item, Reversed), (Reversed, dict), (tuple[str, int], tuple[str, float])],
)
def test_a_join_of_key_types_that_are_written_differently_is_refused(left, right):
    app = App("a")
    with pytest.raises(TopologyError, match="written differently"):
        app.stream("x", key=left).join(app.table("y", key=right, value=int), max)


@dataclass
class Labeled:
    id: int
    label: str = field(compare=False)


@pytest.mark.parametrize(("kind", "wrap"), [(Labeled, lambda key: key), (tuple[Labeled], lambda key: (key,))])
@pytest.mark.parametrize("build", [lambda s: s.count(), lambda s: s.in_order().count()])
def test_a_key_field_that_is_not_compared_is_refused_only_if_equal_keys_differ_in_it(kind, wrap, build):
    app = App("a", errors="skip")
    counts = build(app.stream("in", value=Labeled).key_by(wrap, key=kind))
    for label in "ab":  # One test leaves nothing behind for the next.
        with app.test(partitions=3) as test:
            for key in (Labeled(1, label), Labeled(2, "other"), Labeled(1, label)):
                test.send("in", key)
                test.restart()
            test.advance("1m")
            assert counts.get(wrap(Labeled(1, label))) == 2
    with app.test(partitions=3) as test:
        test.send("in", Labeled(1, "a"))
        test.advance("1m")
        test.restart()
        with pytest.raises(StateError, match=r"Labeled\.label has compare=False"):
            test.send("in", Labeled(1, "b"))
            test.advance("1m")


class Hidden(BaseModel):
    id: int = Field(0, exclude=True)


class Cents(BaseModel):
    id: Annotated[int, AfterValidator(lambda amount: amount * 100)]


@pytest.mark.parametrize("model", [Hidden, Cents])
def test_a_model_that_json_would_change_is_not_accepted_as_a_key(model):
    app = App("a")
    app.stream("in", value=int).key_by(lambda number: model(id=number), key=model).count()
    with app.test() as test, pytest.raises(ProcessingError, match="would give a different key"):
        test.send("in", 1)


def test_a_model_with_a_default_is_one_key_whether_or_not_the_default_is_given():
    class Shop(BaseModel):
        country: str = "de"

    assert key_codec(Shop).encode(Shop()) == key_codec(Shop).encode(Shop(country="de"))
