"""A model that would be read back as something else is refused, and other models pay nothing for that."""

from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4
from zoneinfo import ZoneInfo

import pytest
from pydantic import (
    AfterValidator,
    AliasPath,
    BaseModel,
    ConfigDict,
    Field,
    HttpUrl,
    PlainSerializer,
    Secret,
    SecretBytes,
    SecretStr,
    create_model,
)

from streamkeep.serializers.pydantic import PydanticSerializer


class Payment(BaseModel):
    cents: int


class Refund(BaseModel):
    cents: int


class Reversal(Payment):
    pass


class CardPayment(Payment):
    card: str


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"


class Tree(BaseModel):
    payment: Payment
    branches: list["Tree"] = []


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")


class Base64(BaseModel):
    model_config = ConfigDict(ser_json_bytes="base64")
    data: bytes


class Colour(Enum):
    RED = "red"


@dataclass(frozen=True)
class Point:
    x: int


@dataclass(frozen=True)
class NamedPoint(Point):
    name: str


PAYMENT, CARD = Payment(cents=1), CardPayment(cents=1, card="hidden")
REVEALED = Annotated[SecretStr, PlainSerializer(SecretStr.get_secret_value)]


def holding(kind, value):
    model = create_model("Holder", item=kind if isinstance(kind, tuple) else (kind, ...))
    return PydanticSerializer(model), model(item=value)


@pytest.mark.parametrize(
    ("kind", "value", "message"),
    [
        (SecretStr, "hidden", "item is a secret"),
        (SecretBytes | None, b"hidden", "item is a secret"),
        (list[Secret[int]], [1], "could not be read back|is a secret"),
        (dict[str, Any], {"a": SecretStr("hidden")}, "is a secret"),
        (Payment | Refund, Refund(cents=1), "is a Refund, but would be read as a Payment"),
        (list[Payment | Reversal], [Reversal(cents=1)], "is a Reversal"),
        (Payment, CARD, r"Payment lacks \(card\)"),
        (dict[str, tuple[Payment, ...]], {"a": (PAYMENT, CARD)}, "Payment lacks"),
        (Tree, Tree(payment=PAYMENT, branches=[Tree(payment=CARD)]), r"branches\[0\].payment is a Card"),
        (Point, NamedPoint(1, "hidden"), "Point lacks"),
        (Any, PAYMENT, "would be read as a dict"),
        (dict, {1: 2}, "other keys"),
        (str | date, date(2020, 1, 1), "would be read as a str"),
        (Open, Open(when=date(2020, 1, 1)), "would be read as a str"),
        (Base64, Base64(data=b"hidden"), "another value"),
        (Annotated[int, AfterValidator(lambda cents: cents * 100)], 1, "another value"),
        ((str, Field("", exclude=True)), "hidden", "is excluded"),
    ],
)
def test_what_would_be_read_as_something_else_is_refused(kind, value, message):
    serializer, model = holding(kind, value)
    with pytest.raises(ValueError, match=message) as raised:
        serializer.encode(model)
    assert "hidden" not in str(raised.value)


def test_a_field_that_is_read_from_elsewhere_is_refused():
    class Nested(BaseModel):
        item: int = Field(0, validation_alias=AliasPath("outer", "inner"))

    with pytest.raises(ValueError, match=r"Nested\.item"):
        PydanticSerializer(Nested).encode(Nested(outer={"inner": 1}))


def test_a_subclass_may_add_methods_but_no_fields():
    serializer = PydanticSerializer(Payment)
    assert serializer.encode(Reversal(cents=1)) == b'{"cents":1}'
    with pytest.raises(ValueError, match=r"Payment lacks \(card\)"):
        serializer.encode(CARD)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (REVEALED, "token"),
        (Payment | Refund, PAYMENT),
        (Cat | Dog, Dog()),
        (HttpUrl, "https://example.com/a"),
        (Point, Point(1)),
        (bytes, b"text"),
        ((str, Field("", exclude=True)), ""),
        (Annotated[str, AfterValidator(str.lower)], "A"),
        (datetime | int, datetime(2020, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin"))),
    ],
)
def test_what_is_read_back_as_it_is_is_written(kind, value):
    serializer, model = holding(kind, value)
    assert serializer.encode(model) == model.model_dump_json().encode()


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (int | str | None, "1"),
        (SecretStr | None, None),
        (
            tuple[UUID, Decimal, datetime, timedelta],
            (uuid4(), Decimal("1.10"), datetime.now(UTC), timedelta(1)),
        ),
        (dict[int, list[Colour]], {1: [Colour.RED]}),
        (dict[str, Any], {"a": [1, {"b": None}]}),
        (Annotated[Cat | Dog, Field(discriminator="kind")], Dog()),
        (Tree, Tree(payment=PAYMENT, branches=[Tree(payment=PAYMENT)])),
    ],
)
def test_a_plain_model_is_not_decoded_to_be_written(kind, value, monkeypatch):
    serializer, model = holding(kind, value)
    with monkeypatch.context() as patch:
        patch.setattr(serializer, "decode", None)
        data = serializer.encode(model)
    assert serializer.decode(data) == model


def test_sets_are_written_in_one_order():
    serializer, model = holding(dict[str, set[frozenset[str] | int]], {"a": {frozenset("dcba"), 64, 8, 1}})
    assert serializer.encode(model) == b'{"item":{"a":[1,8,64,["a","b","c","d"]]}}'
