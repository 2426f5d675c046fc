"""JSON Schema, from draft 4 to 2020-12. A schema that names no draft is read as draft 7."""

from __future__ import annotations

from jsonschema import Draft202012Validator

from streamkeep._schema_formats import json_text
from streamkeep._schema_formats.json_schema import slots
from streamkeep._schema_formats.json_schema.inclusion import Prover
from streamkeep._schema_formats.json_schema.loading import Loaded, load_schema
from streamkeep._schema_formats.json_schema.spellings import list_spellings
from streamkeep._schema_formats.meanings import Meanings
from streamkeep._schema_formats.model import (
    Comparison,
    InvalidSchemaError,
    Parsed,
    Problem,
    Schema,
    fingerprint,
)


def parse(schema: Schema) -> Parsed:
    source = (
        load_schema(schema).root.source if schema.is_new else json_text.load(schema.text, is_strict=False)
    )
    text, normalized = json_text.dump(source), json_text.dump(source, sort_keys=True)
    return Parsed(text, fingerprint("JSON", text), normalized, fingerprint("JSON", normalized))


def meanings_of(schema: Schema) -> Meanings:
    return slots.meanings_of(load_schema(schema).root)


def compare(reader: Schema, writer: Schema) -> Comparison:
    loaded = load_schema(reader), load_schema(writer)
    found = _problems(reader, writer, *loaded)
    if found or not any(each.is_ambiguous for each in loaded):
        return Comparison(found, [])
    # Python's jsonschema, and with it Confluent's Python client, takes such a schema for the latest draft.
    try:
        loaded = load_schema(reader, Draft202012Validator), load_schema(writer, Draft202012Validator)
    except InvalidSchemaError:
        return Comparison([], [])
    note = 'in draft 2020-12, which some clients assume without a known "$schema"'
    found = _problems(reader, writer, *loaded)
    return Comparison([Problem(each.path, f"{each.reason} ({note})") for each in found], [])


def _problems(reader: Schema, writer: Schema, read: Loaded, written: Loaded) -> list[Problem]:
    if path := read.dynamic_reference or written.dynamic_reference:
        obstacle = "a dynamic reference"
    elif path := list_spellings([*read.nodes, *written.nodes]):
        obstacle = "draft 4's integer and a constant of so many integers"
    else:
        return Prover().problems(read.root, [written.root])
    texts = {json_text.dump(each.root.source, sort_keys=True) for each in (read, written)}
    if len(texts) == 1 and reader.imports() == writer.imports():
        return []
    return [Problem(path, f"a schema with {obstacle} cannot be compared, so it must not change")]
