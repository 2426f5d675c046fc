"""Stateless steps, formats, aggregates and the error policy, through the test driver."""

import asyncio
from dataclasses import dataclass, field
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from streamkeep.serializers import INT
from streamkeep.streams import (
    App,
    Process,
    ProcessingError,
    Record,
    StateError,
    collect,
    count,
    first,
    hopping,
    last,
    least,
    mean,
    most,
    total,
    tumbling,
)
from streamkeep.streams.engine.columns import Columns
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.messages import MAX_CHUNK_BYTES
from streamkeep.streams.engine.reducers import FoldReducer


@dataclass
class Point:
    x: int


def send_batch(test, values):
    test._run.write(Write("in", [b"k"] * len(values), values, list(range(len(values)))))
    test._run.settle()


def values(test, topic="out"):
    return [value for _, value in test.read(topic)]


def test_key_time_and_headers_survive_a_repartition():
    app = App("a")
    records = app.stream("in", value=Point).key_by(lambda point: point.x, key=int).in_order().records()
    records.map(lambda each: [each.key, each.timestamp_ms, len(each.headers)]).to("out")
    with app.test() as test:
        test.send("in", Point(3), at=7, headers={"trace": b"1"})
        (record,) = test.records("out", key=int)
    assert (record.key, record.value, record.timestamp_ms, record.headers) == (
        3,
        [3, 7, 1],
        7,
        (("trace", b"1"),),
    )


def test_a_record_takes_the_first_branch_that_fits():
    app = App("a")
    for topic, branch in zip(
        "xyz", app.stream("in", value=int).branch(lambda n: n > 9, lambda n: n > 4), strict=True
    ):
        branch.to(topic)
    with app.test() as test:
        send_batch(test, [b"10", b"5", b"1"])
        assert [values(test, topic) for topic in "xyz"] == [[10], [5], [1]]


@pytest.mark.parametrize(("kind", "expected"), [(str, [""]), (str | None, [None, ""])])
def test_a_stream_has_tombstones_only_if_its_type_does(kind, expected):
    app = App("a")
    app.stream("in", value=kind).to("out")
    with app.test() as test:
        send_batch(test, [None, b""])
        assert values(test) == expected


def test_serializers_are_used_at_both_ends():
    app = App("a")
    app.stream("in", key=INT, value=INT).fold(int, max).to("out", value=INT)
    with app.test() as test:
        test.send("in", 5, key=1)
        assert test.read("out", key=bytes, value=bytes) == [(INT.encode(1), INT.encode(5))]


def test_async_calls_overlap_up_to_the_limit_and_keep_their_order():
    running, peaks = set(), []

    async def call(number):
        running.add(number)
        peaks.append(len(running))
        for _ in range(10 - number):
            await asyncio.sleep(0)
        running.remove(number)
        return number

    app = App("a")
    app.stream("in", value=int).map_async(call, concurrency=3).to("out")
    with app.test() as test:
        send_batch(test, [b"%d" % number for number in range(9)])
        assert (values(test), max(peaks)) == (list(range(9)), 3)


def test_calls_are_shared_by_records_that_were_written_one_by_one():
    sizes = []
    app = App("a", errors="dead")
    numbers = app.stream("in", value=int).map_batches(lambda batch: sizes.append(len(batch)) or batch)
    numbers.to("out")
    with app.test() as test:
        test._run.write(Write("in", None, [b"1"], [1]))
        test._run.write(Write("in", [b"k"], [b"x"], [2]))
        test._run.write(Write("in", [b"k"], [b"3"], [3], [[("trace", b"t")]]))
        test._run.settle()
        assert sizes == [2]
        assert test.records("out") == [Record(None, 1, 1), Record("k", 3, 3, (("trace", b"t"),))]
        assert dict(test.records("dead")[0].headers)["error.offset"] == b"1"


def test_aggregates_leave_out_missing_values_and_go_by_time():
    app = App("a")
    numbers = (
        app.stream("in", value=str).map(lambda text: float(text) if text else None).key_by(lambda _: "k")
    )
    table = numbers.agg(
        n=count(),
        sum=total(),
        mean=mean(),
        min=least(),
        max=most(),
        first=first(),
        last=last(),
        two=collect(2),
    )
    with app.test() as test:
        test.send("in", "")
        assert list(table.get("k").values()) == [1, None, None, None, None, None, None, []]
        for text, at in (("2", 30), ("nan", 40), ("6", 10), ("1", 20)):
            test.send("in", text, at=at)
        assert list(table.get("k").values()) == [5, 9, 3, 1, 6, 6, 2, [6, 1]]


async def divide(number):
    return 6 // number


async def cancelled(number):
    answer = asyncio.ensure_future(divide(number))
    if not number:
        answer.cancel()
    return await answer


def by_pair(stream):
    """The key of 0 can be written, but not read back as its type."""
    return stream.key_by(lambda n: ("k", 1 if n else "one"), key=tuple[str, int])


def stop_iteration(number):
    return next(iter([6 // number] if number else []))


def sum_of(stream):
    return stream.agg(sum=total(lambda n: 6 // n))


FAILING = {
    "map": (lambda s: s.map(lambda n: 6 // n), [6, 3]),
    "StopIteration": (lambda s: s.map(stop_iteration), [6, 3]),
    "filter": (lambda s: s.filter(lambda n: 6 // n), [1, 2]),
    "flat_map": (lambda s: s.flat_map(lambda n: (6 // each for each in (1, n))), [6, 6, 6, 3]),
    "map_async": (lambda s: s.map_async(divide), [6, 3]),
    "cancelled": (lambda s: s.map_async(cancelled), [6, 3]),
    "map_batches": (lambda s: s.map_batches(lambda batch: [6 // n for n in batch]), [6, 3]),
    "wrong key": (lambda s: s.key_by(lambda n: n and "k").count(), [2]),
    "unreadable key": (lambda s: by_pair(s).count(), [2]),
    "unreadable key of a window": (
        lambda s: by_pair(s).window(tumbling("1s"), grace="0s").count().map(lambda w: w.value),
        [2],
    ),
    "encoding": (lambda s: s.map(lambda n: n or object()), [1, 2]),
    "fold": (lambda s: s.fold(int, lambda state, n: state + 6 // n), [9]),
    "agg": (lambda s: sum_of(s.key_by(lambda _: "k")), [{"sum": 9}]),
    "hopping": (
        lambda s: sum_of(s.window(hopping("2s", "1s"), grace="0s")).map(lambda w: w.value["sum"]),
        [9, 9],
    ),
}


@pytest.mark.parametrize("kind", FAILING)
def test_a_record_that_fails_goes_to_the_dead_letter_topic_once_as_it_came(kind):
    app = App("a", errors="dead")
    build, expected = FAILING[kind]
    build(app.stream("in", value=int).filter(lambda n: n != 9)).to("out")
    with app.test() as test:
        send_batch(test, [b"9", b"1", b"no number", b" 0 ", b"2"])
        test.end()
        dead = [
            (each.value, dict(each.headers)["error.offset"]) for each in test.records("dead", value=bytes)
        ]
        assert (values(test), dead) == (expected, [(b"no number", b"2"), (b" 0 ", b"3")])


@pytest.mark.parametrize(
    ("data", "story"), [(b"x", "'in.read' failed on in-0 at offset 1"), (b"0", "'in.map'.*ZeroDivision")]
)
def test_by_default_a_failure_stops_and_names_the_record(data, story):
    app = App("a")
    app.stream("in", value=int).map(lambda n: 1 / n).to("out")
    with app.test() as test, pytest.raises(ProcessingError, match=story):
        send_batch(test, [b"1", data])


@pytest.mark.parametrize("value", [Point(1), (1, 2), {1}, Decimal(1), datetime(2013, 1, 1, tzinfo=UTC), b"x"])
@pytest.mark.parametrize(
    "build",
    [
        lambda s, value, kind: s.map(lambda _: value, value=kind).in_order().map(repr),
        lambda s, value, kind: s.fold(int, lambda *_: value, state=kind).map(repr),
        lambda s, value, kind: s.agg(x=last(lambda _: value, value=kind)).map(lambda row: repr(row["x"])),
    ],
)
def test_a_value_never_comes_back_as_another_type(build, value):
    def run(kind):
        app = App("a", errors="skip")
        build(app.stream("in", value=str).key_by(str), value, kind).to("out")
        with app.test() as test:
            test.send("in", "k")
            return test.read("out", value=str)

    assert run(type(value)) == [("k", repr(value))]
    if isinstance(value, Point):
        with pytest.raises(StateError, match=r"in step 'in.*would restore as.*value= or state="):
            run(None)
    else:
        assert run(None) == [("k", repr(value))]


def test_a_merge_that_raises_is_never_skipped():
    app = App("a", errors="skip")
    app.stream("in", value=int).key_by(str).fold(int, max, merge=lambda state, other: other / state)
    with app.test() as test, pytest.raises(ProcessingError, match="cannot be merged: ZeroDivisionError"):
        test.send("in", 1)


def test_a_large_commit_is_repartitioned_in_bounded_chunks():
    app = App("a")
    app.stream("in").key_by(lambda _: "k").in_order().to("out")
    sent = [b"%d" % number * 10_000 for number in range(100)]
    with app.test() as test:
        send_batch(test, sent)
        assert [value for _, value in test.read("out", value=bytes)] == sent
        assert max(len(data) for _, data in test.read("a.in.in_order.keyed", value=bytes)) <= MAX_CHUNK_BYTES


@dataclass
class Cart(Process):
    items: list[str] = field(default_factory=list)

    def on_record(self, item):
        self.items.append(item)
        yield {"items": self.items}


def test_a_result_shows_the_state_as_it_was_however_records_are_batched():
    app = App("a")
    app.stream("in", value=str).key_by(lambda _: "k").process(Cart).to("out")
    with app.test() as test:
        send_batch(test, [b"a", b"b"])
        assert [value["items"] for _, value in test.read("out", value=dict)] == [["a"], ["a", "b"]]


def test_a_later_step_may_keep_the_result_of_a_fold_that_changes_its_state_in_place():
    reducer = FoldReducer(dict, lambda state, value: state["seen"].append(value) or state, None, None)
    state = {"seen": [1]}
    result = reducer.result(state)
    reducer.add(state, Columns(["k"], [2], [0]), [0], None)
    assert (result, state) == ({"seen": [1]}, {"seen": [1, 2]})


@dataclass
class Forgetful(Process):
    seen = 0

    def on_record(self, _value):
        self.seen += 1


def test_an_attribute_that_a_commit_would_drop_is_refused():
    app = App("a", errors="skip")
    app.stream("in").process(Forgetful)
    with (
        app.test() as test,
        pytest.raises(StateError, match=r"Forgetful\.seen is not a dataclass field.*seen: int"),
    ):
        test.send("in", "x", key="k")
