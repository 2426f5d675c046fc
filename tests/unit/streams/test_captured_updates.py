"""A program over a captured table gives that table's totals, or stops and says how to get them."""

import pytest
from msgspec import Struct

from streamkeep.streams import App, ProcessingError, TopologyError, total, tumbling
from streamkeep.streams.engine.context import Write
from tests.support.streams.rolling import Rolling


def capture(test, op, cents, *, key="1"):
    test.send("orders", cents, key=key, at=1, headers={"op": op, "lsn": b"0/1"})


def orders(app):
    return app.stream("orders", key=str, value=int)


def table(app):
    return app.table("orders", key=str, value=int)


def summing(read):
    app = App("a")
    read(app).agg(cents=total(int)).to("out")
    return app


@pytest.mark.parametrize(
    "read",
    [orders, lambda app: orders(app).key_by(str).window(tumbling("1h"), grace="1m")],
    ids=["total", "window"],
)
def test_an_aggregate_of_a_stream_stops_at_an_updated_row(read):
    with pytest.raises(TopologyError, match=r"count the row again") as error, summing(read).test() as test:
        capture(test, b"c", 5)
        capture(test, b"u", 7)
    assert "group_by" in str(error.value)


@pytest.mark.parametrize(
    ("read", "cents"),
    [
        (lambda app: table(app).group_by(lambda _: "all"), 7),
        (lambda app: table(app).changes().filter(bool), 12),
        (lambda app: orders(app).records().map(lambda it: it.value), 12),
    ],
    ids=["rows", "changes", "records"],
)
def test_a_program_can_choose_between_rows_and_changes(read, cents):
    with summing(read).test() as test:
        capture(test, b"c", 5)
        capture(test, b"u", 7)
        assert test.read("out")[-1][1] == {"cents": cents}


def test_an_aggregate_of_a_stream_stops_at_a_deleted_row_that_it_cannot_see():
    with pytest.raises(TopologyError, match=r"keep counting") as error, summing(orders).test() as test:
        capture(test, b"c", 5)
        capture(test, b"d", None)
    assert "| None" in str(error.value)


def outbox(app):
    return app.stream("orders", key=str, value=int | None).filter(lambda it: it is not None)


def test_the_rows_of_an_outbox_are_events():
    with summing(outbox).test() as test:
        capture(test, b"c", 5)
        capture(test, b"d", None)
        test.send("orders", 7, key="1", headers={"op": b"u"})  # Another writer's header.
        assert test.read("out")[-1][1] == {"cents": 12}


class Order(Struct):
    total: int


def test_the_advice_for_a_renamed_column_keeps_its_rows():
    app = App("a")
    app.table("orders", key=str, value=Order).to("out")
    with pytest.raises(ProcessingError) as error, app.test() as test:
        test.send("orders", {"amount": 5}, key="1")
    assert "both names" in error.value.advice


def test_a_deployed_total_keeps_its_state_when_it_takes_every_change_for_an_event():
    app = Rolling(lambda app: orders(app).count().to("out"), partitions=1)
    app.send("orders", a=1)
    app.deploy(lambda app: orders(app).records().map(lambda it: it.value).count().to("out"))
    app.run.write(Write("orders", [b"a"], [b"2"], [1], [[("op", b"u"), ("lsn", b"0/1")]]))
    app.run.settle()
    assert app.rows("out") == {"a": 2}


def test_a_deployed_total_keeps_its_state_when_it_passes_over_deletions():
    app = Rolling(lambda app: orders(app).count().to("out"), partitions=1)
    app.send("orders", a=1)
    app.deploy(lambda app: outbox(app).count().to("out"))
    app.run.write(Write("orders", [b"a"], [None], [1], [[("op", b"d"), ("lsn", b"0/1")]]))
    app.send("orders", a=1)
    assert app.rows("out") == {"a": 2}


@pytest.mark.parametrize(("op", "cents"), [(b"u", 0), (b"d", None)])
def test_a_change_that_does_not_reach_the_applications_own_topic_stops_its_aggregate(op, cents):
    def read(app):
        orders(app).filter(bool).to("paid")
        return app.stream("paid", key=str, value=int)

    with pytest.raises(TopologyError, match="topic 'orders' has"), summing(read).test() as test:
        capture(test, b"c", 5)
        capture(test, op, cents)


def forwarded(read):
    """Return the headers with which another application passes an inserted row on."""
    app = App("forwarder")
    read(app).map(lambda it: it * 2).to("passed")
    with app.test() as test:
        capture(test, b"c", 5)
        return list(test.records("passed")[0].headers)


def sum_of(headers, read=orders):
    with summing(read).test() as test:
        test.send("orders", 10, key="1", at=1, headers=headers)
        return test.read("out")[-1][1]["cents"]


def test_an_aggregate_is_refused_if_another_application_keeps_its_rows_deletions_from_it():
    with pytest.raises(TopologyError, match="passed on as a stream"):
        sum_of(forwarded(orders))
    assert sum_of(forwarded(orders), outbox) == 10


def grouped(value):
    return lambda app: app.table("orders", key=str, value=value).group_by(lambda _: "all")


def test_a_table_of_rows_that_lack_their_deletions_is_not_added_up_either():
    with pytest.raises(TopologyError, match=r"passed on as a stream.*new topic"):
        sum_of(forwarded(orders), grouped(int))
    assert sum_of(forwarded(orders), grouped(int | None)) == 10
    assert sum_of(forwarded(table), grouped(int)) == 10


def test_a_table_of_rows_that_lack_their_deletions_may_be_looked_up():
    app = App("a")
    clicks = app.stream("clicks", key=str, value=int)
    clicks.join(table(app), max, latest=True).agg(cents=total(int)).to("totals")
    with app.test() as test:
        test.send("orders", 10, key="1", at=1, headers=forwarded(orders))
        test.send("clicks", 1, key="1", at=2)
        test.end()
        assert test.read("totals") == [("1", {"cents": 10})]


@pytest.mark.parametrize(
    "read",
    [orders, lambda app: orders(app).window(tumbling("1h"), grace="1m")],
    ids=["total", "window"],
)
def test_the_totals_of_captured_rows_are_not_marked_as_such_rows(read):
    with summing(read).test() as test:
        capture(test, b"c", 5)
        test.end()
        assert sum_of(list(test.records("out")[-1].headers), grouped(int)) == 10


@pytest.mark.parametrize("read", [outbox, lambda app: orders(app).records().map(lambda it: it.value)])
def test_rows_that_another_application_takes_for_events_may_be_added_up(read):
    assert sum_of(forwarded(read)) == 10


def test_inserted_rows_may_be_added_up_behind_the_applications_own_topic():
    def read(app):
        orders(app).to("paid")
        return app.stream("paid", key=str, value=int)

    with summing(read).test() as test:
        capture(test, b"c", 5)
        assert test.read("out")[-1][1] == {"cents": 5}
