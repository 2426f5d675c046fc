"""A dataclass's defaults are part of results and keys, although msgspec leaves them to the class."""

import json
from collections import OrderedDict, deque
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any, NamedTuple

import msgspec
import pytest
from pydantic import BaseModel

from streamkeep.streams import App, ProcessingError, tumbling


@dataclass(frozen=True)
class Price:
    cents: int
    currency: str = "EUR"


@dataclass(slots=True)
class Slotted:
    of: Any


class Sparse(msgspec.Struct, omit_defaults=True, frozen=True, gc=False):
    of: Any
    note: str = ""


class Model(BaseModel):
    of: Price


class Single(NamedTuple):
    of: Any


PARTIAL, WHOLE = b'{"cents":1}', {"cents": 1, "currency": "EUR"}


def written(build, kind=Price, **options):
    app = App("a", **options)
    build(app.stream("in", key=str, value=kind)).to("out")
    with app.test(partitions=3) as test:
        test.send("in", PARTIAL, key="k")
        test.restart()
        test.end()
        ((_, value),) = test.read(options.get("errors", "out"))
    return value


@pytest.mark.parametrize(
    ("wrap", "expected"),
    [
        (lambda price: price, WHOLE),
        (lambda price: [0, {"a": (deque([[{price}]]),)}], [0, {"a": [[[[WHOLE]]]]}]),
        (lambda price: OrderedDict(of=price), {"of": WHOLE}),
        (lambda price: Model(of=price), {"of": WHOLE}),
        (lambda _: msgspec.convert({"cents": 1}, Price), WHOLE),
        (Slotted, {"of": WHOLE}),
        (Sparse, {"of": WHOLE}),
        (Single, [WHOLE]),
    ],
)
def test_defaults_are_written_at_any_depth(wrap, expected):
    assert written(lambda prices: prices.map(wrap)) == expected


def latest(prices):
    hours = prices.key_by(lambda _: "all").window(tumbling("1h"), grace="0s")
    return hours.fold(lambda: Price(0), lambda _, price: price, state=Price)


def test_defaults_of_restored_state_are_in_results_and_dead_letters():
    assert written(latest)["value"] == WHOLE
    assert written(lambda prices: latest(prices).map(int), errors="failed")["value"] == WHOLE


@dataclass
class Odd:
    cents: int
    version: int = field(default=2, init=False)
    fee: Decimal = Decimal("0.50")
    note: str | None = None
    limit: int = None
    marker: Any = ...
    unset: int | msgspec.UnsetType = msgspec.UNSET


def test_only_defaults_that_stand_for_absence_are_left_out():
    assert written(lambda odd: odd, Odd) == {"cents": 1, "version": 2, "fee": "0.50", "note": None}


def test_a_field_without_any_value_stays_absent():
    @dataclass
    class Lazy:
        of: Price
        total: int = field(init=False)

    assert written(lambda prices: prices.map(Lazy)) == {"of": WHOLE}


def test_a_value_that_contains_itself_fails_its_record():
    def looped(price):
        value = [price]
        value += [value, value]
        return value

    for part in (lambda price: price, str):
        with pytest.raises(ProcessingError, match="RecursionError"):
            written(lambda prices, part=part: prices.map(part).map(looped))


@pytest.mark.parametrize("kind", [tuple[Price], tuple, Any])
def test_a_key_with_and_without_its_default_is_one_key(kind):
    app = App("a")
    app.stream("in", value=Price).key_by(lambda price: (price,), key=kind).count().to("out")
    with app.test(partitions=5) as test:
        test.send("in", PARTIAL)
        test.send("in", Price(1))
        assert [(json.loads(key), count) for key, count in test.read("out")] == [([WHOLE], 1), ([WHOLE], 2)]


@pytest.mark.parametrize("everywhere", [False, True])
def test_a_row_is_found_although_its_producer_left_out_a_default_of_its_key(everywhere):
    app = App("a")
    names = app.table("names", key=Price, value=str, everywhere=everywhere)
    app.stream("in", key=Price).join(names, lambda _, name: name, latest=everywhere).to("out")
    with app.test() as test:
        test.send("names", "cent", key=PARTIAL)
        test.send("in", b"x", key=Price(1))
        assert test.read("out")[0][1] == names.get(Price(1)) == "cent"
