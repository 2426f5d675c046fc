"""What happens to state that is deleted, changes its fields or cannot be stored; pydantic; side effects."""

import operator
from collections import defaultdict
from dataclasses import dataclass, field, make_dataclass
from enum import Enum, IntEnum, StrEnum
from typing import Any, NamedTuple

import pytest
from pydantic import BaseModel, Field

from streamkeep.streams import (
    App,
    Process,
    ProcessingError,
    StateError,
    TopologyError,
    collect,
    hopping,
    last,
    least,
    mean,
    most,
    session,
    sliding,
    total,
    tumbling,
)
from streamkeep.streams.codecs import state_codec
from streamkeep.streams.engine.context import Write
from streamkeep.streams.topology.about import about, check_compatible
from streamkeep.streams.topology.layout import Layout
from streamkeep.streams.topology.planner import plan


def run(build, values, *, batched=False, errors="dead"):
    """The results and the dead letters for some values of one key."""
    app, results = App("a", errors=errors), []
    built = build(app.stream("in", key=str, value=str))
    (built.changes() if hasattr(built, "changes") else built).for_each(results.append)
    with app.test() as test:
        for part in [values] if batched else [[each] for each in values]:
            test._run.write(
                Write("in", [b"k"] * len(part), [each.encode() for each in part], [0] * len(part))
            )
            test._run.settle()
        test.end()
        return results, [value for _, value in test.read("dead", value=str)] if errors == "dead" else []


def cart(source):
    return source.fold(
        int, lambda state, text: None if text == "pay" else state + int(text), merge=operator.add
    )


def rekeyed(stream):
    return stream.key_by(lambda _: "k")


def value_of(windows):
    return windows.map(lambda window: window.value)


@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize(
    "build",
    [
        lambda s: cart(rekeyed(s)),
        lambda s: value_of(cart(rekeyed(s).window(tumbling("1h"), grace="0s"))),
        lambda s: value_of(cart(rekeyed(s).window(hopping("2h", "1h"), grace="0s"))),
        lambda s: value_of(cart(s.window(session("1h"), grace="0s"))),
    ],
)
def test_a_fold_with_merge_deletes_when_add_returns_none(build, batched):
    results, dead = run(build, ["30", "bad", "pay", "5"], batched=batched)
    assert (results[-1], dead) == (5, ["bad"])


def test_a_partial_result_that_would_be_deleted_does_not_delete_the_real_state():
    def build(stream):
        return rekeyed(stream).fold(int, lambda state, text: state + int(text) or None, merge=operator.add)

    assert run(build, ["7", "0"])[0][-1] == 7


def test_a_fold_over_sliding_windows_cannot_delete():
    with pytest.raises(ProcessingError, match="cannot delete"):
        run(lambda s: cart(s.window(sliding("1h"), grace="0s")), ["pay"], errors="stop")


def unstorable(text):
    return object() if text == "bad" else text


@dataclass
class Collector(Process):
    items: list[Any] = field(default_factory=list)

    def on_record(self, text):
        self.items.append(unstorable(text))
        yield self.items


def appended(source):
    return source.fold(list, lambda state, text: state.append(unstorable(text)) or state, merge=operator.add)


@pytest.mark.parametrize("batched", [False, True])
@pytest.mark.parametrize(
    "build",
    [
        lambda s: s.process(Collector),
        appended,
        lambda s: appended(rekeyed(s)),
        lambda s: value_of(appended(s.window(tumbling("1h"), grace="0s"))),
        lambda s: value_of(appended(s.window(session("1h"), grace="0s"))),
        lambda s: value_of(appended(s.window(sliding("1h"), grace="0s"))),
        lambda s: s.agg(all=collect(9, unstorable)).map(lambda row: row["all"]),
        lambda s: appended(s.map(unstorable).in_order()),
    ],
)
def test_a_value_that_cannot_be_stored_follows_the_error_policy(build, batched):
    results, dead = run(build, ["a", "bad", "b"], batched=batched)
    assert (results[-1], dead) == (["a", "b"], ["bad"])
    with pytest.raises(StateError, match="object, which cannot be stored"):
        run(build, ["a", "bad", "b"], batched=batched, errors="stop")


@pytest.mark.parametrize(("aggregate", "result"), [(most, 2.5), (total, 4.0), (mean, 2.0), (last, 2.5)])
def test_a_record_that_would_make_a_result_infinite_follows_the_error_policy(aggregate, result):
    results, dead = run(lambda s: s.map(float).agg(x=aggregate()), ["1.5", "inf", "nan", "2.5"])
    assert (results[-1], dead) == ({"x": result}, ["inf"])


def test_a_sum_that_overflows_is_stored_as_infinity_and_never_written():
    app = App("a", errors="skip")
    totals = app.stream("in", key=str, value=float).agg(x=total())
    totals.changes().to("out")
    with app.test() as test:
        for _ in range(2):
            test.send("in", 1e308, key="k")
        test.restart()
        test.send("in", 1.0, key="k")
        assert [row["x"] for _, row in test.read("out", value=dict)] == [1e308]


def test_a_minimum_can_begin_with_infinity():
    assert run(lambda s: s.map(float).agg(x=least()), ["inf", "2"]) == ([{"x": float("inf")}, {"x": 2.0}], [])


def test_a_default_that_cannot_be_stored_is_refused_with_the_name_of_its_field():
    @dataclass
    class Pages(Collector):
        pages: dict[str, int] = field(default_factory=lambda: defaultdict(lambda: 1))

    with pytest.raises(StateError, match="field 'pages' holds a defaultdict"):
        App("a").stream("in").process(Pages)


def test_attributes_from_post_init_keep_their_data_and_get_their_resources_again():
    @dataclass
    class Counting(Process):
        def __post_init__(self):
            self.seen, self.connection = 0, object()

        def on_record(self, _value):
            self.seen += 1
            yield self.seen

    assert run(lambda s: s.process(Counting), ["a", "b", "c"]) == ([1, 2, 3], [])


class Status(StrEnum):
    OPEN = "open"


class Level(IntEnum):
    HIGH = 3


class Color(str, Enum):  # noqa: UP042 - the older way to write a StrEnum
    RED = "red"


class Point(NamedTuple):
    x: int
    y: int


@pytest.mark.parametrize(
    ("kind", "value"),
    [(str, Status.OPEN), (str, Color.RED), (int, Level.HIGH), (tuple[int, int], Point(1, 2))],
)
def test_an_enum_or_named_tuple_can_be_stored_where_its_base_type_is_declared(kind, value):
    data = state_codec(list[kind]).encode_state([value])
    (back,) = state_codec(list[kind]).decode(data)
    assert (back, type(back)) == (value, type(value))
    (plain,) = state_codec(list[kind]).decode(data.replace(type(value).__name__.encode(), b"Removed"))
    assert (plain, type(plain)) == (value, getattr(kind, "__origin__", kind))


def test_a_nested_field_can_be_added_but_not_renamed():
    def described(*names):
        app, wallet = App("a"), make_dataclass("Wallet", [(name, int, 0) for name in names])
        app.stream("in").fold(
            dict, max, state=dict[str, make_dataclass("Account", [("wallets", list[wallet])])]
        )
        return about(Layout(plan(app._graph), {"in": 1}))

    check_compatible("a", described("balance"), described("balance", "limit"))
    with pytest.raises(TopologyError, match=r"no longer has the state field wallets\.balance"):
        check_compatible("a", described("balance"), described("cents"))


class Customer(BaseModel, frozen=True):
    name: str


class Order(BaseModel):
    customer: Customer
    amount: int = Field(gt=0, alias="Amount")


class Spent(BaseModel):
    amount: int = 0


def test_pydantic_models_are_values_keys_and_state():
    app = App("a", errors="dead")
    orders = app.stream("orders", value=Order).key_by(lambda order: order.customer, key=Customer)
    spent = orders.fold(Spent, lambda state, order: Spent(amount=state.amount + order.amount))
    orders.window(tumbling("1h"), grace="0s").agg(latest=last()).to("hours")
    with app.test(partitions=3) as test:
        for amount in (2, -1, 3):
            test.send("orders", {"customer": {"name": "ann"}, "Amount": amount})
            test.restart()
        test.end()
        assert spent.get(Customer(name="ann")) == Spent(amount=5)
        ((customer, hour),) = test.read("hours", key=Customer)
        assert (customer.name, hour["value"]["latest"]["Amount"]) == ("ann", 3)
        assert [value["Amount"] for _, value in test.read("dead")] == [-1]


def test_peek_passes_records_on_and_follows_the_error_policy():
    seen = []
    assert run(lambda s: s.peek(lambda text: seen.append(int(text))), ["1", "x"]) == (["1"], ["x"])
    assert seen == [1]


def test_for_each_refuses_a_coroutine_function():
    async def notify(_value):
        pass

    with pytest.raises(TypeError, match="map_async"):
        App("a").stream("in").for_each(notify)
