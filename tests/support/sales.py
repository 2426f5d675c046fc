"""One sale as a record of each of a registry's formats, for the tests of sinks."""

import json

from streamkeep.serializers.registry.json_writer import JsonWriter
from tests.support.schema_registry import compiled_protobuf

PRICE = "12345678901234567.89"
SALE = f'{{"item":"007","price":{PRICE},"at":"2024-03-25T08:00:00Z","raw":"AP8=","tags":["a"]}}'
FIELDS = {
    "item": "string",
    "price": {"type": "bytes", "logicalType": "decimal", "precision": 20, "scale": 2},
    "at": {"type": "long", "logicalType": "timestamp-millis"},
    "raw": "bytes",
    "tags": {"type": "array", "items": "string"},
}
AVRO = {"type": "record", "name": "Sale", "fields": [{"name": it, "type": FIELDS[it]} for it in FIELDS]}
PROTOBUF = """syntax = "proto3";
import "confluent/type/decimal.proto"; import "google/protobuf/timestamp.proto";
message Sale {
  string item = 1; confluent.type.Decimal price = 2; google.protobuf.Timestamp at = 3; bytes raw = 4;
  repeated string tags = 5;
}"""
JSON = {
    "properties": {
        "item": {"type": "string"},
        "price": {"type": "number"},
        "at": {"type": "string", "format": "date-time"},
        "raw": {"type": "string", "contentEncoding": "base64"},
        "tags": {"type": "array", "items": {"type": "string"}},
    }
}
KINDS = ("AVRO", "PROTOBUF", "JSON")


def encoded(registry, schema, text, kind="AVRO"):
    return JsonWriter(registry.url).encoder(registry.add("sales", schema, kind))(text)


def sale(registry, kind="AVRO"):
    schema = compiled_protobuf(PROTOBUF) if kind == "PROTOBUF" else {"AVRO": AVRO, "JSON": JSON}[kind]
    return encoded(registry, schema, SALE, kind)


def key(registry, value):
    return encoded(registry, {"type": "string" if isinstance(value, str) else "long"}, json.dumps(value))
