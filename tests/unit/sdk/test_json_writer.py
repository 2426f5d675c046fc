"""JSON is encoded with a registered schema exactly, or refused with the place that does not fit."""

import json
import random
from io import BytesIO

import pytest

from streamkeep.serializers.registry import JsonView, RegistrySerializer
from streamkeep.serializers.registry.json_writer import JsonWriter
from tests.support.schema_registry import MockRegistry, compiled_protobuf


def logical(kind, name, /, **more):
    return {"type": kind, "logicalType": name, **more}


def record(name, /, **fields):
    return {"type": "record", "name": name, "fields": [{"name": it, "type": fields[it]} for it in fields]}


MONEY = logical("bytes", "decimal", precision=38, scale=2)
CAT, DOG = record("Cat", name="string"), record("Dog", name="string")
AVRO = [  # A type, JSON that is read back unchanged, and JSON that is refused.
    ("int", ["-2147483648"], ["2147483648", "1.5", '"1"', "true", "null", "1e999999999"]),
    ("long", ["9223372036854775807"], ["9223372036854775808", "[1]"]),
    (
        "double",
        ["0.1", '"NaN"', '"-Infinity"'],
        ["9007199254740993", "1e999", "1e-999", "NaN", '"1"', "true"],
    ),
    ("float", ["0.5"], ["16777217", "1e39", "1e-50", "3.14159265358979"]),
    ("boolean", ["false"], ["0", '"true"']),
    ("string", ['"é"'], ["5", "null", '"\\ud800"', "tea"]),
    ("bytes", ['"AP8="'], ['"A P8="', '"é"', "5"]),
    ({"type": "fixed", "name": "Two", "size": 2}, ['"AP8="'], ['"AA=="']),
    ({"type": "enum", "name": "Size", "symbols": ["S"], "default": "S"}, ['"S"'], ['"XL"', "0"]),
    (MONEY, ["-" + "9" * 36 + ".99", "1.28"], ["1.001", "1" + "0" * 36, '"1.00"', "1e-999999"]),
    (logical("fixed", "decimal", name="D", size=2, precision=4, scale=1), ["-999.9"], ["1000"]),
    (logical("int", "date"), ['"2024-03-25"'], ['"2024-02-30"', '"2024-03-25T00:00:00Z"']),
    (logical("int", "time-millis"), ['"14:30:00"'], ['"14:30:00.0001"', '"14:30:00+02:00"', "86400000"]),
    (
        logical("long", "timestamp-micros"),
        ['"1969-12-31T23:59:59.999999Z"', '"+294247-01-10T04:00:54.775807Z"'],
        ['"2024-03-25T08:00:00"', '"2024-03-25T08:00:00.0000001Z"'],
    ),
    (logical("long", "local-timestamp-millis"), ['"2024-03-25T08:00:00"'], ['"2024-03-25T08:00:00Z"']),
    (logical("long", "timestamp-nanos"), ["1711353600000000001"], ['"2500-01-01T00:00:00Z"']),
    (logical("string", "uuid"), ['"123e4567-e89b-12d3-a456-426614174000"'], ['"123"']),
    (logical("fixed", "duration", name="D", size=12), ['"P1M2DT3.5S"'], ['"-P1D"', '"PT0.0001S"']),
    (["float", "double", "long"], ["0.1", "5", "9007199254740993"], ["null"]),
    (["null", "bytes", "string"], ['"AP8="', "null"], ["1"]),
    ([record("Few", a="int"), record("More", a="int", b="int")], ['{"a":1,"b":2}', '{"a":1}'], ['{"b":2}']),
    ([CAT, DOG], [], ['{"name":"Rex"}']),
    ({"type": "map", "values": "int"}, ['{"a":1}'], ['{"a":1,"a":2}', "[]"]),
    (record("R", a=["null", "R"]), ['{"a":{"a":null}}'], ["{}", '{"a":null,"b":null}', '{"a":' * 5_000]),
]
PROTO = """syntax = "proto3"; package shop;
import "google/protobuf/duration.proto"; import "google/protobuf/struct.proto";
import "google/protobuf/timestamp.proto"; import "google/protobuf/wrappers.proto";
import "confluent/type/decimal.proto";
message Line { string item = 1; }
message Order {
  enum Size { S = 0; L = 1; }
  int64 big_id = 1; float share = 2; double rate = 3; bytes raw = 4; Size size = 5; repeated Line lines = 6;
  map<int32, string> names = 7; google.protobuf.Timestamp at = 8; google.protobuf.Duration wait = 9;
  confluent.type.Decimal price = 10; google.protobuf.Struct more = 11; google.protobuf.FloatValue part = 12;
  oneof payment { string card = 13; bool cash = 14; }
}"""


@pytest.fixture(scope="module")
def registry():
    with MockRegistry() as registry:
        yield registry


def encoder_of(registry, schema, kind="AVRO", references=(), message=None):
    return JsonWriter(registry.url).encoder(registry.add("s", schema, kind, references), message)


def shown(registry, data):
    return JsonView(RegistrySerializer(registry.url)).decode(data).decode()


@pytest.mark.parametrize(("kind", "exact", "refused"), AVRO)
def test_an_avro_value_is_read_back_as_typed_or_refused(registry, kind, exact, refused):
    for schema, form in ((json.dumps(kind), "%s"), (record("Outer", field=kind), '{"field":%s}')):
        encode = encoder_of(registry, schema)
        assert [shown(registry, encode(form % each)) for each in exact] == [form % each for each in exact]
        for each in refused:
            with pytest.raises(ValueError, match="does not fit Avro schema"):
                encode(form % each)


def test_a_misfit_is_named_by_its_path(registry):
    encode = encoder_of(registry, record("Bill", lines={"type": "array", "items": record("L", price=MONEY)}))
    with pytest.raises(ValueError, match=r"\$\.lines\[1\]\.price: expected a number .* not 0\.001"):
        encode('{"lines": [{"price": 1}, {"price": 0.001}]}')


def test_a_record_that_fits_two_branches_is_named_by_its_type(registry):
    assert encoder_of(registry, [CAT, DOG])('{"Dog": {"name": "Rex"}}')[5:] == b"\x02\x06Rex"


def test_omitted_fields_get_their_defaults_in_avros_own_notation(registry):
    defaults = {"raw": "\u00ff", "price": "\u0001", "day": 1, "rate": 0.1, "pet": {"name": "Tom"}, "no": None}
    schema = record(
        "R", raw="bytes", price=MONEY, day=logical("int", "date"), rate="double", pet=[CAT, DOG], no="null"
    )
    schema["fields"] = [each | {"default": defaults[each["name"]]} for each in schema["fields"]]
    assert shown(registry, encoder_of(registry, schema)("{}")) == (
        '{"raw":"/w==","price":0.01,"day":"1970-01-02","rate":0.1,"pet":{"Cat":{"name":"Tom"}},"no":null}'
    )


def test_apaches_library_reads_generated_values_of_a_schema_with_references(registry):
    from avro.io import BinaryDecoder, DatumReader
    from avro.schema import parse

    part = record("shop.Part", n="long", tags={"type": "map", "values": ["null", "double", "string"]})
    registry.add("part", part)
    references = [{"name": "shop.Part", "subject": "part", "version": 1}]
    encode = encoder_of(registry, {"type": "array", "items": ["null", "shop.Part"]}, references=references)
    reader = DatumReader(parse(json.dumps({"type": "array", "items": ["null", part]})))
    rng = random.Random(1)
    for _ in range(100):
        tags = {
            str(it): rng.choice([None, rng.random() * 10 ** rng.randint(-99, 99), "é"]) for it in range(3)
        }
        value = [None, {"n": rng.getrandbits(64) - 2**63, "tags": tags}]
        assert reader.read(BinaryDecoder(BytesIO(encode(json.dumps(value))[5:]))) == value


@pytest.fixture(scope="module")
def order(registry):
    return encoder_of(registry, compiled_protobuf(PROTO), "PROTOBUF")


@pytest.mark.parametrize(
    ("field", "exact", "refused"),
    [
        ("big_id", ["5", '"9007199254740993"'], ["1.5", "9223372036854775808", '" 5"', "true", "null"]),
        ("share", ["0.1", '"NaN"'], ["16777217", "1e39", "true"]),
        ("rate", ["0.1"], ["9007199254740993", "1e-999", '"1"']),
        ("raw", ['"AP8="'], ['"A!P8="']),
        ("size", ['"L"', "7"], ['"XL"', "true", "0.5"]),
        ("lines", ['[{"item":"tea"}]'], ['[{"name":"tea"}]', "[null]", '{"item":"tea"}']),
        ("names", ['{"1":"a"}'], ['{"1":"a","01":"b"}', '{"1":2}']),
        ("at", ['"2024-03-25T08:00:00.000000001Z"'], ['"2024-03-25T08:00:00"', "5"]),
        ("wait", ['"-1.500s"'], ['"1.0000000001s"']),
        ("price", ["-12345678901234567890.10"], ['"1"', "1e99999"]),
        ("more", ['{"a":[0.5,null]}'], ['{"a":9007199254740993}']),
        ("part", ["0.5"], ["16777217"]),
        ("card", ['"x"'], ['"x","cash":true', "5", '"x","big_id":1,"bigId":2']),
    ],
)
def test_a_protobuf_value_is_read_back_as_typed_or_refused(registry, order, field, exact, refused):
    for each in exact:
        assert f'"{field}":{each}' in shown(registry, order(f'{{"{field}":{each}}}'))
    for each in refused:
        with pytest.raises(ValueError, match="does not fit Protobuf schema"):
            order(f'{{"{field}":{each}}}')


def test_a_protobuf_message_is_never_guessed(registry):
    two = compiled_protobuf('syntax = "proto3"; message A { int32 n = 1; } message B { int32 n = 1; }')
    for message in (None, "C"):
        with pytest.raises(ValueError, match="it has A, B"):
            encoder_of(registry, two, "PROTOBUF", message=message)
    assert encoder_of(registry, two, "PROTOBUF", message="B")('{"n": 1}')[5:] == b"\x02\x02\x08\x01"
    assert encoder_of(registry, two, "PROTOBUF", message="A")("{}")[5:] == b"\0"


def test_json_is_validated_with_its_references_and_keeps_its_digits(registry):
    registry.add("positive", {"type": "number", "minimum": 0}, "JSON")
    references = [{"name": "positive.json", "subject": "positive", "version": 1}]
    encode = encoder_of(registry, {"properties": {"n": {"$ref": "positive.json"}}}, "JSON", references)
    assert encode('{"n": 0.10000000000000000001}')[5:] == b'{"n": 0.10000000000000000001}'
    for each in ('{"n": -1}', '{"n": -1, "n": 1}', '{"n": NaN}', ""):
        with pytest.raises(ValueError, match="does not fit JSON Schema"):
            encode(each)
