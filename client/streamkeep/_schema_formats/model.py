"""What the formats take and return: plain data that can be sent to another process."""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from typing import NamedTuple

from streamkeep_common.limits import MIB

SCHEMA_TYPES = ("AVRO", "JSON", "PROTOBUF")
MAX_SCHEMA_BYTES = MIB
MAX_REFERENCES = 200
"""Counts references of references too."""
MAX_TOTAL_BYTES = 8 * MIB
"""A schema and all its references."""
MAX_DEPTH = 200
"""How deeply the brackets of a schema's text may be nested."""
MAX_PROBLEMS = 100
"""A comparison reports no more than this."""


class InvalidSchemaError(ValueError):
    """A schema is malformed or exceeds a limit. The message is meant for its author."""


@dataclass(frozen=True, slots=True)
class Schema:
    """A schema with everything that is needed to parse it."""

    schema_type: str
    """One of `SCHEMA_TYPES`."""
    text: str
    """For Protobuf, either `.proto` text or a `FileDescriptorProto` in base64."""
    references: tuple[tuple[str, str], ...] = ()
    """The name and text of every direct or indirect reference, each after those that it depends on."""
    is_new: bool = True
    """Whether to validate it. A stored schema may come from a laxer registry, and need only be readable."""

    def imports(self) -> dict[str, str]:
        """The references by name. Raises `InvalidSchemaError` if a name has two meanings."""
        found: dict[str, str] = {}
        for name, text in self.references:
            if found.setdefault(name, text) != text:
                raise InvalidSchemaError(
                    f"the reference {name[:200]!r} stands for two different schemas; "
                    "refer to the same version of it everywhere"
                )
        return found


@dataclass(frozen=True, slots=True)
class Parsed:
    """A valid schema. The fingerprints cover its type and text, but not its references."""

    text: str
    """The text to store and serve: the author's JSON without spaces, or `.proto` text with its comments."""
    fingerprint: str
    """Equal for schemas that differ only in layout, and for both forms of a Protobuf schema."""
    normalized_text: str
    """The text to store and serve if the client asks to `normalize`."""
    normalized_fingerprint: str
    """Equal for schemas that differ only in spelling and order. It is `normalized_text`'s `fingerprint`."""
    descriptor: str | None = None
    """For Protobuf, the `FileDescriptorProto` in base64, which `format=serialized` asks for."""
    resolved_text: str | None = None
    """For Avro with references, the schema with their types written out, which `format=resolved` asks for."""


class Problem(NamedTuple):
    """One reason why a reader cannot read what a writer may write."""

    path: str
    reason: str

    def __str__(self) -> str:
        return f"{self.path}: {self.reason}"


class Comparison(NamedTuple):
    """The reader is compatible with the writer if there are no `problems`."""

    problems: list[Problem]
    warnings: list[Problem]
    """Changes that the format allows, although they alter the meaning of values."""


def fingerprint(schema_type: str, text: str) -> str:
    return hashlib.sha256(f"{schema_type}\n{text}".encode()).hexdigest()
