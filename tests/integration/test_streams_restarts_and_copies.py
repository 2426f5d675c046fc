"""Advice on a start time works for good, and a copy that a join cannot date stops it on every path."""

import asyncio
import time
from functools import partial

import pytest

from streamkeep.connect.connectors.postgres.offset import Captured
from streamkeep.streams import StateError, TopologyError
from streamkeep.streams.runtime import postgres_topics
from streamkeep.streams.runtime.earlier_results import origin_ids
from tests.integration.test_streams_deployments import cluster, pair, shop, tokens
from tests.integration.test_streams_wrong_results import rows, send
from tests.unit.streams.test_unfinished_copies import TABLE, stored

__all__ = ["cluster", "shop"]

CAPTURED = {"op": "r", "lsn": "0/1", "source": "shop/public.customers", "streamkeep.types": "id=integer"}


def stamped(shop, factor=1):
    started = time.time_ns()
    table = shop.table().map(lambda row: started and row * factor)
    shop.orders().join(table, pair, latest=True).to(shop.out)


def edited(shop):
    shop.orders().join(shop.table().map(abs), pair, latest=True).to(shop.out)


def test_one_token_lets_a_program_with_a_start_time_restart_for_good(shop):
    shop.send("customers", a=1)
    shop.send("orders", a=1)
    shop.run(stamped)
    with pytest.raises(TopologyError, match="always pass") as refusal:
        shop.build(stamped).run(shop.bootstrap, until="end")
    lasting = tokens(refusal.value)[0]
    with shop.running(stamped, accept=lasting), shop.running(stamped, accept=lasting):
        pass
    shop.send("orders", a=2)
    shop.build(stamped).run(shop.bootstrap, until="end", accept=lasting)
    assert shop.read() == [("a", [1, 1]), ("a", [2, 1])]
    for changed in (edited, partial(stamped, factor=2)):
        with pytest.raises(TopologyError, match="keep their results"):
            shop.build(changed).run(shop.bootstrap, until="end", accept=lasting)


def test_a_join_by_time_with_the_output_of_a_join_of_captured_tables_is_refused(shop):
    def writer(shop):
        table = shop.table()
        table.left_join(table.map(abs), pair).to(shop.other)

    def reader(shop, **options):
        writer(shop)
        shop.orders().join(shop.table("other", list), pair, **options).to(shop.out)

    send(shop, "customers", {"op": "r"}, a=1)
    shop.run(writer)
    shop.send("orders", a=2)
    with pytest.raises(TopologyError, match=r"copies.py:\d+: .* captured tables"):
        shop.run(reader)
    shop.run(partial(reader, latest=True))
    assert rows(shop) == {"a": [2, [1, 1]]}


def everywhere(shop):
    table = shop.app.table(shop.topic("customers"), key=str, value=int, everywhere=True)
    shop.orders().join(table, pair, latest=True).to(shop.out)


@pytest.mark.parametrize("is_reset", [False, True])
def test_a_late_copy_stops_a_join_with_a_global_table(shop, is_reset):
    shop.send("orders", a=2)
    shop.run(everywhere)
    send(shop, "customers", {"op": "r"}, a=1)
    with pytest.raises(StateError, match="before its table was copied") as error:
        shop.run(everywhere)
    if is_reset:
        shop.reset()
    else:
        assert f"`--accept {shop.topic('customers')}`" in error.value.advice
        shop.build(everywhere).run(shop.bootstrap, until="end", accept=shop.topic("customers"))
    shop.run(everywhere)
    assert rows(shop) == ({"a": [2, 1]} if is_reset else {})


def test_a_global_table_that_was_empty_when_it_was_copied_can_be_copied_again(shop):
    shop.send("orders", a=2)
    for op in "cr":
        shop.run(everywhere)
        send(shop, "customers", {"op": op}, a=1)
    shop.send("orders", a=3)
    shop.run(everywhere)
    assert shop.read() == [("a", [3, 1])]


def left_join(shop, is_everywhere):
    table = shop.app.table(shop.topic("customers"), key=str, value=int, everywhere=is_everywhere)
    shop.orders().left_join(table, pair, latest=True).to(shop.out)


@pytest.mark.parametrize("is_everywhere", [False, True])
@pytest.mark.parametrize("ends_at", [2, 4], ids=["just ended", "under way"])
def test_a_join_waits_for_a_first_copy_that_began_after_its_start(shop, monkeypatch, is_everywhere, ends_at):
    topic, asked = shop.topic("customers"), []

    async def entries(client):
        """The copy begins after the first look at the connector's offsets, and ends at look `ends_at`."""
        asked.append(client)
        if len(asked) == ends_at:
            await asyncio.to_thread(send, shop, "customers", {"op": "r"}, a=1)
        captured = Captured(TABLE, ("b",) if len(asked) < ends_at else None)
        return {} if len(asked) == 1 else stored(captured, origin=(await origin_ids(client, [topic]))[topic])

    shop.send("orders", a=2)
    monkeypatch.setattr(postgres_topics, "_entries", entries)
    shop.run(partial(left_join, is_everywhere=is_everywhere))
    assert shop.read() == [("a", [2, 1])]


@pytest.mark.parametrize("is_everywhere", [False, True])
def test_a_copy_without_a_connector_needs_consent_once(shop, monkeypatch, is_everywhere):
    monkeypatch.setattr(postgres_topics, "_STALLED_COPY_S", 0.1)
    send(shop, "customers", CAPTURED, a=1)
    shop.send("orders", a=2)
    shop.run(version := partial(left_join, is_everywhere=is_everywhere))
    assert "deleted or reset" in shop.accepted
    shop.send("orders", b=3)
    shop.run(version)
    assert (shop.accepted, shop.read()) == ("", [("a", [2, 1]), ("b", [3, None])])


def test_a_global_table_whose_first_copy_is_compacted_away_stops_nothing(shop):
    send(shop, "customers", {"op": "r", "copy": "0/1"}, b=1)
    shop.send("orders", a=2)
    shop.run(everywhere)
    shop.trim("customers")
    send(shop, "customers", {"op": "r", "copy": "0/2"}, a=1, b=1)
    shop.send("orders", a=3)
    shop.run(everywhere)
    assert shop.read() == [("a", [3, 1])]
