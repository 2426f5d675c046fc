"""An application says when its input makes results wrong or late, and is silent when it does not."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

from streamkeep import Client, TopicPartition
from streamkeep.blocking import Admin
from streamkeep.streams import TopologyError, session, tumbling
from streamkeep.streams.runtime.state_marks import has_records
from streamkeep.streams.runtime.worker import Worker
from streamkeep.testing import Cluster
from tests.integration.test_streams_deployments import shop
from tests.support.cli.program import Streamctl
from tests.support.waiting import until

__all__ = ["shop"]

HOUR = 3_600_000


@pytest.fixture(scope="module")
def cluster():
    with Cluster(broker_settings={"compaction_check_ms": "500"}) as cluster:
        yield cluster


def alter(shop, topic, **settings):
    with Admin(shop.bootstrap) as admin:
        admin.alter_topic_settings(shop.topic(topic), set=settings)


@pytest.mark.parametrize("is_merged", [False, True])
def test_a_partition_that_holds_time_back_is_named(shop, caplog, is_merged):
    def version(shop):
        other = shop.app.stream(shop.topic("customers"), key=str, value=int)
        stream = shop.orders().merge(other) if is_merged else shop.orders().key_by(str)
        stream.window(tumbling("1h"), grace="0s").count(name="w")

    shop.send("orders", 5 * HOUR, a=1)
    shop.run(version, finish=False, idle_after=None)
    place = f"0 of '{shop.topic('customers')}'" if is_merged else f"1 of '{shop.topic('orders')}'"
    assert f"step 'w' is waiting, because partition {place}" in caplog.text
    caplog.clear()
    for topic in ("orders", "customers"):
        shop.send(topic, 5 * HOUR - 600_000, a=1, d=1)
    shop.run(version, finish=False, idle_after=None)
    assert "is waiting" not in caplog.text


def test_a_running_application_names_an_empty_partition(shop, caplog, monkeypatch):
    monkeypatch.setattr(Worker.warn_of_held_time, "__defaults__", (100,))
    shop.send("orders", HOUR, a=1)
    app = shop.build(
        lambda it: it.orders().key_by(str).window(session("1m"), grace="0s").count(), idle_after=None
    )
    with ThreadPoolExecutor() as pool:
        run = pool.submit(app.run, shop.bootstrap)
        try:
            asyncio.run(until(lambda: "holds event time back" in caplog.text))
        finally:
            app.stop()
            run.result()


def test_what_compaction_has_removed_is_announced_and_a_reset_deletes_the_rows(shop, caplog, tmp_path):
    def version(shop):
        (customers := shop.table()).to(shop.out)
        customers.changes().count()

    shop.send("customers", a=1, b=1)
    shop.run(version)
    shop.send("customers", a=None, b=2)
    alter(shop, "customers", cleanup_policy="compact", delete_retention_ms="1", max_compaction_lag_ms="1s")
    asyncio.run(until(lambda: len(shop.read("customers")) == 1, within_s=120))
    shop.run(version)
    assert caplog.text.count("may keep deleted rows") == 1
    assert "have been compacted" in Streamctl(tmp_path, shop.bootstrap)("streams", "reset", shop.name).err
    shop.run(version)
    assert dict(shop.read()) == {"a": None, "b": 2} and caplog.text.count("may keep deleted rows") == 1


def test_a_reset_names_no_topic_of_another_application(shop, tmp_path):
    shop.send("orders", a=1)
    shop.trim("orders")
    shop.run(lambda it: it.table())
    said = Streamctl(tmp_path, shop.bootstrap)("streams", "reset", shop.name, "--to-datetime", "-1h").err
    assert "orders" not in said


def test_the_advice_for_late_sessions_recovers_them(shop, caplog):
    def version(grace):
        return lambda it: it.orders().window(session("10ms"), grace=grace).count().to(it.out)

    for time in (500, 100):
        shop.send("orders", time, a=1)
    shop.run(version("0s"), finish=False)
    assert f"streams reset {shop.name} --to-datetime" in caplog.text
    shop.reset(since_ms=100)
    shop.run(version("1s"))
    assert [each["start_ms"] for _, each in shop.read()] == [100, 500]


def test_the_failures_of_one_step_do_not_hide_those_of_another(shop, caplog):
    shop.send("orders", a=0, b=0)
    shop.send("customers", a=0)
    shop.run(lambda it: [each.map(lambda row: 1 / row) for each in (it.orders(), it.table())], errors="skip")
    assert "orders.map' failed" in caplog.text and "table.map' failed" in caplog.text


def test_a_table_with_added_partitions_is_not_just_told_to_reset(shop):
    shop.run(lambda it: it.table())
    with Admin(shop.bootstrap) as admin:
        admin.add_partitions(shop.topic("customers"), 3)
    with pytest.raises(TopologyError, match="write the current rows to a new topic"):
        shop.run(lambda it: it.table())


def test_a_global_table_refuses_a_retain_for_that_would_wait_in_vain(shop):
    def version(it):
        return it.orders(), it.app.table(it.topic("customers"), key=str, value=int, everywhere=True)

    alter(shop, "customers", retain_for=shop.name)
    with pytest.raises(TopologyError, match="--set retain_for=`"):
        shop.run(version)
    alter(shop, "customers", retain_for="")
    shop.run(version)


def test_looking_for_records_below_the_log_start_logs_nothing(shop, caplog):
    async def look():
        async with Client(shop.bootstrap) as client:
            return [
                await has_records(client, TopicPartition(shop.topic("orders"), 0), range(it)) for it in (1, 2)
            ]

    shop.send("orders", a=1)
    shop.trim("orders")
    shop.send("orders", a=2)
    assert asyncio.run(look()) == [False, True] and "is outside" not in caplog.text
