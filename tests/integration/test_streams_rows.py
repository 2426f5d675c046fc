"""Rows reach their readers, also across a reset."""

from datetime import UTC, date, datetime

import pytest
from msgspec import ValidationError

from streamkeep.streams import App, TopologyError, View, count, tumbling
from tests.integration.test_streams_deployments import cluster, shop

__all__ = ["cluster", "shop"]

HOUR = 3_600_000
DAY = date(2013, 1, 1)


def groups(shop):
    return shop.table("orders").group_by(str).agg(n=count())


def hours(shop, **options):
    return shop.orders().window(tumbling("1h"), **options).count()


def view(shop, key):
    with View(shop.bootstrap, shop.out, key=key, value=dict) as rows:
        return dict(rows.items())


def test_a_reset_deletes_the_rows_that_are_gone_and_no_others(shop):
    def version(shop):
        days = shop.table("orders").group_by(lambda row: (row, DAY), key=tuple[int, date])
        days.agg(n=count()).to_rows(shop.out, key=("number", "day"))

    shop.send("orders", a=1, b=2, c=3)
    shop.run(version)
    shop.send("out", foreign=1)
    shop.reset()
    shop.send("orders", a=None, c=None)
    shop.run(version)
    assert {key for key, row in shop.read() if row is None} == {
        f'{{"day":"2013-01-01","number":{number}}}' for number in (1, 3)
    }
    shop.send("out", foreign=None)
    assert view(shop, tuple[int, date]) == {(2, DAY): {"number": 2, "day": DAY, "n": 1}}


def test_a_view_has_each_window(shop, caplog):
    for hour in (1, 2):
        shop.send("orders", hour * HOUR, a=1)
    for _ in range(2):
        shop.run(lambda it: hours(it, emit="updates").to_rows(it.out, key="name"))
    assert set(view(shop, tuple[str, datetime])) == {
        ("a", datetime(1970, 1, 1, it, tzinfo=UTC)) for it in (1, 2)
    }
    assert "topic alter" not in caplog.text


def test_a_view_names_the_key_that_its_type_does_not_fit(shop):
    def version(shop):
        rows = shop.table("orders").group_by(lambda _: None)
        rows.top(1, by=abs).to_rows(shop.out, key=("country", "rank"))

    shop.send("orders", a=1)
    shop.run(version)
    with View(shop.bootstrap, shop.out, key=tuple[str, int], value=dict) as rows:
        for read in (rows.items, lambda: list(rows)):
            with pytest.raises(ValidationError, match=r'"country":null.*tuple\[str \| None, int\]'):
                read()
    assert list(view(shop, tuple[str | None, int])) == [(None, 1)]


@pytest.mark.parametrize(
    ("group", "names"), [(str, ["a"]), (int, ["a", "b", "c"]), (tuple[str, int], ["a", "b"])]
)
def test_a_ranking_with_the_wrong_number_of_key_columns_is_refused_when_it_is_declared(group, names):
    ranks = App("a").table("orders", key=str, value=int).group_by(str, key=group).top(3, by=abs)
    with pytest.raises(TopologyError, match=r"ranking's key is the rank.*group_by\(\.\.\., key=tuple"):
        ranks.to_rows("out", key=names)
