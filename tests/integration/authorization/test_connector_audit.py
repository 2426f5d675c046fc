"""Every change to a connector is audited with its author, whichever client writes it."""

import asyncio
import json

import pytest
from msgspec.structs import replace

from streamkeep.connect.control import operations
from streamkeep.connect.control.log import open_control
from streamkeep.connect.control.state import CopyRequest, Notice, Report, TaskId, subject_key
from streamkeep.connect.control.topics import CONTROL_TOPIC, ensure_connect_topics
from streamkeep.connect.settings.definition import Definition
from streamkeep.errors import AuthorizationFailedError
from streamkeep_common.access.audit import MAX_REQUEST_BYTES
from tests.integration.authorization.world import simulated
from tests.support.kafka.batches import Row, kafka_batch, produce
from tests.support.kafka.secured import secured_cluster
from tests.support.waiting import DEADLINE_S

EXPORT = Definition(name="export", connector="sql", topics=("secret",), config={"url": "hunter2"})


async def prepare(world):
    await ensure_connect_topics(world.client_of("admin"))
    await world.allow("ann", f"all topic {CONTROL_TOPIC}", "all topic __connect_offsets")


async def writes(world):
    return [it for it in await world.audited(world.brokers[1], "administration") if it["rpc"] == "Produce"]


@simulated()
async def test_each_change_is_logged_without_its_config_and_no_status_is(world):
    await prepare(world)
    async with open_control(world.client_of("ann")) as log:
        entry = await operations.register(log, EXPORT)
        await log.write({TaskId(entry.id, 0).key("status"): Report(worker="w", epoch=1, version=1)})
        await log.write({subject_key("notice", entry.id, "a/b"): Notice("text", 0)})
        await operations.dismiss(log, entry, ["a/b"])
        await log.write({subject_key("recopy", entry.id, "t"): CopyRequest()})
        for wanted in ("paused", "deleting"):
            await operations.change(log, replace(entry, version=7), wanted)
        await operations.mark_cleaned(log, entry.id)
        await log.write({entry.key: None})
    events = await writes(world)
    assert {(it["principal"], it["rule"], it["outcome"], *it["topics"]) for it in events} == {
        ("User:ann", "allow User:ann all on topic '__connect'", "ok", CONTROL_TOPIC)
    }
    changes = [change for each in events for change in each["request"]["changes"]]
    assert [each.get("wanted", each["change"]) for each in changes] == (
        ["running", "dismiss", "recopy", "paused", "deleting", "cleaned", "remove"]
    )
    assert {"name": "export", "connector": "sql", "topics": ["secret"]}.items() <= changes[0].items()
    assert "hunter2" not in json.dumps(events)


@simulated()
async def test_transactions_malformed_values_and_large_batches_hide_no_change(world):
    await prepare(world)
    producer = await world.producer("admin", transactional_id="t", compression="zstd")
    for value in (b"[" * 100_000, b'{"definition": 1, "id": {}}', b" " * 2 * MAX_REQUEST_BYTES):
        async with producer.transaction():
            await producer.send(CONTROL_TOPIC, value, key=b"connector/x", partition=0)
    *malformed, large = (each["request"] for each in await writes(world))
    assert [each["changes"] for each in malformed] == [[{"change": "set", "name": "x"}]] * 2
    assert large.keys() == {"offset", "omitted_bytes"}


@simulated()
async def test_a_denied_change_and_a_record_of_another_topic_are_no_administration(world):
    await prepare(world)
    await world.allow("bob", f"read topic {CONTROL_TOPIC}", "write topic orders")
    producer = await world.producer("bob")
    await producer.send_and_wait("orders", b"{}", key=b"connector/x")
    with pytest.raises(AuthorizationFailedError):
        await producer.send_and_wait(CONTROL_TOPIC, b"{}", key=b"connector/x")
    assert await writes(world) == []


@simulated(authorizer="off")
async def test_changes_are_logged_without_an_authorizer_too(world):
    async with open_control(world.client_of("ann")) as log:
        await operations.register(log, EXPORT)
    (event,) = await writes(world)
    assert (event["principal"], event["rule"]) == ("User:ann", "the authorizer is off")


@pytest.mark.process
async def test_a_change_by_a_kafka_client_is_logged(tmp_path):
    batch = kafka_batch([Row(b'{"wanted": "paused"}', b"connector/export"), Row(b"{}", b"status/1/0")])
    with secured_cluster(tmp_path) as secured:
        secured.admin.create_topic(CONTROL_TOPIC, partitions=1)
        async with secured.connect("admin") as client, asyncio.timeout(DEADLINE_S):
            while (await produce(client, CONTROL_TOPIC, batch)).error_code:
                await asyncio.sleep(0.1)
            while not (events := secured.audited(rpc="Produce", kind="administration")):
                await asyncio.sleep(0.1)
    assert events[0]["request"]["changes"] == [{"change": "set", "name": "export", "wanted": "paused"}]
