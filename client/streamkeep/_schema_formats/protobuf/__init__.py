"""Protobuf schemas, which arrive either as `.proto` text or as a compiled descriptor in base64."""

from __future__ import annotations

from base64 import b64encode
from typing import Any

from streamkeep._schema_formats.meanings import Meanings
from streamkeep._schema_formats.model import (
    MAX_SCHEMA_BYTES,
    Comparison,
    InvalidSchemaError,
    Parsed,
    Schema,
    fingerprint,
)
from streamkeep._schema_formats.protobuf import slots
from streamkeep._schema_formats.protobuf.comparison import compare_files
from streamkeep._schema_formats.protobuf.loading import Loader
from streamkeep._schema_formats.protobuf.printer import print_file


def parse(schema: Schema) -> Parsed:
    loader = Loader(schema.imports(), is_strict=schema.is_new)
    text, file = loader.load(schema.text)
    pool = loader.link(file).pool
    normalized = print_file(file, pool, normalize=True)
    plain, ordered = (print_file(file, pool, normalize=each, for_fingerprint=True) for each in (False, True))
    if (size := len(normalized.encode())) > MAX_SCHEMA_BYTES:
        raise InvalidSchemaError(
            f"the schema has {size:,} bytes as normalized .proto text, and the limit is {MAX_SCHEMA_BYTES:,}"
        )
    file.name = "default"  # As in Confluent's registry. Clients rename the file when they import it.
    descriptor = b64encode(file.SerializeToString(deterministic=True)).decode()
    return Parsed(
        text, fingerprint("PROTOBUF", plain), normalized, fingerprint("PROTOBUF", ordered), descriptor
    )


def meanings_of(schema: Schema) -> Meanings:
    return slots.meanings_of(_linked(schema))


def compare(reader: Schema, writer: Schema) -> Comparison:
    return compare_files(_linked(reader), _linked(writer))


def _linked(schema: Schema) -> Any:
    loader = Loader(schema.imports(), is_strict=False)
    return loader.link(loader.load(schema.text)[1])
