"""A version must not give the data of any earlier one another meaning."""

import json

import pytest

from streamkeep._schema_formats import Schema, changed_meanings, meanings_of

MILLIS = {"type": "long", "logicalType": "timestamp-millis"}
MICROS = {"type": "long", "logicalType": "timestamp-micros"}
DATE = {"type": "int", "logicalType": "date"}


def reasons(*schemas):
    *history, new = map(meanings_of, schemas)
    return "; ".join(changed_meanings(new, dict(enumerate(history, 1))))


def proto(body):
    return Schema("PROTOBUF", f'syntax = "proto3"; message Order {{ string item = 1; {body} }}')


def enum(body):
    return f"enum State {{ NONE = 0; {body} }} State state = 2;"


def avro(kind, name="at", record="shop.Order", **more):
    fields = [{"name": name, "type": kind, **more}] if kind else []
    return Schema("AVRO", json.dumps({"type": "record", "name": record, "fields": fields}))


def nested(kind):
    return {"type": "record", "name": "Line", "fields": [{"name": "due", "type": kind}]}


def array(kind):
    return {"type": "array", "items": kind}


def decimal(scale, precision=9):
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


def json_schema(field):
    properties = {"next": {"$ref": "#"}} | ({"at": field} if field else {})
    return Schema("JSON", json.dumps({"properties": properties, "definitions": {"t": string("date")}}))


def string(form=None, **more):
    return {"type": "string", **({"format": form} if form else {}), **more}


@pytest.mark.parametrize(
    ("bodies", "reason"),
    [
        (["reserved 2;", "int64 tax = 2;"], "number 2 of Order is the field tax (int64) in the new schema"),
        (["reserved 2 to max;", "", "int64 tax = 900;"], "reserved in version 1"),
        (["int64 discount = 2;", "", "int64 tax = 2;"], "the field discount (int64) in version 1"),
        (["int64 tax = 2;", "", "sint64 tax = 2;"], "the field tax (int64) in version 1"),
        (["int64 tax = 2;", "int64 tax = 3;"], "the field tax of Order is number 3"),
        (["int64 tax = 2;", "int64 vat = 2;", "int64 vat = 2; int64 tax = 3;"], "number 2 in version 1"),
        (["int64 a = 2; int64 b = 3;", "int64 a = 3; int64 b = 2;"], "the field a of Order is number 3"),
        (["message L { reserved 1; }", "message L { int64 tax = 1; }"], "number 1 of Order.L"),
        ([enum("PAID = 1;"), enum("PAID = 2;")], "the value PAID of Order.State is number 2"),
        ([enum("reserved 1;"), enum("LOST = 1;")], "reserved in version 1"),
        ([enum("PAID = 1;"), enum(""), enum("LOST = 1;")], "the value PAID in version 1"),
        (["int64 tax = 2;", "int64 vat = 2;"], None),
        (["int32 tax = 2;", "int64 tax = 2;"], None),
        (["int64 tax = 2;", "", "int64 tax = 2;"], None),
        (["reserved 2;", "reserved 2; int64 tax = 3;"], None),
        ([enum("PAID = 1;"), enum("SETTLED = 1; LOST = 2;")], None),
        (["int64 discount = 2;", "reserved 2;", "int64 tax = 2;", "int64 vat = 2; bool paid = 3;"], None),
    ],
)
def test_a_protobuf_number_keeps_its_meaning(bodies, reason):
    found = reasons(*map(proto, bodies))
    assert reason in found if reason else not found


@pytest.mark.parametrize(
    ("types", "is_kept"),
    [
        *((("int64", each), False) for each in ("int32", "bool", "uint64", "Size")),
        (("int32", "uint32"), False),
        (("sint64", "sint32"), False),
        (("fixed32", "sfixed32"), False),
        (("Size", "Color"), False),
        (("bytes", "string"), False),
        (("repeated string", "string"), False),
        (("repeated int64", "repeated int32"), False),
        (("map<string, int64>", "map<string, int32>"), False),
        (("map<int64, string>", "map<int32, string>"), False),
        *(((each, "int64"), True) for each in ("int32", "uint32", "bool", "Size")),
        (("string", "repeated bytes"), True),
        (("map<string, int32>", "map<string, int64>"), True),
        (("int64", "int32", "optional int32"), True),
    ],
)
def test_a_protobuf_field_holds_its_earlier_values(types, is_kept):
    enums = "enum Size { SMALL = 0; } enum Color { RED = 0; }"
    found = reasons(*(proto(f"{enums} {each} v{number} = 2;") for number, each in enumerate(types)))
    assert not found if is_kept else "field v1 of Order" in found


@pytest.mark.parametrize(
    ("before", "after", "is_kept"), [(5, 7, False), (5, None, False), (5, 5, True), (None, 0, True)]
)
def test_an_unset_protobuf_field_keeps_its_value(before, after, is_kept):
    options = ("" if each is None else f"[default = {each}]" for each in (before, after))
    found = reasons(*(Schema("PROTOBUF", f"message A {{ optional int32 a = 1 {it}; }}") for it in options))
    assert not found if is_kept else "default 5" in found


@pytest.mark.parametrize(
    "history",
    [
        [avro("long"), avro(MILLIS)],
        [avro(MILLIS), avro("long")],
        [avro(MILLIS), avro(["null", MICROS])],
        [avro(DATE), avro(MILLIS)],
        [avro(DATE), avro("double")],
        [avro("int"), avro([DATE, "long"])],
        [avro("string"), avro(decimal(0))],
        [avro(array("long")), avro(["null", array(MILLIS)])],
        [avro(array(nested("long"))), avro(array(nested(MILLIS)))],
        [avro("long"), avro(MILLIS, "placed", aliases=["at"])],
        [avro("long"), avro(MILLIS, record="store.Order")],
        [avro("long"), avro(None), avro(MILLIS, default=0)],
        [avro(decimal(2)), avro(None), avro(["null", decimal(3)], default=None)],
        [Schema("AVRO", '"long"'), Schema("AVRO", json.dumps(MILLIS))],
        [json_schema(string("date-time")), json_schema(string())],
        [json_schema(string()), json_schema(string(contentEncoding="base64"))],
        [json_schema(string("date")), json_schema(None), json_schema(string("date-time"))],
        [json_schema(array(string())), json_schema(array({"$ref": "#/definitions/t"}))],
        [json_schema(string("date")), json_schema({"anyOf": [{"type": "null"}, string()]})],
    ],
)
def test_a_field_keeps_its_logical_type(history):
    assert "in version 1" in reasons(*history)


@pytest.mark.parametrize(
    "history",
    [
        [avro("int"), avro(["null", "long"])],
        [avro("long"), avro(["long", DATE])],
        [avro(decimal(2)), avro(decimal(2, 12))],
        [avro("long"), avro(MILLIS, "placed", default=0)],
        [avro("long"), avro(MILLIS), avro(MILLIS, "placed", aliases=["at"])],
        [json_schema(string("email")), json_schema(string())],
        [
            json_schema(string("date")),
            json_schema({"anyOf": [{"type": "null"}, {"$ref": "#/definitions/t"}]}),
        ],
        [json_schema(string("date")), json_schema(string()), json_schema(string(title="At"))],
    ],
)
def test_other_changes_and_those_that_a_history_has_already_are_accepted(history):
    assert not reasons(*history)


def with_fields(names):
    """Each name is followed by its aliases, as in `net<price`."""
    parts = (each.split("<") for each in names.split())
    fields = [{"name": name, "type": "long", "aliases": aliases} for name, *aliases in parts]
    return Schema("AVRO", json.dumps({"type": "record", "name": "Order", "fields": fields}))


@pytest.mark.parametrize(
    ("versions", "is_refused"),
    [
        (["net gross", "gross<net net<gross"], True),
        (["price", "net<price price"], True),
        (["price", "net<price", "net<price price"], False),
        (["price", "net<price", "net", "net<price price"], False),
        (["price", "net<price", "price<net"], False),
        (["price", "price<price"], False),
        (["price", "net<price price", "net<price price tax"], False),
        (["price", "net<price price", "net price"], False),
    ],
)
def test_an_avro_name_does_not_pass_to_another_field_within_one_version(versions, is_refused):
    assert ("both a field and another's alias" in reasons(*map(with_fields, versions))) == is_refused
