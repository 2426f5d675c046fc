"""A request with too many items is refused before they are decoded, and errors are in the gateway's words."""

import json
import random

import pytest

from streamkeep.gateway.v1 import gateway_pb2 as pb
from streamkeep_services.gateway import formats
from streamkeep_services.gateway.http import shapes
from streamkeep_services.gateway.http.exchange import parse_batch
from streamkeep_services.gateway.http.plain_bodies import split_records, whole_record
from streamkeep_services.gateway.options import MAX_HTTP_RECORDS
from streamkeep_services.gateway.rpc import field_counts
from streamkeep_services.gateway.rpc.field_counts import check_field_counts

# The first record is invalid, so a decoder that had begun with the records would complain of that instead.
TOO_MANY = b'[{"unknown": 1}' + b",{}" * MAX_HTTP_RECORDS + b"]"
DEEP = b"[" * 200_000 + b"]" * 200_000


@pytest.mark.parametrize("kind", [shapes.Batch, shapes.ConfluentBatch])
@pytest.mark.parametrize(
    "body", [b'{"records": %b}', b'{"records": %b, "records": [{}]}', b'{"record\\u0073": %b, broken']
)
def test_too_many_records_in_json_are_counted_first(kind, body):
    with pytest.raises(ValueError, match="at most 10000 records"):
        parse_batch(body % TOO_MANY, kind)


def test_the_most_records_are_accepted_whatever_they_contain():
    body = b'{"records": [%b]}' % b",".join([b'{"value_json": {"a": {}}}'] * MAX_HTTP_RECORDS)
    assert len(parse_batch(body, shapes.Batch).records) == MAX_HTTP_RECORDS


@pytest.mark.parametrize(
    ("kind", "data", "message"),
    [
        (pb.PublishRequest, b"\x12\x00" * 200_000, "at most 1000 records"),
        (pb.PublishRequest, b"\x92\x00\x00" * 200_000, "at most 1000 records"),
        (pb.PublishRequest, b"\x12\x80\x80\x20" + b"\x1a\x00" * 2**18, "at most 1024 headers"),
        (pb.ConsumeRequest, b"\x1a\x00" * 200_000, "at most 100000 items"),
        (pb.ReadRequest, b"\x42\x00" * 200_000, "at most 100000 items"),
        (pb.PublishRequest, b"\x92" * 400_000, "not a PublishRequest"),
    ],
    ids=["records", "long tags", "headers", "retries", "offsets", "garbage"],
)
def test_too_many_items_in_protobuf_are_counted_first(kind, data, message):
    with pytest.raises(ValueError, match=message):
        check_field_counts(data, kind)


def test_the_most_records_and_headers_in_protobuf_are_accepted():
    fields = {"key": b"k", "value": bytes(3_000), "partition": -1, "timestamp_ms": 2**62, "due_ms": 1}
    records = [pb.NewRecord(**fields)] * 999 + [pb.NewRecord(headers=[{"name": "a"}] * 1_024, **fields)]
    request = pb.PublishRequest(topic="t", records=records, key_format=1, value_format=1, key_message="m")
    check_field_counts(request.SerializeToString(), pb.PublishRequest)


@pytest.mark.parametrize(
    "decode",
    [
        lambda: parse_batch(b'{"records": [{"value_json": %b}]}' % DEEP, shapes.Batch),
        lambda: split_records(DEEP, shapes.BatchQuery(split="lines"), ()),
        lambda: split_records(DEEP, shapes.BatchQuery(split="array"), ()),
        lambda: whole_record(b'{"id": %b}' % DEEP, shapes.RecordQuery(key_field=("id",)), ()),
    ],
)
def test_deep_nesting_is_called_that(decode):
    with pytest.raises(ValueError, match="nested too deeply"):
        decode()


def test_a_key_with_a_huge_exponent_is_called_that():
    with pytest.raises(ValueError, match="'id' has a number that is out of range"):
        whole_record(b'{"id": 1e9999999999999999999999}', shapes.RecordQuery(key_field=("id",)), ())


def test_only_those_strings_of_a_json_key_are_decoded_that_have_escapes(monkeypatch):
    decoded, decode = [], formats.msgspec.json.decode
    monkeypatch.setattr(formats.msgspec.json, "decode", lambda text: decoded.append(text) or decode(text))
    assert formats.json_key(rb'["", "a", "\u0062", ""]') == b'["","a","b",""]'
    assert decoded == [rb'"\u0062"']


def test_a_json_key_is_compact_wherever_its_escapes_and_quotes_are():
    chance = random.Random(1)
    for _ in range(500):
        texts = ["".join(chance.choices('"\\ ,é\nu😀', k=chance.randrange(4))) for _ in range(4)]
        key = [texts[0], {texts[1]: 1.5}, *texts[2:]]
        expected = json.dumps(key, ensure_ascii=False, separators=(",", ":")).encode()
        assert formats.json_key(json.dumps(key, indent=1).encode()) == expected


@pytest.mark.parametrize("text", [b'"\xff"', rb'"\ud800"', b'["a'])
def test_a_json_key_with_invalid_text_is_refused(text):
    with pytest.raises(ValueError, match="a key is not JSON"):
        formats.json_key(text)


def test_the_fields_of_an_ordinary_large_request_are_not_visited_one_by_one(monkeypatch):
    visits = []
    monkeypatch.setattr(field_counts, "_fields", lambda *arguments: visits.append(arguments) or [])
    record = pb.NewRecord(value=random.Random(1).randbytes(3_000), headers=[{"name": "a"}] * 8)
    check_field_counts(pb.PublishRequest(records=[record] * 1_000).SerializeToString(), pb.PublishRequest)
    assert not visits
