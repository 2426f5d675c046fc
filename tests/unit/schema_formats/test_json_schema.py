import json

import pytest

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems

STRING, INTEGER, NUMBER = ({"type": each} for each in ("string", "integer", "number"))
DRAFT_4 = {"$schema": "http://json-schema.org/draft-04/schema#"}
DRAFT_2020 = {"$schema": "https://json-schema.org/draft/2020-12/schema"}


def schema(value, references=None):
    return Schema(
        "JSON",
        json.dumps(value),
        tuple((name, json.dumps(each)) for name, each in (references or {}).items()),
    )


def closed(**properties):
    return {"type": "object", "properties": properties, "additionalProperties": False}


def tagged(tag, **properties):
    return closed(kind={"const": tag}, **properties) | {"required": ["kind"]}


def tree(value):
    return closed(value=value, children={"type": "array", "items": {"$ref": "#"}})


@pytest.mark.parametrize(
    ("narrow", "wide"),
    [
        (INTEGER, NUMBER),
        (closed(a=STRING), closed(a=STRING, b=INTEGER)),
        (closed(a=STRING) | {"required": ["a"]}, closed(a=STRING)),
        ({"enum": ["a"]}, {"enum": ["a", "b"]}),
        ({"enum": ["a"]}, STRING | {"pattern": "^a"}),
        (INTEGER | {"exclusiveMinimum": 0}, NUMBER | {"minimum": 1}),
        (DRAFT_4 | {"minimum": 0, "exclusiveMinimum": True}, {"minimum": 0}),
        ({"multipleOf": 0.3}, {"multipleOf": 0.1}),
        (STRING | {"format": "email"}, STRING),
        (STRING, {"oneOf": [{"type": "null"}, STRING]}),
        ({"oneOf": [tagged("a"), tagged("b")]}, {"oneOf": [tagged("a", c=STRING), tagged("b"), tagged("c")]}),
        (tree(INTEGER), tree(NUMBER)),
        ({"items": [INTEGER], "additionalItems": False}, DRAFT_2020 | {"prefixItems": [NUMBER, STRING]}),
        (closed(a=STRING | {"pattern": r"\p{L}"}), closed(a=STRING | {"pattern": r"\p{L}"}, b=STRING)),
    ],
)
def test_a_wider_schema_reads_a_narrower_one_but_not_the_other_way_round(narrow, wide):
    assert problems(schema(wide), schema(narrow)) == []
    assert problems(schema(narrow), schema(wide))


def test_adding_a_property_to_an_open_object_is_refused_with_advice():
    (problem,) = problems(schema({"properties": {"a": STRING}}), schema({"title": "Order"}))
    assert problem.path == "#/properties/a"
    assert '"additionalProperties": false' in problem.reason


def test_a_change_inside_a_reference_is_found_by_its_name_or_relative_to_the_id():
    for root in ({}, {"$id": "https://example.com/order.json"}):
        order = root | closed(line={"$ref": "line.json"})
        old, new = (schema(order, {"line.json": closed(price=each)}) for each in (NUMBER, INTEGER))
        assert [each.path for each in problems(new, old)] == ["line.json#/properties/price/type"]
        assert not problems(old, new)


def test_a_keyword_that_cannot_be_compared_must_not_change():
    sealed = DRAFT_2020 | {"allOf": [{"properties": {"a": STRING}}], "unevaluatedProperties": False}
    dynamic = DRAFT_2020 | {"$dynamicAnchor": "node", "items": {"$dynamicRef": "#node"}}
    for each in (sealed, dynamic):
        assert not problems(schema(each), schema(each))
        assert problems(schema(each), schema(each | {"properties": {"b": STRING}}))


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"type": "text"}', "at #/type"),
        ('{"type": "string", "type": "null"}', "twice"),
        ('{"minimum": NaN}', "not a finite number"),
        ('{"pattern": "("}', "not a regular expression"),
        ('{"$ref": "#/definitions/missing"}', "neither in the schema"),
        ('{"$ref": "#/title", "title": "a"}', "is not a schema"),
        ('{"$ref": "#/$defs/a", "$defs": {"a": {"required": 1}}}', r"at #/\$defs/a/required"),
        ('{"anyOf": [{"$ref": "#"}]}', "refers to itself"),
        ('{"$schema": "http://json-schema.org/draft-03/schema#"}', "draft 3"),
        ("[]", "is not of type"),
    ],
)
def test_an_invalid_schema_is_refused(text, message):
    with pytest.raises(InvalidSchemaError, match=message):
        parse(Schema("JSON", text))


def test_the_served_text_keeps_order_and_digits_and_normalizing_sorts_keys():
    first = parse(Schema("JSON", '{"title": "a b", "maximum": 0.10000000000000000001}'))
    second = parse(Schema("JSON", '{"maximum": 0.10000000000000000001, "title": "a b"}'))
    assert first.text == '{"title":"a b","maximum":0.10000000000000000001}'
    assert first.fingerprint != second.fingerprint == first.normalized_fingerprint
