"""Avro schemas."""

from __future__ import annotations

from dataclasses import replace

from streamkeep._schema_formats import json_text
from streamkeep._schema_formats.avro import slots
from streamkeep._schema_formats.avro.parsing import load_json, read_schema, resolved
from streamkeep._schema_formats.avro.resolution import resolve
from streamkeep._schema_formats.meanings import Meanings
from streamkeep._schema_formats.model import Comparison, Parsed, Schema, fingerprint


def parse(schema: Schema) -> Parsed:
    canonical = read_schema(schema).canonical
    normalized = json_text.dump(canonical)
    # Like other registries, serve {"type": "string"} as "string".
    text = (
        normalized if isinstance(canonical, str) else json_text.dump(load_json(schema.text, is_strict=False))
    )
    digest = fingerprint("AVRO", json_text.dump(canonical, sort_keys=True))
    resolved_text = json_text.dump(resolved(schema)) if schema.references else None
    return Parsed(text, digest, normalized, digest, resolved_text=resolved_text)


def meanings_of(schema: Schema) -> Meanings:
    return slots.meanings_of(read_schema(replace(schema, is_new=False)).type)


def compare(reader: Schema, writer: Schema) -> Comparison:
    return resolve(*(read_schema(replace(each, is_new=False)).type for each in (reader, writer)))
