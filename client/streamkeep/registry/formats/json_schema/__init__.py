"""JSON Schema, from draft 4 to 2020-12. A schema that names no draft is read as draft 7."""

from __future__ import annotations

from streamkeep.registry.formats import json_text
from streamkeep.registry.formats.json_schema.inclusion import Prover
from streamkeep.registry.formats.json_schema.loading import load_schema
from streamkeep.registry.formats.model import Comparison, Parsed, Problem, Schema, fingerprint


def parse(schema: Schema) -> Parsed:
    source = load_schema(schema).root.source
    text, normalized = json_text.dump(source), json_text.dump(source, sort_keys=True)
    return Parsed(text, fingerprint("JSON", text), normalized, fingerprint("JSON", normalized))


def compare(reader: Schema, writer: Schema) -> Comparison:
    read, written = load_schema(reader), load_schema(writer)
    if dynamic := read.dynamic_reference or written.dynamic_reference:
        texts = {json_text.dump(each.root.source, sort_keys=True) for each in (read, written)}
        is_same = len(texts) == 1 and reader.imports() == writer.imports()
        problem = Problem(
            dynamic, "a schema with a dynamic reference cannot be compared, so it must not change"
        )
        return Comparison([] if is_same else [problem], [])
    return Comparison(Prover().problems(read.root, [written.root]), [])
