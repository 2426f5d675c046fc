"""After a reset, a table's topic equals that of a fresh run, and no other row is ever deleted."""

import asyncio
from unittest.mock import Mock

import pytest

from streamkeep.admin.admin import ClusterAdmin
from streamkeep.blocking import Admin
from streamkeep.streams import count
from streamkeep.streams.topology import about
from tests.integration.test_streams_deployments import cluster, shop, tables
from tests.support.waiting import until

__all__ = ["cluster", "shop"]


def joining(on=None):
    def version(shop):
        orders, customers = tables(shop)
        orders.join(customers, max, on=on, name="j").to(shop.out)

    return version


def stock(shop, version):
    shop.send("orders", a=97, b=98, d=100)
    shop.send("customers", a=1, b=1, d=1)
    shop.run(version)


def recreate_orders(shop):
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.topic("orders"))
        admin.create_topic(shop.topic("orders"), partitions=2)
    shop.send("orders", b=98)


def deleted(shop):
    return sorted({key for key, row in shop.read() if row is None})


def has_notes(shop):
    with Admin(shop.bootstrap) as admin:
        return f"{shop.name}.earlier-results.state" in [each.name for each in admin.list_topics()]


@pytest.mark.parametrize(("on", "options"), [(None, {}), (chr, {"since_ms": 5})])
def test_results_are_deleted_with_either_of_their_rows_and_foreign_rows_stay(shop, on, options):
    shop.send("orders", y=121)
    shop.send("customers", z=1)
    stock(shop, joining(on))
    shop.send("out", x=1, y=1, z=1)
    shop.reset(**options)
    shop.send("orders", a=None)
    shop.send("customers", b=None)
    shop.run(joining(on))
    assert deleted(shop) == ["a", "b"] and not has_notes(shop)
    assert shop.run(joining(on)).written == 0


def test_two_running_processes_delete_the_results_of_an_earlier_release(shop, monkeypatch):
    with monkeypatch.context() as patch:
        recorded = about.about
        patch.setattr(
            "streamkeep.streams.runtime.deployment_plan.about",
            lambda layout: about.replace(recorded(layout), table_outputs=None),
        )
        shop.send("orders", y=121)
        stock(shop, joining())
    shop.send("out", y=1)
    shop.reset()
    shop.send("orders", a=None, d=None)
    with shop.running(joining()), shop.running(joining()):
        asyncio.run(until(lambda: not has_notes(shop)))
    assert deleted(shop) == ["a", "d"]


@pytest.mark.parametrize("on", [None, chr])
def test_a_left_join_that_becomes_an_inner_one_deletes_its_unmatched_rows(shop, on):
    shop.send("orders", z=122)
    stock(shop, lambda it: it.table("orders").left_join(it.table(), lambda *_: 0, on=on).to(it.out))
    shop.follow_advice(joining(on))
    assert deleted(shop) == ["z"]


@pytest.mark.parametrize("steps", [(), ("g",)])
def test_only_the_groups_that_are_gone_are_deleted(shop, steps):
    def version(least):
        return lambda it: (
            it.table("orders").group_by(lambda row: str(max(row, least))).agg(name="g", n=count()).to(it.out)
        )

    stock(shop, version(0))
    shop.reset(*steps)
    shop.run(version(98))
    assert deleted(shop) == ["97"] and dict(shop.read())["98"] == {"n": 2}


def test_an_interrupted_reset_remembers_the_results_when_it_is_repeated(shop, monkeypatch):
    stock(shop, joining())
    with monkeypatch.context() as patch, pytest.raises(ConnectionError):
        patch.setattr(ClusterAdmin, "delete_groups", Mock(side_effect=ConnectionError))
        shop.reset()
    shop.reset()
    shop.send("orders", d=None)
    shop.run(joining())
    assert deleted(shop) == ["d"]


@pytest.mark.parametrize("story", ["trim reset", "reset trim", "recreate run reset", "reset recreate"])
def test_rows_that_were_lost_but_not_deleted_keep_their_results(shop, caplog, story):
    actions = {
        "trim": lambda: shop.trim("orders"),
        "recreate": lambda: recreate_orders(shop),
        "run": lambda: shop.run(joining(chr)),
        "reset": shop.reset,
    }
    stock(shop, joining(chr))
    for action in story.split():
        actions[action]()
    shop.run(joining(chr))
    assert not deleted(shop) and not has_notes(shop) and "need not be a deleted one" in caplog.text


def test_the_note_of_an_earlier_reset_deletes_no_row_that_a_later_one_keeps(shop):
    stock(shop, joining())
    shop.trim("orders")
    shop.reset("j")
    shop.reset()
    shop.run(joining())
    assert not deleted(shop)
