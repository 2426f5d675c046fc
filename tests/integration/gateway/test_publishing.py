"""Publishing over gRPC and HTTP, judged by what the SDK then reads."""

import time

import pytest

from streamkeep import Producer
from streamkeep.gateway.v1 import gateway_pb2 as pb
from tests.integration.gateway.clients import fails, receive

V2_JSON = {"content-type": "application/vnd.kafka.json.v2+json"}
V2_BINARY = {"content-type": "application/vnd.kafka.binary.v2+json"}


async def test_keys_go_where_the_sdk_puts_them_and_positions_are_true(cluster, gateway):
    topic, keys = cluster.topic(partitions=5), [b"%d" % n for n in range(300)]
    records = [pb.NewRecord(key=key, value=key) for key in keys]
    records[7].partition = 4
    positions = (await gateway.rpc.Publish(pb.PublishRequest(topic=topic, records=records))).positions
    stored = {(each.partition, each.offset): each.value for each in cluster.records(topic)}
    assert [stored[each.partition, each.offset] for each in positions] == keys
    async with Producer(cluster.bootstrap) as producer:
        expected = [(await each).partition for each in await producer.send_many(topic, keys, keys=keys)]
    expected[7] = 4
    assert [each.partition for each in positions] == expected


async def test_null_empty_and_binary_fields_stay_distinct_for_every_reader(gateway, topic):
    headers = [pb.Header(name="a"), pb.Header(name="a", value=b""), pb.Header(name="é", value=b"\xff")]
    sent = [
        pb.NewRecord(),
        pb.NewRecord(key=b"", value=b""),
        pb.NewRecord(key=b"\xff", value=b"\n", headers=headers),
    ]
    await gateway.rpc.Publish(pb.PublishRequest(topic=topic, records=sent))
    page = (await gateway.page(topic))["records"]
    copies = [{name: value for name, value in each.items() if name != "offset"} for each in page]
    assert (await gateway.http.post(f"/v1/topics/{topic}/batches", json={"records": copies})).is_success
    for stream in (
        gateway.rpc.Read(pb.ReadRequest(topic=topic, start="earliest")),
        await gateway.join(topic, group=topic),
        await gateway.join(topic, queue=f"{topic}-q", max_unacked=6),
    ):
        records = await receive(stream, 6)
        assert [each.timestamp_ms for each in records] == [each["timestamp_ms"] for each in page] * 2
        contents = [
            {field.name: value for field, value in each.ListFields() if field.number <= 3} for each in records
        ]
        assert [pb.NewRecord(**each) for each in contents] == sent * 2


async def test_a_partly_stored_request_says_which_records_were_stored(cluster, gateway):
    topic = cluster.topic(settings={"cleanup_policy": "compact"})
    records = [pb.NewRecord(key=key, value=b"v") for key in (b"a", b"b", None, b"c")]
    call = gateway.rpc.Publish(pb.PublishRequest(topic=topic, records=records))
    error = await fails(call, "INVALID_ARGUMENT", "records stored: 0-1, 3; not stored: 2")
    assert error.trailing_metadata()["streamkeep-outcomes"] == "SSNS"
    body = {"records": [{"value": "v"}, {"key": "d", "value": "v"}]}
    response = await gateway.http.post(f"/v1/topics/{topic}/batches", json=body)
    assert (response.status_code, response.json()["outcomes"]) == (400, "NS")
    assert [each.key for each in cluster.records(topic)] == [b"a", b"b", b"c", b"d"]


async def test_an_invalid_grpc_request_stores_nothing(cluster, gateway, topic):
    for bad, code in (
        ([pb.NewRecord(partition=1)], "NOT_FOUND"),
        ([pb.NewRecord(partition=-1)], "NOT_FOUND"),
        ([pb.NewRecord(partition=0, timestamp_ms=-1)], "INVALID_ARGUMENT"),
        ([pb.NewRecord(partition=0, headers=[pb.Header()] * 1025)], "INVALID_ARGUMENT"),
        ([pb.NewRecord(value=bytes(2**22))], "INVALID_ARGUMENT"),
        ([pb.NewRecord()] * 1000, "INVALID_ARGUMENT"),
    ):
        await fails(gateway.rpc.Publish(pb.PublishRequest(topic=topic, records=[pb.NewRecord(), *bad])), code)
    await fails(gateway.publish(topic), "INVALID_ARGUMENT", "from 1 to 1000")
    await fails(gateway.publish("missing", b""), "NOT_FOUND")
    await fails(gateway.publish("é" * 10**5, b""), "INVALID_ARGUMENT")
    await fails(
        gateway.channel.unary_unary("/streamkeep.gateway.v1.GatewayService/Publish")(b"\xff"),
        "INVALID_ARGUMENT",
    )
    assert cluster.records(topic) == []


async def test_an_invalid_http_request_stores_nothing(cluster, gateway, topic):
    one, many, v2 = f"/v1/topics/{topic}/records", f"/v1/topics/{topic}/batches", f"/topics/{topic}"
    for path, body, headers, status in (
        (f"{one}?kye=a", b"", {}, 400),
        (f"{one}?key=a&key=b", b"", {}, 400),
        (f"{one}?key=%ff", b"", {}, 400),
        (f"{one}?header=Authorization", b"", {}, 400),
        (f"{one}?value_message=A", b"", {}, 400),
        (f"{one}?partition=1", b"", {}, 404),
        (one, bytes(2**22 + 1), {}, 413),
        (one, b"", {"content-encoding": "gzip"}, 415),
        (many, b'{"records": []}', {}, 400),
        (many, b'{"records": [{"value": "a"}, {"key": "no value"}]}', {}, 400),
        (many, b'{"records": [{"value": "a", "value_json": 1}]}', {}, 400),
        (many, b'{"records": [{"value_base64": "!"}]}', {}, 400),
        (many, b'{"records": [{"value_json": "\xff"}]}', {}, 400),
        (many, b'{"records": [{"value_json": ' + b"[" * 10**5, {}, 400),
        (v2, b'{"records": [{"value": "YQ=="}]}', {"content-type": "application/json"}, 415),
        (v2, b'{"records": [{"value": 1}]}', V2_BINARY, 400),
        (f"{v2}/partitions/x", b'{"records": [{"value": 1}]}', V2_JSON, 400),
        ("/healthz", b"", {}, 405),
        ("/other", b"", {}, 404),
    ):
        response = await gateway.http.post(path, content=body, headers=headers)
        assert response.status_code == response.json()["status"] == status, (path, response.text)
    assert cluster.records(topic) == []


async def test_a_webhook_keeps_its_bytes_and_only_the_named_headers(cluster, gateway, topic):
    path, headers = (
        f"/v1/topics/{topic}/records?key=null&header=X-Signature",
        {"X-Signature": "s", "X-Other": "o"},
    )
    response = await gateway.http.post(path, content=b'{ "a":\xff }', headers=headers)
    assert response.json() == {"partition": 0, "offset": 0}
    (record,) = cluster.records(topic)
    assert (record.key, record.value, list(record.headers)) == (
        b"null",
        b'{ "a":\xff }',
        [("x-signature", b"s")],
    )


async def test_confluents_produce_takes_json_and_binary(cluster, gateway, topic):
    body = b'{"records": [{"key": "k", "value": {"n": 1.10}}, {"value": null}]}'
    response = await gateway.http.post(f"/topics/{topic}", content=body, headers=V2_JSON)
    assert response.json()["offsets"][1] == {"partition": 0, "offset": 1, "error_code": None, "error": None}
    await gateway.http.post(
        f"/topics/{topic}/partitions/0", json={"records": [{"value": "/w=="}]}, headers=V2_BINARY
    )
    assert [(each.key, each.value) for each in cluster.records(topic)] == [
        (b'"k"', b'{"n":1.10}'),
        (None, None),
        (None, b"\xff"),
    ]
    assert (await gateway.http.post("/topics/missing", content=body, headers=V2_JSON)).json()[
        "error_code"
    ] == 40401


async def test_only_pages_of_allowed_origins_can_post(cluster, gateway, topic):
    path, allowed = f"/v1/topics/{topic}/records", {"origin": "https://shop.example"}
    for headers in (
        {"origin": "https://other.example"},
        {"origin": "null"},
        {"host": "other.example"},
        {"sec-fetch-site": "cross-site"},
    ):
        assert (await gateway.http.post(path, headers=headers)).status_code == 403
    await fails(gateway.publish(topic, b"", metadata=[("origin", "null")]), "PERMISSION_DENIED")
    assert cluster.records(topic) == []
    asked = {"access-control-request-method": "POST", "access-control-request-headers": "authorization"}
    for response in (
        await gateway.http.options(path, headers=allowed | asked),
        await gateway.http.post(path, headers=allowed),
    ):
        assert (response.status_code, response.headers["access-control-allow-origin"]) == (
            200,
            allowed["origin"],
        )


@pytest.mark.parametrize(
    ("kind", "schema", "payload"),
    [
        ("AVRO", '{"type":"record","name":"R","fields":[{"name":"n","type":"int"}]}', b"\x0e"),
        ("PROTOBUF", 'syntax = "proto3"; message R { int32 n = 1; }', b"\x00\x08\x07"),
        ("JSON", '{"type":"object","properties":{"n":{"type":"integer"}}}', b'{"n":7}'),
    ],
)
async def test_json_is_converted_with_the_topics_schema(cluster, gateway, topic, *, kind, schema, payload):
    path = f"/v1/topics/{topic}/batches?value_format=registry"
    good, bad = {"value_json": {"n": 7}}, {"value_json": {"n": "x"}}
    assert (await gateway.http.post(path, json={"records": [good]})).status_code == 409
    subject = f"{cluster.registry_url}/subjects/{topic}-value/versions"
    schema_id = (await gateway.http.post(subject, json={"schemaType": kind, "schema": schema})).json()["id"]
    refused = (await gateway.http.post(path, json={"records": [good, bad]})).json()
    assert (refused["status"], "value of record 1 does not fit" in refused["message"]) == (400, True)
    await gateway.http.post(path, json={"records": [good, {"value": None}]})
    await gateway.publish(topic, b"plain")
    assert [each.value for each in cluster.records(topic)] == [
        schema_id.to_bytes(5) + payload,
        None,
        b"plain",
    ]
    first, tombstone, plain = (await gateway.page(topic, value_format="registry"))["records"]
    assert (first["value_json"], tombstone["value"], plain["value"]) == ({"n": 7}, None, "plain")
    records = await receive(await gateway.join(topic, group=topic, value_format=pb.FORMAT_REGISTRY), 3)
    assert [(each.value, each.value_error) for each in records] == [
        (b'{"n":7}', ""),
        (b"", ""),
        (b"plain", plain["value_error"]),
    ]


async def test_a_json_key_has_the_same_bytes_however_it_is_written(cluster, gateway, topic):
    subject, path = f"{cluster.registry_url}/subjects/{topic}-key/versions", f"/v1/topics/{topic}"
    prefix = (
        (await gateway.http.post(subject, json={"schemaType": "JSON", "schema": "{}"}))
        .json()["id"]
        .to_bytes(5)
    )
    plain = r'["é</\"\\",1.0]'
    for key in (plain, r'[ "\u00e9\u003c\/\u0022\\", 1.0 ]'):
        await gateway.http.post(f"{path}/batches", content=f'{{"records":[{{"key_json":{key},"value":""}}]}}')
        await gateway.http.post(
            f"/topics/{topic}", content=f'{{"records":[{{"key":{key}}}]}}', headers=V2_JSON
        )
        await gateway.http.post(f"{path}/records", params={"key": key, "key_format": "registry"})
    assert [each.key.removeprefix(prefix).decode() for each in cluster.records(topic)] == [plain] * 6


async def test_due_times_are_stored_as_headers_or_refused_with_the_whole_request(cluster, gateway):
    topic, day_ms = cluster.topic(partitions=2, settings={"retention_ms": "172800000"}), 86_400_000
    path, due_ms = f"/v1/topics/{topic}", time.time_ns() // 10**6 + day_ms
    for bad, text in (
        ({"due_after_ms": 3 * day_ms}, "retention_ms"),
        ({"due_ms": due_ms, "timestamp_ms": due_ms - 3 * day_ms}, "retention_ms"),
        ({"due_after_ms": 366 * day_ms}, "365 days"),
        ({"due_ms": 2**63 - 1}, "365 days"),
        ({"due_ms": due_ms // 1_000}, "seconds"),
        ({"due_ms": 0}, "since 1970"),
        ({"due_ms": -1}, "record 1"),
    ):
        records = [pb.NewRecord(partition=0), pb.NewRecord(partition=1, **bad)]
        await fails(
            gateway.rpc.Publish(pb.PublishRequest(topic=topic, records=records)), "INVALID_ARGUMENT", text
        )
    assert (await gateway.http.post(f"{path}/records?due_ms={due_ms}&due_after_ms=1")).status_code == 400
    assert cluster.records(topic) == []
    await gateway.http.post(f"{path}/records?due_ms={due_ms}&partition=0")
    records = [{"value": "", "partition": 0, **more} for more in ({}, {"due_after_ms": day_ms})]
    await gateway.http.post(f"{path}/batches", json={"records": records})
    first, plain, last = (dict(each.headers) for each in cluster.records(topic))
    assert (first, plain) == ({"streamkeep.due": b"%d" % due_ms}, {})
    assert due_ms <= int(last["streamkeep.due"]) <= time.time_ns() // 10**6 + day_ms


async def test_a_webhooks_own_query_parameters_can_be_ignored(cluster, gateway, topic):
    path = f"/v1/topics/{topic}/records"
    assert "add ignore=shop" in (await gateway.http.post(f"{path}?shop=a")).json()["message"]
    assert (await gateway.http.post(f"{path}?ignore=shop&kye=a")).status_code == 400
    for query in ("ignore=*&key=k&shop=a&shop=b", "ignore=key&ignore=shop&key=theirs&shop=a"):
        assert (await gateway.http.post(f"{path}?{query}")).is_success
    assert [each.key for each in cluster.records(topic)] == [b"k", None]


async def test_json_may_begin_with_a_byte_order_mark_and_a_plain_body_keeps_its_own(cluster, gateway, topic):
    text, path = '{"records": [{"value": "a"}]}', f"/v1/topics/{topic}"
    for route, headers in ((f"{path}/batches", {}), (f"/topics/{topic}", V2_JSON), (f"{path}/records", {})):
        assert (await gateway.http.post(route, content=text.encode("utf-8-sig"), headers=headers)).is_success
    assert [each.value for each in cluster.records(topic)] == [b"a", b'"a"', text.encode("utf-8-sig")]
    assert "UTF-16" in (await gateway.http.post(f"{path}/batches", content=text.encode("utf-16"))).text
