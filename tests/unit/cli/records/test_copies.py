"""`consume -o json | produce --json` copies records as they are stored, or refuses."""

import json
from types import SimpleNamespace
from zlib import crc32

import pytest

from streamctl.formats.json_input import LineError, parse_record
from streamctl.formats.json_text import json_lines
from streamctl.formats.record_types import RememberingView
from streamkeep_common.partitioning import positive_murmur2
from tests.unit.cli.records.test_producing import feed, json_reader, sent

DECODED = RememberingView(SimpleNamespace(decode=lambda _data: b'{"cents":450}')).decode(b"\0avro\xff")


def line_of(value, key=None, headers=(), **options):
    columns = {
        "offsets": [0],
        "timestamps_ms": [0],
        "keys": [key],
        "values": [value],
        "headers": {0: headers},
    }
    return json_lines(SimpleNamespace(topic="t", partition=0, **columns), **options)


def parsed(line, **options):
    return parse_record(line, max_bytes=1_000, **options)


def test_decoded_keys_and_values_are_copied_as_they_were_stored():
    line = line_of(DECODED, DECODED)
    assert json.loads(line)["value"] == '{"cents":450}'
    assert parsed(line).key == parsed(line).value == b"\0avro\xff"
    assert parsed(line, reencoded=["value"]).value == b'{"cents":450}'


@pytest.mark.parametrize(("edit", "value"), [("other", b"other"), (None, None)])
def test_an_edited_value_wins_over_the_stored_one(edit, value):
    record = parsed(json.dumps(json.loads(line_of(DECODED, DECODED)) | {"value": edit}).encode())
    assert (record.key, record.value) == (b"\0avro\xff", value)


@pytest.mark.parametrize("value", [b'"text"', b' "a\\u00e4"\n', b"null", b"nullable", b'"', b"\xff", None])
def test_embedded_json_is_not_taken_for_text_or_a_tombstone(value):
    assert parsed(line_of(value, parse=True)).value == value


def test_null_and_empty_headers_stay_apart():
    headers = [("null", None), ("empty", b"")]
    assert parsed(line_of(b"v", headers=headers)).headers == headers


def test_damaged_stored_bytes_are_refused():
    with pytest.raises(LineError, match="stored_value must be as `consume` has written it"):
        parsed(b'{"value": "v", "stored_value": "AA=="}')


def placed_by(choose):
    keys = [f"user{number}" for number in range(20)]
    lines = [json.dumps({"key": key, "value": key, "partition": choose(key.encode())}) for key in keys]
    return "\n".join([*lines, ""]).encode()


@pytest.mark.parametrize("hashed", [positive_murmur2, crc32])
def test_keys_that_a_partitioner_has_placed_are_copied(monkeypatch, hashed):
    feed(monkeypatch, placed_by(lambda key: hashed(key) % 3))
    _, sender, complaint = sent(json_reader())
    assert (sender.acknowledged, complaint) == (20, None)


@pytest.mark.parametrize("skip_bad", [False, True])
def test_a_copy_that_would_split_keys_is_refused_before_it_writes(monkeypatch, skip_bad):
    feed(monkeypatch, placed_by(lambda key: positive_murmur2(key) % 2))
    _, sender, complaint = sent(json_reader(), skip_bad=skip_bad)
    assert sender.acknowledged == 0 and "--repartition" in complaint.message
    assert sent(json_reader(repartition=True))[1].acknowledged == 20
    assert sent(json_reader(), keeps_partitions=True)[1].acknowledged == 20
