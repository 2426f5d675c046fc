"""A new or changed output of any stored table ends like that of a fresh run, and no other is written."""

from functools import partial

import pytest

from streamkeep.streams import ProcessingError, count, total
from tests.support.streams.rolling import Rolling

TABLES = {
    "source": lambda rows: rows,
    "aggregate": lambda rows: rows.changes().count(name="t"),
    "groups": lambda rows: rows.group_by(str).agg(name="t", n=count()),
    "ranking": lambda rows: rows.group_by(lambda _: "all").top(2, by=lambda row: row, name="t"),
    "join": lambda rows: rows.join(rows.map(abs), max, name="t"),
    "foreign-key join": lambda rows: rows.join(rows.map(abs), max, on=lambda _: "a", name="t"),
}
for_each_table = pytest.mark.parametrize("kind", TABLES)
broken = set()


def program(app, kind, has_first=True, mark=None):
    table = TABLES[kind](app.table("rows", key=str, value=int))
    table.changes().to("events")
    if has_first:
        table.to("first")
    if mark is not None:
        table.map(lambda row: [mark, 1 / (str(row) not in broken), row]).to("second")


def started(kind, **options):
    app = Rolling(partial(program, kind=kind, **options))
    app.send("rows", a=1, b=2, c=3, d=4)
    app.send("rows", d=None)
    return app


def written(app):
    return [len(app.records(topic)) for topic in ("events", "first", "second")]


@for_each_table
@pytest.mark.parametrize("has_first", [True, False])
def test_a_new_output_gets_all_rows_once(kind, has_first):
    app, new = started(kind, has_first=has_first), partial(program, kind=kind, has_first=has_first, mark=1)
    before = written(app)
    app.deploy(new)
    app.deploy(new)
    assert app.rows("second") == started(kind, mark=1).rows("second") != {}
    assert written(app) == [*before[:2], len(app.rows("second"))]


@for_each_table
def test_a_changed_map_is_applied_to_the_stored_rows_and_an_unchanged_one_is_not(kind):
    app = started(kind, mark=1)
    before = written(app)
    app.deploy(partial(program, kind=kind, mark=1))
    assert written(app) == before
    app.deploy(partial(program, kind=kind, mark=2))
    assert app.rows("second") == started(kind, mark=2).rows("second") and written(app)[0] == before[0]


def test_a_narrower_filter_deletes_groups():
    def version(app, least):
        groups = app.table("rows", key=str, value=int).group_by(str).agg(n=count())
        groups.filter(lambda group: group["n"] >= least).to("out")

    app = Rolling(partial(version, least=1))
    app.send("rows", a=1, b=1, c=2)
    app.deploy(partial(version, least=2))
    assert app.rows("out") == {"1": {"n": 2}}


def test_no_group_is_written_before_its_new_aggregate_is_known():
    def version(app, **more):
        groups = app.table("rows", key=str, value=int).group_by(str).agg(name="g", n=count(), **more)
        groups.map(dict if more else list).to("out")

    app = Rolling(version)
    app.send("rows", a=5)
    app.deploy(partial(version, sum=total()), tasks=reversed(range(len(app.specs))))
    assert app.records("out")[1:] == [("5", {"n": 1, "sum": 5})]


def test_a_row_that_fails_meets_the_error_policy():
    app, new = started("source", mark=1), partial(program, kind="source", mark=2)
    broken.add("2")
    try:
        with pytest.raises(ProcessingError):
            app.deploy(new)
    finally:
        broken.clear()
    app.deploy(new)
    assert {key: row[0] for key, row in app.rows("second").items()} == {"a": 2, "b": 2, "c": 2}
