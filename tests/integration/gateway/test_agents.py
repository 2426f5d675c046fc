"""What agents and browsers send: compressed bodies, several JSON values in one body, and beacons."""

import gzip
import json

import cramjam
import pytest

from streamkeep_services.gateway.options import MAX_HTTP_RECORDS, MAX_REQUEST_BYTES

COMPRESS = {"gzip": gzip.compress, "zstd": lambda data: bytes(cramjam.zstd.compress(data))}
encodings = pytest.mark.parametrize("encoding", COMPRESS)


async def post(gateway, topic, route, body, encoding="identity", **headers):
    headers["content-encoding"] = encoding
    return await gateway.http.post(f"/v1/topics/{topic}/{route}", content=body, headers=headers)


async def stored(gateway, topic):
    return [(each["key"], each["value"]) for each in (await gateway.page(topic))["records"]]


@encodings
async def test_compressed_bodies_are_stored_decompressed(gateway, topic, encoding):
    compress = COMPRESS[encoding]
    for route, body in (
        ("records", compress(b"one")),
        ("records", compress(b"")),
        ("records", compress(b"two ") + compress(b"frames")),
        ("batches", compress(b'{"records": [{"value": "batch"}]}')),
        ("batches?split=lines", compress(b"1\n2".ljust(MAX_REQUEST_BYTES))),
    ):
        assert (await post(gateway, topic, route, body, encoding.upper())).status_code == 200
    assert await gateway.values(topic) == ["one", "", "two frames", "batch", "1", "2"]


@encodings
async def test_the_limit_holds_for_the_decompressed_size(gateway, topic, encoding):
    compress = COMPRESS[encoding]
    for bomb in (compress(b"1".ljust(MAX_REQUEST_BYTES + 1)), compress(bytes(2**20)) * 1024):
        assert (await post(gateway, topic, "batches?split=lines", bomb, encoding)).status_code == 413
    assert await gateway.values(topic) == []


async def test_a_gzip_body_may_have_a_member_for_each_record_and_no_more(gateway, topic):
    body = gzip.compress(b"1\n") * MAX_HTTP_RECORDS
    response = await post(gateway, topic, "batches?split=lines", body + gzip.compress(b""), "gzip")
    assert (response.status_code, "members" in response.text) == (413, True)
    response = await post(gateway, topic, "batches?split=lines", body, "gzip")
    assert [each["offset"] for each in response.json()["positions"]] == list(range(MAX_HTTP_RECORDS))


async def test_a_large_array_or_object_is_no_key_but_a_long_string_is(gateway, topic):
    for route in ("records?key_field=id", "batches?split=lines&key_field=a&key_field=id"):
        for key in ([1] * 1_000, {"a": [1] * 1_000}):
            response = await post(gateway, topic, route, json.dumps({"a": 1, "id": key}).encode())
            assert (response.status_code, "'id'" in response.json().get("message", "")) == (400, True)
    for key in ([1], "k" * 5_000):
        await post(gateway, topic, "records?key_field=id", json.dumps({"id": key}).encode())
    assert [key for key, _ in await stored(gateway, topic)] == ["[1]", "k" * 5_000]


@encodings
async def test_a_body_that_cannot_be_decompressed_gets_415(gateway, topic, encoding):
    whole = COMPRESS[encoding](b"departure delayed")
    cut = [(whole * 2)[:end] for end in range(2 * len(whole)) if end != len(whole)]
    for body in (*cut, b"plain", whole + b"rest"):
        assert (await post(gateway, topic, "records", body, encoding)).status_code == 415, body
    for unknown in ("br", f"{encoding}, {encoding}"):
        assert (await post(gateway, topic, "records", whole, unknown)).status_code == 415
    assert await gateway.values(topic) == []


@pytest.mark.parametrize(
    ("split", "body"),
    [
        ("lines", '{"id":"ä\u2028","n":1.10}\n{"id":12345678901234567890123}\n{"id":null}'),
        (
            "lines",
            '\ufeff{"id":"ä\u2028","n":1.10}\r\n\r\n {"id":12345678901234567890123}\r\n{"id":null}\n\n',
        ),
        (
            "array",
            '\ufeff[\n{"id": "ä\u2028",\n "n": 1.10}, {"id": 12345678901234567890123}, {"id": null}]\n',
        ),
    ],
)
async def test_each_json_value_becomes_a_record_with_its_digits_and_key(gateway, topic, split, body):
    response = await post(gateway, topic, f"batches?split={split}&key_field=id", body.encode())
    assert [each["offset"] for each in response.json()["positions"]] == [0, 1, 2]
    assert await stored(gateway, topic) == [
        ("ä\u2028", '{"id":"ä\u2028","n":1.10}'),
        ("12345678901234567890123", '{"id":12345678901234567890123}'),
        (None, '{"id":null}'),
    ]


async def test_a_whole_body_takes_its_key_from_fields_and_stays_unchanged(gateway, topic):
    body = json.dumps({"b": 2, "a": "ä"}, indent=2)
    for query in ("key_field=a", "key_field=b&key_field=a"):
        await post(gateway, topic, f"records?{query}", body.encode())
    assert await stored(gateway, topic) == [("ä", body), ('{"a":"ä","b":2}', body)]


async def test_the_query_applies_to_every_record(gateway, topic):
    route = "batches?split=array&key=k&partition=0&header=agent&due_after_ms=5&ignore=*&own=1"
    await post(gateway, topic, route, b"[1, null]", agent="a")
    assert await stored(gateway, topic) == [("k", "1"), ("k", "null")]
    for record in (await gateway.page(topic))["records"]:
        assert [each["name"] for each in record["headers"]] == ["agent", "streamkeep.due"]


async def test_an_empty_export_succeeds_if_its_topic_exists(gateway, topic):
    for split, body in (("lines", b""), ("lines", b"\n"), ("array", b"[]")):
        assert (await post(gateway, topic, f"batches?split={split}", body)).json() == {"positions": []}
    assert (await post(gateway, "missing", "batches?split=array", b"[]")).status_code == 404


async def test_a_bad_part_refuses_the_whole_request_and_is_named(gateway, topic):
    lines, array = "batches?split=lines", "batches?split=array"
    for route, body, named in (
        (lines, b'{}\n\n{"a":\n{}', "line 3"),
        (lines, b"{}\n{} {}", "line 2"),
        (lines, b'{}\n"\xff"', "line 2"),
        (lines, b"{}\n" + b"[" * 10**5, "line 2"),
        (lines, "{}".encode("utf-16"), "UTF-16"),
        (lines, b"1\n" * (MAX_HTTP_RECORDS + 1), "10000"),
        (f"{lines}&key_field=id", b'{"id": 1}\n{"ID": 2}', "line 2"),
        (f"{lines}&key_field=id", b'{"id": 1}\n["id"]', "line 2"),
        (f"{lines}&key_field=id&key=a", b'{"id": 1}', "not both"),
        (f"{array}&key_field=id", b'[{"id": 1}, {}]', "item 2"),
        (array, b'[1, "\xff"]', "item 2"),
        (array, b"[1, 2", "truncated"),
        (array, b"{}", "array"),
        (array, json.dumps([1] * (MAX_HTTP_RECORDS + 1)).encode(), "10000"),
        ("batches", b'{"id": 1}\n{"id": 2}', "split=lines"),
        ("batches", b'[{"id": 1}]', "split=array"),
        ("records?split=lines", b"1\n2", "/batches"),
        ("records?key_field=id", b"text", "the body"),
        ("batches?key_field=id", b'{"records": [{"value": "a"}]}', "split"),
        ("batches?partition=0", b'{"records": [{"value": "a"}]}', "split"),
    ):
        response = await post(gateway, topic, route, body)
        assert (response.status_code, named in response.json()["message"]) == (400, True), response.text
    assert await gateway.values(topic) == []


async def test_a_header_that_every_record_repeats_counts_toward_the_limit(gateway, topic):
    response = await post(gateway, topic, "batches?split=lines&header=a", b"1\n" * 5_000, a="x" * 1_000)
    assert response.status_code == 413


async def test_a_named_origin_may_send_beacons_which_always_have_credentials(gateway, topic):
    asked = {"access-control-request-method": "POST", "access-control-request-headers": "content-type"}
    path = f"/v1/topics/{topic}/records"
    named = await gateway.http.options(path, headers=asked | {"origin": "https://shop.example"})
    assert named.headers["access-control-allow-credentials"] == "true"
    other = await gateway.http.options(path, headers=asked | {"origin": "https://other.example"})
    assert "access-control-allow-origin" not in other.headers
