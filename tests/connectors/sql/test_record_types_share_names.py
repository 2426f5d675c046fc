"""A record type that has a renamed field only under its new name does not split the field's column."""

import json

import pytest

from streamkeep.serializers.registry.json_writer import JsonWriter
from tests.support.schema_registry import MockRegistry, compiled_protobuf

pytestmark = pytest.mark.parametrize("target", ["postgresql"], indirect=True)


@pytest.fixture
def send(delivery):
    with MockRegistry() as registry:
        delivery.config |= {"schema_registry": registry.url, "auto_create": True, "key": ["id"]}

        def run(number, schema, value, subject="value", message=None):
            is_proto = isinstance(schema, str)
            schema = compiled_protobuf(f'syntax = "proto3"; {schema}') if is_proto else schema
            schema_id = registry.add(
                f"{delivery.topic}-{subject}", schema, "PROTOBUF" if is_proto else "AVRO"
            )
            encode = JsonWriter(registry.url).encoder(schema_id, message=message)
            return delivery.run((b"%d" % number, encode(json.dumps(value))))

        yield run


def avro(name, field, *aliases):
    field = {"name": field, "type": "long", "aliases": aliases}
    part = {"type": "record", "name": "Part", "fields": [field]}
    return {"type": "record", "name": name, "fields": [field, {"name": "part", "type": part}]}


@pytest.mark.parametrize("aliases", [(), ("a",)])
async def test_in_another_subject(send, target, aliases):
    await send(1, avro("Payment", "a"), {"a": 1, "part": {"a": 1}})
    await send(2, avro("Payment", "b", "a"), {"b": 2, "part": {"b": 2}})
    await send(3, avro("Refund", "b", *aliases), {"b": 4, "part": {"b": 4}}, "Refund")
    await send(4, avro("Payment", "b", "a"), {"b": 8, "part": {"b": 8}})
    assert target.sql("select sum(a), sum((part -> 'a')::int) from items") == [(15, 15)]


async def test_in_another_message(send, target):
    both = "message Payment { int64 b = 1; } message Refund { int64 b = 7; }"
    await send(1, "message Payment { int64 a = 1; }", {"a": 1})
    await send(2, both, {"b": 2}, message="Refund")
    await send(3, both, {"b": 4}, message="Payment")
    assert target.sql("select sum(a) from items") == [(7,)]


async def test_a_field_does_not_continue_another_of_its_own_type(send, target):
    await send(1, "message Order { int64 a = 1; } message Bill { int64 a = 1; }", {"a": 1}, message="Order")
    await send(2, "message Order { int64 b = 2; } message Bill { int64 b = 1; }", {"b": 2}, message="Order")
    assert target.sql("select sum(a), sum(b) from items") == [(1, 2)]
