"""A model that would be read back as something else is refused, and other models pay nothing for that."""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal, NamedTuple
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


class Urgency(IntEnum):
    HIGH = 1


class Rating(IntEnum):
    POOR = 1


class Position(NamedTuple):
    x: int


class Width(NamedTuple):
    pixels: int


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
        (Iterable[SecretStr], ["hidden"], "item is an iterator"),
        (dict[str, Iterable[Payment]], {"a": [CARD]}, "is an iterator"),
        (Iterable[int], [1], "is an iterator"),  # A second record would get no items.
        (Payment | Refund, Refund(cents=1), "is a Refund, but would be read as a Payment"),
        (list[Payment | Reversal], [Reversal(cents=1)], "is a Reversal"),
        (Payment, CARD, r"Payment lacks \(card\)"),
        (dict[str, tuple[Payment, ...]], {"a": (PAYMENT, CARD)}, "Payment lacks"),
        (Tree, Tree(payment=PAYMENT, branches=[Tree(payment=CARD)]), r"branches\[0\].payment is a Card"),
        (Point, NamedPoint(1, "hidden"), "Point lacks"),
        (Urgency | Rating, Rating.POOR, "is a Rating, but would be read as a Urgency"),
        (set[Urgency | Rating], {Rating.POOR}, "is a Rating"),
        (dict[Urgency | Rating, int], {Rating.POOR: 1}, "is a Rating"),
        (Position | Width, Width(1), "is a Width, but would be read as a Position"),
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


@pytest.mark.parametrize(
    ("kind", "valid", "assigned"),
    [
        (str, "", SecretStr("hidden")),
        (int, 100, 110.5),
        (list[str], [], [CARD]),
        (list[Payment], [], None),
        (dict[str, Payment], {}, []),
        ((str, None), "", None),
    ],
)
def test_an_assigned_value_of_another_type_is_refused(kind, valid, assigned):
    serializer, model = holding(kind, valid)
    model.item = assigned  # By default, pydantic validates no assignment.
    with pytest.raises(ValueError, match=r"Holder\.item") as raised:
        serializer.encode(model)
    assert "hidden" not in str(raised.value)


@pytest.mark.parametrize(
    ("kind", "assigned"), [(Rating, 1), (Colour, "red"), (UUID | None, str(UUID(int=1))), (Decimal, 0.19)]
)
def test_an_assigned_text_or_number_may_stand_for_the_declared_type(kind, assigned):
    serializer, model = holding(kind, assigned)
    unvalidated = model.model_copy(update={"item": assigned})
    assert serializer.decode(serializer.encode(unvalidated)) == model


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
        (Any, Rating.POOR),
        (Position | Width, Position(1)),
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


@pytest.mark.parametrize("kind", [Any, float | str, list[Any], list[float]])
def test_infinity_is_written_as_a_string_only_where_it_returns_as_a_number(kind):
    model = create_model("M", __config__=ConfigDict(ser_json_inf_nan="strings"), v=(kind, ...))
    serializer, infinity = PydanticSerializer(model), float("inf")
    value = model(v=[infinity] if kind in (list[Any], list[float]) else infinity)
    if kind == list[float]:
        assert serializer.decode(serializer.encode(value)) == value
    else:
        with pytest.raises(ValueError, match="would be read as a str"):
            serializer.encode(value)
