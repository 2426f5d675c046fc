"""JSON has no infinity or NaN, and a result that has one is never written as null."""

from collections import deque
from math import inf, nan

import pydantic
import pytest
from msgspec import Struct

from streamkeep.streams import App, ProcessingError, mean, total
from streamkeep.streams.topology import planner


class Reading(Struct):
    value: float


class Model(pydantic.BaseModel):
    value: float


def outputs(write, *values, **options):
    write((app := App("a", **options)).stream("in", key=str, value=float))
    with app.test() as test:
        for value in values:
            test.send("in", value, key="k")
        return [each.value for each in test.records("out", key=bytes, value=bytes)]


@pytest.mark.parametrize(
    "result",
    [inf, -inf, nan, {"x": [1, nan]}, Reading(inf), Model(value=inf), deque([nan]), [10**30, inf]],
    ids=repr,
)
def test_such_a_result_fails_its_record_and_no_other(result):
    def write(stream):
        stream.flat_map(lambda _: [[None], result, [1.5]]).to("out")

    assert outputs(write, 1, errors="skip") == [b"[null]", b"[1.5]"]


@pytest.mark.parametrize("aggregate", [total, mean])
@pytest.mark.parametrize("output", [lambda it: it.to("out"), lambda it: it.to_rows("out", key="k")])
def test_a_sum_that_overflows_stops_the_application(aggregate, output):
    with pytest.raises(ProcessingError, match="JSON has no infinity"):
        outputs(lambda stream: output(stream.agg(x=aggregate())), 1e308, 1e308)


def test_bytes_that_only_look_like_an_infinity_are_written():
    result = [None, 0xCB7FF000, 10**30]
    assert outputs(lambda stream: stream.map(lambda _: result).to("out"), 1) == [
        b"[null,%d,%d]" % (*result[1:],)
    ]


def test_an_application_of_0_8_0_goes_on_writing_null(monkeypatch):
    marked = planner._marked
    monkeypatch.setattr(planner, "_marked", lambda steps, _: marked(steps, {it.topic for it in steps}))
    assert outputs(lambda stream: stream.map(lambda _: [nan]).to("out"), 1) == [b"[null]"]


@pytest.mark.parametrize(
    ("key", "of", "written"),
    [(float | None, lambda it: it, b"1.5"), (tuple[str, float], lambda it: ("null", it), b'["null",1.5]')],
)
@pytest.mark.parametrize("number", [inf, nan])
def test_such_a_key_is_not_taken_for_none(key, of, written, number):
    app = App("a", errors="skip")
    numbers = app.stream("in", key=str, value=float).flat_map(lambda it: [it, number])
    numbers.key_by(of, key=key).count().to("out")
    with app.test() as test:
        test.send("in", 1.5, key="k")
        assert [each.key for each in test.records("out", key=bytes, value=bytes)] == [written]
