import json

import pytest

from streamkeep._schema_formats import InvalidSchemaError, Schema, parse, problems


def avro(value, **references):
    return Schema(
        "AVRO", json.dumps(value), tuple((name, json.dumps(each)) for name, each in references.items())
    )


def record(name="shop.Order", aliases=(), **fields):
    described = [
        {"name": key} | (each if "default" in each else {"type": each}) for key, each in fields.items()
    ]
    return {"type": "record", "name": name, "aliases": list(aliases), "fields": described}


def decimal(precision, scale):
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


@pytest.mark.parametrize(
    ("schema", "message"),
    [
        (record(a={"type": "int", "default": "x"}), '/fields/0/default: the default "x" is not a valid int'),
        (record(a={"type": "int", "default": 2**31}), "not a valid int"),
        (record(a={"type": record("B", b="int"), "default": {}}), "not a valid record shop.B"),
        (record(a="Missing"), '/fields/0/type: the type "Missing" is not defined'),
        (record(a=record()), "defined twice"),
        (record("no-hyphens"), "not a valid name"),
        (["int", "int"], '"int" twice'),
        (["int", ["long"]], "cannot contain a union"),
        ({"type": "enum", "name": "E", "symbols": ["A"], "default": "B"}, "not one of the symbols"),
        ({"type": "fixed", "name": "F", "size": -1}, "whole number"),
        (decimal(2, 3), "a decimal needs"),
        (7, "is not a type"),
    ],
)
def test_an_invalid_schema_is_refused_with_the_place_and_the_reason(schema, message):
    with pytest.raises(InvalidSchemaError, match=message):
        parse(avro(schema))


def test_spelling_does_not_change_the_fingerprint_but_documentation_and_defaults_do():
    plain = record(a="string")
    respelled = record("Order", a={"type": "string"}) | {"namespace": "shop"}
    others = [plain | {"doc": "An order"}, record(a={"type": "string", "default": ""})]
    prints = [parse(avro(each)).fingerprint for each in (plain, respelled, *others)]
    assert prints[0] == prints[1]
    assert len(set(prints)) == 3
    assert parse(Schema("AVRO", parse(avro(plain)).normalized_text)).normalized_fingerprint == prints[0]
    assert parse(avro({"type": "string"})).text == '"string"'


def test_every_problem_has_its_own_path_also_inside_references():
    old = avro(record(lines={"type": "array", "items": "Line"}), line=record("shop.Line", price="long"))
    new = avro(
        record(lines={"type": "array", "items": "Line"}, note="string"), line=record("shop.Line", price="int")
    )
    assert [str(each) for each in problems(new, old)] == [
        "/note: the reader's field note has no default, and the writer lacks it",
        "/lines/[]/price: the reader's type int cannot read the writer's long",
    ]


def test_a_relative_alias_renames_a_record():
    assert not problems(avro(record("shop.Sale", ["Order"])), avro(record()))
    assert problems(avro(record("shop.Sale", ["other.Order"])), avro(record()))


def test_a_decimal_may_gain_precision_but_keeps_its_scale():
    verdicts = [not problems(avro(decimal(*each)), avro(decimal(5, 2))) for each in ((6, 2), (4, 2), (6, 3))]
    assert verdicts == [True, False, False]


def test_an_imported_schema_with_an_invalid_default_can_be_corrected():
    imported, corrected = (avro(record(a={"type": "int", "default": each})) for each in (None, 0))
    assert not problems(corrected, imported)
    assert problems(imported, avro(record()))


@pytest.mark.parametrize("rival", [record("other.Order", b="int"), record("shop.Sale", ["Order"], b="int")])
def test_an_earlier_branch_that_matches_by_short_name_or_alias_must_read_the_value_too(rival):
    order = record(a="int")
    assert [each.path for each in problems(avro([rival, order]), avro(order))] == ["/b"]
    assert not problems(avro([order, rival]), avro(order))


def test_aliases_cannot_merge_two_fields():
    merged = record() | {"fields": [{"name": "a", "type": "int", "aliases": ["b"]}]}
    assert "would become one" in problems(avro(merged), avro(record(a="int", b="int")))[0].reason
    assert not problems(avro(merged), avro(record(b="int")))
