"""Validates the parts of a REST request. Performs no I/O, and raises RequestError for anything invalid."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from streamkeep._schema_formats import MAX_REFERENCES, MAX_SCHEMA_BYTES, SCHEMA_TYPES
from streamkeep_common.limits import KIB
from streamkeep_proto.v1.schema_registry_pb2 import SchemaReference, SubjectConfig
from streamkeep_services.registry.errors import Code, RequestError
from streamkeep_services.registry.ids import MAX_ID
from streamkeep_services.registry.service import Offer
from streamkeep_services.registry.state import GLOBAL, LATEST, LEVELS, MODES

MAX_NAME = 1_024
"""The longest subject, and the longest name of a reference, in characters."""
MAX_METADATA_BYTES = 64 * KIB
_INTEGER = re.compile(r"-?[0-9]{1,10}")
_UNPRINTABLE = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
_SURROGATE = re.compile("[\ud800-\udfff]")

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Request:
    """A request's variable path segments by name, its query parameters, and its body."""

    path: Mapping[str, str]
    parameters: Sequence[tuple[str, str]]
    body: bytes = b""

    @property
    def query(self) -> dict[str, str]:
        return dict(self.parameters)

    def properties(self) -> dict[str, str]:
        """Return the pairs of the repeated parameters `key` and `value`."""
        keys, values = ([each for name, each in self.parameters if name == it] for it in ("key", "value"))
        if not keys or len(keys) != len(values):
            raise RequestError(Code.BAD_REQUEST, "Give the parameters key and value, equally often.")
        return dict(zip(keys, values, strict=True))

    @property
    def subject(self) -> str:
        return _subject(self.path["subject"]) if "subject" in self.path else GLOBAL

    @property
    def version(self) -> int:
        text = self.path["version"].strip()
        if text.lower() == "latest":
            return LATEST
        if not _INTEGER.fullmatch(text) or not (0 < int(text) <= MAX_ID or int(text) == LATEST):
            raise RequestError(
                Code.INVALID_VERSION,
                f"The specified version '{text:.40}' is not a valid version id. Allowed values are between "
                '[1, 2^31-1] and the string "latest"',
            )
        return int(text)

    @property
    def schema_id(self) -> int:
        if not _INTEGER.fullmatch(self.path["id"]):
            raise RequestError(Code.NOT_FOUND, "HTTP 404 Not Found")
        return int(self.path["id"])

    @property
    def prefix(self) -> str:
        """The parameter `subjectPrefix`, without the default context or the wildcard for all contexts."""
        return self.query.get("subjectPrefix", "").removeprefix(":*:").removeprefix(":.:")

    def flag(self, name: str) -> bool:
        value = self.query.get(name, "").lower()
        if value not in ("", "true", "false"):
            raise RequestError(Code.BAD_REQUEST, f"The parameter {name} must be true or false.")
        return value == "true"

    def page(self, items: list[T]) -> list[T]:
        """Apply the parameters `offset` and `limit`. A negative limit is none."""
        offset, limit = self.query.get("offset", "0"), self.query.get("limit", "-1")
        if not _INTEGER.fullmatch(offset) or not _INTEGER.fullmatch(limit) or int(offset) < 0:
            raise RequestError(Code.BAD_REQUEST, "offset and limit must be integers, and offset at least 0.")
        return items[int(offset) :][: None if int(limit) < 0 else int(limit)]

    def offer(self) -> Offer:
        subject, body = self.subject, self._object()
        text, schema_type = body.get("schema"), body.get("schemaType") or "AVRO"
        if not isinstance(text, str) or not text.strip() or _SURROGATE.search(text):
            raise _invalid("the field 'schema' must be a string that holds the schema")
        if len(text.encode()) > MAX_SCHEMA_BYTES:
            raise _too_large()
        if not isinstance(schema_type, str) or schema_type not in SCHEMA_TYPES:
            raise _invalid(f"the field 'schemaType' must be one of {', '.join(SCHEMA_TYPES)}")
        for name in ("ruleSet", "schemaTagsToAdd", "schemaTagsToRemove"):
            if not _is_empty(body.get(name)):
                raise _invalid(f"this registry does not support '{name}', and ignoring it could expose data")
        return Offer(
            subject,
            text,
            schema_type,
            _references(body.get("references")),
            _metadata(body.get("metadata")),
            self.flag("normalize"),
            _chosen(body, "id"),
            _chosen(body, "version"),
        )

    def config(self) -> SubjectConfig:
        body = self._object()
        level, normalize = body.pop("compatibility", None), body.pop("normalize", None)
        if unknown := [name for name, value in body.items() if not _is_empty(value)]:
            raise RequestError(
                Code.UNPROCESSABLE,
                f"The supported configs are 'compatibility' and 'normalize', not {unknown[0]!a:.80}.",
            )
        if not isinstance(normalize, bool | None):
            raise RequestError(Code.UNPROCESSABLE, "The config 'normalize' must be true or false.")
        if level is None and normalize is not None:
            return SubjectConfig(normalize=normalize)
        if not isinstance(level, str) or level.upper() not in LEVELS:
            raise RequestError(
                Code.INVALID_LEVEL, f"Invalid compatibility level. Valid values are {', '.join(LEVELS)}"
            )
        return SubjectConfig(compatibility=level.upper(), normalize=normalize)

    def mode(self) -> str:
        mode = self._object().get("mode")
        if not isinstance(mode, str) or mode.upper() not in MODES:
            raise RequestError(Code.INVALID_MODE, f"Invalid mode. Valid values are {', '.join(MODES)}")
        return mode.upper()

    def _object(self) -> dict[str, Any]:
        try:
            body = json.loads(self.body or b"null", parse_constant=_refuse_constant)
        except (ValueError, RecursionError) as error:
            raise RequestError(Code.BAD_REQUEST, f"The body is not valid JSON: {error}") from None
        if not isinstance(body, dict):
            raise RequestError(Code.UNPROCESSABLE, "The body must be a JSON object.")
        return body


def _refuse_constant(name: str) -> None:
    raise ValueError(f"JSON has no {name}")


def _too_large() -> RequestError:
    return RequestError(Code.SCHEMA_TOO_LARGE, f"A schema may have at most {MAX_SCHEMA_BYTES} bytes.")


def _invalid(reason: str) -> RequestError:
    return RequestError(Code.INVALID_SCHEMA, f"Invalid schema: {reason}")


def _is_name(name: object) -> bool:
    return isinstance(name, str) and 0 < len(name) <= MAX_NAME and not _UNPRINTABLE.search(name)


def _subject(given: str) -> str:
    name = given.removeprefix(":.:")
    if name.startswith((":.", ":*:")):
        raise RequestError(Code.INVALID_SUBJECT, "This registry has only the default context.")
    if not _is_name(name) or name in ("__GLOBAL", "__EMPTY"):
        raise RequestError(
            Code.INVALID_SUBJECT,
            f"The specified subject {name!a:.80} is not valid: it must have 1 to {MAX_NAME} printable "
            "characters, and not be reserved.",
        )
    return name


def _is_empty(value: object) -> bool:
    """Return whether a field says nothing. Clients send unset ones as null, false or empty containers."""
    return not (any(value.values()) if isinstance(value, dict) else value)


def _chosen(body: Mapping[str, Any], name: str) -> int:
    """Return the id or version that the client chose, or 0. Clients send 0 or -1 for none."""
    value = body.get(name)
    if value is not None and (type(value) is not int or not -1 <= value <= MAX_ID):
        raise _invalid(f"the field '{name}' must be an integer from 1 to {MAX_ID}")
    return max(value or 0, 0)


def _references(given: object) -> list[SchemaReference]:
    if not isinstance(given, list | None) or len(given or ()) > MAX_REFERENCES:
        raise _invalid(f"the field 'references' must be a list of at most {MAX_REFERENCES} references")
    references: dict[str, SchemaReference] = {}
    for each in given or ():
        fields: Any = each if isinstance(each, dict) else {}
        name, subject, version = fields.get("name"), fields.get("subject"), fields.get("version")
        is_version = type(version) is int and (0 < version <= MAX_ID or version == LATEST)
        if not (_is_name(name) and isinstance(subject, str) and is_version):
            raise _invalid("each reference needs a 'name', a 'subject' and a 'version'")
        reference = SchemaReference(name=name, subject=_subject(subject), version=version)
        if references.setdefault(reference.name, reference) != reference:
            raise _invalid(f"two different references have the name {name!r}")
    return list(references.values())


def _metadata(given: object) -> str:
    if not isinstance(given, dict | None):
        raise _invalid("the field 'metadata' must be an object")
    kept = {name: value for name, value in (given or {}).items() if value}
    try:
        text = json.dumps(kept, sort_keys=True, separators=(",", ":"), allow_nan=False) if kept else ""
    except (ValueError, RecursionError) as error:
        raise _invalid(f"the field 'metadata' cannot be stored: {error}") from None
    if len(text) > MAX_METADATA_BYTES or _depth(kept) > 8:
        raise _invalid(f"the field 'metadata' may have at most {MAX_METADATA_BYTES} bytes and 8 levels")
    return text


def _depth(value: object) -> int:
    depth, level = 0, [value]
    while level := [each for each in level if isinstance(each, dict | list)]:
        level = [inner for each in level for inner in (each.values() if isinstance(each, dict) else each)]
        depth += 1
    return depth
