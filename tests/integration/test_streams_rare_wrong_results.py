"""No wrong result depends on how late it comes, on which process sees it, or on the release of a writer."""

import json
from decimal import Decimal
from functools import partial
from unittest.mock import AsyncMock

import pytest

from streamkeep.blocking import Admin, Producer
from streamkeep.streams import StateError, TopologyError, count, most
from streamkeep.streams.engine.stateless import Sink
from streamkeep.streams.runtime.earlier_results import LiveKeys
from streamkeep_common.errors import AuthorizationFailedError
from streamkeep_common.partitioning import KeyHashes
from tests.integration.test_streams_deployments import cluster, pair, shop
from tests.integration.test_streams_restarts_and_copies import CAPTURED, everywhere
from tests.integration.test_streams_wrong_results import by_group, by_key, by_rank, inherit, rows, send

__all__ = ["cluster", "shop"]

TYPES = {"streamkeep.types": "price=decimal,at=timestamp"}


def start(shop, version, **options):
    shop.build(version).run(shop.bootstrap, until="end", **options)


def upgraded(shop, version):
    shop.run(version)
    inherit(shop)
    return version


def price(order):
    return order["price"]


# --- Published values that an application of 0.8.0 compares as text ---


def test_a_price_is_noticed_after_any_number_of_records_without_one(shop):
    version = upgraded(shop, partial(by_key, of=price))
    with Producer(shop.bootstrap) as producer:
        for each in [None] * 25_000 + ["9", "100"]:
            producer.send(shop.topic("orders"), json.dumps({"price": each}).encode(), key=b"a", headers=TYPES)
    with pytest.raises(TopologyError, match="as text"):
        start(shop, version)


@pytest.mark.parametrize("program", [by_key, by_rank])
@pytest.mark.parametrize("later", ["2024-03-25T10:00:00.5Z", "2024-03-25T09:00:00-02:00"])
def test_times_that_text_puts_in_the_wrong_order_stop_the_step_until_a_reset(shop, program, later):
    version = upgraded(shop, partial(program, of=lambda order: order["at"]))
    send(shop, "orders", TYPES, a={"at": "2024-03-25T10:00:00Z"})
    start(shop, version)
    assert "10:00:00Z" in str(rows(shop))
    send(shop, "orders", TYPES, b={"at": later})
    with pytest.raises(TopologyError, match="as text"):
        start(shop, version)
    shop.reset()
    shop.run(version)
    assert "10:00:00Z" not in str(rows(shop))


@pytest.mark.parametrize("program", [by_key, by_group])
def test_saying_that_text_is_meant_needs_no_reset(shop, program):
    def declared(shop):
        if program is by_group:
            return by_group(shop, price, value=str)
        orders = shop.app.stream(shop.topic("orders"), key=str, value=dict)
        return orders.key_by(lambda _: "all").agg(best=most(price, value=str)).to(shop.out)

    send(shop, "orders", {}, a={"price": "9.99"})
    upgraded(shop, partial(program, of=price))
    send(shop, "orders", TYPES, b={"price": "100.00"})
    shop.run(declared)
    assert rows(shop) == {"all": {"best": "9.99"}}


def after_join(shop, of, **options):
    products = shop.app.table(shop.topic("customers"), key=str, value=dict, **options)
    priced = shop.orders().join(products, lambda _, product: product, latest=True)
    priced.key_by(lambda _: "all").agg(best=most(of)).to(shop.out)


@pytest.mark.parametrize("everywhere", [False, True])
def test_a_price_is_noticed_in_a_row_that_was_stored_before_the_start(shop, everywhere):
    version = upgraded(shop, partial(after_join, of=price, everywhere=everywhere))
    send(shop, "customers", TYPES, a={"price": "9.99"}, b={"price": "100.00"})
    start(shop, version)
    shop.send("orders", a=1, b=1)
    with pytest.raises(TopologyError, match="as text"):
        start(shop, version)


def test_a_new_aggregate_of_an_inherited_table_is_not_filled_with_prices_as_text(shop):
    version = upgraded(shop, lambda shop: shop.table("orders", dict))
    send(shop, "orders", TYPES, a={"price": "9.99"}, b={"price": "100.00"})
    start(shop, version)
    with pytest.raises(TopologyError, match="as text"):
        shop.run(partial(by_group, of=price))
    shop.run(partial(by_group, of=lambda order: Decimal(order["price"])))
    assert rows(shop) == {"all": {"best": "100.00"}}


# --- The output of a join of 0.8.0 ---


def writer(shop, **options):
    table = shop.table()
    table.left_join(table.map(abs), pair, **options).to(shop.other)
    table.map(abs).to(shop.topic("copy"))


@pytest.mark.parametrize("is_upgraded", [False, True])
@pytest.mark.parametrize("on", [{}, {"on": lambda _: "a"}])
def test_a_join_by_time_with_what_an_earlier_release_has_joined_is_refused(
    cluster, shop, monkeypatch, on, is_upgraded
):
    reading = type(shop)(cluster)

    def reader(reading, topic=shop.other, **options):
        reading.orders().join(reading.app.table(topic, key=str, value=object), pair, **options).to(
            reading.out
        )

    upgraded(shop, partial(writer, **on))
    if is_upgraded:  # The reader begins before the first row.
        start(reading, reader)
    else:
        monkeypatch.setattr(Sink, "_marks_joined_rows", False)
    send(shop, "customers", {"op": "r"}, a=1)
    shop.run(partial(writer, **on))
    reading.send("orders", a=2)
    with pytest.raises(TopologyError, match=r"results.py:\d+: .* captured tables"):
        start(reading, reader)
    if not is_upgraded:
        start(reading, partial(reader, topic=shop.topic("copy")))
        assert reading.read() == [("a", [2, 1])]


@pytest.mark.parametrize("is_marked", [False, True])
def test_only_unmarked_results_of_an_unknown_writer_need_consent(cluster, shop, monkeypatch, is_marked):
    def reader(reading, name):
        table = reading.app.table(shop.topic(name), key=str, value=object)
        reading.orders().join(table, pair).to(reading.out)

    def needs_consent(name):
        reading = type(shop)(cluster)
        reading.send("orders", a=2)
        reading.run(partial(reader, name=name))
        assert reading.read() == [("a", [2, 1])]
        return "may be a join" in reading.accepted

    monkeypatch.setattr("streamkeep.streams.runtime.postgres_topics._STALLED_COPY_S", 0.1)
    send(shop, "customers", CAPTURED, a=1)
    with monkeypatch.context() as patch:
        if not is_marked:
            patch.setattr("streamkeep.streams.engine.stateless.is_captured", lambda _: False)
        shop.run(writer)
    assert not needs_consent("copy")
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(f"{shop.name}.about")
    with pytest.raises(TopologyError, match=r"results.py:\d+: .* captured tables"):
        start(type(shop)(cluster), partial(reader, name="other"))
    assert (needs_consent("customers"), needs_consent("copy")) == (False, not is_marked)


# --- Late copies ---


@pytest.mark.parametrize("steps", [("order", "insert"), ("insert", "order")])
def test_an_insert_does_not_hide_the_late_copy_of_a_global_table(shop, steps):
    for step in steps:
        if step == "order":
            shop.send("orders", a=2)
        else:
            send(shop, "customers", {"op": "c"}, b=1)
        start(shop, everywhere)
    send(shop, "customers", {"op": "r"}, b=1)
    start(shop, everywhere)
    send(shop, "customers", {"op": "r"}, a=1)
    with pytest.raises(StateError, match="before its table was copied"):
        start(shop, everywhere)
    shop.reset()
    start(shop, everywhere)
    assert rows(shop) == {"a": [2, 1]}


# --- Custom partitioners ---

_HASHES = [KeyHashes(), KeyHashes("crc32")]
STRAY = next(key for key in (b"%d" % n for n in range(99)) if all(it[key] % 2 == 0 for it in _HASHES))


def send_stray(shop, partition):
    with Producer(shop.bootstrap) as producer:
        producer.send(shop.topic("orders"), b"1", key=STRAY, partition=partition)


IN_PLACE = {
    "table": lambda shop: shop.table("orders").to(shop.out),
    "fold": lambda shop: shop.orders().fold(int, int.__add__).to(shop.out),
    "groups": lambda shop: shop.table("orders").group_by(str).agg(n=count()).to(shop.out),
}


@pytest.mark.parametrize("kind", IN_PLACE)
def test_an_upgraded_application_keeps_its_custom_partitioner(shop, kind):
    upgraded(shop, IN_PLACE[kind])
    send_stray(shop, 1)
    start(shop, IN_PLACE[kind])
    assert len(shop.read()) == 1
    send_stray(shop, 0)
    with pytest.raises(TopologyError, match=r"is in partitions \d and \d"):
        start(shop, IN_PLACE[kind])


@pytest.mark.parametrize("kind", IN_PLACE)
def test_a_custom_partitioner_needs_consent_although_its_keys_meet_no_others(shop, kind):
    version, token = IN_PLACE[kind], f"one-partitioner:{shop.topic('orders')}"
    send_stray(shop, 1)
    with pytest.raises(TopologyError, match=r"\.py:\d+: .* is in partition 1") as refusal:
        start(shop, version)
    assert f"--accept {token}" in refusal.value.advice
    start(shop, version, accept=token)
    assert len(shop.read()) == 1
    send_stray(shop, 0)
    with pytest.raises(TopologyError, match=r"is in partitions \d and \d"):
        start(shop, version, accept=token)


# --- Results from before a reset ---


@pytest.mark.parametrize("is_reset_denied", [False, True])
def test_an_unreadable_output_stops_the_reset_or_the_run_after_it(shop, monkeypatch, is_reset_denied):
    version = IN_PLACE["groups"]
    shop.send("orders", a=1, b=2)
    shop.run(version)
    shop.send("orders", a=None)
    if not is_reset_denied:
        shop.reset()
    with monkeypatch.context() as patch:
        patch.setattr(LiveKeys, "load", AsyncMock(side_effect=AuthorizationFailedError("no read access")))
        with pytest.raises(AuthorizationFailedError if is_reset_denied else StateError, match="no read"):
            shop.reset() if is_reset_denied else shop.run(version)
    shop.run(version)
    assert rows(shop) == {"2": {"n": 1}}


@pytest.mark.parametrize("steps", [False, True])
def test_a_reset_takes_no_hidden_output_for_a_deleted_one(shop, monkeypatch, steps):
    shop.run(lambda shop: shop.table("orders").group_by(str).agg(n=count(), name="n").to(shop.out))
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.out)
    monkeypatch.setattr("streamkeep.streams.runtime.registry.may_be_hidden", AsyncMock(return_value=True))
    with pytest.raises(AuthorizationFailedError, match=f"'{shop.out}' does not exist, or an ACL hides it"):
        shop.reset(*["n"] * steps)
