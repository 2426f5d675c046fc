"""`schema verify` and `schema import` call nothing right that is wrong."""

import json
from io import BytesIO

import fastavro
import pytest

from streamctl.commands.schema.contents import is_same
from streamkeep.serializers.registry.client import Schema
from streamkeep.serializers.registry.json_reader import JsonReader
from tests.support.schema_registry import MockRegistry, compiled_protobuf

ENUM = {"type": "enum", "name": "E", "symbols": ["A", "B"]}
PROTO = """syntax = "proto2";
message M { optional int32 a = 1; repeated N n = 2; map<int32, N> m = 3; }
message N { required bool b = 1; optional string s = 2; }"""


@pytest.fixture(scope="module")
def registry():
    with MockRegistry() as found:
        yield found


@pytest.mark.parametrize(
    ("kind", "valid", "invalid"),
    [
        ("int", b"\xff\xff\xff\xff\x0f", b"\x80\x80\x80\x80\x10"),
        ("long", b"\xff" * 9 + b"\1", b"\xff" * 9 + b"\2"),
        ("boolean", b"\1", b"\7"),
        (ENUM, b"\2", b"\1"),
        (["null", "int"], b"\2\2", b"\1\2"),
        ({"type": "map", "values": ENUM}, b"\1\6\2k\2\0", b"\1\6\2k\1\0"),
    ],
)
def test_avro_values_that_only_a_lenient_decoder_reads_are_invalid(registry, kind, valid, invalid):
    first = {"type": "record", "name": "n.First", "fields": [{"name": "f", "type": "float"}]}
    kinds = [
        first,
        {"type": "array", "items": "n.First"},
        {"type": "fixed", "name": "F", "size": 2},
        "string",
    ]
    fields = [{"name": f"f{number}", "type": each} for number, each in enumerate([*kinds, kind])]
    schema, before = {"type": "record", "name": "R", "fields": fields}, BytesIO()
    value = {"f0": {"f": 1.0}, "f1": [{"f": 2.0}], "f2": b"ab", "f3": "é"}
    fastavro.schemaless_writer(before, schema | {"fields": fields[:-1]}, value)
    prefix, reader = registry.add("s", json.dumps(schema)).to_bytes(5), JsonReader(registry.url)
    reader.validate(prefix + before.getvalue() + valid)
    with pytest.raises(ValueError, match="invalid Avro data"):
        reader.validate(prefix + before.getvalue() + invalid)


@pytest.mark.parametrize(
    "invalid", [b"\x0a\1x", b"\x12\0", b"\x12\4\x08\1\x10\1", b"\x1a\x08\x08\1\x12\4\x08\1\x10\1"]
)
def test_protobuf_fields_that_are_missing_or_of_another_type_are_invalid(registry, invalid):
    prefix = registry.add("p", compiled_protobuf(PROTO), "PROTOBUF").to_bytes(5) + b"\0"
    reader = JsonReader(registry.url)
    reader.validate(prefix + b"\x08\1\x12\2\x08\1\x1a\6\x08\1\x12\2\x08\1\x48\1")
    with pytest.raises(ValueError, match="field"):
        reader.validate(prefix + invalid)


def test_a_number_in_a_schema_differs_from_its_text():
    assert not is_same(
        Schema(text='{"const": 1.5}', type="JSON"), Schema(text='{"const": "1.5"}', type="JSON")
    )
