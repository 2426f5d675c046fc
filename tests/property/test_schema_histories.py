"""A decoded value keeps its branch, and old records resolve as in Apache Avro's library and in protobuf.

EXAMPLES and SEED select other examples, as in `make trial NAME=schema-resolution`.
"""

import copy
import json
import os
from random import Random

from google.protobuf.message_factory import GetMessageClass

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems
from streamkeep.datatypes.branches import with_names
from streamkeep.datatypes.messages import typed_message
from streamkeep.datatypes.values import encode_decoded
from streamkeep.serializers.registry.avro import AvroFormat
from streamkeep.serializers.registry.avro_json import AvroJson
from streamkeep.serializers.registry.formats import DescriptorFormat, MessageFormat
from streamkeep.serializers.registry.json_values import parse as parse_json
from streamkeep.serializers.registry.protobuf_resolving import later_typed
from tests.support.schemas import protobuf_schemas
from tests.support.schemas.avro_histories import (
    random_schema,
    random_value,
    read_by_apache,
    successor,
    written_by_apache,
)


def seeds(count):
    first = int(os.environ.get("SEED", "0"))
    return range(first, first + int(os.environ.get("EXAMPLES", count)))


def test_an_avro_value_that_is_read_and_written_again_has_the_same_branches():
    for seed in seeds(150):
        schema = random_schema(random := Random(seed))
        form = AvroFormat(json.dumps(schema), {})
        for _ in range(4):
            data = written_by_apache(schema, random_value(random, schema))
            value = form.decode(data)
            assert value == read_by_apache(data, schema, schema), f"seed {seed}"
            assert form.encode(value) == form.encode(copy.deepcopy(value)) == data, f"seed {seed}"


def keys_of(value):
    """JSON without its scalars, which do not show their branches."""
    if isinstance(value, dict):
        return {name: keys_of(each) for name, each in value.items()}
    return list(map(keys_of, value)) if isinstance(value, list) else None


def test_what_consume_prints_of_an_avro_value_is_produced_as_the_same_records():
    for seed in seeds(150):
        schema = random_schema(random := Random(seed))
        form, writer = AvroFormat(json.dumps(schema), {}), AvroJson(json.dumps(schema), {})
        for _ in range(4):
            shown = encode_decoded(
                with_names(form.decode(written_by_apache(schema, random_value(random, schema))))
            )
            again = encode_decoded(with_names(form.decode(writer.encode(parse_json(shown.decode())))))
            assert keys_of(json.loads(again)) == keys_of(json.loads(shown)), f"seed {seed}"


def contains(found, wanted):
    """Whether `found` is `wanted`, apart from further fields."""
    if isinstance(wanted, dict):
        return all(name in found and contains(found[name], each) for name, each in wanted.items())
    if isinstance(wanted, list):
        return len(found) == len(wanted) and all(map(contains, found, wanted))
    return found == wanted


def test_old_avro_records_resolve_as_in_apache_avro_and_keep_their_dropped_fields():
    for seed in seeds(150):
        old = random_schema(random := Random(seed))
        new, aliased = successor(random, old)
        assert not problems(Schema("AVRO", json.dumps(new)), Schema("AVRO", json.dumps(old))), f"seed {seed}"
        newest = AvroFormat(json.dumps(new), {})
        reading, following = (
            AvroFormat(json.dumps(old), {}, newest),
            AvroFormat(json.dumps(old), {}).following(newest),
        )
        for _ in range(4):
            data = written_by_apache(old, random_value(random, old))
            resolved = read_by_apache(data, aliased, new)
            assert reading.decode(data) == resolved, f"seed {seed}"
            assert read_by_apache(newest.encode(reading.decode(data)), new, new) == resolved, f"seed {seed}"
            assert contains(following.decode(data), resolved), f"seed {seed}"
            assert contains(following.decode(data), read_by_apache(data, aliased, aliased)), f"seed {seed}"


def test_old_protobuf_records_resolve_as_in_protobuf_and_keep_their_dropped_fields():
    resolved = 0
    for seed in seeds(40):
        random = Random(seed)
        old, new = (Schema("PROTOBUF", each) for each in protobuf_schemas.pair(random))
        try:
            is_compatible = not problems(new, old)
        except InvalidSchemaError:
            continue
        form, newest = (DescriptorFormat(parse(each).descriptor, {}) for each in (old, new))
        earlier, later = (each.message_named("shop.Order") for each in (form, newest))
        written = protobuf_schemas.fill(random, GetMessageClass(earlier)())
        writer = MessageFormat(type(written))
        assert form.decode(writer.encode(form.decode(writer.encode(written)))) == written, f"seed {seed}"
        if is_compatible:
            column_type, found = later_typed(written, later)
            theirs = GetMessageClass(later).FromString(written.SerializeToString())
            dropped = [each.name for each in earlier.fields if each.number not in later.fields_by_number]
            own = typed_message(written)[1]
            assert contains(found, typed_message(theirs)[1] | {each: own[each] for each in dropped}), (
                f"seed {seed}"
            )
            assert list(found) == list(column_type.names), f"seed {seed}"
            resolved += 1
    assert resolved >= len(seeds(40)) // 4
