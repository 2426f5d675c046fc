"""The serializers' quick tests decide nothing: every value has the outcome that the full checks give it."""

import json
import math
import random
from collections import Counter
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np
import pydantic
import pytest

from streamkeep.datatypes.branches import in_branch
from streamkeep.serializers import pydantic as pydantic_serializer
from streamkeep.serializers import pydantic_differences
from streamkeep.serializers.pydantic import PydanticSerializer
from streamkeep.serializers.registry.avro import AvroFormat

SEEDS = range(2)


class Colour(Enum):
    RED = "red"


class Level(IntEnum):
    LOW = 1


NOON = datetime(2026, 3, 1, 12, tzinfo=UTC)
INTS = [0, 1, -7, 2**24 + 1, 2**31 - 1, 2**31, -(2**31) - 1, 2**53, 2**53 + 1, -(2**63), 2**63, 10**400]
FLOATS = [0.0, -0.0, 2.5, 0.1, 1e-37, 1e-46, 3e38, 1e39, math.nan, math.inf, -math.inf]
TEXTS = ["", "red", "null", "NaN", "Infinity", " a ", "2026-03-01", str(UUID(int=1)), "\ud800"]
TIMES = [
    NOON,
    NOON.replace(microsecond=1_000),
    NOON.replace(microsecond=1),
    NOON.replace(tzinfo=None),
    datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
    datetime(1, 1, 1, tzinfo=timezone(timedelta(hours=1))),
]
DECIMALS = list(map(Decimal, ["2.50", "-0.00", "0.001", "1E+9", "NaN"]))
ANYTHING = [
    *(*INTS, *FLOATS, *TEXTS, *TIMES, *DECIMALS, None, True, b"ab", bytearray(b"ab"), UUID(int=1)),
    *(NOON.date(), time(1, 2, 3, 4), timedelta(1), Colour.RED, Level.LOW, in_branch(1, "long")),
    *(np.int64(2**53 + 1), np.float32(0.1), np.float64("nan"), ("long", 1), (1.0, math.nan), {math.inf}),
    *([], [1], [None, math.nan], {}, {"a": None, "b": [math.inf]}, {1: 1}),
]


def outcome(encode, value):
    try:
        return "written", encode(value)
    except Exception as error:
        return type(error), str(error)


def chosen(rng, usual):
    """Mostly a value of the right kind, whose first choices are the harmless ones."""
    if rng.random() < 0.06:
        return rng.choice(ANYTHING)
    return rng.choice(usual[: rng.choice([2, len(usual)])])


def logical(kind, name, **more):
    return {"type": kind, "logicalType": name, **more}


AVRO_SCALARS = [
    ("null", [None]),
    ("boolean", [True, False]),
    ("int", INTS),
    ("long", INTS),
    ("float", FLOATS + INTS),
    ("double", FLOATS + INTS),
    ("string", TEXTS),
    ("bytes", [b"", b"ab"]),
    ({"type": "enum", "symbols": ["red", "NaN"]}, TEXTS[1:]),
    ({"type": "fixed", "size": 2}, [b"ab", b"cd", b"abc"]),
    (logical("long", "timestamp-millis"), TIMES + INTS),
    (logical("long", "timestamp-micros"), TIMES + INTS),
    (logical("long", "local-timestamp-millis"), TIMES[::-1]),
    (logical("long", "timestamp-nanos"), INTS + TIMES),
    (logical("int", "date"), [NOON.date(), date.max, NOON, *TEXTS, *INTS]),
    (
        logical("int", "time-millis"),
        [time(1), time(1, 2, 3, 4_000), time(1, 2, 3, 4), time(1, tzinfo=UTC), -1],
    ),
    (logical("string", "uuid"), [UUID(int=1), *TEXTS[::-1]]),
    (logical("string", "unknown"), TEXTS),
    (logical("bytes", "decimal", precision=5, scale=2), [*DECIMALS, b"ab"]),
    (logical("fixed", "decimal", precision=4, scale=2, size=2), [*DECIMALS, b"ab"]),
    (logical("fixed", "duration", size=12), [timedelta(1), "P1M", timedelta(microseconds=1), timedelta(-1)]),
]
DEFAULTS = [None, 0, 2**40, 0.5, "", "red", "NaN", "ab", [], [1], {}, True]


def avro_type(rng, depth):
    """Return a random schema, and a function that draws a value for it."""
    kind = rng.choice(["record", "record", "array", "map", "union", "union", ""]) if depth else ""
    parts = [avro_type(rng, rng.randrange(depth)) for _ in range(rng.randint(1, 3) if kind else 0)]
    name = {"name": f"N{rng.getrandbits(40)}"}
    if kind == "record":
        return avro_record(rng, name, parts)
    if kind == "union":
        parts += [("null", lambda: None)] * rng.randrange(2)
        return [schema for schema, _ in parts], lambda: rng.choice([draw() for _, draw in parts])
    if kind == "array":
        return {"type": kind, "items": parts[0][0]}, lambda: chosen(rng, [[parts[0][1](), parts[0][1]()]])
    if kind == "map":
        return {"type": kind, "values": parts[0][0]}, lambda: chosen(rng, [{"f0": parts[0][1]()}])
    schema, usual = rng.choice(AVRO_SCALARS)
    return schema if isinstance(schema, str) else schema | name, lambda: chosen(rng, usual)


def avro_record(rng, name, parts):
    fields = [
        {"name": f"f{number}", "type": schema} | rng.choice([{}, {"default": rng.choice(DEFAULTS)}])
        for number, (schema, _) in enumerate(parts)
    ]

    def draw():
        value = {f"f{number}": each() for number, (_, each) in enumerate(parts) if rng.random() < 0.85}
        return chosen(rng, [value, value, value, value | {"unknown": 1}])

    return {"type": "record", **name, "fields": fields}, draw


@pytest.mark.parametrize("seed", SEEDS)
def test_a_plain_avro_value_is_one_that_the_full_checks_accept(seed):
    rng, seen = random.Random(seed), Counter()
    for _ in range(500):
        schema, draw = avro_type(rng, rng.randrange(4))
        try:
            quick, full = AvroFormat(json.dumps(schema), {}), AvroFormat(json.dumps(schema), {})
        except ValueError:  # such as a union with two arrays
            continue
        full._is_plain = lambda _value: False
        for value in (draw() for _ in range(20)):
            expected = outcome(full.encode, value)
            assert outcome(quick.encode, value) == expected, (schema, value)
            seen[expected[0], quick._is_plain(value)] += 1
    assert min(seen["written", True], seen["written", False], seen[ValueError, False]) > 100, seen


def tidy(value):
    return value.strip() if isinstance(value, str) else value


MODEL_SCALARS = [
    *[(float, FLOATS + INTS)] * 4,
    (int, INTS),
    (str, TEXTS),
    (bool, [True, False]),
    (bytes, [b"ab"]),
    (Any, ANYTHING),
    (dict, [{"a": 1.5}, {"a": [None]}, {"a": [math.nan]}, {1: 1}]),
    (int | float | str, FLOATS + TEXTS),
    (int | str, INTS + TEXTS),
    (Literal["red", 1], ["red", 1]),
    (Colour, [Colour.RED]),
    (Level, [Level.LOW, 1]),
    (datetime, TIMES),
    (date, [NOON.date()]),
    (timedelta, [timedelta(1)]),
    (Decimal, DECIMALS),
    (UUID, [UUID(int=1)]),
    (set[float], [{1.0, 2.0}, set(), {math.inf}]),
    (frozenset[int], [frozenset({8, 1, 16}), frozenset({-1, 3})]),
    (list[int], [[8, 1], [], {8, 1}]),
    (tuple[float, str], [(1.0, ""), (math.nan, "")]),
    (pydantic.SecretStr, [pydantic.SecretStr("a")]),
    (Annotated[Any, pydantic.AfterValidator(tidy)], TEXTS + FLOATS),
    (Annotated[str, pydantic.PlainSerializer(lambda it: math.nan if it == "NaN" else it)], TEXTS),
]
CONFIGS = [{}, {}, {}, {"extra": "allow"}, {"ser_json_inf_nan": "strings"}, {"ser_json_inf_nan": "constants"}]


class Computing(pydantic.BaseModel):
    @pydantic.computed_field
    def computed(self) -> float | None:
        return math.nan if repr(vars(self).get("f0")) in ("1", "-0.0", "'red'") else None


class ComputingAndSerializing(Computing):
    @pydantic.field_serializer("computed")
    def inverted(self, value):
        return math.inf if value is None else 0.0


BASES = [*[pydantic.BaseModel] * 10, Computing, Computing, ComputingAndSerializing]


def annotation(rng, depth):
    """Return a random type, and a function that draws a value for it."""
    if not depth:
        kind, usual = rng.choice(MODEL_SCALARS)
        return kind, lambda: chosen(rng, usual)
    if rng.random() < 0.4:
        return model_type(rng, depth)
    kind, draw = annotation(rng, depth - 1)
    return rng.choice(
        [
            (kind | None, lambda: rng.choice([None, draw()])),
            (list[kind], lambda: chosen(rng, [[draw(), draw()]])),
            (dict[str, kind], lambda: chosen(rng, [{"a": draw()}])),
        ]
    )


def model_type(rng, depth):
    parts = {f"f{number}": annotation(rng, rng.randrange(depth)) for number in range(rng.randint(1, 3))}
    parts["note"] = str | None, lambda: rng.choice([None, None, "a"])
    config = rng.choice(CONFIGS)
    base = type("Base", (rng.choice(BASES),), {"model_config": config})
    declared = {
        name: (kind, pydantic.Field(serialization_alias=rng.choice([None, None, name.upper()])))
        for name, (kind, _) in parts.items()
    }
    model = pydantic.create_model("M", __base__=base, **declared)
    subclass = pydantic.create_model("Sub", __base__=model, more=(float, math.nan))

    def draw():
        fields = {name: each() for name, (_, each) in parts.items() if rng.random() < 0.99}
        extra = {"extra": chosen(rng, FLOATS)} if "extra" in config else {}
        return (subclass if rng.random() < 0.03 else model).model_construct(**fields, **extra)

    return model, draw


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("seed", SEEDS)
def test_a_model_has_the_outcome_that_the_full_checks_give_it(seed, monkeypatch):
    rng, seen = random.Random(seed), Counter()
    for _ in range(60):
        model, draw = model_type(rng, rng.randint(1, 3))
        serializer, values = PydanticSerializer(model), [draw() for _ in range(40)]
        with monkeypatch.context() as patch:
            patch.setattr(serializer._round_trips, "is_certain_and_finite", lambda *_: False)
            patch.setattr(pydantic_serializer, "is_surely_finite", lambda _value: False)
            patch.setattr(pydantic_differences, "_is_identical", lambda *_: False)
            patch.setattr(serializer._round_trips, "fields_with_sets", {})
            expected = [outcome(serializer.encode, each) for each in values]
        for value, (kind, result) in zip(values, expected, strict=True):
            assert outcome(serializer.encode, value) == (kind, result), (model.model_fields, value)
            is_lost = kind is ValueError and "cannot represent" in result
            seen["lost" if is_lost else kind, serializer._round_trips.is_certain_and_finite(value)] += 1
    assert (
        min(seen["written", True], seen["written", False], seen["lost", False], seen[ValueError, False]) > 20
    )
