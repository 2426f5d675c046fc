"""Avro schemas."""

from __future__ import annotations

from streamkeep.schema_formats import json_text
from streamkeep.schema_formats.avro.parsing import read_schema
from streamkeep.schema_formats.avro.resolution import resolve
from streamkeep.schema_formats.model import Comparison, Parsed, Schema, fingerprint


def parse(schema: Schema) -> Parsed:
    canonical = read_schema(schema, is_new=True).canonical
    normalized = json_text.dump(canonical)
    # Like other registries, serve {"type": "string"} as "string".
    text = normalized if isinstance(canonical, str) else json_text.dump(json_text.load(schema.text))
    digest = fingerprint("AVRO", json_text.dump(canonical, sort_keys=True))
    return Parsed(text, digest, normalized, digest)


def compare(reader: Schema, writer: Schema) -> Comparison:
    return resolve(read_schema(reader, is_new=False).type, read_schema(writer, is_new=False).type)
