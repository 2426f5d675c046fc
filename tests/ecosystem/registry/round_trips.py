"""Confluent's serializers for Python and Node exchange records whose schemas have references.

Every reader is a new client, so it has to get the schema and its references from the registry.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from grpc_tools import protoc

from tests.ecosystem.trial.harness import Trial, run_installer

NODE = Path(__file__).parent / "node"
ORDER = {"total": 7, "customer": {"name": "Zoë"}, "tags": {"size": "groß"}}
CUSTOMERS = {
    "AVRO": {"type": "record", "name": "shop.Customer", "fields": [{"name": "name", "type": "string"}]},
    "JSON": {"type": "object", "properties": {"name": {"type": "string"}}, "required": ["name"]},
}
REFERENCE_NAMES = {"AVRO": "shop.Customer", "JSON": "customer.json"}
ORDERS = {
    "AVRO": {
        "type": "record",
        "name": "shop.Order",
        "fields": [
            {"name": "total", "type": "int"},
            {"name": "customer", "type": "shop.Customer"},
            {"name": "tags", "type": {"type": "map", "values": "string"}},
        ],
    },
    "JSON": {"title": "Order", "type": "object", "properties": {"customer": {"$ref": "customer.json"}}},
}
# Order is the second message, so that its position is part of every record.
PROTO_FILES = {
    "customer.proto": 'syntax = "proto3"; package shop; message Customer { string name = 1; }',
    "order.proto": """syntax = "proto3"; package shop; import "customer.proto"; message Unused {}
        message Order { int32 total = 1; Customer customer = 2; map<string, string> tags = 3; }""",
}


def install() -> None:
    options = ("--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier")
    run_installer("npm", "ci", "--silent", *options, folder=NODE)


def compile_order(folder: Path) -> Any:
    """Return the class of shop.Order, and leave its descriptors in order.pb."""
    for name, text in PROTO_FILES.items():
        (folder / name).write_text(text)
    options = [f"-I{folder}", f"-o{folder}/order.pb", "--include_imports"]
    assert protoc.main(["protoc", *options, "order.proto"]) == 0
    pool = descriptor_pool.DescriptorPool()
    for file in descriptor_pb2.FileDescriptorSet.FromString((folder / "order.pb").read_bytes()).file:
        pool.Add(file)
    return message_factory.GetMessageClass(pool.FindMessageTypeByName("shop.Order"))


def order_schema(client: SchemaRegistryClient, schema_type: str) -> Schema:
    subject = f"customer-{schema_type}"
    client.register_schema(subject, Schema(json.dumps(CUSTOMERS[schema_type]), schema_type))
    reference = SchemaReference(REFERENCE_NAMES[schema_type], subject, 1)
    return Schema(json.dumps(ORDERS[schema_type]), schema_type, [reference])


def write(url: str, schema_type: str, order_class: Any) -> bytes:
    context = SerializationContext(f"python-{schema_type}", MessageField.VALUE)
    with SchemaRegistryClient({"url": url}) as client:
        if schema_type == "PROTOBUF":
            return ProtobufSerializer(order_class, client)(order_class(**ORDER), context)
        schema = order_schema(client, schema_type)
        serializer = (
            AvroSerializer(client, schema) if schema_type == "AVRO" else JSONSerializer(schema, client)
        )
        return serializer(ORDER, context)


def read(url: str, topic: str, schema_type: str, order_class: Any, data: bytes) -> Any:
    context = SerializationContext(topic, MessageField.VALUE)
    with SchemaRegistryClient({"url": url}) as client:
        if schema_type == "PROTOBUF":
            return json_format.MessageToDict(ProtobufDeserializer(order_class, None, client)(data, context))
        if schema_type == "AVRO":
            return AvroDeserializer(client)(data, context)
        return JSONDeserializer(None, schema_registry_client=client)(data, context)


def check(trial: Trial, url: str) -> str:
    order_class = compile_order(trial.folder)
    records = {each: write(url, each, order_class).hex() for each in ("AVRO", "JSON", "PROTOBUF")}
    with SchemaRegistryClient({"url": url}) as client:
        schemas = {each: order_schema(client, each).to_dict() for each in ORDERS}
    task = {"url": url, "order": ORDER, "records": records, "schemas": schemas}
    output = trial.run("node", ["node", NODE / "round_trip.js", json.dumps(task), trial.folder / "order.pb"])
    from_node = json.loads(output.splitlines()[-1])
    for schema_type, record in records.items():
        for writer, data in (("python", record), ("node", from_node[schema_type])):
            found = read(url, f"{writer}-{schema_type}", schema_type, order_class, bytes.fromhex(data))
            assert found == ORDER, f"Python read {found} from {writer}'s {schema_type} record"
    return "Avro, Protobuf and JSON Schema with references passed between Confluent's Python and Node clients"
