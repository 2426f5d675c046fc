"""Cursors: in pages, server-sent events and gRPC's Read."""

import asyncio
import random
from dataclasses import replace

import jsonschema
import pytest
from aiokafka import AIOKafkaProducer

from streamkeep import Producer
from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep_services.gateway.relay import Cursor
from tests.integration.gateway.clients import events, fails, gateway_of, receive
from tests.support.waiting import eventually


async def test_a_generated_client_is_given_no_default_of_start_to_send_beside_a_time_or_offsets(gateway):
    paths = (await gateway.http.get("/openapi.json")).json()["paths"]
    defaults = {
        path.rpartition("/")[2]: each["schema"].get("default")
        for path, methods in paths.items()
        for each in methods.get("get", {}).get("parameters", ())
        if each["name"] == "start"
    }
    assert defaults == {"records": None, "events": None}


async def test_pages_return_every_record_once_and_fit_the_openapi_document(cluster, gateway):
    topic = cluster.topic(partitions=3)
    for partition in range(3):
        await gateway.publish(topic, *[b"\xff"] * 20, partition=partition, headers=[pb.Header(name="h")])
    document = (await gateway.http.get("/openapi.json")).json()
    page, seen = {"cursor": "earliest", "more": True}, []
    while page["more"]:
        page = await gateway.page(topic, start=page["cursor"], limit=7)
        jsonschema.validate(page, {**document, "$ref": "#/components/schemas/Page"})
        assert len(page["records"]) == min(7, 60 - len(seen))
        seen += [(each["partition"], each["offset"]) for each in page["records"]]
    assert sorted(seen, key=lambda each: each[0]) == [(p, n) for p in range(3) for n in range(20)]
    waiting = asyncio.create_task(gateway.values(topic, start=page["cursor"], wait_ms=30_000))
    await gateway.publish(topic, b"later")
    assert await waiting == ["later"]


async def test_every_event_id_resumes_on_another_gateway(cluster, gateway):
    topic = cluster.topic(partitions=2)
    path = f"/v1/topics/{topic}/events"
    await gateway.publish(topic, b"before")
    async with gateway.http.stream("GET", path) as response:
        stream = events(response)
        seen = [await anext(stream)]
        await gateway.publish(topic, b"a\n\ndata: x", b"b", partition=0)
        await gateway.publish(topic, b"c", b"d", partition=1)
        while len(seen) < 5:
            seen += [event] if (event := await anext(stream))[0] == "message" else []
    async with gateway_of(cluster) as other:
        for count, (_, cursor, _) in enumerate(seen, start=1):
            assert sorted(await other.values(topic, start=cursor)) == sorted(
                it["value"] for *_, it in seen[count:]
            )
        async with other.http.stream(
            "GET", f"{path}?start=earliest", headers={"last-event-id": seen[3][1]}
        ) as response:
            stream = events(response)
            assert [await anext(stream), await anext(stream)] == [("position", seen[3][1], {}), seen[4]]


async def test_a_cursor_whose_records_are_gone_or_replaced_is_an_error(cluster, gateway, admin, topic):
    async def is_refused(cursor):
        await gateway.page(topic, 410, start=cursor)
        assert (await gateway.http.get(f"/v1/topics/{topic}/events?start={cursor}")).status_code == 410
        await fails(gateway.rpc.Read(pb.ReadRequest(topic=topic, start=cursor)).read(), "OUT_OF_RANGE")

    await gateway.publish(topic, b"a", b"b", b"c")
    cursor = (await gateway.page(topic, limit=1))["cursor"]
    parsed = Cursor.parse(cursor, ())
    cluster.stop_broker(1)
    cluster.start_broker(1)
    await gateway.publish(topic, b"d", b"e")
    assert await gateway.values(topic, start=cursor) == list("bcde")
    await is_refused(
        str(replace(parsed, positions={0: (4, parsed.positions[0][1])}))
    )  # A lost leader's record
    await is_refused(str(replace(parsed, cluster_epoch=parsed.cluster_epoch - 1)))
    await admin.delete_records({(topic, 0): 2})
    await is_refused(cursor)
    await admin.delete_topic(topic)
    cluster.create_topic(topic)
    await gateway.publish(topic, b"x", b"y")
    await is_refused(cursor)


async def test_readers_can_choose_partitions_and_a_key(cluster, gateway):
    topic = cluster.topic(partitions=2)
    for value, key, partition in ((b"1", b"a", 0), (b"2", b"b", 1), (b"3", b"a", 1)):
        await gateway.publish(topic, value, key=key, partition=partition)
    assert await gateway.values(topic, partition=1, key="a") == ["3"]
    cursor = (await gateway.page(topic, partition=1, limit=1))["cursor"]
    assert await gateway.values(topic, partition=1, start=cursor) == ["3"]
    await gateway.page(topic, 400, start=cursor)
    await gateway.page(topic, 400, start=cursor[:-1], partition=1)
    await gateway.page(topic, 404, partition=2)
    await gateway.page(topic, 400, key="a", key_format="registry")


@pytest.fixture
def quick_refreshes(monkeypatch):
    for name in ("reading.HEARTBEAT_S", "core._REFRESH_S"):
        monkeypatch.setattr(f"streamkeep_services.gateway.{name}", 0.1)


async def test_keys_soon_spread_over_new_partitions(quick_refreshes, gateway, admin, topic):
    async def is_moved():
        assert (await gateway.publish(topic, b"", key=b"a")).positions[0].partition == 1

    await gateway.publish(topic, b"", key=b"a")
    await admin.add_partitions(topic, 3)
    await eventually(is_moved, 30)


async def test_new_partitions_are_read_from_their_start(quick_refreshes, gateway, admin, topic):
    stream = gateway.rpc.Read(pb.ReadRequest(topic=topic))
    cursor = (await stream.read()).cursor
    await admin.add_partitions(topic, 2)
    await gateway.publish(topic, b"new", partition=1)
    assert [each.value for each in await receive(stream, 1)] == [b"new"]
    assert await gateway.values(topic, start=cursor) == ["new"]
    await admin.delete_topic(topic)
    await fails(receive(stream, 1), "NOT_FOUND")


async def test_readers_get_committed_records_only(cluster, gateway, topic):
    async with Producer(cluster.bootstrap, transactional_id=topic) as producer:
        for ending in ("abort", "commit"):
            transaction = await producer.begin_transaction()
            await transaction.send_and_wait(topic, ending.encode())
            assert await gateway.values(topic) == []
            await getattr(transaction, ending)()
    assert await gateway.values(topic, wait_ms=30_000) == ["commit"]
    for kind in ("group", "queue"):
        stream = await gateway.join(topic, **{kind: topic + kind})
        assert [each.value for each in await receive(stream, 1)] == [b"commit"]


async def test_converted_and_large_batches_use_up_credit_as_the_broker_counts_it(cluster, gateway, topic):
    values = [random.Random(n).randbytes(900_000 if n == 50 else 5_000) for n in range(200)]
    live = gateway.rpc.Read(pb.ReadRequest(topic=topic))
    await live.read()
    async with AIOKafkaProducer(
        bootstrap_servers=cluster.kafka_bootstrap, compression_type="gzip"
    ) as producer:
        await asyncio.gather(*[await producer.send(topic, each) for each in values])
    for stream in (live, gateway.rpc.Read(pb.ReadRequest(topic=topic, start="earliest"))):
        assert [each.value for each in await receive(stream, 200)] == values


async def test_the_backlog_of_one_partition_does_not_keep_pages_from_the_others(cluster, gateway):
    topic, page, seen = cluster.topic(partitions=2), {"cursor": "earliest"}, []
    for partition in (0, 1):
        await gateway.publish(topic, *[b""] * 50, partition=partition)
    while len(set(seen)) < 2:
        page = await gateway.page(topic, start=page["cursor"], limit=1)
        seen += [each["partition"] for each in page["records"]]
    assert len(seen) < 50


async def test_a_reader_starts_at_a_time_or_at_offsets(cluster, gateway):
    topic = cluster.topic(partitions=2)
    for partition, value, time_ms in ((0, b"a", 10), (0, b"b", 20), (0, b"c", 30), (1, b"x", 15)):
        await gateway.publish(topic, value, partition=partition, timestamp_ms=time_ms)
    for query, expected in (
        ({"start_time_ms": 0}, "abcx"),
        ({"start_time_ms": 20}, "bc"),
        ({"start_offset": "0:2"}, "cx"),
        ({"start_offset": "0:1", "start": "latest"}, "bc"),
        ({"start_offset": ["0:3", "1:1"]}, ""),
        ({"start_offset": "1:0", "start_time_ms": 25}, "cx"),
    ):
        page = await gateway.page(topic, **query)
        assert "".join(sorted(each["value"] for each in page["records"])) == expected, query
        assert await gateway.values(topic, start=page["cursor"]) == []
    request = pb.ReadRequest(topic=topic, start_time_ms=25, start_offsets=[{"partition": 1}])
    assert sorted(each.value for each in await receive(gateway.rpc.Read(request), 2)) == [b"c", b"x"]
    for query, status in (
        ({"start_time_ms": 1_800_000_000}, 400),
        ({"start_time_ms": 1, "start": "latest"}, 400),
        ({"start_offset": "0:1", "start": page["cursor"]}, 400),
        ({"start_offset": ["0:1", "0:2"]}, 400),
        ({"start_offset": "1"}, 400),
        ({"start_offset": f"0:{2**63}"}, 400),
        ({"start_offset": "0:1", "partition": 1}, 400),
        ({"start_offset": "2:0"}, 404),
        ({"start_offset": "0:4"}, 410),
    ):
        await gateway.page(topic, status, **query)
    for fields in ({"start_time_ms": -1}, {"start_offsets": [{"offset": -2}]}):
        await fails(gateway.rpc.Read(pb.ReadRequest(topic=topic, **fields)).read(), "INVALID_ARGUMENT")


async def test_a_reader_learns_when_it_has_caught_up(cluster, gateway):
    topic = cluster.topic(partitions=3)
    assert (await gateway.rpc.Read(pb.ReadRequest(topic=topic, start="earliest")).read()).caught_up
    for partition in (0, 0, 1):
        await gateway.publish(topic, *[b"old"] * 1_000, partition=partition)
    assert (await gateway.rpc.Read(pb.ReadRequest(topic=topic)).read()).caught_up
    for fields, count in (({}, 3_000), ({"key": b"none"}, 0)):
        stream = gateway.rpc.Read(pb.ReadRequest(topic=topic, start="earliest", **fields))
        responses = [await stream.read()]
        while not responses[-1].caught_up:
            responses.append(await stream.read())
        assert sum(len(each.records) for each in responses) == count
        assert await gateway.values(topic, start=responses[-1].cursor) == []
    async with gateway.http.stream(
        "GET", f"/v1/topics/{topic}/events?start_offset=0:1999&partition=0"
    ) as response:
        stream = events(response)
        seen = [await anext(stream) for _ in range(3)]
    assert [kind for kind, *_ in seen] == ["position", "message", "position"]
    assert (seen[0][2], seen[2][2]) == ({}, {"caught_up": True})


async def test_a_page_from_the_cache_is_checked_like_any_other(gateway, admin, topic):
    await gateway.publish(topic, b"a", b"b", b"c")
    cursor = (await gateway.page(topic, limit=1))["cursor"]
    await gateway.publish(topic, b"d")
    assert await gateway.values(topic, start=cursor) == list("bcd")
    await admin.delete_records({(topic, 0): 2})
    await gateway.page(topic, 410, start=cursor)


async def test_an_open_transaction_delays_catching_up(cluster, gateway, topic):
    async with Producer(cluster.bootstrap, transactional_id=topic) as producer:
        transaction = await producer.begin_transaction()
        await transaction.send_and_wait(topic, b"aborted")
        await gateway.publish(topic, b"acknowledged")
        stream = gateway.rpc.Read(pb.ReadRequest(topic=topic, start="earliest"))
        responses = [await stream.read()]
        await transaction.abort()
    while not responses[-1].caught_up:
        responses.append(await stream.read())
    assert [it.value for each in responses for it in each.records] == [b"acknowledged"]
