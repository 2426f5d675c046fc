"""State of any supported type is the same after a commit and a restart as it was before."""

import copy
import random
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from math import inf, nan
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from msgspec import Struct
from pydantic import BaseModel, Field

from streamkeep.streams import App, Process, session, sliding, tumbling

BERLIN = ZoneInfo("Europe/Berlin")


class Color(str, Enum):  # noqa: UP042 - its members equal plain strings
    RED = "red"


class Pair(NamedTuple):
    left: float
    right: Any


@dataclass
class Box:
    content: Any = None
    hidden: float = field(default=0.0, compare=False)


class Frozen(Struct, frozen=True, rename="camel"):
    the_value: float


class Model(BaseModel):
    amount: float = Field(alias="Amount")
    secret: int = Field(default=0, exclude=True)


PLAIN = {
    int: [0, -1, 2**70],
    float: [1.5, -0.0, inf, -inf, nan],
    str: ["", "é", "\ud800", "NaN"],
    bytes: [b"", b"\xff"],
    bool: [True, False],
    Decimal: [Decimal("1.50"), Decimal("Infinity")],
    UUID: [UUID(int=7)],
    date: [date(2024, 2, 29)],
    timedelta: [timedelta(days=-1, microseconds=1)],
    datetime: [
        datetime(2024, 1, 1),
        datetime(2024, 1, 1, tzinfo=UTC),
        datetime(2024, 10, 27, 2, 30, tzinfo=BERLIN, fold=1),
    ],
}
DECLARED = {
    Color: [Color.RED],
    Pair: [Pair(1.0, "a"), Pair(inf, (1,))],
    Box: [Box(), Box(Counter("aa"), 2.5), Box({1: {2}}, nan)],
    Frozen: [Frozen(1.0), Frozen(-inf)],
    Model: [Model(Amount=1.0), Model(Amount=inf), Model(Amount=2.0, secret=3)],
}


def generate(rng, depth, leaves):
    """A type and a value of that type."""
    if depth == 0 or rng.random() < 0.2:
        kind = rng.choice(list(leaves))
        return kind, rng.choice(leaves[kind])
    if rng.random() < 0.2:
        return Any, generate(rng, depth - 1, PLAIN)[1]
    kind, value = generate(rng, depth - 1, leaves)
    other = copy.deepcopy(value)
    return rng.choice(
        [
            (list[kind], [value, other]),
            (tuple[kind, int], (value, 1)),
            (dict[str, kind], {"b": value, "a": other}),
            (dict[int, kind], {2: value}),
            (dict[str, kind], OrderedDict(z=value)),
            (dict[str, kind], defaultdict(list, a=value)),
            (defaultdict[str, kind], defaultdict(int, a=value)),
            (deque[kind], deque([value], maxlen=rng.choice([None, 3]))),
            (Counter[str], Counter("abb")),
            (dict[str, int], Counter("abb")),
            (set[float], {rng.choice(PLAIN[float])}),
            (frozenset[tuple[int, str]], frozenset({(1, "a")})),
        ]
    )


def through_process(stream, kind, value):
    def on_record(self, is_first):
        if is_first:
            self.held = copy.deepcopy(value)
        else:
            yield repr(self.held)

    fields = [("held", kind, field(default=None, compare=False))]
    return stream.process(
        make_dataclass("Holder", fields, bases=(Process,), namespace={"on_record": on_record})
    )


def through_fold(source, kind, value):
    def add(state, is_first):
        return [copy.deepcopy(value)] if is_first else state

    return source.fold(list, add, merge=lambda one, other: one or other, state=list[kind])


STEPS = {
    "process": through_process,
    "fold": lambda s, *typed: through_fold(s, *typed).map(lambda state: repr(state[0])),
    "combined fold": lambda s, *typed: through_fold(s.key_by(lambda _: "k"), *typed).map(
        lambda state: repr(state[0])
    ),
    **{
        window.name: lambda s, *typed, window=window: through_fold(s.window(window, grace="0s"), *typed).map(
            lambda result: repr(result.value[0])
        )
        for window in (tumbling("1h"), session("1h"), sliding("1h"))
    },
}


@pytest.mark.parametrize("step", STEPS)
def test_state_comes_back_as_it_was_stored(step):
    for seed in range(120):
        rng = random.Random(f"{step} {seed}")
        kind, value = generate(rng, 3, PLAIN | DECLARED)
        app, seen = App("a", errors=rng.choice(["stop", "skip"])), []
        results = STEPS[step](app.stream("in", key=str, value=bool), kind, value)
        (results.changes() if hasattr(results, "changes") else results).for_each(seen.append)
        with app.test() as test:
            test.send("in", True, key="k", at=1)
            test.restart()
            test.send("in", False, key="k", at=2)
            test.end()
            assert (seen[-1], test.metrics.failed) == (repr(value), 0), (seed, kind)
