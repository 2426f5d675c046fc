"""Changed code corrects tables, and repeats no event."""

from dataclasses import dataclass
from functools import partial

import pytest

from streamkeep.streams import App, Process, ProcessingError, last, total, tumbling
from tests.support.streams.rolling import Rolling

for_both_joins = pytest.mark.parametrize("by_key", [True, False])


@dataclass
class Difference(Process):
    before: int = 0

    def on_record(self, price):
        yield (price or 0) - self.before
        self.before = price or 0


def shop(app, *, by_key=False, note="", factor=1, least=0, fee=0, field="rate", shown=1):
    orders = app.table("orders", key=str, value=dict).filter(lambda it: it["n"] >= least)
    orders = orders.map(lambda it: it | {"n": it["n"] * factor, "note": note})
    rates = app.table("rates", key=str, value=int).map(lambda rate: {field: rate})
    on = None if by_key else lambda it: it["rate"]
    sales = orders.join(rates, lambda it, rate: [it["n"] // rate[field] + fee, it["note"]], on=on, name="j")
    prices = sales.map(lambda it: it[0])
    prices.map(lambda it: it * shown).to("prices")
    changes = prices.changes()
    changes.to("events")
    changes.process(Difference, name="difference").key_by(lambda _: "all").agg(n=total()).to("balance")
    everything = changes.filter(bool).key_by(lambda _: "all")
    everything.count(name="sold").to("sold")
    everything.window(tumbling("1h"), emit="updates", grace="0s").count(name="hourly").map(
        lambda it: it.value
    ).to("hourly")
    changes.filter(bool).to("loop")
    app.stream("loop", key=str, value=int).key_by(lambda _: "all").count(name="looped").to("looped")


def started(errors="stop", **choices):
    app = Rolling(partial(shop, **choices), errors=errors)
    app.send("rates", a=1, d=1)
    app.send("orders", a={"n": 10, "rate": "d"}, d={"n": 20, "rate": "a"})
    del app.run.topics["events"]
    return app


def counts(app):
    return {app.rows(each)["all"] for each in ("sold", "hourly", "looped")}


def tasks_of(app, topic):
    return [number for number, spec in enumerate(app.specs) if any(it.topic == topic for it in spec.inputs)]


@for_both_joins
def test_an_unchanged_result_is_not_passed_on(by_key):
    app = started(by_key=by_key)
    app.deploy(partial(shop, by_key=by_key, note="new"))
    assert not app.records("events") and len(app.records("prices")) == 2 and counts(app) == {2}


@for_both_joins
def test_an_altered_result_reaches_tables_and_no_aggregate_of_a_stream(by_key):
    app, new = started(by_key=by_key), partial(shop, by_key=by_key, factor=2)
    announced = "\n".join(app.check(new))
    app.deploy(new)
    assert app.rows("prices") == {"a": 20, "d": 40} and counts(app) == {2}
    assert app.rows("events") == ({} if by_key else app.rows("prices"))
    assert app.rows("balance")["all"] == {"n": 30 if by_key else 60}
    assert all(f"'{each}' does not get" in announced for each in ("sold", "hourly", "looped"))
    assert all((f"'{each}' does not get" in announced) == by_key for each in ("events", "difference"))
    assert not app.check(new)


@for_both_joins
def test_a_deletion_passes_and_its_rollback_is_not_counted_again(by_key):
    app = started(by_key=by_key)
    app.deploy(partial(shop, by_key=by_key, least=15))
    assert app.rows("balance")["all"] == {"n": 20}
    app.deploy(partial(shop, by_key=by_key))
    assert app.records("events") == [("a", None), ("a", 10)]
    assert app.rows("balance")["all"] == {"n": 30} and counts(app) == {2}


@for_both_joins
def test_a_withdrawn_row_leaves_no_state_once_it_is_deleted(by_key):
    app = started(by_key=by_key)
    app.deploy(partial(shop, by_key=by_key, least=99))
    for topic in ("orders", "rates"):
        app.send(topic, a=None, d=None)
    assert not any(rows for name, rows in app.run._backends.items() if name.topic.startswith("app.j."))


def test_a_row_that_a_wider_filter_admits_to_a_foreign_key_join_is_counted():
    app = started(least=15)
    app.deploy(shop)
    assert app.records("events") == [("a", 10)] and counts(app) == {2}


@for_both_joins
@pytest.mark.parametrize(("change", "prices"), [({"fee": 1}, [11, 21]), ({"shown": 2}, [20, 40])])
def test_a_changed_function_of_or_after_a_join_rewrites_only_tables(by_key, change, prices):
    app, new = started(by_key=by_key), partial(shop, by_key=by_key, **change)
    assert "recomputes its results" in app.check(new)[0]
    app.deploy(new)
    assert sorted(app.rows("prices").values()) == prices and not app.records("events") and counts(app) == {2}


def test_a_change_of_both_sides_gives_one_correction():
    app = started()
    app.deploy(partial(shop, factor=2, field="divisor"))
    assert sorted(app.records("events")) == [("a", 20), ("d", 40)]


@pytest.mark.parametrize("order", [("orders", "rates"), ("rates", "orders")])
def test_an_update_that_meets_another_version_waits_and_is_counted_once(order):
    app, new = started(errors="dead"), partial(shop, field="divisor")
    app.deploy(new, tasks_of(app, order[0]))
    app.send("orders", b={"n": 5, "rate": "a"}, c={"n": 5, "rate": "zero"})
    app.send("rates", zero=0)
    assert app.rows("prices") == {"a": 10, "d": 20} and not app.run.topics["dead"]
    app.deploy(new, tasks_of(app, order[1]))
    assert app.rows("prices") == {"a": 10, "b": 5, "d": 20} and counts(app) == {3}
    assert list(app.rows("dead")) == ["c"]


def test_processes_with_different_constants_do_not_wait_for_each_other():
    def version(app, host):
        rates = app.table("rates", key=str, value=int).map(lambda it: [it, host])
        app.table("orders", key=str, value=int).join(rates, lambda _, it: [it[0], host], on=chr).to("out")

    app = Rolling(partial(version, host=1))
    app.send("rates", a=7)
    app.send("orders", a=97)
    app.deploy(partial(version, host=2), tasks_of(app, "orders"))
    app.send("orders", b=97)
    assert app.rows("out") == {"a": [7, 2], "b": [7, 2]}


@for_both_joins
@pytest.mark.parametrize("step", ["table", "filter", "map", "join", "after"])
def test_a_version_declares_a_change_that_is_not_in_the_code(by_key, step):
    outside = {"rate": 1}

    def program(app, version):
        given = {step: version}.get
        rows = app.table("rates", key=str, value=int, version=given("table"))
        rows = rows.filter(bool, version=given("filter")).map(abs, version=given("map"))
        if step in ("table", "filter", "map", "join"):
            rows = rows.map(lambda _: outside["rate"])
        joined = app.table("orders", key=str, value=int).join(
            rows, min, on=None if by_key else chr, version=given("join")
        )
        joined.map(lambda it: outside["rate"] if step == "after" else it, version=given("after")).to("out")

    app = Rolling(partial(program, version=None))
    app.send("rates", a=1)
    app.send("orders", a=97)
    for version, rate in ((None, 1), (0, 3), (0, 3), ("2027-01", 5)):
        outside["rate"] += 1
        app.deploy(partial(program, version=version))
        assert app.rows("out") == {"a": rate}


def test_a_version_is_a_number_or_a_string():
    with pytest.raises(TypeError, match="version="):
        App("a").table("rows", key=str, value=int).map(abs, version=object())


def divided(app, place, by=None):
    def divide(where):
        return lambda it, *_: it if by is None or where != place else it + 0 // (it - by)

    orders, rates = (app.table(each, key=str, value=int) for each in ("orders", "rates"))
    if place == "group":
        orders.group_by(chr).agg(n=total(divide("group"))).map(lambda it: it["n"]).to("out")
    elif place == "output":
        orders.map(divide("output")).to("out")
    else:
        on = None if place.endswith("by key") else chr
        place = place.removesuffix(" by key")
        joined = orders.map(divide("before")).join(rates, divide("merge"), on=on)
        joined.map(divide("after")).to("out")


@pytest.mark.parametrize("errors", ["stop", "dead"])
@pytest.mark.parametrize(
    "place",
    ["group", "output", *(it + how for it in ("before", "merge", "after") for how in ("", " by key"))],
)
def test_a_stored_row_that_fails_in_changed_code_meets_the_error_policy(place, errors):
    app, new = Rolling(partial(divided, place=place), errors=errors), partial(divided, place=place, by=97)
    for topic in ("rates", "orders"):
        app.send(topic, a=97, d=100)
    if errors == "stop":
        with pytest.raises(ProcessingError, match="ZeroDivisionError"):
            app.deploy(new)
        return
    for _ in range(2):
        app.deploy(new)
        assert app.rows("out") == {"d": 100} and [key for key, _ in app.records("dead")] == ["a"]


def test_a_changed_map_without_a_join_is_announced():
    def program(app, factor):
        app.table("rows", key=str, value=int).map(lambda it: it * factor).to("out")

    app = Rolling(partial(program, factor=1))
    assert not app.check(partial(program, factor=1))
    assert "topic 'out' have changed" in app.check(partial(program, factor=2))[0]


def test_the_readers_of_corrected_groups_are_announced():
    def program(app, factor):
        rows = app.table("rows", key=str, value=int).map(lambda it: it * factor)
        rows.group_by(str).agg(n=total()).changes().to("out")

    announced = Rolling(partial(program, factor=1)).check(partial(program, factor=2))
    assert "topic 'out' gets an update for each group" in announced[-1]


@pytest.mark.parametrize("change", [{"fee": 1}, {"on": str}])
def test_the_steps_that_count_corrections_from_a_topic_or_a_group_are_announced(change):
    def program(app, fee=0, on=chr):
        orders, rates = (app.table(each, key=str, value=int) for each in ("orders", "rates"))
        (sales := orders.join(rates, lambda it, _: it + fee, on=on)).to("sales")
        app.stream("sales", key=str, value=int).count(name="sold")
        sales.group_by(str).agg(n=total()).changes().count(name="moves")

    announced = "\n".join(Rolling(program).check(partial(program, **change)))
    assert "as these steps do: 'sold';" in announced and "'moves' gets an update" in announced


def grouped_sales(app, on=None, factor=1, fee=0, columns=("n",)):
    orders, rates = (app.table(each, key=str, value=int) for each in ("orders", "rates"))
    sales = orders.map(lambda it: it * factor).join(rates, lambda it, _: it + fee, on=on, name="sales")
    groups = sales.group_by(lambda _: "all").agg(name="groups", **dict.fromkeys(columns, total()))
    groups.changes().agg(name="seen", latest=last(lambda it: it["n"])).to("seen")


@pytest.mark.parametrize("on", [None, lambda _: "a"])
@pytest.mark.parametrize("change", [{"factor": 2}, {"fee": 5}])
def test_an_aggregate_that_follows_a_group_ends_with_its_corrected_result(on, change):
    app = Rolling(partial(grouped_sales, on=on))
    app.send("rates", a=1)
    app.send("orders", a=5)
    app.deploy(partial(grouped_sales, on=on, **change))
    assert app.rows("seen") == {"all": {"latest": 10}}


@pytest.mark.parametrize("change", [{"factor": 2}, {"fee": 5}, {"columns": ("n", "m")}])
def test_the_warning_of_corrected_groups_says_what_to_do(change):
    announced = Rolling(grouped_sales).check(partial(grouped_sales, **change))
    assert any("'seen' gets an update" in each and "with group_by" in each for each in announced)


@pytest.mark.parametrize(("steps", "is_announced"), [(["sales"], True), (["sales", "groups", "seen"], False)])
def test_refilling_a_join_announces_the_corrections_of_the_groups_that_are_kept(steps, is_announced):
    announced = Rolling(grouped_sales).check(partial(grouped_sales, fee=5), reset=steps)
    assert any("'seen' gets an update" in each for each in announced) == is_announced
