"""Rankings and lists equal DuckDB's, however rows change, versions mix and tasks crash. SEEDS runs more."""

import json
import os
from functools import partial
from random import Random

import pytest

from streamkeep.streams import collect
from streamkeep.streams.engine.grouping import multiset, rows
from tests.support.streams.ranked import Sql
from tests.support.streams.rolling import Rolling

SEEDS = range(int(os.environ.get("SEEDS", "3")))
CHOICES = {
    "limit": [1, 3, 7],
    "ascending": [False, True],
    "nulls": ["group", "drop"],
    "field": ["id", "number"],
}


@pytest.fixture(scope="module")
def sql():
    return Sql()


@pytest.fixture(autouse=True)
def small_parts(monkeypatch):
    monkeypatch.setattr(multiset, "PAGE_ENTRIES", 3)
    monkeypatch.setattr(rows, "MAX_CHUNK_BYTES", 400)
    monkeypatch.setattr("streamkeep.streams.engine.filling.rows._CHUNK_ROWS", 5)


def program(app, *, limit, ascending, nulls, field):
    """`field` names a field of the ranked rows, so one version's `map` fails on the rows of another."""
    table = app.table("in", key=int, value=list).with_key()
    kept = table.filter(lambda row: nulls == "group" or row.value[0] is not None)
    groups = kept.group_by(lambda row: row.value[0])
    best = groups.top(
        limit, by=lambda row: row.value[1], of=lambda row: {field: row.key}, ascending=ascending
    )
    best.map(lambda row: row[field]).to("top")
    groups.agg(values=collect(limit, lambda row: row.value[1])).to("lists")


def check(app, sql, table, options):
    limit, nulls = options["limit"], options["nulls"]
    top = {tuple(json.loads(key)): row for key, row in app.rows("top").items()}
    assert top == sql.top(table, limit, ascending=options["ascending"], nulls=nulls)
    lists = {None if key == "\0null" else key: row["values"] for key, row in app.rows("lists").items()}
    assert lists == sql.lists(table, limit, nulls=nulls)


def change(app, table, rng, deleted):
    value = rng.choice([None, *[rng.randint(-9, 9), rng.randint(-40, 40) / 4] * 5])
    key = rng.randrange(-20, 100)
    table[key] = None if rng.random() < deleted else [rng.choice([*"aaaaaabbc", None]), value]
    app.write("in", str(key), table[key])


def draw_options(rng):
    return {name: rng.choice(values) for name, values in CHOICES.items()}


@pytest.mark.parametrize("seed", SEEDS)
def test_results_follow_changes_moves_deletions_and_restarts_and_leave_no_state(seed, sql):
    rng, table = Random(seed), {}
    options = draw_options(rng)
    app = Rolling(version := partial(program, **options), partitions=1 + seed % 3)
    for deleted in [0.1] * 10 + [0.9] * 10 + [0.1] * 4:
        for _ in range(rng.choice([1, 5, 80])):
            change(app, table, rng, deleted)
        app.run.settle()
        if rng.random() < 0.3:
            written = app.run.environment.metrics.written
            app.deploy(version)
            assert app.run.environment.metrics.written == written
        check(app, sql, table, options)
    app.send("in", **dict.fromkeys(map(str, table)))
    assert not app.rows("top") and not app.rows("lists") and not any(app.run._backends.values())


@pytest.mark.parametrize("seed", SEEDS)
def test_a_rolling_deployment_recomputes_for_another_limit_order_row_or_null_group(seed, sql):
    rng, table = Random(seed), {}
    options = [draw_options(rng), draw_options(rng)]
    versions = [partial(program, **each) for each in options]
    app = Rolling(versions[0])
    for _ in range(60):
        change(app, table, rng, 0.1)
    app.run.settle()
    for _ in range(300):
        number, draw = rng.randrange(len(app.specs)), rng.random()
        if draw < 0.08:
            for _ in app.start(number, rng.choice(versions)):
                if rng.random() < 0.3:
                    app.run.commit(app.task(number))
        elif draw < 0.2:
            change(app, table, rng, 0.3)
        elif draw < 0.55:
            app.run.commit(app.task(number))
        else:
            app.task(number).step()
    for number in rng.sample(range(len(app.specs)), len(app.specs)):
        app.deploy(versions[1], [number])
    check(app, sql, table, options[1])
