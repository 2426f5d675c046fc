"""An application stops before it adds up repeated results, or reads a renamed column as None."""

import asyncio
import json

import msgspec
import pydantic
import pytest
from msgspec import Struct

from streamkeep._cluster.client import Client
from streamkeep.blocking import Admin, Producer
from streamkeep.streams import App, TopologyError, total
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.topology.consent import token_for
from tests.integration.test_streams_deployments import cluster, shop, tokens
from tests.integration.test_streams_refusals import capture
from tests.integration.test_streams_wrong_results import rows

__all__ = ["cluster", "shop"]


def start(shop, version, **options):
    shop.build(version).run(shop.bootstrap, until="end", **options)


def add_up(shop, read=lambda app, topic: app.stream(topic, key=str, value=int)):
    app = App(shop.topic("reader"))
    read(app, shop.other).agg(sum=total()).to(shop.out)
    app.run(shop.bootstrap, until="end")
    return rows(shop)["a"]["sum"]


def copy(shop):
    shop.orders().to(shop.other)


@pytest.mark.parametrize("options", [{}, {"since_ms": 1}], ids=["whole", "to a time"])
def test_a_reset_does_not_repeat_results_that_another_application_adds_up(shop, options):
    shop.send("orders", a=5)
    start(shop, copy)
    assert add_up(shop) == 5
    shop.reset(**options)
    with pytest.raises(TopologyError, match=f"{shop.topic('reader')}' would count") as refusal:
        start(shop, copy)
    assert add_up(shop) == 5
    start(shop, copy, accept=tokens(refusal.value))
    start(shop, copy)


def test_a_reset_may_repeat_results_that_nobody_adds_up(shop):
    shop.send("orders", a=5)
    for _ in range(2):
        start(shop, copy)
        assert add_up(shop, lambda app, it: app.table(it, key=str, value=int).group_by(lambda _: "a")) == 5
        shop.reset()


def test_a_reset_does_not_repeat_results_that_the_application_adds_up_itself(shop):
    def version(shop):
        copy(shop)
        shop.app.stream(shop.other, key=str, value=int).count().to(shop.out)

    shop.send("orders", a=5)
    start(shop, version)
    shop.reset()
    with pytest.raises(TopologyError, match="would count"):
        start(shop, version)
    with Admin(shop.bootstrap) as admin:
        admin.delete_topic(shop.other)
    start(shop, version)
    assert rows(shop) == {"a": 1}


def test_the_running_totals_of_another_application_are_not_added_up(shop):
    for _ in range(2):
        shop.send("orders", a=5)
        start(shop, lambda shop: shop.orders().count().to(shop.other))
    with pytest.raises(TopologyError, match="would count both"):
        add_up(shop)
    assert add_up(shop, lambda app, it: app.table(it, key=str, value=int).group_by(lambda _: "a")) == 2


def test_taking_every_change_for_an_event_does_not_count_a_second_copy(shop):
    def version(shop):
        shop.orders().records().map(lambda it: it.value).count().to(shop.out)

    capture(shop, "orders", b"r", 1)
    start(shop, version)
    capture(shop, "orders", b"r", 2)
    with pytest.raises(TopologyError, match="count its rows again"):
        start(shop, version)


class Buyer(Struct):
    country: str | None = None


class Model(pydantic.BaseModel):
    country: str | None = None


class BothNames(Buyer):
    land: str | None = None


def capture_row(shop, **row):
    headers = {"op": "u", "lsn": "0/1", "streamkeep.types": ",".join(f"{name}=text" for name in row)}
    with Producer(shop.bootstrap) as producer:
        producer.send(shop.topic("customers"), json.dumps(row).encode(), key=b"a", headers=headers)


def reading(model):
    return lambda shop: shop.table(value=model).map(lambda it: [it.country or it.land]).to(shop.out)


@pytest.mark.parametrize("model", [Buyer, Model])
def test_a_field_does_not_get_its_default_because_its_column_was_renamed(shop, model):
    capture_row(shop, id="1", country="DE")
    start(shop, reading(model))
    capture_row(shop, id="1", land="FR")
    for _ in range(2):
        with pytest.raises(TopologyError, match=r"'country'.*'land'"):
            start(shop, reading(model))
    assert rows(shop) == {"a": ["DE"]}
    shop.run(reading(BothNames))
    assert rows(shop) == {"a": ["FR"]}


def test_a_field_keeps_its_default_while_its_column_is_yet_to_come_or_dropped(shop):
    for row in ({"name": "x"}, {"title": "x"}, {"title": "x", "country": "DE"}, {"title": "x"}):
        capture_row(shop, **row)
        start(shop, lambda shop: shop.table(value=Buyer).to(shop.out))
        assert rows(shop) == {"a": {"country": row.get("country")}}


def test_a_renamed_column_stops_a_table_that_is_everywhere(shop):
    def joining(model):
        def version(shop):
            buyers = shop.app.table(shop.topic("customers"), key=str, value=model, everywhere=True)
            shop.orders().join(buyers, lambda _, it: [it.country or it.land], latest=True).to(shop.out)

        return version

    capture_row(shop, id="1")
    capture_row(shop, id="1", country="DE")
    capture_row(shop, id="1", land="FR")
    shop.send("orders", a=5)
    accepted = [token_for(shop.topic("customers"), "copy")]  # No connector says that the copy is whole.
    with pytest.raises(TopologyError, match=r"'country'.*'land'"):
        start(shop, joining(Buyer), accept=accepted)
    start(shop, joining(BothNames), accept=accepted)
    assert rows(shop) == {"a": ["FR"]}


def test_a_renamed_column_is_noticed_when_no_row_has_the_old_name_any_more(shop):
    capture_row(shop, id="1", country="DE")
    start(shop, reading(Buyer))
    shop.trim("customers")
    capture_row(shop, id="1", land="FR")
    with pytest.raises(TopologyError, match=r"'country'.*'land'"):
        start(shop, reading(Buyer))
    shop.run(reading(BothNames))
    assert rows(shop) == {"a": ["FR"]}


def describe_as_earlier_release(shop, app):
    async def work():
        async with Client(shop.bootstrap) as client:
            registry = Registry(client, shop.topic(app))
            about = json.loads(msgspec.json.encode(await registry.about()))
            del about["counted"]
            await registry.write(b"topology", json.dumps(about).encode())
            await registry.record(await registry.about())  # As a reset of one step does.

    asyncio.run(work())


def test_a_reader_whose_description_does_not_say_what_it_adds_up_is_not_taken_for_harmless(shop):
    shop.send("orders", a=5)
    start(shop, copy)
    assert add_up(shop) == 5
    describe_as_earlier_release(shop, "reader")
    shop.reset()
    with pytest.raises(TopologyError, match=r"may count(?s:.*)once on 0\.9\.0"):
        start(shop, copy)
    assert add_up(shop) == 5
    with pytest.raises(TopologyError, match="would count"):
        start(shop, copy)


def test_such_a_reader_is_harmless_if_it_has_only_tables(shop):
    shop.send("orders", a=5)
    start(shop, copy)
    add_up(shop, lambda app, it: app.table(it, key=str, value=int).group_by(lambda _: "a"))
    describe_as_earlier_release(shop, "reader")
    shop.reset()
    start(shop, copy)
