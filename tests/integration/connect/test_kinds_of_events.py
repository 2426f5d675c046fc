"""A masking sink tells a second kind of event from a renamed column, and `keep` needs no such judgement."""

import asyncio
import json

import pytest

from streamkeep import Producer
from streamkeep.connect import Refused, testing
from streamkeep.connect.records import Origin
from streamkeep.connect.settings.fields import FieldRules
from streamkeep.connect.settings.layouts import Seen, likely_renames, missing_kept, possible_renames
from streamkeep.connect.settings.transforms import Keep, Mask, Rename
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

    async def run(kind, subject, name, field, transform=MASK):
        row = {"id": "7", "at": "monday", field: "private"}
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
async def test_another_subject_with_another_record_name_passes_and_a_later_rename_does_not(deliver, kind):
    await deliver(kind, "created", "Created", "email")
    rows = await deliver(kind, "deleted", "Deleted", "reason")
    assert [each.get("email") or each["reason"] for each in rows] == ["****", "private"]
    with pytest.raises(Refused, match=r"'contact'.*`keep`"):
        await deliver(kind, "created", "Created", "contact")


@pytest.mark.parametrize(
    "later",
    [
        ("JSON", "created", "Deleted", "reason"),
        ("JSON", "deleted", "Created", "reason"),
        ("JSON", "deleted", "", "reason"),
        ("JSON", "deleted", "Deleted", "e_mail"),
    ],
    ids=["same subject", "same name", "no name", "respelled"],
)
async def test_any_other_schema_is_still_compared(deliver, later):
    await deliver("JSON", "created", "Created", "email")
    with pytest.raises(Refused, match=repr(later[-1])):
        await deliver(*later)


async def test_a_layout_that_was_stored_without_its_origin_is_still_compared(deliver, monkeypatch):
    with monkeypatch.context() as earlier:
        earlier.setattr(field_watch, "_as_stored", lambda seen: {"layouts": [each.layout for each in seen]})
        await deliver("AVRO", "created", "Created", "email")
    with pytest.raises(Refused, match="'reason'"):
        await deliver("AVRO", "deleted", "Deleted", "reason")


async def test_a_column_that_another_kind_has_too_gets_a_notice_when_it_replaces_a_hidden_one(
    deliver, caplog
):
    await deliver("JSON", "deleted", "Deleted", "reason")
    await deliver("JSON", "created", "Created", "email")
    await deliver("JSON", "created", "Created", "reason")
    assert "['reason']" in caplog.text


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
        (Origin(("v1",), "v1.Refund"), "reason", False),
        (Origin(("v2",), "v2.User"), "place", True),
        (Origin(), "place", True),
        (Origin(("v1",), "v1.User"), "town", False),
    ],
    ids=["another message of the subject", "another namespace", "no name", "renamed back"],
)
def test_a_listed_field_is_missed_only_in_records_that_may_have_had_it(origin, field, is_missing):
    rules = FieldRules([Rename({"town": "city"}), Keep(frozenset({"id", "city"}))])
    first = Seen({"id": "", "city": ""}, Origin(("v1",), "v1.User"))
    assert missing_kept(rules, [first], Seen({"id": "", field: ""}, origin)) == (
        {"city"} if is_missing else set()
    )


async def test_a_notice_is_posted_again_for_new_columns_but_not_for_known_ones(deliver, caplog):
    keep = {"type": "keep", "fields": ["id", "city"]}
    for field in ("place", "city", "place", "town", "village", "town"):
        await deliver("JSON", field, "", field, keep)
    assert caplog.text.count("no longer have the column 'city'") == 2


def test_what_only_the_names_of_schemas_let_pass_gets_a_notice():
    rules = FieldRules([Mask(frozenset({"email", "phone"}))])
    first = Seen(dict.fromkeys(["id", "at", "email"], ""), Origin(("v1",), "v1.User"))
    second = Seen(dict.fromkeys(["id", "at", "email_address", "phone"], ""), Origin(("v2",), "v2.User"))
    assert list(likely_renames(rules, [first], second)) == []
    assert possible_renames(rules, [first], second) == {"email": ["email_address"]}
