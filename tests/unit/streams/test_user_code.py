"""The border with the user's Python: wrong functions and values are refused, and results do not depend on
whether a record has passed through an internal topic.
"""

import math
from dataclasses import dataclass, field
from datetime import timedelta
from functools import partial
from typing import NamedTuple

import numpy
import pydantic
import pytest
from msgspec import Struct

from streamkeep.streams import (
    App,
    Process,
    ProcessingError,
    collect,
    count,
    last,
    least,
    most,
    session,
    sliding,
    total,
    tumbling,
)
from streamkeep.streams.codecs import source_codec
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.state.snapshots import snapshot
from streamkeep.streams.exact import identical
from streamkeep_common.limits import MAX_BATCH_BYTES

# --- kinds of functions ---


async def coroutine(*_arguments):
    return False


async def async_generator(*_arguments):
    yield


def generator(*_arguments):
    yield


class AsyncCallable:
    async def __call__(self, *_arguments):
        pass


def table(app, **options):
    return app.table("table", key=str, value=int, **options)


def stream(app, topic="in", **options):
    return app.stream(topic, key=str, value=int, **options)


USES = {
    **{
        name: lambda app, function, name=name: getattr(stream(app), name)(function)
        for name in ("map", "filter", "peek", "for_each", "flat_map", "map_batches", "key_by", "branch", "to")
    },
    "time": lambda app, function: stream(app, time=function),
    "fold": lambda app, function: stream(app).fold(int, function),
    "count(of)": lambda app, function: stream(app).agg(n=count(function)),
    "window fold": lambda app, function: stream(app).window(tumbling("1s"), grace="0s").fold(int, function),
    "table.map": lambda app, function: table(app).map(function),
    "table.filter": lambda app, function: table(app).filter(function),
    "table.join": lambda app, function: table(app).left_join(stream(app).count(), function),
    "foreign key": lambda app, function: stream(app).count().join(table(app), max, on=function),
    "foreign merge": lambda app, function: stream(app).count().left_join(table(app), function, on=str),
    "lookup": lambda app, function: stream(app).left_join(table(app), function),
    "global on": lambda app, function: stream(app).join(
        table(app, everywhere=True), max, on=function, latest=True
    ),
    "stream join": lambda app, function: stream(app).left_join(
        stream(app, "b"), function, within="1s", grace="0s"
    ),
}


@pytest.mark.parametrize("use", USES)
def test_a_function_that_would_never_run_is_refused(use):
    for function in (coroutine, async_generator, partial(coroutine), AsyncCallable(), 5):
        with pytest.raises(TypeError, match=r"never run|takes a function"):
            USES[use](App("a"), function)


@pytest.mark.parametrize("use", USES)
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_function_that_returns_a_coroutine_fails_its_record(use):
    USES[use](app := App("a"), lambda *_arguments: async_generator() if use in ITERATED else coroutine())
    with app.test() as test, pytest.raises(ProcessingError):
        test.send("table" if use.startswith("table") else "in", 1, key="k")
        test.end()


ITERATED = ("flat_map", "map_batches", "time")


@pytest.mark.parametrize("use", ["filter", "peek", "for_each", "branch", "table.filter", "count(of)"])
def test_a_generator_is_neither_a_condition_nor_an_action(use):
    with pytest.raises(TypeError, match="never run"):
        USES[use](App("a"), generator)
    USES[use](app := App("a"), lambda value: generator(value + 1))
    with app.test() as test, pytest.raises(ProcessingError, match="never run"):
        test.send("table" if use.startswith("table") else "in", 1, key="k")


class Pair(NamedTuple):
    key: str
    visits: int


class Model(pydantic.BaseModel):
    visits: int = 1


@pytest.mark.parametrize("returned", [{"visits": 1}, {}, "text", b"bytes", 0, 5, Pair("a", 1), Model()])
def test_a_process_that_returns_a_single_value_fails(returned):
    @dataclass
    class Returns(Process):
        def on_record(self, _value):
            return returned

    stream(app := App("a")).process(Returns)
    with app.test() as test, pytest.raises(ProcessingError, match="yield each result"):
        test.send("in", 1, key="k")


@pytest.mark.parametrize("returned", [{"visits": 1}, "text", b"bytes", Model()])
def test_a_flat_map_that_returns_a_single_value_fails(returned):
    stream(app := App("a")).flat_map(lambda _: returned)
    with app.test() as test, pytest.raises(ProcessingError, match=r"return \[value\]"):
        test.send("in", 1, key="k")


def test_an_async_process_is_refused():
    @dataclass
    class Waits(Process):
        async def on_record(self, value):
            yield value

    with pytest.raises(TypeError, match="never run"):
        stream(App("a")).process(Waits)


@pytest.mark.parametrize(("key", "wrong"), [(int, "1"), (int, 1.5), (str, 1), (tuple[int, int], 1)])
@pytest.mark.parametrize("by_foreign_key", [False, True])
def test_a_lookup_key_of_another_type_fails_the_record(key, wrong, by_foreign_key):
    app = App("a")
    right = app.table("right", key=key, value=int, everywhere=not by_foreign_key)
    left = app.table("in", key=str, value=int) if by_foreign_key else stream(app)
    options = {} if by_foreign_key else {"latest": True}
    left.left_join(right, lambda value, _: value, on=lambda _: wrong, **options)
    with app.test() as test, pytest.raises(ProcessingError, match="TypeError"):
        test.send("in", 1, key="k")


@pytest.mark.parametrize("number", [numpy.int8(100), numpy.uint8(200), numpy.float32(0.1)])
@pytest.mark.parametrize("repartitions", [False, True])
def test_a_fold_of_short_numpy_numbers_neither_wraps_around_nor_rounds(number, repartitions):
    app = App("a")
    bare = stream(app).map(lambda _: number)
    nested = bare.map(lambda each: {"n": [each]})
    if repartitions:
        bare, nested = bare.key_by(lambda _: "k"), nested.key_by(lambda _: "k")
    bare.fold(int, lambda state, each: state + each, name="bare").to("bare")
    nested.fold(int, lambda state, each: state + each["n"][0], name="nested").to("nested")
    with app.test() as test:
        for _ in range(3):
            test.send("in", 1, key="k")
        assert test.read("bare")[-1] == test.read("nested")[-1] == ("k", 3 * number.item())


def test_a_fold_can_call_the_methods_of_numpy_numbers():
    app = App("a")
    stream(app).map(numpy.int8).fold(int, lambda state, number: state + number.item()).to("out")
    with app.test() as test:
        test.send("in", 7, key="k")
        assert test.read("out") == [("k", 7)]


@pytest.mark.parametrize("function", [coroutine, async_generator])
def test_a_record_fails_if_the_start_of_a_fold_would_never_run(function):
    app = App("a")
    stream(app).fold(lambda: function(), lambda _state, value: value).to("out")  # noqa: PLW0108
    with app.test() as test, pytest.raises(ProcessingError, match="never run"):
        test.send("in", 1, key="k")


@pytest.mark.parametrize("partitions", [1, 3])
def test_a_row_whose_foreign_key_merge_fails_has_no_result_until_it_changes(partitions):
    app = App("a", errors="dead")
    rows, divisors = app.table("rows", key=str, value=dict), app.table("divisors", key=str, value=int)
    joined = rows.left_join(divisors, lambda row, by: row["n"] // by, on=lambda row: row["by"])
    joined.to("out")
    with app.test(partitions=partitions) as test:
        test.send("divisors", 2, key="x")
        for topic, key, value, expected in [
            ("rows", "k", {"n": 8, "by": "x"}, 4),
            ("divisors", "x", 0, None),
            ("divisors", "x", 4, 2),
            ("rows", "k", {"n": "text", "by": "x"}, None),
            ("rows", "k", {"n": 12, "by": "x"}, 3),
            ("rows", "k", {"n": 12, "by": "missing"}, None),
            ("divisors", "missing", 1, 12),
        ]:
            test.send(topic, value, key=key)
            test.restart()
            assert test.read("out")[-1] == ("k", expected)
            assert joined.get("k") == dict(joined.items()).get("k") == expected
        assert [key for key, _ in test.read("dead")] == ["k"] * 3


def twelfth(number):
    return coroutine() if number < 0 else 12 // number


@pytest.mark.parametrize("bad", [0, -1])
@pytest.mark.parametrize(
    "derive",
    [
        lambda rows, _: rows.map(twelfth),
        lambda rows, _: rows.filter(twelfth).map(twelfth),
        lambda rows, other: rows.join(other, lambda row, _: twelfth(row)),
        lambda rows, other: other.left_join(rows, lambda _, row: row if row is None else twelfth(row)),
        lambda rows, other: rows.join(other, lambda row, _: twelfth(row), on=lambda row: row and "k"),
    ],
)
def test_a_table_update_whose_function_fails_leaves_no_outdated_row(derive, bad):
    app = App("a", errors="dead")
    derived = derive(app.table("rows", key=str, value=int), app.table("other", key=str, value=int))
    derived.to("out")
    with app.test(partitions=2) as test:
        test.send("other", 1, key="k")
        for value, expected in [(2, 6), (bad, None), (3, 4)]:
            test.send("rows", value, key="k")
            test.restart()
            assert test.read("out")[-1] == ("k", expected)
        assert [key for key, _ in test.read("dead")] == ["k"]


@pytest.mark.parametrize("kind", [numpy.float64, numpy.float32, numpy.int64, numpy.int8])
def test_numpy_numbers_are_numbers(kind):
    app = App("a")
    numbers = stream(app).map(kind)
    numbers.map(lambda number: {"n": [number], "big": number > 1}).to("plain")
    numbers.key_by(numpy.int64, key=int).agg(sum=total(), all=collect(2)).to("sums")
    numbers.key_by(lambda _: "k").fold(list, lambda state, number: [*state, number]).to("lists")
    with app.test() as test:
        for _ in range(2):
            test.send("in", 100, key="k")
        assert test.read("plain")[0] == ("k", {"n": [100], "big": True})
        assert test.read("sums")[-1] == ("100", {"sum": 200, "all": [100, 100]})
        assert test.read("lists")[-1] == ("k", [100, 100])


# --- internal topics ---

CALLS = []


def in_euros(cents):
    CALLS.append(cents)
    return float(cents.removesuffix("c")) / 100


@dataclass(frozen=True, slots=True)
class Frozen:
    amount: str | float

    def __post_init__(self):
        object.__setattr__(self, "amount", in_euros(self.amount))


class Packed(Struct):
    amount: str | float

    def __post_init__(self):
        self.amount = in_euros(self.amount)


class Validated(pydantic.BaseModel):
    amount: str | float

    @pydantic.field_validator("amount")
    @classmethod
    def convert(cls, cents):
        return in_euros(cents)


DETOURS = {
    "repartition": lambda values, _app: values.key_by(lambda _: "k"),
    "in_order": lambda values, _app: values.filter(bool).in_order(),
    "stream join": lambda values, app: values.filter(bool).left_join(
        stream(app, "b"), lambda left, _: left, within="1s", grace="0s"
    ),
}


@pytest.mark.parametrize("kind", [Frozen, Packed, Validated])
@pytest.mark.parametrize("detour", DETOURS)
@pytest.mark.parametrize("is_nested", [False, True])
def test_a_value_is_initialized_once(kind, detour, is_nested):
    app, seen = App("a"), []
    values = app.stream("in", key=str, value=list[kind] if is_nested else kind)
    DETOURS[detour](values, app).fold(int, lambda _, value: seen.append(value[0] if is_nested else value))
    CALLS.clear()
    with app.test() as test:
        test.send("in", b'[{"amount": "500c"}]' if is_nested else b'{"amount": "500c"}', key="k")
        test.end()
    assert ([(type(each), each.amount) for each in seen], CALLS) == ([(kind, 5.0)], ["500c"])


@pytest.mark.parametrize("kind", [Frozen, Packed, Validated])
def test_an_initialized_value_in_state_and_in_a_dead_letter_is_unchanged(kind):
    app = App("a", errors="dead")
    values = app.stream("in", value=kind).key_by(lambda _: "k")
    latest = values.agg(last=last())
    values.fold(int, lambda _state, _value: 1 / 0)
    with app.test() as test:
        test.send("in", b'{"amount": "500c"}')
        test.restart()
        assert latest.get("k")["last"].amount == 5
        assert test.read("dead") == [("k", {"amount": 5.0})]


@pytest.mark.parametrize("kind", [Frozen, Packed, Validated])
@pytest.mark.parametrize("is_nested", [False, True])
def test_an_initialized_value_is_unchanged_in_the_results_of_stateful_steps(kind, is_nested):
    @dataclass
    class Holder:
        held: dict[str, kind]

    @dataclass
    class Passes(Process):
        def on_record(self, value):
            yield value

    app, seen = App("a"), []
    values = app.stream("in", key=str, value=kind)
    if is_nested:
        values = values.map(lambda value: Holder({"a": value}), value=Holder)
    values.process(Passes).for_each(seen.append)
    lists = values.fold(list, lambda state, value: [*state, value], state=list[Holder if is_nested else kind])
    lists.changes().for_each(seen.extend)
    with app.test() as test:
        test.send("in", b'{"amount": "500c"}', key="k")
    assert [(each.held["a"] if is_nested else each).amount for each in seen] == [5.0, 5.0]


def test_a_result_shares_nothing_with_the_state_that_it_came_from():
    class Basket(Struct, dict=True):
        items: list[int]

        def __post_init__(self):
            self.initial = list(self.items)

    basket = Basket([1])
    basket.items.append(2)
    (copied,) = snapshot([basket])
    basket.items.clear()
    basket.initial.clear()
    assert (copied.items, copied.initial) == ([1, 2], [1])


@dataclass
class Checked:
    amount: int

    def __post_init__(self):
        assert self.amount > 0


def test_an_upgraded_application_writes_what_its_old_processes_can_read():
    codec = source_codec(Checked)
    codec.stored.prefers_plain = True
    assert codec.encode_state(Checked(1)) == b'{"amount":1}'


@dataclass
class Sloppy:
    name: str = None
    limit: float = math.inf
    tags: list[str] = field(default_factory=list)


def test_defaults_that_json_cannot_restore_survive_a_repartition():
    app, seen = App("a"), []
    app.stream("in", value=Sloppy).key_by(lambda _: "k").fold(int, lambda _, value: seen.append(value))
    with app.test() as test:
        test.send("in", b"{}")
    assert seen == [Sloppy()]


GROUPINGS = {
    "table": lambda values: values,
    "tumbling": lambda values: values.window(tumbling("1h"), grace="0s"),
    "sliding": lambda values: values.window(sliding("1h"), grace="0s"),
    "session": lambda values: values.window(session("1h"), grace="0s"),
}


@pytest.mark.parametrize("grouping", GROUPINGS)
@pytest.mark.parametrize("is_one_batch", [False, True])
@pytest.mark.parametrize(
    ("aggregate", "prices", "rejected"),
    [(most, [5, "7", 6], ["7"]), (least, ["7", 5, "8", 6], [5, 6]), (total, [1.5, "2s", 2.0], ["2s"])],
)
def test_a_mistyped_value_is_set_aside_with_or_without_key_by(
    grouping, is_one_batch, aggregate, prices, rejected
):
    def outcome(rekey):
        app = App("a", errors="dead")
        bids = GROUPINGS[grouping](rekey(app.stream("in", key=str, value=dict)))
        price = aggregate(lambda bid: timedelta(seconds=2) if bid["price"] == "2s" else bid["price"])
        bids.agg(price=price, bids=count()).to("out")
        with app.test() as test:
            for time, each in enumerate(prices):
                value = repr({"price": each}).replace("'", '"').encode()
                test._run.write(Write("in", [b"k"], [value], [time]))
                if not is_one_batch:
                    test._run.settle()
            test.end()
            return test.read("out")[-1], [letter["price"] for _, letter in test.read("dead")]

    direct = outcome(lambda bids: bids)
    assert direct[1] == rejected
    assert outcome(lambda bids: bids.key_by(lambda _: "k")) == direct


def test_a_partial_aggregate_that_does_not_fit_is_set_aside_whole():
    app = App("a", errors="dead")
    best = app.stream("in", value=dict).key_by(lambda _: "k").agg(best=most(lambda bid: bid["price"]))
    with app.test() as test:
        test.send("in", {"price": "7"})
        test.restart()
        test._run.write(Write("in", None, [b'{"price": 5}', b'{"price": 6}'], [0, 0]))
        test.end()
        assert (best.get("k"), test.metrics.failed) == ({"best": "7"}, 2)
        assert test.read("dead") == [("k", {"best": 6})]


@pytest.mark.parametrize("fails_at", ["source", "repartition", "sink"])
def test_a_record_that_is_too_large_becomes_an_excerpt(fails_at):
    app = App("a", errors="dead")
    values = app.stream("in", value=dict if fails_at == "source" else str)
    doubled = values.map(lambda text: text * 2, value=str)
    doubled.key_by(lambda _: "k").fold(int, lambda *_: 1) if fails_at == "repartition" else doubled.to("out")
    with app.test() as test:
        test.send("in", b"?" * (MAX_BATCH_BYTES - 150), headers={"own": "header"})
        (letter,) = test.records("dead", value=bytes)
    assert letter.value == b"?" * 65_536
    assert {("error.truncated", b"true"), ("error.offset", b"0")} <= set(letter.headers)


def test_a_condition_without_a_truth_value_fails_its_record():
    app = App("a", errors="skip")
    stream(app).filter(numpy.ones).to("out")
    with app.test() as test:
        for length in (2, 1):
            test.send("in", length, key="k")
        assert (test.read("out"), test.metrics.failed) == ([("k", 1)], 1)


@pytest.mark.parametrize(("value", "back"), [(True, 1), ((1,), [1]), (Pair("a", 1), ("a", 1)), (1.0, 1)])
def test_comparing_many_states_at_once_notices_one_changed_type(value, back):
    states = [(number, (1.5, 2)) for number in range(20)]
    assert identical([*states, (0, (value,))], [*states, (0, (value,))])
    assert not identical([*states, (0, (value,))], [*states, (0, (back,))])
