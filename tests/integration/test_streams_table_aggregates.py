"""A table's aggregate equals that of a fresh run after it is added, changed or reset."""

from functools import partial

import pytest

from streamkeep.streams import (
    ProcessingError,
    StateError,
    TopologyError,
    collect,
    count,
    most,
    total,
    tumbling,
)
from tests.integration.test_streams_deployments import cluster, shop  # noqa: F401 - fixtures
from tests.support.streams.described import final_table

# ruff: noqa: F811 - fixtures

TABLES = {
    "source": lambda shop: shop.table("orders"),
    "join": lambda shop: shop.table("orders").left_join(shop.table(), lambda row, _: row),
    "foreign key": lambda shop: shop.table("orders").left_join(shop.table(), lambda row, _: row, on=str),
}


def parity(row):
    return "odd" if row % 2 else "even"


def grouped(table="source", by=parity, least=0, key=str, **aggregates):
    def version(shop):
        rows = TABLES[table](shop).filter(lambda row: row >= least)
        groups = rows.group_by(by, key=key).agg(name="groups", **aggregates)
        groups.to(shop.out)
        return groups

    return version


@pytest.mark.parametrize("table", TABLES)
def test_an_added_aggregate_is_filled_from_the_stored_rows_before_it_answers(shop, table, caplog):
    shop.send("orders", a=1, b=2, c=3, d=4)
    shop.run(TABLES[table])
    shop.trim("orders")
    with shop.running(grouped(table, sum=total())) as groups:
        assert dict(groups.items()) == {"odd": {"sum": 4}, "even": {"sum": 6}}
    shop.send("orders", a=1, b=2, c=3, d=4)
    assert shop.run(grouped(table, sum=total())).written == 0
    assert "from now on" not in caplog.text


def test_a_version_applies_a_change_that_the_code_does_not_show(shop):
    rates = {}

    def program(shop, version):
        groups = shop.table("orders").group_by(parity, version=version)
        groups.agg(sum=total(lambda row: row * rates["euro"])).to(shop.out)

    shop.send("orders", a=1)
    for rate, version in [(2, 1), (3, 1), (4, 2)]:
        rates.update(euro=rate)
        shop.run(partial(program, version=version))
    assert shop.read() == [("odd", {"sum": 2}), ("odd", {"sum": 4})]


def test_changed_functions_and_added_aggregates_apply_to_all_rows(shop):
    shop.send("orders", a=1, b=2, c=3)
    for version, expected in [
        (grouped(sum=total()), {"odd": {"sum": 4}, "even": {"sum": 2}}),
        (grouped(sum=total(lambda row: row * 10)), {"odd": {"sum": 40}, "even": {"sum": 20}}),
        (grouped(least=3, sum=total()), {"odd": {"sum": 3}}),
        (grouped(by=lambda _: "all", sum=total(), top=most()), {"all": {"sum": 6, "top": 3}}),
    ]:
        shop.run(version)
        assert final_table(shop.read()) == expected
    shop.follow_advice(grouped(by=lambda _: "all", n=count()))
    assert final_table(shop.read()) == {"all": {"n": 3}}


def ranked(limit, *, ascending=False, keeps=lambda row: row % 2):
    def version(shop):
        groups = shop.table("orders").filter(keeps).group_by(lambda row: "odd" if row % 2 else None)
        groups.agg(all=collect(limit)).to(shop.other)
        best = groups.top(limit, by=int, ascending=ascending, name="best")
        best.to(shop.out)
        return best

    return version


def test_a_ranking_is_filled_and_follows_another_limit_order_or_null_group_and_a_reset(shop):
    shop.send("orders", a=1, b=2, c=3, d=5)
    shop.run(TABLES["source"])
    with shop.running(ranked(3)) as best:
        assert dict(best.items()) == {("odd", 1): 5, ("odd", 2): 3, ("odd", 3): 1}
    assert shop.run(ranked(3)).written == 0
    shop.run(ranked(2, ascending=True, keeps=bool))
    assert final_table(shop.read()) == {'["odd",1]': 1, '["odd",2]': 3, "[null,1]": 2}
    assert final_table(shop.read("other")) == {"odd": {"all": [1, 3]}, "\0null": {"all": [2]}}
    shop.reset("best")
    shop.run(ranked(1))
    assert final_table(shop.read()) == {'["odd",1]': 5}
    assert final_table(shop.read("other")) == {"odd": {"all": [1]}}


def test_a_stored_row_that_fails_meets_the_error_policy_in_a_new_or_changed_aggregate(shop, caplog):
    shop.send("orders", a=1, b=3)
    shop.run(TABLES["source"])
    failing = grouped(sum=total(lambda row: 20 // (row - 1)))
    with pytest.raises(ProcessingError, match="ZeroDivisionError"):
        shop.run(failing)
    shop.run(grouped(sum=total()))
    with pytest.raises(ProcessingError, match="ZeroDivisionError"):
        shop.run(failing)
    shop.run(failing, errors="skip")
    assert final_table(shop.read()) == {"odd": {"sum": 10}} and "ZeroDivisionError" in caplog.text


def test_groups_that_no_longer_fit_the_type_of_the_keys_need_a_reset(shop):
    shop.send("orders", a=1)
    shop.run(grouped(by=abs, key=int, n=count()))
    with pytest.raises(StateError, match="--step groups"):
        shop.run(grouped(by=lambda row: (row,), key=tuple[int], n=count()))


@pytest.mark.parametrize("options", [{"emit": "updates"}, {"allowed_lateness": "1h"}])
def test_a_start_refuses_a_sum_over_repeated_results_even_through_a_topic(shop, options):
    def version(shop):
        shop.orders().window(tumbling("1m"), **{"grace": "0s"} | options).count().to(shop.other)
        shop.app.stream(shop.other, key=str).count()

    with pytest.raises(TopologyError, match="count it more than once"):
        shop.run(version)
