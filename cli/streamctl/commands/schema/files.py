"""Reads a schema from a file that the user names."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

import click

from streamctl.errors import CommandError, ExitCode
from streamkeep.serializers.registry.client import MAX_RESPONSE_BYTES, Reference, Schema

References = Sequence[tuple[str, str, int]]

_SUFFIXES = {".avsc": "AVRO", ".proto": "PROTOBUF"}


def read_schema(file: Path, kind: str | None, references: References, *, default: str = "") -> Schema:
    """Return the schema in a file, or in stdin for `-`. `default` is its type if nothing else tells."""
    with click.open_file(str(file), "rb") as source:
        data = source.read(MAX_RESPONSE_BYTES + 1)
    if len(data) > MAX_RESPONSE_BYTES or not data.strip():
        raise CommandError(f"{file} is {'too large for a schema' if data.strip() else 'empty'}")
    try:
        text = data.decode("utf-8-sig")
    except UnicodeDecodeError as error:
        raise CommandError(f"{file} is not UTF-8 at byte {error.start}") from None
    if not (kind := kind or _SUFFIXES.get(file.suffix.lower()) or _declared_type(text) or default):
        raise CommandError(
            f"the format of {file} is not known; add --type avro, protobuf or json", ExitCode.USAGE
        )
    return Schema(kind.upper(), text, tuple(Reference(*each) for each in references))


def _declared_type(text: str) -> str:
    with suppress(ValueError, RecursionError):
        if isinstance(parsed := json.loads(text), dict) and "$schema" in parsed:
            return "JSON"
    return ""
