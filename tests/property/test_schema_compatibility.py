"""If a pair of schemas is called compatible, the reader reads what the writer writes.

fastavro, Apache's avro, protobuf and jsonschema are the judges. PAIRS and SEED select other pairs.
"""

import json
import os
from base64 import b64decode
from io import BytesIO
from random import Random

import avro.compatibility
import avro.schema
import fastavro
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from google.protobuf.unknown_fields import UnknownFieldSet
from jsonschema.validators import validator_for

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems
from tests.support.schemas import avro_schemas, json_schemas, protobuf_schemas

SEED = int(os.environ.get("SEED", "0"))


def verdicts(schema_type, module, count):
    """Yield a random source, a reader, a writer, and whether they are compatible."""
    count = int(os.environ.get("PAIRS", count))
    found = []
    for seed in range(SEED, SEED + count):
        random = Random(seed)
        old, new = (Schema(schema_type, text) for text in module.pair(random))
        try:
            for each in (old, new) if schema_type == "AVRO" else ():
                parse(each)  # The comparison also takes the invalid schemas that may have been imported.
            both = [
                (reader, writer, not problems(reader, writer)) for reader, writer in ((new, old), (old, new))
            ]
        except InvalidSchemaError:
            continue
        for reader, writer, is_compatible in both if old != new else ():
            found.append(is_compatible)
            yield random, reader.text, writer.text, is_compatible
    assert min(found.count(True), found.count(False)) > count / 5, "the pairs are too one-sided to test much"


def test_an_avro_reader_decodes_what_a_compatible_writer_writes():
    for random, reader, writer, is_compatible in verdicts("AVRO", avro_schemas, 400):
        read, written = json.loads(reader), json.loads(writer)
        for _ in range(8 if is_compatible else 0):
            data = BytesIO()
            fastavro.schemaless_writer(data, written, avro_schemas.value(random, written))
            try:
                fastavro.schemaless_reader(BytesIO(data.getvalue()), written, read)
            except Exception as error:
                raise AssertionError(f"{reader} cannot read {writer}") from error


def test_avro_verdicts_are_those_of_apache_avro():
    for _, reader, writer, is_compatible in verdicts("AVRO", avro_schemas, 300):
        # The library ignores decimals, and does not resolve an alias in its type's namespace.
        if not any(word in reader + writer for word in ("decimal", "aliases")):
            checker = avro.compatibility.ReaderWriterCompatibilityChecker()
            theirs = checker.get_compatibility(avro.schema.parse(reader), avro.schema.parse(writer))
            assert is_compatible == (theirs.compatibility.value == "compatible"), (reader, writer)


def order_class(text):
    file = DescriptorPool().AddSerializedFile(b64decode(parse(Schema("PROTOBUF", text)).descriptor))
    return GetMessageClass(file.message_types_by_name["Order"])


def assert_nothing_lost(read, written):
    """Every field that both know has arrived."""
    known = read.DESCRIPTOR.fields_by_number
    assert not [each.field_number for each in UnknownFieldSet(read) if each.field_number in known]
    arrived = {field.number: value for field, value in read.ListFields()}
    for field, value in written.ListFields():
        if field.number not in known:
            continue
        assert field.number in arrived
        got, sent = single(arrived[field.number], known[field.number]), single(value, field)
        if isinstance(sent, Message):
            assert_nothing_lost(got, sent)
        else:
            assert (got.encode() if isinstance(got, str) else got) == (
                sent.encode() if isinstance(sent, str) else sent
            )


def single(value, field):
    """The only element of a repeated field, or the only entry of a map as a message."""
    if hasattr(value, "GetEntryClass"):
        ((key, item),) = value.items()
        return value.GetEntryClass()(key=key, value=item)
    return value[0] if field.is_repeated else value


def test_a_protobuf_reader_gets_every_field_that_it_shares_with_a_compatible_writer():
    for random, reader, writer, is_compatible in verdicts("PROTOBUF", protobuf_schemas, 100):
        if is_compatible:
            reader_class, writer_class = order_class(reader), order_class(writer)
            for _ in range(4):
                written = protobuf_schemas.fill(random, writer_class())
                try:
                    read = reader_class.FromString(written.SerializeToString())
                    assert read.IsInitialized()
                    assert_nothing_lost(read, written)
                except Exception as error:
                    raise AssertionError(f"{reader}\ncannot read\n{writer}") from error


def test_a_protobuf_schema_is_the_same_as_text_as_a_descriptor_and_normalized():
    for seed in range(SEED, SEED + 30):
        parsed = parse(Schema("PROTOBUF", protobuf_schemas.pair(Random(seed))[1]))
        again = parse(Schema("PROTOBUF", parsed.descriptor))
        assert (again.descriptor, again.fingerprint) == (parsed.descriptor, parsed.fingerprint)
        assert parse(Schema("PROTOBUF", parsed.normalized_text)).fingerprint == parsed.normalized_fingerprint


def test_a_json_schema_accepts_what_a_compatible_writer_allows():
    for random, reader, writer, is_compatible in verdicts("JSON", json_schemas, 300):
        if is_compatible:
            read, written = (validator_for(each)(each) for each in map(json.loads, (reader, writer)))
            for value in json_schemas.values(random, 60):
                assert not written.is_valid(value) or read.is_valid(value), (reader, writer, value)
