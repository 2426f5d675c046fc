"""Results publish which of their strings are decimals."""

from dataclasses import make_dataclass
from decimal import Decimal

import msgspec
import pydantic
import pytest

from streamkeep.streams import App
from streamkeep.streams.json_types import encode_json

PRICE = Decimal("8.80")


class Renamed(msgspec.Struct, rename="camel"):
    net_price: Decimal


class Model(pydantic.BaseModel):
    net: Decimal = pydantic.Field(alias="Net")


@pytest.mark.parametrize(
    ("result", "types"),
    [
        ({"net": PRICE, "zip": "01234", "n": 1}, b"net=decimal"),
        ({"net": Decimal("-1E+3")}, b"net=decimal"),
        (make_dataclass("Sale", ["net"])(PRICE), b"net=decimal"),
        (Renamed(PRICE), b"netPrice=decimal"),
        (Model(Net=PRICE), b"Net=decimal"),
        ({"lines": [{"net": None}, {"net": PRICE}]}, b"lines=list<struct<net: decimal>>"),
        ({"zip": "01234"}, None),
        (PRICE, None),
    ],
)
def test_decimal_fields_are_published_and_the_value_is_unchanged(result, types):
    app = App("a")
    app.stream("in", value=str).map(lambda _: result).to("out")
    with app.test() as test:
        test.send("in", "", headers=[("trace", b"1")])
        [record] = test.records("out", value=bytes)
    assert record.value == encode_json(result)
    assert dict(record.headers) == {"trace": b"1"} | ({"streamkeep.type-hints": types} if types else {})


def test_a_new_decimal_joins_the_types_that_were_kept():
    app = App("a")
    app.stream("in", value=dict).map(lambda it: it | {"tax": PRICE}).to("out")
    with app.test() as test:
        test.send("in", {"net": "1.00"}, headers=[("streamkeep.types", b"net=decimal(10,2)")])
        assert test.records("out")[0].headers == (
            ("streamkeep.type-hints", b"net=decimal(10,2),tax=decimal"),
        )
