"""Results that a change, an upgrade or a late copy would leave wrong are refused, and each advice works."""

import asyncio
import json
import os
from decimal import Decimal
from functools import partial

import pytest

from streamkeep import Client
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import ProcessingError, StateError, TopologyError, count, most, total, tumbling
from streamkeep.streams.engine.grouping.groups import Grouping
from streamkeep.streams.runtime.registry import Registry
from tests.integration.test_streams_deployments import cluster, pair, shop

__all__ = ["cluster", "shop"]


def send(shop, topic, headers, **rows):
    with Producer(shop.bootstrap) as producer:
        for key, row in rows.items():
            producer.send(shop.topic(topic), json.dumps(row).encode(), key=key.encode(), headers=headers)


def rows(shop):
    return {key: row for key, row in dict(shop.read()).items() if row is not None}


def inherit(shop):
    """Record the application as 0.8.0 does."""

    async def work():
        async with Client(shop.bootstrap) as client:
            registry = Registry(client, shop.name)
            about = await registry.about()
            about.inherited = [*about.sources, *about.internal]
            await registry.record(about)

    asyncio.run(work())


# --- Steps of 0.8.0 ---


def by_group(shop, of, **options):
    groups = shop.table("orders", dict).group_by(lambda _: "all")
    groups.agg(best=most(of, **options)).to(shop.out)


def by_rank(shop, of):
    groups = shop.table("orders", dict).map(dict).group_by(lambda _: "all")
    groups.top(1, by=of).to(shop.out)


def by_key(shop, of):
    orders = shop.app.stream(shop.topic("orders"), key=str, value=dict)
    orders.key_by(lambda _: "all").agg(best=most(of)).to(shop.out)


def by_window(shop, of):
    orders = shop.app.stream(shop.topic("orders"), key=str, value=dict)
    orders.map(of).window(tumbling("1h")).agg(best=most()).to_rows(shop.out, key="id")


def upgrade_with_prices(shop, version):
    shop.run(version)
    inherit(shop)
    orders = {"a": {"price": "9.99", "zip": "999"}, "b": {"price": "100.00", "zip": "1000"}}
    send(shop, "orders", {"streamkeep.types": "price=decimal"}, **orders)


@pytest.mark.parametrize("program", [by_group, by_rank, by_key, by_window])
def test_an_inherited_input_stops_before_its_prices_are_compared_as_text(shop, program):
    version = partial(program, of=lambda order: order["price"])
    upgrade_with_prices(shop, version)
    with pytest.raises(TopologyError, match=r"wrong_results.py:\d+: .* as text") as refusal:
        shop.run(version)
    assert f"streams reset {shop.name}" in refusal.value.advice
    shop.reset()
    shop.run(version)
    assert "100.00" in str(rows(shop))


@pytest.mark.parametrize(
    ("of", "options", "expected"),
    [
        (lambda order: Decimal(order["price"]), {}, "100.00"),
        (lambda order: order["zip"], {}, "999"),
        (lambda order: order["price"], {"value": str}, "9.99"),
    ],
)
def test_an_inherited_input_goes_on_if_no_price_is_compared_as_text_by_mistake(shop, of, options, expected):
    version = partial(by_group, of=of, **options)
    upgrade_with_prices(shop, version)
    shop.run(version)
    assert rows(shop) == {"all": {"best": expected}}


def cities(shop, version=None):
    groups = shop.table("orders", dict).group_by(lambda order: order["city"], version=version)
    groups.agg(n=count()).to(shop.out)


@pytest.mark.parametrize("is_stored", [False, True])
def test_a_group_by_that_left_none_out_stops_at_such_a_row_until_it_has_a_new_version(
    shop, monkeypatch, is_stored
):
    shop.send("orders", a={"city": "Oslo"}, **({"b": {"city": None}} if is_stored else {}))
    with monkeypatch.context() as patch:  # The digest and the state of 0.8.0.
        definition = Grouping.definition.fget
        patch.setattr(Grouping, "definition", property(lambda self: definition(self)[:-1]))
        patch.setattr(
            "streamkeep.streams.engine.grouping.rows.GroupRows._groups",
            lambda _, rows: (at := [i for i, it in enumerate(rows) if it["city"]], ["Oslo"] * len(at), {}),
        )
        shop.run(cities)
    inherit(shop)
    if not is_stored:
        shop.run(cities)
        shop.send("orders", b={"city": None})
    with pytest.raises(TopologyError, match=r"wrong_results.py:\d+: .* whose group is None"):
        shop.run(cities)
    shop.run(partial(cities, version=2))
    assert rows(shop) == {"Oslo": {"n": 1}, "\0null": {"n": 1}}


# --- Changed programs ---


def shares(shop, share, of=abs):
    totals = shop.table("orders").group_by(str).agg(sum=total(of))
    totals.map(share).to(shop.out)


@pytest.mark.parametrize("of", [abs, lambda amount: amount * 1])
@pytest.mark.parametrize("errors", ["stop", "skip"])
def test_a_changed_function_after_group_by_meets_the_error_policy(shop, errors, of):
    shop.send("orders", a=0, b=5)
    shop.run(partial(shares, share=lambda group: group["sum"]))
    changed = partial(shares, share=lambda group: 10 // group["sum"], of=of)
    if errors == "stop":
        with pytest.raises(ProcessingError, match="ZeroDivisionError"):
            shop.run(changed)
    else:
        shop.run(changed, errors=errors)
        assert rows(shop) == {"5": 2}


def test_a_function_that_fails_only_for_the_groups_of_the_earlier_program_stops_nothing(shop):
    shop.send("orders", a=0, b=5)
    shop.run(partial(shares, share=lambda group: group["sum"]))
    shop.run(partial(shares, share=lambda group: 12 // group["sum"], of=lambda amount: amount + 1))
    assert rows(shop) == {"0": 12, "5": 2}


@pytest.mark.parametrize("has_records", [False, True])
def test_a_new_output_that_has_records_needs_consent(shop, has_records):
    shop.send("customers", a=1)
    shop.run(lambda shop: shop.table().to(shop.other))
    with Admin(shop.bootstrap) as admin:
        admin.create_topic(shop.out, partitions=2, settings={"cleanup_policy": "compact"})
    shop.send("out", **{"gone": 1} if has_records else {})
    shop.run(lambda shop: shop.table().to(shop.out))
    assert ("already has records" in shop.accepted) is has_records
    assert (f"topic delete {shop.out}" in shop.accepted) is has_records


def test_a_join_that_takes_over_an_output_needs_consent(shop):
    shop.send("orders", a=1)
    shop.run(lambda shop: (shop.table(), shop.table("orders").to(shop.out)))
    shop.run(lambda shop: shop.table("orders").join(shop.table(), pair).to(shop.out))
    assert "keeps any earlier row" in shop.accepted


def test_a_changed_constant_from_the_environment_needs_the_consent_of_changed_code(shop, monkeypatch):
    def version(shop):
        rate = int(os.environ["RATE"])
        shop.orders().join(shop.table().map(lambda row: row * rate), pair, latest=True).to(shop.out)

    shop.send("customers", a=1)
    shop.send("orders", a=1)
    for rate, is_asked in [("2", False), ("2", False), ("3", True), ("3", False)]:
        monkeypatch.setenv("RATE", rate)
        shop.run(version)
        assert ("obtains as it starts" in shop.accepted) is is_asked


# --- Captured tables ---


def test_a_join_by_time_with_a_join_of_captured_tables_is_refused_before_it_starts(shop):
    def version(shop, **options):
        table = shop.table()
        shop.orders().join(table.join(table.map(abs), pair), pair, **options).to(shop.out)

    send(shop, "customers", {"op": "r"}, a=1)
    shop.send("orders", a=2)
    with pytest.raises(TopologyError, match=r"wrong_results.py:\d+: .* captured tables"):
        shop.run(version)
    shop.run(partial(version, latest=True))
    assert rows(shop) == {"a": [2, [1, 1]]}


@pytest.mark.parametrize("latest", [False, True])
def test_a_copy_that_begins_after_records_were_joined_stops_the_join(shop, latest):
    def version(shop):
        shop.orders().join(shop.table(), pair, latest=latest, name="j").to(shop.out)

    shop.send("orders", a=2)
    shop.run(version)
    send(shop, "customers", {"op": "c"}, b=1)
    shop.run(version)
    send(shop, "customers", {"op": "r"}, a=1)
    with pytest.raises(StateError, match="before its table was copied") as error:
        shop.run(version)
    assert f"streams reset {shop.name} --step j" in error.value.advice
    shop.reset(*["j"] * latest)
    shop.run(version)
    assert rows(shop) == ({} if latest else {"a": [2, 1]})
