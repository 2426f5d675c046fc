"""A change of draft is compatible only if the new draft allows the same values."""

import json
from itertools import product

from jsonschema.validators import validator_for

from streamkeep._schema_formats import Schema, problems

INTEGER = {"type": "integer"}
DRAFT_4, DRAFT_7 = ({"$schema": f"http://json-schema.org/draft-0{each}/schema#"} for each in (4, 7))


def reads(reader, writer):
    return not problems(*(Schema("JSON", json.dumps(each)) for each in (reader, writer)))


def assert_verdicts_hold(schemas, values):
    """jsonschema is the judge, chosen as Confluent's Python client chooses it."""
    valid = [{repr(it) for it in values if validator_for(each)(each).is_valid(it)} for each in schemas]
    for (reader, read), (writer, written) in product(zip(schemas, valid, strict=True), repeat=2):
        assert reads(reader, writer) if reader is writer else written <= read or not reads(reader, writer)


def test_the_integers_of_draft_4_are_fewer_than_those_of_later_drafts():
    old, new = (
        Schema("JSON", f'{{"$schema": "http://json-schema.org/draft-0{draft}/schema#", "type": "integer"}}')
        for draft in (4, 7)
    )
    assert problems(new, old) == problems(old, old) == []
    assert [each.path for each in problems(old, new)] == ["#/type"]


def test_no_spelling_of_an_integer_is_overlooked():
    parts = [INTEGER, {"not": INTEGER}, {"enum": [1]}, INTEGER | {"enum": [1.0]}, {"type": "string"}]
    parts += [{"enum": [[1, 2]]}, {"items": INTEGER}, {"not": {"items": [INTEGER, {"not": INTEGER}]}}]
    schemas = [draft | each for draft in (DRAFT_4, DRAFT_7) for each in parts]
    assert_verdicts_hold(schemas, [1, 1.0, 1.5, "a", [1, 2], [1, 2.0], [1.0, 2.0]])
    assert reads(DRAFT_4 | INTEGER | {"enum": [1, 2]}, DRAFT_4 | INTEGER | {"enum": [1]})


def test_a_constant_with_too_many_spellings_must_not_change():
    schema = DRAFT_4 | {"items": INTEGER, "enum": [list(range(100))]}
    assert reads(schema, schema) and not reads(schema, DRAFT_7 | {"enum": schema["enum"]})


def test_a_schema_without_a_draft_is_also_compared_as_the_latest():
    referring = {"definitions": {"a": {}}, "$ref": "#/definitions/a"}
    schemas = [{}, {"prefixItems": [INTEGER]}, {"unevaluatedProperties": False}, referring]
    schemas += [referring | {"required": ["b"]}, {"dependentRequired": {"a": ["b"]}}, {"contains": INTEGER}]
    schemas += [{"contains": INTEGER, "minContains": 2}, DRAFT_7 | {"prefixItems": [INTEGER]}]
    assert_verdicts_hold(schemas, [{}, {"a": 1}, [1], ["a"]])
    assert reads({"prefixItems": [{"type": "number"}]}, {"prefixItems": [INTEGER]})
