"""Rewrites a valid schema of any draft with the keywords of 2020-12."""

from __future__ import annotations

from typing import Any

from jsonschema import Draft4Validator, Draft6Validator, Draft7Validator, Draft202012Validator

from streamkeep._schema_formats.json_schema.nodes import IN_PLACE, KINDS, PLAIN_INTEGER

_VALUES = (
    *("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf", PLAIN_INTEGER),
    *("minLength", "maxLength", "pattern", "format", "enum"),
    *("minItems", "maxItems", "uniqueItems", "minContains", "maxContains"),
    *("minProperties", "maxProperties", "required", "dependentRequired"),
)
_SCHEMAS = (
    *("not", "if", "then", "else", "items", "contains", "propertyNames", "additionalProperties"),
    *("unevaluatedItems", "unevaluatedProperties"),
)
_LISTS = ("allOf", "anyOf", "oneOf", "prefixItems")
_MAPS = ("properties", "patternProperties", "dependentSchemas")
# jsonschema handles these as part of another keyword.
_COMPANIONS = {
    "then": "if",
    "else": "if",
    "minContains": "unevaluatedItems",
    "maxContains": "unevaluatedItems",
    "exclusiveMinimum": "minimum",
    "exclusiveMaximum": "maximum",
}
_CONTAINS_LIMITS = ("minContains", "maxContains")
_OLD_DRAFTS = (Draft4Validator, Draft6Validator, Draft7Validator)


def modernize(source: dict[str, Any], draft: Any) -> dict[str, Any]:
    """Return the keywords that have an effect in `draft`, which is a validator class."""
    if "$ref" in source and draft in _OLD_DRAFTS:
        return {"$ref": source["$ref"]}
    found = {key: value for key, value in source.items() if _COMPANIONS.get(key, key) in draft.VALIDATORS}
    if draft is Draft4Validator:
        if kinds_of(found) & {"integer", "number"} == {"integer"}:
            found[PLAIN_INTEGER] = True
        for flag, bound in (("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")):
            if found.pop(flag, False):
                found[flag] = found.pop(bound)
    if draft is not Draft202012Validator and isinstance(found.get("items"), list):
        found["prefixItems"] = found.pop("items")
        if "additionalItems" in found:
            found["items"] = found["additionalItems"]
    for name, needs in found.pop("dependencies", {}).items():
        found.setdefault("dependentRequired" if isinstance(needs, list) else "dependentSchemas", {})[name] = (
            needs
        )
    if "const" in found and "enum" in found:
        found["allOf"] = [*found.get("allOf", ()), {"const": found["const"]}]
    elif "const" in found:
        found["enum"] = [found["const"]]
    _simplify_unevaluated(found)
    return found


def differs_in_2020(source: Any) -> bool:
    """Whether one schema object has keywords that only one of draft 7 and 2020-12 applies."""
    if not isinstance(source, dict):
        return False
    old, new = (source.keys() & each.VALIDATORS.keys() for each in (Draft7Validator, Draft202012Validator))
    return old != new or ("$ref" in new and len(new) > 1) or not source.keys().isdisjoint(_CONTAINS_LIMITS)


def _simplify_unevaluated(found: dict[str, Any]) -> None:
    """If no other schema applies to the value, what is unevaluated is simply what is additional."""
    if IN_PLACE.isdisjoint(found) and "$ref" not in found:
        if "unevaluatedProperties" in found:
            found.setdefault("additionalProperties", found.pop("unevaluatedProperties"))
        if "unevaluatedItems" in found and "contains" not in found:
            found.setdefault("items", found.pop("unevaluatedItems"))


def kinds_of(keywords: dict[str, Any]) -> frozenset[str]:
    names = keywords.get("type", KINDS)
    kinds = frozenset([names] if isinstance(names, str) else names)
    return kinds | {"integer"} if "number" in kinds else kinds


def values_of(keywords: dict[str, Any]) -> dict[str, Any]:
    return {key: keywords[key] for key in _VALUES if key in keywords}


def schemas_of(keywords: dict[str, Any]) -> dict[str, dict[Any, Any]]:
    found: dict[str, dict[Any, Any]] = {key: {0: keywords[key]} for key in _SCHEMAS if key in keywords}
    found |= {key: dict(enumerate(keywords[key])) for key in _LISTS if key in keywords}
    return found | {key: keywords[key] for key in _MAPS if key in keywords}


def definitions_of(source: dict[str, Any], draft: Any) -> list[Any]:
    """The definitions that the draft's metaschema validates."""
    keys = ("definitions",) if draft in _OLD_DRAFTS else ("definitions", "$defs")
    return [each for key in keys for each in source.get(key, {}).values()]
