"""Generates sequences of requests. Each story has subjects and schemas of its own."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random
from typing import Any

from streamkeep._schema_formats import SCHEMA_TYPES
from tests.support.schemas import avro_schemas, json_schemas, protobuf_schemas

GENERATORS = {"AVRO": avro_schemas, "JSON": json_schemas, "PROTOBUF": protobuf_schemas}
LEVELS = ["NONE", *(each + end for each in ("BACKWARD", "FORWARD", "FULL") for end in ("", "_TRANSITIVE"))]
STEPS = 25


@dataclass(frozen=True)
class Request:
    operation: str
    method: str
    path: str
    """`{id}` stands for the id that a registry last gave out in this story."""
    body: dict[str, Any] | None = None
    writer: str | None = None
    """For a generated pair, the schema that the body's is compared with."""

    @property
    def subject(self) -> str | None:
        found = re.search(r"/(?:subjects|config|mode)/(\w+)", self.path)
        return found and found[1]

    @property
    def changes_state(self) -> bool:
        return self.method in ("PUT", "DELETE") or self.operation == "register"


def schema_body(schema_type: str, tag: str, fields: dict[str, bool]) -> dict[str, Any]:
    """A plain schema, on whose compatibility registries agree. A field that is True is a number."""
    if schema_type == "AVRO":
        described = [
            {"name": name, "type": "long" if is_number else "string", "default": 0 if is_number else ""}
            for name, is_number in fields.items()
        ]
        return {"schema": json.dumps({"type": "record", "name": tag, "fields": described})}
    if schema_type == "JSON":
        properties = {
            name: {"type": "integer" if is_number else "string"} for name, is_number in fields.items()
        }
        text = json.dumps(
            {"title": tag, "type": "object", "properties": properties, "additionalProperties": False}
        )
    else:
        lines = [
            f"{'int64' if is_number else 'string'} {name} = {ord(name)};"
            for name, is_number in fields.items()
        ]
        text = f'syntax = "proto3";\nmessage {tag} {{ {" ".join(lines)} }}'
    return {"schemaType": schema_type, "schema": text}


def lifecycle(seed: int) -> Iterator[Request]:
    """Registrations, lookups, deletions and settings on two subjects."""
    random, tag = Random(seed), f"Life{seed}x"
    schema_type = SCHEMA_TYPES[seed % 3]
    shapes = [{"a": True}, {"a": True, "b": False}, {"a": True, "b": False, "c": True}, {"a": False}]
    bodies = [schema_body(schema_type, tag, each) for each in shapes]
    yield Request("register", "POST", f"/subjects/{tag}a/versions", bodies[0])
    for _ in range(STEPS):
        subject, version = (
            tag + random.choice("aaab"),
            random.choice(["1", "1", "2", "3", "latest", "-1", "0"]),
        )
        body = random.choice([*bodies * 4, bodies[0] | {"schema": "{ not a schema"}])
        requests = random.choice([_reads, _reads, _writes])(random, subject, version, body)
        yield random.choice(requests)


def _reads(random: Random, subject: str, version: str, body: dict[str, Any]) -> list[Request]:
    deleted, base = random.choice(["", "?deleted=true"]), f"/subjects/{subject}"
    return [
        Request("list subjects", "GET", f"/subjects?subjectPrefix={subject[:-1]}{deleted.replace('?', '&')}"),
        Request("list versions", "GET", f"{base}/versions{deleted}"),
        Request("get version", "GET", f"{base}/versions/{version}{deleted}"),
        Request("get text", "GET", f"{base}/versions/{version}/schema"),
        Request("look up", "POST", base + deleted, body),
        Request("get id", "GET", random.choice(["/schemas/ids/{id}", "/schemas/ids/987654321"])),
        Request("versions of id", "GET", "/schemas/ids/{id}/versions"),
        Request("subjects of id", "GET", "/schemas/ids/{id}/subjects"),
        Request("check version", "POST", f"/compatibility{base}/versions/{version}", body),
        Request("check subject", "POST", f"/compatibility{base}/versions", body),
        Request("get config", "GET", f"/config/{subject}" + random.choice(["", "?defaultToGlobal=true"])),
        Request("get mode", "GET", f"/mode/{subject}" + random.choice(["", "?defaultToGlobal=true"])),
    ]


def _writes(random: Random, subject: str, version: str, body: dict[str, Any]) -> list[Request]:
    permanent, base = random.choice(["", "", "?permanent=true"]), f"/subjects/{subject}"
    return [
        *[Request("register", "POST", f"{base}/versions", body)] * 8,
        *[Request("delete version", "DELETE", f"{base}/versions/{version}{permanent}")] * 2,
        Request("delete subject", "DELETE", base + permanent),
        Request(
            "set config", "PUT", f"/config/{subject}", {"compatibility": random.choice([*LEVELS, "SOME"])}
        ),
        Request("delete config", "DELETE", f"/config/{subject}"),
        Request(
            "set mode", "PUT", f"/mode/{subject}", {"mode": random.choice(["READONLY", "READWRITE", "SOME"])}
        ),
    ]


def references(seed: int) -> Iterator[Request]:
    """A schema refers to another, which therefore cannot be deleted."""
    schema_type, part, whole = SCHEMA_TYPES[seed % 3], f"Part{seed}", f"Whole{seed}"
    name, text = {
        "AVRO": (
            part,
            json.dumps({"type": "record", "name": whole, "fields": [{"name": "p", "type": part}]}),
        ),
        "JSON": ("part.json", json.dumps({"title": whole, "properties": {"p": {"$ref": "part.json"}}})),
        "PROTOBUF": (
            "part.proto",
            f'syntax = "proto3"; import "part.proto"; message {whole} {{ {part} p = 1; }}',
        ),
    }[schema_type]
    body = {
        "schemaType": schema_type,
        "schema": text,
        "references": [{"name": name, "subject": part, "version": 1}],
    }
    yield Request("register", "POST", f"/subjects/{whole}/versions", body)
    yield Request(
        "register", "POST", f"/subjects/{part}/versions", schema_body(schema_type, part, {"a": True})
    )
    yield Request("register", "POST", f"/subjects/{whole}/versions", body)
    yield Request("get id", "GET", "/schemas/ids/{id}")
    yield Request("look up", "POST", f"/subjects/{whole}", body)
    yield Request("referenced by", "GET", f"/subjects/{part}/versions/1/referencedby")
    yield Request("delete version", "DELETE", f"/subjects/{part}/versions/1")
    yield Request("delete subject", "DELETE", f"/subjects/{part}")
    for subject in (whole, part):
        yield Request("delete subject", "DELETE", f"/subjects/{subject}")
        yield Request("delete subject", "DELETE", f"/subjects/{subject}?permanent=true")


def evolution(seed: int) -> Iterator[Request]:
    """A random schema, and the verdict on a random change to it."""
    schema_type, subject = SCHEMA_TYPES[seed % 3], f"Pair{seed}"
    old, new = (
        {"schemaType": schema_type, "schema": each} for each in GENERATORS[schema_type].pair(Random(seed))
    )
    yield Request("set config", "PUT", f"/config/{subject}", {"compatibility": "BACKWARD"})
    yield Request("register", "POST", f"/subjects/{subject}/versions", old)
    yield Request("check pair", "POST", f"/compatibility/subjects/{subject}/versions/1", new, old["schema"])
