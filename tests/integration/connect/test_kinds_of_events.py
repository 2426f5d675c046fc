"""A masking sink asks whether a second kind of event has a renamed column, and `keep` needs no answer."""

import asyncio
import json

import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, testing
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.settings.layouts import Seen, missing_kept
from streamkeep.connect.settings.transforms import Keep, Rename
from streamkeep.connect.tasks import field_watch
from streamkeep.serializers.registry.json_writer import JsonWriter
from tests.integration.connect.test_schemas import json_rows, registry
from tests.support.schema_registry import compiled_protobuf
from tests.unit.sdk.test_registry_meanings import record

__all__ = ["registry"]

MASK = {"type": "mask", "fields": ["email"]}
KEEP = {"type": "keep", "fields": ["id", "at"]}
KINDS = ["AVRO", "JSON", "PROTOBUF"]


def schema_of(kind, name, fields):
    if kind == "AVRO":
        return record(name, **dict.fromkeys(fields, "string"))
    if kind == "JSON":
        properties = {each: {"type": "string"} for each in fields}
        return json.dumps({"type": "object", "properties": properties} | ({"title": name} if name else {}))
    # Protobuf follows a field by its number, so each name has its own.
    numbered = "".join(f"string {each} = {sum(each.encode())};" for each in fields)
    return compiled_protobuf(f'syntax = "proto3"; message {name} {{ {numbered} }}')


@pytest.fixture
async def deliver(cluster, registry, tmp_path):
    """Send an event that has `id`, `at` and one more field, run the sink anew, and return all its rows."""
    topic = await cluster.topic(partitions=1)

    async def run(kind, subject, name, field, transform=MASK, *, more=()):
        row = {"id": "7", "at": "monday", field: "private"} | dict.fromkeys(more, "public")
        schema_id = registry.add(f"{topic}-{subject}", schema_of(kind, name, row), kind)
        value = await asyncio.to_thread(lambda: JsonWriter(registry.url).encoder(schema_id)(json.dumps(row)))
        async with Producer(cluster.bootstrap) as producer:
            await producer.send(topic, value)
        config = {"path": str(tmp_path), "schema_registry": registry.url, "metadata": False}
        definition = {"name": topic, "connector": "files-sink", "topics": [topic], "config": config}
        await testing.run_once(cluster.bootstrap, definition | {"transform": transform})
        return json_rows(tmp_path)

    return run


@pytest.mark.parametrize("kind", KINDS)
async def test_another_kind_passes_once_it_is_called_unrelated_and_a_later_rename_does_not(deliver, kind):
    await deliver(kind, "created", "Created", "email")
    with pytest.raises(Refused, match="'reason'"):
        await deliver(kind, "deleted", "Deleted", "reason")
    rows = await deliver(kind, "deleted", "Deleted", "reason", MASK | {"unrelated": ["reason"]})
    assert [each.get("email") or each["reason"] for each in rows] == ["****", "private", "private"]
    with pytest.raises(Refused, match=r"'contact'.*`keep`"):
        await deliver(kind, "created", "Created", "contact")


@pytest.mark.parametrize("kind", KINDS)
async def test_a_hidden_field_cannot_take_a_name_from_another_kind(deliver, kind):
    await deliver(kind, "called", "Called", "contact")
    await deliver(kind, "created", "Created", "email", more=["plan"])
    assert len(await deliver(kind, "called", "Called", "contact")) == 3
    with pytest.raises(Refused, match=r"'email'.*\['contact'\]"):
        await deliver(kind, "created", "Created", "contact", more=["plan"])


async def test_the_columns_that_the_last_release_stored_are_known(deliver, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(field_watch.FieldWatch, "_bounded", lambda _watch, names: list(names & {"email"}))
        await deliver("AVRO", "deleted", "Deleted", "reason")
        await deliver("AVRO", "created", "Created", "email")
    assert len(await deliver("AVRO", "deleted", "Deleted", "reason")) == 3
    with pytest.raises(Refused, match="'contact'"):
        await deliver("AVRO", "created", "Created", "contact")


@pytest.mark.parametrize("transform", [KEEP, [MASK, KEEP]], ids=["alone", "after a mask"])
@pytest.mark.parametrize("kind", KINDS)
async def test_keep_publishes_no_renamed_column_and_stops_for_none(deliver, kind, transform):
    await deliver(kind, "created", "Created", "email", transform)
    rows = await deliver(kind, "created", "Created", "Email", transform)
    assert rows == [{"id": "7", "at": "monday"}] * 2


@pytest.mark.parametrize("kind", KINDS)
async def test_a_listed_field_that_vanishes_gets_a_notice(deliver, caplog, kind):
    keep = {"type": "keep", "fields": ["id", "city"]}
    await deliver(kind, "created", "Created", "city", keep)
    await deliver(kind, "deleted", "Deleted", "reason", keep)
    assert "no longer have" not in caplog.text
    await deliver(kind, "created", "Created", "town", keep)
    assert "no longer have the column 'city'" in caplog.text


@pytest.mark.parametrize(
    ("origin", "field", "is_missing"),
    [
        ("v1.Refund", "reason", False),
        ("v2.User", "place", True),
        ("", "place", True),
        ("v1.User", "town", False),
    ],
    ids=["another message of the subject", "another namespace", "no name", "renamed back"],
)
def test_a_listed_field_is_missed_only_in_records_that_may_have_had_it(origin, field, is_missing):
    rules = FieldRules([Rename({"town": "city"}), Keep(frozenset({"id", "city"}))])
    first = Seen({"id": "", "city": ""}, "v1.User")
    assert missing_kept(rules, [first], Seen({"id": "", field: ""}, origin)) == (
        {"city"} if is_missing else set()
    )


async def test_a_notice_is_posted_again_for_new_columns_but_not_for_known_ones(deliver, caplog):
    keep = {"type": "keep", "fields": ["id", "city"]}
    for field in ("place", "city", "place", "town", "village", "town"):
        await deliver("JSON", field, "", field, keep)
    assert caplog.text.count("no longer have the column 'city'") == 2
