"""A row that a database had before it was captured joins with records that are older than its copy."""

from functools import partial

import pytest

from streamkeep.streams import App, StateError, TopologyError
from streamkeep.streams.engine.context import Write
from streamkeep.streams.topology import planner
from streamkeep.streams.topology.planner import plan
from tests.support.streams.rolling import Rolling

COPY = 1_000


def joining(derive=lambda app, table: table, kind="join", **options):
    app = App("a")
    table = derive(app, app.table("rows", key=str, value=str, **options))
    getattr(app.stream("events", key=str), kind)(table, lambda _, row: [row]).to("out")
    return app


def capture(test, op, row, at, *, topic="rows", key="k"):
    test.send(topic, row, key=key, at=at, headers={"op": op.encode()})


def found(test, *times, key="k"):
    before = len(test.records("out"))
    for at in times:
        test.send("events", 0, key=key, at=at)
    return [row for _, (row,) in test.read("out")[before:]]


@pytest.mark.parametrize("kind", ["join", "left_join"])
@pytest.mark.parametrize("first", ["r", "u"])
def test_the_first_known_version_of_an_older_row_is_valid_from_the_beginning(kind, first):
    with joining(lambda _, table: table.filter(bool).map(str.upper), kind).test() as test:
        capture(test, first, "ada", COPY)
        test.restart()
        capture(test, "u", "eve", COPY + 10)
        assert (found(test, 5, COPY + 9, COPY + 10), test.metrics.late) == (["ADA", "ADA", "EVE"], 0)


def test_a_later_copy_changes_no_earlier_time():
    with joining(kind="left_join").test() as test:
        capture(test, "r", "ada", COPY)
        capture(test, "d", None, COPY + 10)
        capture(test, "r", "eve", COPY + 20)
        assert (found(test, 5, COPY + 15, COPY + 20), test.metrics.late) == (["ada", None, "eve"], 0)


def test_a_copied_row_that_is_filtered_out_was_never_there():
    with joining(lambda _, table: table.filter(str.isupper)).test() as test:
        capture(test, "r", "ada", COPY)
        capture(test, "u", "ADA", COPY + 10)
        assert (found(test, 5, COPY + 10), test.metrics.late) == (["ADA"], 0)


def test_an_inserted_row_did_not_exist_before():
    with joining().test() as test:
        capture(test, "c", "ada", COPY)
        test.restart()
        assert (found(test, 5, COPY), test.metrics.late) == (["ada"], 0)


def test_a_row_that_the_program_dates_keeps_its_time():
    with joining(time=int).test() as test:
        capture(test, "r", "50", COPY)
        assert (found(test, 49, 50), test.metrics.late) == (["50"], 0)


def with_other(app, table):
    return table.left_join(app.table("other", key=str, value=str), lambda *both: f"{both[0]}+{both[1]}")


@pytest.mark.parametrize("op", ["r", "u", "c"])
def test_a_join_by_time_stops_at_the_first_row_of_a_join_of_captured_tables(op):
    with pytest.raises(TopologyError, match="join of captured tables"), joining(with_other).test() as test:
        capture(test, op, "a", COPY)


def test_an_inherited_join_of_two_copied_tables_is_valid_from_the_beginning(monkeypatch):
    app, marked = joining(with_other), planner._marked
    monkeypatch.setattr(planner, "_marked", lambda steps, _: marked(steps, {it.topic for it in steps}))
    with app.test() as test:
        capture(test, "r", "a", COPY)
        capture(test, "r", "b", COPY + 1, topic="other")
        capture(test, "u", "c", COPY + 10, topic="other")
        assert found(test, 5, COPY + 10) == ["a+b", "a+c"]


def test_a_record_is_late_if_nothing_tells_whether_its_newer_row_existed():
    with joining().test() as test:
        test.send("rows", "ada", key="k", at=COPY)
        capture(test, "c", "eve", COPY + 10, key="new")
        assert (found(test, 5, key="unknown"), found(test, 5, key="new"), test.metrics.late) == ([], [], 0)
        assert (found(test, 5), test.metrics.late) == ([], 1)


@pytest.mark.parametrize("kind", ["join", "left_join"])
def test_a_new_join_with_a_global_table_must_ask_for_the_latest_row(kind):
    app = joining(kind=kind, everywhere=True)
    with pytest.raises(TopologyError, match=r"test_copied_rows.py:\d+.*latest=True"), app.test():
        pass
    assert plan(app._graph, {"events"}).steps


def test_changed_code_computes_a_copied_row_again_although_it_has_a_later_version():
    def program(app, factor=1):
        rows = app.table("rows", key=str, value=int).map(lambda row: row * factor)
        app.stream("events", key=str).join(rows, lambda _, row: row).to("out")

    app = Rolling(program)
    headers = [[("op", b"r")], [("op", b"u")]]
    app.run.write(Write("rows", [b"k", b"k"], [b"1", b"2"], [COPY, COPY + 10], headers))
    app.run.settle()
    app.deploy(partial(program, factor=10))
    app.send("events", k=0)
    assert app.rows("out") == {"k": 10}


@pytest.mark.parametrize("write", [lambda it: it.to("rows"), lambda it: it.changes().to("rows")])
def test_a_join_by_time_stops_at_the_output_of_a_join_of_captured_tables(write):
    app = joining()
    write(with_other(app, app.table("one", key=str, value=str)))
    with pytest.raises(TopologyError, match="join of captured tables"), app.test() as test:
        capture(test, "r", "a", COPY, topic="one")


def test_a_global_table_whose_copied_rows_were_all_deleted_stops_nothing():
    app = App("a")
    table = app.table("rows", key=str, value=str, everywhere=True)
    app.stream("events", key=str).join(table, lambda _, row: [row], latest=True).to("out")
    with app.test() as test:
        capture(test, "r", "ada", COPY)
        capture(test, "d", None, COPY)
        assert found(test, 5) == []
        capture(test, "c", "eve", COPY)
        assert found(test, 5) == ["eve"]


def latest(everywhere):
    app = App("a")
    table = app.table("rows", key=str, value=str, everywhere=everywhere)
    app.stream("events", key=str).join(table, lambda _, row: [row], latest=True).to("out")
    return app


def copy(test, key, name=b"0/1"):
    test.send("rows", "ada", key=key, at=COPY, headers={"op": b"r", "copy": name})


@pytest.mark.parametrize("everywhere", [False, True])
@pytest.mark.parametrize("first", [partial(capture, op="c", row="eve", at=COPY), copy])
def test_a_first_copy_stops_a_join_that_has_missed_a_row_whatever_the_table_had(everywhere, first):
    with pytest.raises(StateError, match="before its table was copied"), latest(everywhere).test() as test:
        first(test, key="other")
        assert found(test, 5) == []
        test.restart()
        copy(test, "k")


@pytest.mark.parametrize("everywhere", [False, True])
def test_a_first_copy_stops_no_join_that_has_found_all_its_rows(everywhere):
    with latest(everywhere).test() as test:
        copy(test, "k")
        assert found(test, 5) == ["ada"]
        copy(test, "other")
        assert found(test, 5, key="other") == ["ada"]


@pytest.mark.parametrize("everywhere", [False, True])
def test_a_reloaded_table_stops_no_join(everywhere):
    with latest(everywhere).test() as test:
        copy(test, "other")
        assert found(test, 5) == []
        test.restart()
        copy(test, "k", b"0/2")
        assert found(test, 5) == ["ada"]
