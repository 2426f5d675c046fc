"""An old Protobuf record gets a field's new name only if the field was renamed, and not replaced."""

import json

import pytest

from streamkeep.connect import Context, Record
from streamkeep.connect.schemas import RegistrySettings, schema_decoder
from streamkeep.serializers.registry.json_writer import JsonWriter
from tests.support.schema_registry import MockRegistry, compiled_protobuf


def enum(values):
    return f"enum State {{ NONE = 0; {values} }} State a = 1;"


def line(fields):
    return f"message Line {{ {fields} }} repeated Line a = 1;"


@pytest.mark.parametrize(
    ("history", "written", "read"),
    [
        (["int32 a = 1;", "int32 b = 1;", "int32 c = 1;"], {"a": 5}, {"c": 5}),
        (["int32 a = 1;", "", "int64 a = 1;", "int64 b = 1;"], {"a": 5}, {"b": 5}),
        (["int32 a = 1;", "reserved 1;", "int32 b = 1;"], {"a": 5}, {"a": 5, "b": 0}),
        (["int32 a = 1;", "", "string b = 1;", "string c = 1;"], {"a": 5}, {"a": 5, "c": ""}),
        (["int32 a = 1;", "int32 b = 1; int32 a = 2;"], {"a": 5}, {"a": 5, "b": 0}),
        (["int32 a = 1; int32 b = 2;", "int32 b = 1; int32 a = 2;"], {"a": 5, "b": 6}, {"a": 5, "b": 6}),
        (
            ["int32 a = 1; int32 x = 2;", "int32 y = 2;", "int32 b = 1; int32 y = 2;"],
            {"a": 5, "x": 6},
            {"a": 5, "b": 0, "y": 6},
        ),
        (
            [line("int32 x = 1;"), line(""), line("int32 y = 1;")],
            {"a": [{"x": 5}]},
            {"a": [{"x": 5, "y": 0}]},
        ),
        ([enum("PAID = 1;"), enum("SETTLED = 1;")], {"a": "PAID"}, {"a": "SETTLED"}),
        ([enum("PAID = 1;"), enum(""), enum("LOST = 1;")], {"a": "PAID"}, {"a": "PAID"}),
        ([enum("PAID = 1;"), enum("LOST = 1; PAID = 2;")], {"a": "PAID"}, {"a": "PAID"}),
    ],
)
def test_a_history_from_a_laxer_registry_keeps_each_value_under_its_own_name(history, written, read):
    with MockRegistry() as registry:
        texts = (f'syntax = "proto3"; package shop; message Order {{ {each} }}' for each in history)
        schemas = list(map(compiled_protobuf, texts))
        ids = [registry.add("t-value", each, "PROTOBUF") for each in schemas]
        data = JsonWriter(registry.url).encoder(ids[0])(json.dumps(written))
        context = Context(name="sink", id="0", client=None)
        decode = schema_decoder(RegistrySettings(schema_registry=registry.url), context)
        assert json.loads(decode(Record("t", data)).value) == read
