"""What a model's JSON holds comes back, also where the model alone does not read what it writes."""

from __future__ import annotations

from typing import Any, Generic, TypeVar

import pytest
from pydantic import (
    AliasChoices,
    AliasGenerator,
    BaseModel,
    ConfigDict,
    Field,
    Json,
    RootModel,
    ValidationError,
    computed_field,
)
from pydantic.alias_generators import to_camel

from streamkeep.serializers.pydantic import PydanticSerializer

T = TypeVar("T")


class Renamed(BaseModel):
    item_count: int = Field(default=0, serialization_alias="itemCount")


class Generated(BaseModel):
    model_config = ConfigDict(alias_generator=AliasGenerator(serialization_alias=to_camel))
    item_count: int


class ReadElsewhere(BaseModel):
    item: int = Field(validation_alias=AliasChoices("thing", "article"))


class Strict(BaseModel):
    model_config = ConfigDict(extra="forbid")
    price: int

    @computed_field
    def doubled(self) -> int:
        return 2 * self.price


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")
    price: int

    @computed_field(alias="twice")
    def doubled(self) -> int:
        return 2 * self.price


class WithJson(BaseModel):
    whole: Json[dict[str, int]]
    text: Json[str]
    anything: Json
    listed: list[Json[int]]
    perhaps: Json[int] | None = None


class Holder(BaseModel, Generic[T]):
    one: T
    more: list[T]
    by_name: dict[str, T]
    pair: tuple[T, int]
    perhaps: T | None = None


class Tree(Strict):
    branches: list[Tree] = []


class Listed(RootModel[list[Renamed]]):
    pass


def held(item: T) -> Holder[T]:
    return Holder[type(item)](  # type: ignore[misc]
        one=item, more=[item, item], by_name={"x": item}, pair=(item, 2), perhaps=item
    )


MODELS: list[BaseModel] = [
    Renamed(item_count=3),
    Generated(item_count=3),
    ReadElsewhere(thing=3),
    Strict(price=3),
    Open(price=3),
    Open.model_validate({"price": 3, "more": 4}),
    WithJson(whole='{"a": 1}', text='"5"', anything='"5"', listed=["1"], perhaps="3"),
    WithJson(whole="{}", text='"x"', anything="null", listed=[]),
    Tree(price=1, branches=[Tree(price=2, branches=[Tree(price=3)])]),
    Listed([Renamed(item_count=3)]),
]


@pytest.mark.parametrize("model", [*MODELS, *map(held, MODELS)], ids=repr)
def test_every_model_is_read_back(model: BaseModel) -> None:
    serializer = PydanticSerializer(type(model))
    assert serializer.decode(serializer.encode(model)) == model


def test_what_others_write_under_the_names_that_a_model_reads_is_read() -> None:
    assert PydanticSerializer(Renamed).decode(b'{"item_count":3}') == Renamed(item_count=3)
    assert PydanticSerializer(ReadElsewhere).decode(b'{"article":3}') == ReadElsewhere(thing=3)
    data = b'{"whole":{"a":1},"text":"\\"x\\"","anything":[1],"listed":[1,"2"]}'
    assert PydanticSerializer(WithJson).decode(data).model_dump() == {
        "whole": {"a": 1},
        "text": "x",
        "anything": [1],
        "listed": [1, 2],
        "perhaps": None,
    }


@pytest.mark.parametrize("data", [b"", b"\xff", b"[" * 100_000, b'{"price":3,"doubled":6,"more":1}', b"3"])
def test_what_cannot_be_read_is_still_told_by_pydantic(data: bytes) -> None:
    with pytest.raises(ValidationError, match="Strict"):
        PydanticSerializer(Strict).decode(data)


@pytest.mark.parametrize("number", [float("nan"), float("inf"), float("-inf")])
def test_a_number_that_json_cannot_say_is_refused_and_not_written_as_null(number: float) -> None:
    class Point(BaseModel):
        x: float | None
        y: Any = None

    serializer = PydanticSerializer(Point)
    assert serializer.decode(serializer.encode(Point(x=None))) == Point(x=None)
    for point in (Point(x=number), Point(x=1, y=[{"deep": (1, number)}])):
        with pytest.raises(ValueError, match="ser_json_inf_nan='strings'"):
            serializer.encode(point)

    class Told(Point):
        model_config = ConfigDict(ser_json_inf_nan="strings")

    assert repr(PydanticSerializer(Told).decode(PydanticSerializer(Told).encode(Told(x=number))).x) == repr(
        number
    )


@pytest.mark.parametrize("count", range(4))
@pytest.mark.parametrize("item", MODELS, ids=repr)
def test_a_variable_length_tuple_is_read_back_at_every_length(item: BaseModel, count: int) -> None:
    model = RootModel[tuple[type(item), ...]]((item,) * count)  # type: ignore[misc]
    serializer = PydanticSerializer(type(model))
    assert serializer.decode(serializer.encode(model)) == model
