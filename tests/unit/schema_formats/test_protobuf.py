from base64 import b64decode, b64encode

import pytest
from google.protobuf import descriptor_pb2, struct_pb2
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems
from streamkeep_proto.v1 import broker_pb2

PROTO2 = r"""syntax = "proto2"; package a.b;
import public "google/protobuf/descriptor.proto"; import "confluent/meta.proto";
option java_package = "x\"y"; option (level) = HIGH; option (sizes) = 1; option (sizes) = -inf;
extend google.protobuf.FileOptions { optional Level level = 5000; repeated double sizes = 5001; }
enum Level { option allow_alias = true; HIGH = 2; TOP = 2; LOW = -1 [deprecated = true]; reserved 7 to max; }
message A {
  reserved 20, 30 to 40; reserved "old"; extensions 100 to max;
  message First {}
  map<string, First> parts = 9;
  message Second {}
  optional group Inner = 2 { required bytes data = 1 [default = "\0\xff\"\\"]; }
  optional string text = 1 [default = "größe\n\"", json_name = "T", (confluent.field_meta) = {
    tags: ["PII", "größe"] params: [{key: "b" value: "1"}, {key: "a" value: "2"}] }];
  oneof choice { float ratio = 4 [default = nan]; Level grade = 3 [default = LOW]; }
  extend A { repeated sint64 more = 100 [packed = true]; }
}
service S { rpc Get(stream A) returns (stream A) { option deprecated = true; } rpc Put(A) returns (A); }
"""
EDITION = """edition = "2023"; option features.field_presence = IMPLICIT;
message A { reserved old; A a = 1 [features.message_encoding = DELIMITED]; map<int32, A> b = 2; }"""


def proto(body, **references):
    imports = "".join(f'import "{name}";' for name in references)
    texts = tuple((name, f'syntax = "proto3"; {each}') for name, each in references.items())
    return Schema("PROTOBUF", f'syntax = "proto3"; {imports} {body}', texts)


def encoded(module):
    return b64encode(module.DESCRIPTOR.serialized_pb).decode()


@pytest.mark.parametrize("text", [PROTO2, EDITION], ids=["proto2", "edition"])
def test_the_printed_text_compiles_to_the_descriptor_that_was_given(text):
    parsed = parse(Schema("PROTOBUF", text))
    again = parse(Schema("PROTOBUF", parsed.descriptor))
    assert parsed.text == text != again.text
    assert again.fingerprint == parsed.fingerprint
    assert parse(Schema("PROTOBUF", parsed.normalized_text)).fingerprint == parsed.normalized_fingerprint
    files = [FileDescriptorProto.FromString(b64decode(each.descriptor)) for each in (parsed, again)]
    for file in files:  # The entries of this option's map have no order.
        file.message_type[0].field[-3 if text == PROTO2 else 0].options.DiscardUnknownFields()
    assert files[0] == files[1]


@pytest.mark.parametrize("module", [descriptor_pb2, struct_pb2, broker_pb2])
def test_the_descriptor_of_generated_code_is_accepted_with_its_imports(module):
    def imports(file):
        return [found for each in file.dependencies for found in (*imports(each), each)]

    references = tuple(
        (each.name, b64encode(each.serialized_pb).decode()) for each in imports(module.DESCRIPTOR)
    )
    given = Schema("PROTOBUF", encoded(module), references)
    assert not problems(Schema("PROTOBUF", parse(given).text, references), given)


def test_a_map_may_be_spelled_with_its_entry_type_as_java_does():
    entry = (
        "message TagsEntry { option map_entry = true; optional string key = 1; optional int32 value = 2; }"
    )
    explicit = parse(proto(f"message A {{ repeated .A.TagsEntry tags = 1; {entry} }}"))
    assert explicit.fingerprint == parse(proto("message A { map<string, int32> tags = 1; }")).fingerprint


def test_normalizing_sorts_fields_but_never_messages():
    bodies = [
        "message A { int32 a = 1; B b = 2; } message B {}",
        "message A { .B b = 2; /* first */ int32 a = 1; } message B {}",
        "message B {} message A { int32 a = 1; B b = 2; }",
    ]
    first, fields, messages = (parse(proto(each)) for each in bodies)
    assert first.fingerprint != fields.fingerprint
    assert first.normalized_fingerprint == fields.normalized_fingerprint != messages.normalized_fingerprint


def test_a_descriptor_cannot_smuggle_text_into_the_printed_schema():
    file = FileDescriptorProto(message_type=[{"name": "A {} message B"}])
    with pytest.raises(InvalidSchemaError, match="invalid Protobuf schema"):
        parse(Schema("PROTOBUF", b64encode(file.SerializeToString()).decode()))


def test_references_that_import_each_other_are_refused():
    with pytest.raises(InvalidSchemaError, match="imports itself"):
        parse(proto("", a='import "b";', b='import "a";'))


@pytest.mark.parametrize(
    ("old", "new", "paths"),
    [
        ("int32 a = 1;", "uint64 renamed = 1; string b = 2;", []),
        ("map<string, int32> a = 1;", "map<string, int64> b = 1;", []),
        ("map<string, int32> a = 1;", "map<string, string> a = 1;", ["/A/AEntry/2"]),
        ("int32 a = 1; double b = 2;", "sint32 a = 1; float b = 2;", ["/A/1", "/A/2"]),
        ("repeated int32 a = 1;", "int32 a = 1;", ["/A/1"]),
        ("optional int32 a = 1;", "optional int32 a = 2;", []),
        ("int32 a = 1;", "oneof o { int32 a = 1; int32 b = 2; }", []),
        ("int32 a = 1; int32 b = 2;", "oneof o { int32 a = 1; int32 b = 2; }", ["/A/o"]),
        ("oneof o { int32 a = 1; int32 b = 2; }", "oneof o { int32 a = 1; }", ["/A/2"]),
        ("message B {}", "", ["/A/B"]),
    ],
)
def test_changes_are_judged_by_the_wire_format(old, new, paths):
    found = problems(proto(f"message A {{ {new} }}"), proto(f"message A {{ {old} }}"))
    assert [each.path for each in found] == paths


def test_a_change_inside_a_reference_is_found():
    old, new = (
        proto("message A { B b = 1; }", b=f"message B {{ {kind} c = 1; }}") for kind in ("bool", "string")
    )
    assert [str(each) for each in problems(new, old)] == [
        "/B/1: the field c is string in the reader, bool in the writer"
    ]


def test_an_option_that_no_import_defines_is_refused_rather_than_dropped():
    file = FileDescriptorProto(syntax="proto3")
    file.options.MergeFromString(b"\xc0\xb8\x02\x01")
    with pytest.raises(InvalidSchemaError, match="no import defines the option 5000"):
        parse(Schema("PROTOBUF", b64encode(file.SerializeToString()).decode()))


def test_a_file_that_only_imports_publicly_is_compared_by_what_it_imports():
    def wrapping(fields):
        imported = f'syntax = "proto3"; message M {{ {fields} }}'
        return Schema("PROTOBUF", 'syntax = "proto3"; import public "m";', (("m", imported),))

    assert [each.path for each in problems(wrapping("string a = 1;"), wrapping("int32 a = 1;"))] == ["/M/1"]
    assert not problems(wrapping("int32 a = 1; bool b = 2;"), wrapping("int32 a = 1;"))


@pytest.mark.parametrize("package", ["shop", "io.confluent.shop"])
def test_confluents_options_need_no_import_in_any_package(package):
    text = f"""syntax = "proto3"; package {package}; import "confluent/type/decimal.proto";
        message V {{ confluent.type.Decimal a = 1 [(confluent.field_meta) = {{ doc: "d" }}]; }} // end"""
    parsed = parse(Schema("PROTOBUF", text))
    assert (
        parsed.text == text and parse(Schema("PROTOBUF", parsed.descriptor)).fingerprint == parsed.fingerprint
    )


def test_only_a_stored_schema_may_use_options_that_nothing_defines():
    text = """syntax = "proto3"; option (a.b) = { c: [1, 2] };
        message V { int32 a = 1 [(v.rules).int32 = {gt: 0, lt: 9}, json_name = "]"];
        int32 b = 2 [(x) = 1]; }"""
    with pytest.raises(InvalidSchemaError, match="unknown"):
        parse(Schema("PROTOBUF", text))
    plain = 'syntax = "proto3"; message V { int32 a = 1 [json_name = "]"]; int32 b = 2; }'
    assert (
        parse(Schema("PROTOBUF", text, is_new=False)).descriptor
        == parse(Schema("PROTOBUF", plain)).descriptor
    )


@pytest.mark.parametrize(
    ("language", "feature"), [("go", "api_level = API_OPAQUE"), ("java", "large_enum = true")]
)
def test_the_features_of_editions_are_built_in(language, feature):
    text = f"""edition = "2024"; import "google/protobuf/{language}_features.proto";
        option features.(pb.{language}).{feature}; message V {{ int32 a = 1; }}"""
    parsed = parse(Schema("PROTOBUF", text))
    assert parse(Schema("PROTOBUF", parsed.descriptor)).fingerprint == parsed.fingerprint
