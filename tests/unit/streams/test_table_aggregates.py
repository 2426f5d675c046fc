"""A table's aggregate always equals GROUP BY over the table's present rows."""

import random
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from operator import itemgetter
from uuid import UUID

import duckdb
import pytest

from streamkeep.streams import (
    App,
    ProcessingError,
    TopologyError,
    count,
    count_distinct,
    first,
    least,
    mean,
    most,
    percentile,
    total,
)
from streamkeep.streams.engine.context import Write
from streamkeep.streams.engine.grouping import multiset, rows
from streamkeep.streams.json_types import encode_json
from tests.support.streams.described import final_table

GROUP, VALUE = itemgetter(0), itemgetter(1)
SQL = {
    count: "count(v)",
    count_distinct: "count(DISTINCT v)",
    total: "sum(v)",
    mean: "avg(v)",
    least: "min(v)",
    most: "max(v)",
}


def grouping(*, errors="stop", key=str, **aggregates):
    app = App("a", errors=errors)
    groups = app.table("in", key=str, value=list).group_by(GROUP, key=key).agg(**aggregates)
    groups.to("out")
    return app, groups


def send(test, **changed):
    """Change several rows within one commit."""
    values = [row and encode_json(row) for row in changed.values()]
    test._run.write(Write("in", [key.encode() for key in changed], values, [0] * len(values)))
    test._run.settle()


@pytest.mark.parametrize("seed", range(4))
def test_groups_equal_duckdbs_through_changes_moves_deletions_and_restarts(seed, monkeypatch):
    monkeypatch.setattr(multiset, "PAGE_ENTRIES", 3)
    monkeypatch.setattr(rows, "MAX_CHUNK_BYTES", 200)
    rng, table, database = random.Random(seed), {}, duckdb.connect(config={"threads": 1})
    app, groups = grouping(**{each.__name__: each(VALUE) for each in SQL})
    query = f"""SELECT g, {{{", ".join(f"'{each.__name__}': {sql}" for each, sql in SQL.items())}}}
        FROM (SELECT r->>0 AS g, (r->>1)::DOUBLE AS v FROM unnest(?::JSON::JSON[]) t(r))
        GROUP BY g"""

    def row(deleted):
        value = rng.choice([None, rng.randint(-40, 40), rng.randint(-160, 160) / 4])
        return None if rng.random() < deleted else [rng.choice([*"aaaaaabbc", None]), value]

    with app.test(partitions=1 + seed) as test:
        for deleted in [0.1] * 12 + [0.9] * 12 + [0.1] * 4:
            changed = {f"k{rng.randrange(200)}": row(deleted) for _ in range(rng.choice([1, 10, 150]))}
            send(test, **changed)
            table |= changed
            if rng.random() < 0.3:
                test.restart()
            expected = dict(
                database.execute(query, [encode_json([*filter(None, table.values())]).decode()]).fetchall()
            )
            written = {
                None if key == "\0null" else key: it for key, it in final_table(test.read("out")).items()
            }
            assert written == dict(groups.items()) == expected
        send(test, **dict.fromkeys(table))
        assert not final_table(test.read("out")) and not any(test._run._backends.values())


def test_each_change_gives_one_true_result_for_each_group_and_a_repeated_row_gives_none():
    app, groups = grouping(sum=total(VALUE))
    with app.test() as test:
        for row in (["a", 5], ["a", 5], ["a", 7], ["a", 7, "unused"], ["b", 7], None, None):
            send(test, k=row)
        assert test.read("out") == [
            ("a", {"sum": 5}),
            ("a", {"sum": 7}),
            ("a", None),
            ("b", {"sum": 7}),
            ("b", None),
        ]
        assert groups.get("b") is None


@pytest.mark.parametrize(
    ("kept", "removed"),
    [
        (0.1, 1e17),
        (1e308, 1e308),
        (2**80 + 1, 0.5),
        (Decimal("1.50"), Decimal("0.000")),
        (Decimal("0.01"), Decimal("1e40")),
        (timedelta(microseconds=1), timedelta(days=10**8)),
    ],
)
def test_a_removed_value_leaves_no_trace_in_a_sum(kept, removed):
    errors = "skip" if kept == 1e308 else "stop"  # The sum of both is infinite, and cannot be written.
    app, groups = grouping(errors=errors, sum=total(lambda row: (kept, removed)[row[1]]))
    with app.test() as test:
        send(test, k=["a", 0], other=["a", 1])
        send(test, other=None)
        assert repr(groups.get("a")) == repr({"sum": kept})
        assert encode_json(test.read("out")[-1][1]) == encode_json({"sum": kept})


@pytest.mark.parametrize(
    "convert",
    [
        lambda n: f"\n{n:03}",
        lambda n: n.to_bytes(2),
        lambda n: Decimal(n) / 4,
        lambda n: date(2020, 1, 1) + timedelta(n),
        lambda n: datetime.fromtimestamp(n, UTC),
        lambda n: UUID(int=n),
        lambda n: (Decimal(n // 2), f"{n}"),
        timedelta,
    ],
)
def test_the_next_value_takes_the_place_of_a_deleted_extreme(convert):
    app, groups = grouping(low=least(lambda row: convert(row[1])), high=most(lambda row: convert(row[1])))
    with app.test() as test:
        send(test, **{f"k{n}": ["a", n] for n in range(300)})
        send(test, k0=None, k299=None)
        assert groups.get("a") == {"low": convert(1), "high": convert(298)}


def test_equal_keys_are_one_group():
    app, groups = grouping(key=Decimal, high=most(VALUE))
    with app.test(partitions=3) as test:
        send(test, **{f"k{n}": ["1.5" + "0" * (n % 3), n] for n in range(300)})
        test.restart()
        assert dict(groups.items()) == {Decimal("1.5"): {"high": 299}}


@pytest.mark.parametrize("bad", [["a", "text", ""], ["a"], [7, 1, ""], ["a", 1, 7], ["a", 1, "x" * 10_000]])
def test_a_row_that_fails_leaves_its_group_and_becomes_a_dead_letter(bad):
    app, groups = grouping(errors="dead", sum=total(VALUE), high=most(itemgetter(2), value=str))
    with app.test() as test:
        send(test, good=["a", 1, "g"], k=["a", 2, "k"])
        send(test, k=bad)
        assert (groups.get("a"), test.read("dead")) == ({"sum": 1, "high": "g"}, [("k", bad)])


def test_nan_is_ignored_and_infinity_fails():
    app, groups = grouping(n=count(), mean=mean(lambda row: float(row[1])))
    with app.test() as test:
        send(test, k=["a", "nan"], other=["a", "2"])
        assert groups.get("a") == {"n": 2, "mean": 2}
        with pytest.raises(ProcessingError, match="infinity"):
            send(test, k=["a", "inf"])


def test_a_group_has_no_result_while_its_values_cannot_be_compared():
    app, _ = grouping(errors="skip", high=most(VALUE))
    with app.test() as test:
        send(test, k=["a", 1])
        send(test, other=["a", "text"])
        send(test, other=["a", 2])
        assert ([row for _, row in test.read("out")], test.metrics.failed) == (
            [{"high": 1}, None, {"high": 2}],
            1,
        )


def test_the_orders_of_a_customer_who_moves_go_to_the_new_country():
    app = App("a")
    customers, orders = app.table("customers", key=str, value=str), app.table("in", key=str, value=list)
    sales = orders.join(customers, lambda order, country: [country, order[1]], on=GROUP)
    revenue = sales.group_by(GROUP).agg(sum=total(VALUE))
    best = revenue.group_by(lambda _: "world").agg(best=most(itemgetter("sum")))
    with app.test(partitions=3) as test:
        send(test, o1=["ann", 1], o2=["ann", 2], o3=["bob", 4])
        for name, country in [("ann", "DE"), ("bob", "DE"), ("ann", "FR")]:
            test.send("customers", country, key=name)
        assert dict(revenue.items()) == {"DE": {"sum": 4}, "FR": {"sum": 3}}
        assert best.get("world") == {"best": 4}


def test_a_stream_joins_the_groups_through_a_topic_as_the_refusal_advises():
    app, groups = grouping(n=count())
    app.stream("events", key=str).join(groups, max)
    with pytest.raises(TopologyError, match="latest=True"), app.test():
        pass
    app, _ = grouping(n=count())
    copy = app.table("out", key=str, value=dict)
    app.stream("events", key=str).join(copy, lambda _, row: row, latest=True).to("joined")
    with app.test() as test:
        send(test, k=["a"])
        test.send("events", b"x", key="a")
        assert test.read("joined") == [("a", {"n": 1})]


@pytest.mark.parametrize("aggregate", [first(), percentile(50)])
def test_an_aggregate_that_cannot_remove_a_row_is_refused(aggregate):
    with pytest.raises(TypeError, match="only for streams and windows"):
        grouping(wrong=aggregate)


@pytest.mark.parametrize(
    ("key", "group", "written"),
    [(str, "null", b"\0null"), (int, 0, b"null"), (date, date.min, b"null"), (Decimal, Decimal(0), b"null")],
)
def test_the_group_of_none_is_a_key_for_queries_outputs_joins_and_later_groups(key, group, written):
    app = App("a", errors="skip")
    rows = app.table("in", key=str, value=list)
    groups = rows.group_by(lambda row: (None, group)[row[0]], key=key).agg(n=count())
    groups.to("out", key=key)
    names = app.table("names", key=key, value=str)
    named, inner = groups.left_join(names, lambda row, _: row), names.join(groups, max)
    best = named.with_key().group_by(lambda _: "all").top(1, by=lambda it: it.value["n"])
    with app.test(partitions=3) as test:
        send(test, a=[0], b=[0], c=[1], failing=[2])
        test.restart()
        assert dict(groups.items()) == {None: {"n": 2}, group: {"n": 1}} and not dict(inner.items())
        assert (groups.get(None), best.get(("all", 1)).key) == ({"n": 2}, None)
        send(test, a=None, b=None)
        assert (test.read("out", key=bytes)[-1], test.metrics.failed) == ((written, None), 1)


def test_a_record_without_a_key_gets_none_after_a_merge_with_groups():
    app, groups = grouping(n=count())
    groups.changes().merge(app.stream("events", key=str)).to("all")
    with app.test() as test:
        test.send("events", b"1")
        assert test.read("all") == [(None, 1)]


def test_later_groupings_of_a_table_need_no_name_unless_nothing_tells_them_apart():
    app = App("a")
    rows = app.table("in", key=str, value=dict)
    countries, shops = rows.group_by(lambda row: row["country"]), rows.group_by(lambda row: row["shop"])
    tables = {
        "agg": countries.agg(n=count()),
        "agg-n": rows.group_by(len, key=int).agg(n=count()),
        "agg-n-gr__te_Zahl": countries.agg(**{"n": count(), "größte Zahl": most(len)}),
        "agg-rows": countries.agg(rows=count(), n=count()),
        "agg-by-shop": shops.agg(n=count()),
        "top": countries.top(1, by=itemgetter("n")),
        "top-by-shop-n": shops.top(1, by=itemgetter("n")),
    }
    assert [each._step.name for each in tables.values()] == [f"in.table.group_by.{each}" for each in tables]
    for groups in (countries, shops):
        with pytest.raises(TopologyError, match="name="):
            groups.agg(n=count())
        with pytest.raises(TopologyError, match="name="):
            groups.top(2, by=itemgetter("n"))
    with app.test() as test:
        send(test, k={"country": "DE", "shop": "north", "n": 1})
        assert [row["n"] for each in tables.values() for _, row in each.items()] == [1] * len(tables)


def test_the_steps_of_a_table_see_its_keys_after_with_key():
    app = App("a")
    rows, shops = app.table("in", key=tuple[str, int], value=int), app.table("shops", key=str, value=str)
    odd = rows.with_key().filter(lambda row: row.key[1] % 2)
    named = odd.join(shops, lambda row, shop: [shop, row.value], on=lambda row: row.key[0])
    with app.test(partitions=2) as test:
        test.send("shops", "North", key="n")
        for number, value in [(1, 10), (2, 20), (3, 30), (3, None)]:
            test.send("in", value, key=("n", number))
        assert dict(named.items()) == {("n", 1): ["North", 10]}
        assert (odd.get(("n", 1)).key, odd.get(("n", 3))) == (("n", 1), None)
