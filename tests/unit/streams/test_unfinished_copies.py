"""A new join does not begin while the PostgreSQL source is copying its table."""

import json
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from streamkeep.connect.connectors.postgres import offset
from streamkeep.streams import TopologyError
from streamkeep.streams.runtime import postgres_topics

ORIGIN = b"\x01" * 16
TABLE = offset.Table("rows", "public", "rows", 1, 0, (offset.KeyColumn("id", 23, "int4"),), False)


def stored(*captured, origin=ORIGIN, copy=""):
    shape = offset.TopicShape(origin.hex(), 1)
    history = offset.History("rows", "public.rows", 1, shape, (), (), 0, copy=copy)
    position = offset.Offset(offset.Origin("1", 1, "shop"), 1, "table", 0, captured)
    entries = offset.changed_entries((), position) | offset.changed_histories({}, {"rows": history})
    return {f"id//{quote(key, safe='')}".encode(): json.dumps(each).encode() for key, each in entries.items()}


async def waited_s(monkeypatch, states, origin=ORIGIN):
    """Wait while the connector's offsets have each of the states for a second, and then stay as they are."""
    waits = []

    async def entries(_client):
        return states[min(len(waits), len(states) - 1)]

    async def sleep(seconds):
        waits.append(seconds)

    monkeypatch.setattr(postgres_topics, "_entries", entries)
    client = SimpleNamespace(clock=SimpleNamespace(monotonic=lambda: sum(waits), sleep=sleep))
    await postgres_topics.wait_for_copies(client, {"rows": origin})
    return sum(waits)


async def test_a_copy_is_awaited_for_as_long_as_it_advances(monkeypatch):
    copying = [stored(offset.Captured(TABLE, (str(key),))) for key in range(99)]
    assert await waited_s(monkeypatch, [stored(), *copying, stored(offset.Captured(TABLE))]) == 100


async def test_a_copy_that_has_stopped_is_refused(monkeypatch):
    with pytest.raises(TopologyError, match="has not finished its copy of rows"):
        await waited_s(monkeypatch, [stored(offset.Captured(TABLE, ("7",)))])


async def test_the_copy_of_another_topic_is_not_awaited(monkeypatch):
    assert await waited_s(monkeypatch, [stored()], b"\x02" * 16) == 0
