"""Every known difference between Apicurio's compatible API and Streamkeep's registry, and its reason.

Both imitate Confluent's registry, whose behaviour decides who is right.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from random import Random
from typing import Any

from jsonschema.validators import validator_for

from tests.ecosystem.registry.comparing import Exchange
from tests.support.schemas import json_schemas

COMPATIBLE, INCOMPATIBLE = (200, {"is_compatible": True}), (200, {"is_compatible": False})


def _is(e: Exchange, *operations: str) -> bool:
    return e.request.operation in operations


def _type(e: Exchange) -> str | None:
    return (e.request.body or {}).get("schemaType")


def _after(e: Exchange, *operations: str) -> bool:
    return any(_is(each, *operations) and each.request.subject == e.request.subject for each in e.earlier)


def _after_deletion(e: Exchange) -> bool:
    return _after(e, "delete version", "delete subject")


def _pair(e: Exchange, schema_type: str, ours: tuple[int, Any], theirs: tuple[int, Any]) -> bool:
    return _is(e, "check pair") and (_type(e), e.ours, e.theirs) == (schema_type, ours, theirs)


def _has_counterexample(e: Exchange) -> bool:
    """Whether jsonschema finds a value that the writer allows and the reader refuses."""
    texts = (e.request.body["schema"], e.request.writer)
    reader, writer = (validator_for(each)(each) for each in map(json.loads, texts))
    return any(
        writer.is_valid(each) and not reader.is_valid(each) for each in json_schemas.values(Random(0), 2000)
    )


def _changes_a_protobuf_field(e: Exchange) -> bool:
    if _type(e) != "PROTOBUF" or e.ours.status != 200 or e.ours == INCOMPATIBLE:
        return False
    if e.theirs not in (INCOMPATIBLE, (409, 409)):
        return False
    earlier = [each.request.body["schema"] for each in e.earlier if _is(each, "register")]
    fields = [
        set(re.findall(r"[^;{}\n]+ = \d+;|oneof \w+", each)) for each in (e.request.body["schema"], *earlier)
    ]
    if _is(e, "check pair"):  # A field that enters or leaves a oneof has the same declaration.
        return not fields[0] > fields[1]
    return any(each != fields[0] for each in fields)


def _revives_an_id(e: Exchange) -> bool:
    """Whether Apicurio answers with the id that the schema had before a permanent deletion."""
    if not (_is(e, "register") and e.ours.status == e.theirs.status == 200):
        return False
    registered = [each for each in e.earlier if _is(each, "register")]
    return (
        any("permanent=true" in each.request.path for each in e.earlier)
        and any((each.request.body, each.theirs) == (e.request.body, e.theirs) for each in registered)
        and all(each.ours != e.ours for each in registered)
    )


def _without_type(body: dict[str, Any]) -> dict[str, Any]:
    return {key: each for key, each in body.items() if key != "schemaType"}


DIFFERENCES: dict[str, Callable[[Exchange], bool]] = {
    # Where Apicurio departs from Confluent's API.
    "Apicurio ignores subjectPrefix": lambda e: (
        _is(e, "list subjects")
        and e.ours.body
        == [each for each in e.theirs.body if each.startswith(e.request.path.split("=")[1].split("&")[0])]
    ),
    "Apicurio omits schemaType from a lookup": lambda e: (
        _is(e, "look up") and e.ours.status == 200 and (200, _without_type(e.ours.body)) == e.theirs
    ),
    "An incompatible schema has the error code 40901; Apicurio's is 409": lambda e: (
        (e.ours, e.theirs) == ((409, 40901), (409, 409))
    ),
    "Deleting in the wrong order has the status 404; Apicurio's is 409": lambda e: (
        e.ours.body in (40404, 40405, 40406, 40407) and e.theirs == (409, e.ours.body)
    ),
    "Version 0 is invalid (42202); Apicurio does not find it": lambda e: (
        e.ours == (422, 42202) and "/versions/0" in e.request.path and e.theirs.status == 404
    ),
    "An invalid mode has the error code 42204; Apicurio's is 42201": lambda e: (
        _is(e, "set mode") and (e.ours, e.theirs) == ((422, 42204), (422, 42201))
    ),
    "Apicurio does not enforce READONLY for every change": lambda e: (
        e.ours == (422, 42205) and _after(e, "set mode")
    ),
    "A subject without its own config or mode gives 404; Apicurio gives a default or 40401": lambda e: (
        _is(e, "get config", "get mode", "delete config")
        and e.ours.status == 404
        and (
            not _after(e, f"set {e.request.operation.split()[1]}")
            or _after(e, "delete config")
            or _after_deletion(e)
        )
    ),
    "With defaultToGlobal, Apicurio needs the subject to exist": lambda e: (
        _is(e, "get config")
        and "defaultToGlobal" in e.request.path
        and (e.ours.status, e.theirs) == (200, (404, 40401))
    ),
    "Any schema is compatible with an empty subject; Apicurio gives 404": lambda e: (
        _is(e, "check subject", "check version")
        and (e.ours, e.theirs.status) == (COMPATIBLE, 404)
        and (not _after(e, "register") or _after_deletion(e))
    ),
    "Apicurio does not parse a schema that it has nothing to compare with": lambda e: (
        e.ours == (422, 42201) and not _is(e, "register") and "not a schema" in e.request.body["schema"]
    ),
    "For a missing or deleted subject, one side says 40401 and the other 40402 or 40403": lambda e: (
        {e.ours.body, e.theirs.body} in ({40401, 40402}, {40401, 40403})
        and (not _after(e, "register") or _after_deletion(e))
        if e.ours.status == e.theirs.status == 404
        else False
    ),
    "Apicurio checks compatibility with a deleted version": lambda e: (
        _is(e, "check version") and (e.ours.status, e.theirs.status) == (404, 200) and _after_deletion(e)
    ),
    "Deleting a subject lists its live versions; Apicurio adds those deleted before": lambda e: (
        _is(e, "delete subject")
        and e.ours.status == e.theirs.status == 200
        and _after_deletion(e)
        and set(e.ours.body) < set(e.theirs.body)
    ),
    "A permanently deleted schema gets a new id; Apicurio gives it the old one": _revives_an_id,
    # Where the rules of compatibility differ. docs/reference/schema-compatibility.md has ours.
    "Avro: Apicurio allows a decimal another scale or less precision": lambda e: (
        _pair(e, "AVRO", INCOMPATIBLE, COMPATIBLE)
        and len(
            {
                tuple(re.findall(r'"precision": \d+, "scale": \d+', each))
                for each in (e.request.body["schema"], e.request.writer)
            }
        )
        == 2
    ),
    "Protobuf: Apicurio refuses changes to fields that the wire format allows": _changes_a_protobuf_field,
    "JSON: Apicurio's library fails with status 500, as it does for every draft after 7": lambda e: (
        _is(e, "check pair") and (_type(e), e.ours.status, e.theirs.status) == ("JSON", 200, 500)
    ),
    "JSON: Apicurio refuses a change, although jsonschema finds no value that the reader refuses": lambda e: (
        _pair(e, "JSON", COMPATIBLE, INCOMPATIBLE) and not _has_counterexample(e)
    ),
    "JSON: Apicurio allows a change, although jsonschema finds a value that the reader refuses": lambda e: (
        _pair(e, "JSON", INCOMPATIBLE, COMPATIBLE) and _has_counterexample(e)
    ),
    "JSON: Apicurio accepts a schema that its metaschema forbids, or whose $ref loops forever": lambda e: (
        _type(e) == "JSON" and e.ours == (422, 42201) and _is_unusable(json.loads(e.request.body["schema"]))
    ),
}


def _is_unusable(schema: Any) -> bool:
    draft = validator_for(schema)
    if not draft(draft.META_SCHEMA).is_valid(schema):
        return True
    try:
        for value in json_schemas.values(Random(0), 50):
            list(draft(schema).iter_errors(value))
    except RecursionError:
        return True
    return False


def explain(exchange: Exchange) -> str | None:
    return next((reason for reason, applies in DIFFERENCES.items() if applies(exchange)), None)
