"""After a reset, a table's topic equals that of a fresh run, and no other row is ever deleted."""

import asyncio
from unittest.mock import Mock

import pytest

from streamctl.commands.streams.resetting import check_outputs
from streamkeep._cluster.client import Client
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.blocking import Admin
from streamkeep.streams import count
from streamkeep.streams.runtime.registry import Registry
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


def recreate(shop, topic):
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.topic(topic))
        admin.create_topic(shop.topic(topic), partitions=2)
    shop.send(topic, b=98)


def record_as_earlier_release(shop):
    async def work():
        async with Client(shop.bootstrap) as client:
            registry = Registry(client, shop.name)
            await registry.record(about.replace(await registry.about(), table_outputs=None, table_origins={}))

    asyncio.run(work())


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
        "recreate": lambda: recreate(shop, "orders"),
        "run": lambda: shop.run(joining(chr)),
        "reset": shop.reset,
    }
    stock(shop, joining(chr))
    for action in story.split():
        actions[action]()
    shop.run(joining(chr))
    assert not deleted(shop) and not has_notes(shop) and "need not be a deleted one" in caplog.text


@pytest.mark.parametrize(("is_trimmed", "gone"), [(True, []), (False, ["a", "d"])])
def test_a_new_source_deletes_results_only_if_it_has_all_its_records(shop, is_trimmed, gone):
    stock(shop, lambda it: it.table("orders").map(abs).to(it.out))
    shop.reset()
    shop.send("customers", a=None, d=None)
    if is_trimmed:
        shop.trim("customers")
    shop.run(lambda it: it.table("customers").map(abs).to(it.out))
    assert deleted(shop) == gone


def test_the_note_of_an_earlier_reset_deletes_no_row_that_a_later_one_keeps(shop):
    stock(shop, joining())
    shop.trim("orders")
    shop.reset("j")
    shop.reset()
    shop.run(joining())
    assert not deleted(shop)


@pytest.mark.parametrize(("on", "is_upgrade"), [(chr, False), (None, True)])
def test_a_table_whose_topic_was_recreated_warns_until_its_rows_are_dropped(shop, caplog, on, is_upgrade):
    warning = f"topic '{shop.topic('customers')}' was deleted and created again"
    stock(shop, joining(on))
    if is_upgrade:
        record_as_earlier_release(shop)
    recreate(shop, "customers")
    shop.run(joining(on))
    shop.reset(f"{shop.topic('customers')}.table")  # The join still has its copies of the rows.
    shop.run(joining(on))
    shop.reset()
    shop.run(joining(on))
    assert not deleted(shop)
    assert caplog.text.count(warning) == caplog.text.count("created again") == 2


def test_a_source_recreated_under_an_earlier_release_ends_like_a_fresh_run_with_a_warning(shop, caplog):
    stock(shop, joining(chr))
    recreate(shop, "customers")
    shop.send("customers", d=1)
    shop.run(joining(chr))
    record_as_earlier_release(shop)
    shop.reset()
    shop.run(joining(chr))
    assert dict(shop.read()) == {"a": None, "b": 98, "d": 100}
    assert f"has deleted 1 result(s) from before its reset in topic '{shop.out}'" in caplog.text


def grouping(shop):
    groups = shop.table("orders").group_by(lambda row: None if row == 97 else str(row))
    groups.agg(name="g", n=count()).to_rows(shop.out, key="price")


def ranking(shop):
    groups = shop.table("orders").group_by(lambda row: None if row == 97 else "all")
    groups.top(2, by=abs, name="g").to_rows(shop.out, key=("price", "rank"))


def announcement(shop):
    async def work():
        async with Client(shop.bootstrap) as client:
            stored = await Registry(client, shop.name).about()
            return " ".join(await check_outputs(Mock(client=client), shop.name, stored, ()))

    return asyncio.run(work())


@pytest.mark.parametrize("version", [grouping, ranking, joining(chr)])
def test_results_kept_for_a_recreated_source_are_named_and_the_next_reset_deletes_them(shop, caplog, version):
    stock(shop, version)
    shop.send("out", foreign=1)
    recreate(shop, "orders")
    assert "keeps" in (text := announcement(shop)) and "it deletes" not in text
    shop.reset()
    shop.run(version)
    assert not deleted(shop) and "keeps 2 result(s)" in caplog.text
    assert f"`streamctl streams reset {shop.name}` once more" in caplog.text
    assert "keeps" not in (text := announcement(shop)) and "it deletes" in text
    shop.reset()
    shop.run(version)
    rows = {key for key, row in dict(shop.read()).items() if row is not None}
    assert len(deleted(shop)) == len(rows) == 2 and "foreign" in rows


@pytest.mark.parametrize("steps", [(), ("j",)])
def test_kept_results_stay_through_later_resets_while_their_source_lacks_records(shop, caplog, steps):
    stock(shop, joining())
    shop.trim("orders")
    for each in ((), steps):
        shop.reset(*each)
        shop.run(joining())
    assert not deleted(shop) and caplog.text.count("keeps 3 result(s)") == 2
