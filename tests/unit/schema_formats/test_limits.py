"""Limits, and that no schema makes the registry read a file or the network."""

import json
import socket

import pytest

from streamkeep._schema_formats import (
    MAX_SCHEMA_BYTES,
    SCHEMA_TYPES,
    InvalidSchemaError,
    Schema,
    parse,
    problems,
)

VALID = {"AVRO": '"int"', "JSON": "{}", "PROTOBUF": "message A {}"}


@pytest.mark.parametrize("schema_type", SCHEMA_TYPES)
@pytest.mark.parametrize(
    ("text", "references", "message"),
    [
        pytest.param(" " * (MAX_SCHEMA_BYTES + 1), (), "the limit is 1,048,576", id="size"),
        pytest.param("{" * 100_000, (), "nested more than 200 levels", id="depth"),
        pytest.param(
            None, tuple((str(n), "") for n in range(201)), "201 direct and indirect", id="references"
        ),
        pytest.param(None, (("a", " " * MAX_SCHEMA_BYTES),) * 9, "and its references have", id="total"),
        pytest.param(None, (("a", "1"), ("a", "2")), "two different schemas", id="ambiguous"),
        pytest.param('"\ud800"', (), "surrogate", id="surrogate"),
        pytest.param("", (), "empty|not valid JSON", id="empty"),
    ],
)
def test_a_schema_beyond_a_limit_is_refused(schema_type, text, references, message):
    with pytest.raises(InvalidSchemaError, match=message):
        parse(Schema(schema_type, VALID[schema_type] if text is None else text, references))


def test_schemas_of_different_types_are_incompatible_and_unknown_types_invalid():
    assert problems(Schema("JSON", "{}"), Schema("AVRO", '"int"'))
    with pytest.raises(InvalidSchemaError, match="not one of AVRO, JSON, PROTOBUF"):
        parse(Schema("XML", "<a/>"))


def test_a_ref_is_never_read_from_a_file_or_a_server(tmp_path):
    (tmp_path / "a.json").write_text("{}")
    with socket.create_server(("127.0.0.1", 0)) as server:
        for uri in ((tmp_path / "a.json").as_uri(), f"http://127.0.0.1:{server.getsockname()[1]}/a.json"):
            with pytest.raises(InvalidSchemaError, match="neither in the schema nor in its references"):
                parse(Schema("JSON", json.dumps({"$ref": uri})))
            parse(Schema("JSON", json.dumps({"$schema": uri})))
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_an_import_is_never_read_from_a_file_and_a_reference_never_written_to_one(tmp_path, monkeypatch):
    (tmp_path / "a.proto").write_text("message A {}")
    monkeypatch.chdir(tmp_path)
    for name in ("a.proto", f"{tmp_path}/a.proto", "../in", "\\141.proto"):
        with pytest.raises(InvalidSchemaError, match="not among the schema's references"):
            parse(Schema("PROTOBUF", f'import "{name}";'))
    name = f"{tmp_path}/b.proto"
    parse(
        Schema("PROTOBUF", f'import "{name}"; message C {{ optional B b = 1; }}', ((name, "message B {}"),))
    )
    assert [each.name for each in tmp_path.iterdir()] == ["a.proto"]


def test_types_that_are_shared_at_every_level_are_compared_once():
    def avro(leaf):
        schema = {"type": "record", "name": "R0", "fields": [{"name": "x", "type": leaf}]}
        for level in range(1, 50):
            fields = [{"name": "a", "type": schema}, {"name": "b", "type": f"R{level - 1}"}]
            schema = {"type": "record", "name": f"R{level}", "fields": fields}
        return Schema("AVRO", json.dumps(schema))

    def json_schema(leaf):
        parts = {
            f"{n}": {"properties": {key: {"$ref": f"#/definitions/{n + 1}"} for key in "ab"}}
            for n in range(30)
        }
        return Schema(
            "JSON", json.dumps({"$ref": "#/definitions/0", "definitions": parts | {"30": {"type": leaf}}})
        )

    for narrow, wide in ((avro("int"), avro("long")), (json_schema("integer"), json_schema("number"))):
        assert (len(problems(wide, narrow)), len(problems(narrow, wide))) == (0, 1)


def test_problems_are_limited_in_number_and_length():
    fields = [{"name": f"f{number}" + "x" * 2000, "type": "int"} for number in range(150)]
    reader, writer = (json.dumps({"type": "record", "name": "A", "fields": each}) for each in (fields, []))
    found = problems(Schema("AVRO", reader), Schema("AVRO", writer))
    assert (len(found), max(len(text) for each in found for text in each)) == (100, 1000)


def test_protobuf_messages_may_be_nested_31_levels_deep():
    parse(Schema("PROTOBUF", "message A {" * 31 + "}" * 31))
    with pytest.raises(InvalidSchemaError):
        parse(Schema("PROTOBUF", "message A {" * 32 + "}" * 32))
