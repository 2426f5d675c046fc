"""A damaged schema is either valid or refused: no other error escapes from parsing or comparing it."""

import json
import os
from base64 import b64decode, b64encode
from contextlib import suppress
from random import Random

import pytest

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems
from tests.support.schemas import avro_schemas, json_schemas, protobuf_schemas

SEEDS = range(int(os.environ.get("PAIRS", "150")))
KEYS = "type name namespace aliases default symbols size scale logicalType $ref $id id $schema $defs $anchor"
JUNK = [None, True, -1, 1.5, 10**400, "", "int", "#", "#/type/0", "http://[", [], [[]], {}, {"a": 1}]


def containers(value):
    members = value.values() if isinstance(value, dict) else value
    return [
        value,
        *(found for each in members if isinstance(each, dict | list) for found in containers(each)),
    ]


def assert_valid_or_refused(damaged, intact):
    with suppress(InvalidSchemaError):
        problems(damaged, intact)
        problems(intact, damaged)
    try:
        parsed = parse(damaged)
    except InvalidSchemaError:
        return
    for text in (parsed.text, parsed.normalized_text):
        stored = Schema(damaged.schema_type, text)
        assert parse(stored).normalized_fingerprint == parsed.normalized_fingerprint, damaged
        assert not problems(stored, damaged), damaged


@pytest.mark.parametrize(("schema_type", "module"), [("AVRO", avro_schemas), ("JSON", json_schemas)])
def test_json_with_a_wrong_value(schema_type, module):
    for random in map(Random, SEEDS):
        text, _ = module.pair(random)
        value = json.loads(text)
        part = random.choice([each for each in containers(value) if each])
        keys = [*part, *part, *random.sample(KEYS.split(), 3)] if isinstance(part, dict) else range(len(part))
        part[random.choice(keys)] = random.choice(JUNK)
        assert_valid_or_refused(Schema(schema_type, json.dumps(value)), Schema(schema_type, text))


def test_a_descriptor_with_a_wrong_byte():
    intact = Schema("PROTOBUF", protobuf_schemas.pair(Random(1))[0])
    descriptor = b64decode(parse(intact).descriptor)
    for random in map(Random, SEEDS[::2]):
        data = bytearray(descriptor)
        data[random.randrange(len(data))] = random.choice([random.randrange(20), random.randrange(256)])
        assert_valid_or_refused(Schema("PROTOBUF", b64encode(data).decode()), intact)
