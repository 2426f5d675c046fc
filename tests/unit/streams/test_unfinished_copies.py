"""A new join does not begin while the PostgreSQL source is copying its table."""

import json
import re
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from streamkeep.connect.connectors.postgres import offset
from streamkeep.streams import TopologyError
from streamkeep.streams.runtime import postgres_topics

ORIGIN, OTHER_ORIGIN = b"\x01" * 16, b"\x02" * 16
COPIED = (("streamkeep.types", b"id=integer"), ("lsn", b"0/1"), ("source", b"rows"))
OF_OTHER_CONNECTOR = (*COPIED[:2], ("source", b"other/public.rows"))
TABLE = offset.Table("rows", "public", "rows", 1, 0, (offset.KeyColumn("id", 23, "int4"),), False)


def stored(*captured, origin=ORIGIN, topic="rows", lsn=0):
    shape = offset.TopicShape(origin.hex() if topic == "rows" else "", 1)
    history = offset.History(topic, f"public.{topic}", 1, shape, (), (), 0)
    position = offset.Offset(offset.Origin("1", 1, "shop"), 1, "table", lsn, captured)
    entries = offset.changed_entries((), position) | offset.changed_histories({}, {topic: history})
    return {f"id//{quote(key, safe='')}".encode(): json.dumps(each).encode() for key, each in entries.items()}


DONE = stored(offset.Captured(TABLE))


async def waited_s(monkeypatch, states, *, origin=ORIGIN, first=(COPIED,), accepted=()):
    """Wait while the connector's offsets have each of the states for a second, and then stay as they are.
    None stands for offsets that an ACL hides. `first` has the headers of each partition's first record."""
    waits = []

    async def entries(_client):
        return states[min(len(waits), len(states) - 1)]

    async def sleep(seconds):
        waits.append(seconds)

    answers = {
        "partition_counts": {"rows": 1},
        "read_some": [SimpleNamespace(headers={0: each}) for each in first],
        "origin_ids": {"rows": origin},
        "may_be_hidden": True,
    }
    for name, answer in answers.items():
        monkeypatch.setattr(postgres_topics, name, AsyncMock(return_value=answer))
    monkeypatch.setattr(postgres_topics, "ClusterAdmin", Mock())
    monkeypatch.setattr(postgres_topics, "_entries", entries)
    client = SimpleNamespace(clock=SimpleNamespace(monotonic=lambda: sum(waits), sleep=sleep))
    await postgres_topics.wait_for_copy(client, "rows", accepted)
    return sum(waits)


@pytest.mark.parametrize("origin", [ORIGIN, OTHER_ORIGIN], ids=["captured", "derived"])
async def test_a_copy_is_awaited_for_as_long_as_it_advances(monkeypatch, origin):
    copying = [stored(offset.Captured(TABLE, (str(key),))) for key in range(99)]
    assert await waited_s(monkeypatch, [stored(), *copying, DONE], origin=origin) == 100


async def test_a_table_awaits_its_turn_while_another_is_copied(monkeypatch):
    other = replace(TABLE, topic="other")
    before = [stored() | stored(offset.Captured(other, (str(key),)), topic="other") for key in range(99)]
    assert await waited_s(monkeypatch, [*before, DONE], first=()) == 99


async def test_a_copy_that_has_stopped_is_refused_although_its_connector_follows_the_wal(monkeypatch):
    states = [stored(offset.Captured(TABLE, ("7",)), lsn=lsn) for lsn in range(99)]
    with pytest.raises(TopologyError, match="has not finished its copy of rows"):
        await waited_s(monkeypatch, [*states, DONE])


@pytest.mark.parametrize(
    ("states", "first"),
    [
        ([None], [COPIED]),
        ([None], []),
        ([{}], [COPIED]),
        ([stored(), {}], [COPIED]),
        ([stored(offset.Captured(TABLE), origin=OTHER_ORIGIN)], [OF_OTHER_CONNECTOR]),
    ],
    ids=["hidden", "hidden and empty", "deleted", "deleted meanwhile", "same table in another database"],
)
async def test_a_copy_whose_end_is_unknown_needs_consent(monkeypatch, states, first):
    with pytest.raises(TopologyError, match="miss rows") as refusal:
        await waited_s(monkeypatch, states, first=first)
    accepted = re.findall(r"--accept (\w+)", refusal.value.advice)
    assert await waited_s(monkeypatch, states, first=first, accepted=accepted) == len(states) - 1


@pytest.mark.parametrize(("state", "first"), [(stored(), []), (stored(), [()]), (None, [()])])
async def test_a_table_that_is_not_captured_is_not_awaited(monkeypatch, state, first):
    assert await waited_s(monkeypatch, [state], origin=OTHER_ORIGIN, first=first) == 0
