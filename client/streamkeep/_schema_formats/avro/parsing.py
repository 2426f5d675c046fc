"""Turns the JSON of an Avro schema into types, and into a canonical form that keeps every attribute."""

from __future__ import annotations

import re
from typing import Any, NamedTuple

from streamkeep._schema_formats import json_text
from streamkeep._schema_formats.avro.types import PRIMITIVES, Field, Type, is_count
from streamkeep._schema_formats.json_text import excerpt
from streamkeep._schema_formats.model import InvalidSchemaError, Schema

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
# Looser than the specification: Java long accepted any namespace, and many have a topic's hyphens.
_NAMESPACE = re.compile(r"([\w-]+(\.[\w-]+)*)?")
_MEMBER_KEYS = {"array": "items", "map": "values"}
_FIRST_KEYS = ("type", "name", "namespace", "doc", "fields", "symbols", "size", "items", "values", "default")


class Read(NamedTuple):
    type: Type
    canonical: Any
    """JSON with one spelling for names and primitives, and one order for attributes."""


def read_schema(schema: Schema) -> Read:
    """Raises `InvalidSchemaError`. Names, defaults and decimals are checked only if the schema is new."""
    return _Reader(_imported(schema), is_strict=schema.is_new).document(schema.text)


def resolved(schema: Schema) -> Any:
    """Return the canonical form in which each imported type is written out where it is first used."""
    return _Inliner(_imported(schema)).document(schema.text).canonical


def load_json(text: str, *, is_strict: bool) -> Any:
    """Parse a schema's JSON. Like Avro's Java parser, allow comments."""
    return json_text.load(json_text.without_comments(text), is_strict=is_strict)


def _imported(schema: Schema) -> dict[str, Read]:
    known: dict[str, Read] = {}
    for name, text in schema.imports().items():
        try:
            _Reader(known, is_strict=False).document(text)
        except InvalidSchemaError as error:
            raise InvalidSchemaError(f"in the reference {excerpt(name)}: {error}") from None
    return known


class _Reader:
    """Reads one document, and adds its named types to `known`."""

    def __init__(self, known: dict[str, Read], *, is_strict: bool) -> None:
        self._known = known
        self._is_strict = is_strict
        self._defined: dict[str, Type] = {}
        self._defaults: list[tuple[str, Field]] = []

    def document(self, text: str) -> Read:
        found = self._type(load_json(text, is_strict=self._is_strict), "", "")
        # Defaults come last, because one may hold a record whose definition was not finished yet.
        for path, each in self._defaults if self._is_strict else ():
            default = excerpt(each.attributes["default"])
            _require(each.has_valid_default, path, f"the default {default} is not a valid {each.type}")
        return found

    def _type(self, value: Any, namespace: str, path: str) -> Read:
        if isinstance(value, list):
            return self._union(value, namespace, path)
        value = {"type": value} if isinstance(value, str) else value
        _require(isinstance(value, dict), path, f"{excerpt(value)} is not a type")
        kind = value.get("type")
        _require(isinstance(kind, str), path, f'"type" must be the name of a type, not {excerpt(kind)}')
        if kind in ("record", "error", "enum", "fixed"):
            return self._definition(value, namespace, path)
        if key := _MEMBER_KEYS.get(kind):
            _require(key in value, path, f'the {kind} has no "{key}"')
            member = self._type(value[key], namespace, f"{path}/{key}")
            return Read(Type(kind, value, members=[member.type]), _ordered(value | {key: member.canonical}))
        if kind in PRIMITIVES:
            self._check_decimal(primitive := Type(kind, value), path)
            return Read(primitive, _ordered(value) if len(value) > 1 else kind)
        return self._reference(value, namespace, path)

    def _reference(self, value: dict[str, Any], namespace: str, path: str) -> Read:
        named = self._named(value["type"], namespace, path)
        return Read(named, _ordered(value | {"type": named.name}) if len(value) > 1 else named.name)

    def _named(self, name: str, namespace: str, path: str) -> Type:
        for candidate in (_full_name(name, namespace), name):
            if candidate in self._defined:
                return self._defined[candidate]
            if candidate in self._known:
                return self._known[candidate].type
        raise _error(path, f"the type {excerpt(name)} is not defined earlier or in a reference")

    def _union(self, branches: list[Any], namespace: str, path: str) -> Read:
        found = [self._type(each, namespace, f"{path}/{index}") for index, each in enumerate(branches)]
        members = [each.type for each in found]
        _require(all(each.kind != "union" for each in members), path, "a union cannot contain a union")
        if self._is_strict:
            _require_distinct([str(each) for each in members], path, "the union has the type")
        return Read(Type("union", members=members), [each.canonical for each in found])

    def _definition(self, value: dict[str, Any], enclosing: str, path: str) -> Read:
        name = self._defined_name(value, enclosing, path)
        namespace, _, short_name = name.rpartition(".")
        aliases = sorted({_full_name(each, namespace) for each in _strings(value, "aliases", path)})
        kind = "record" if value["type"] == "error" else value["type"]
        defined = self._defined[name] = Type(kind, value, name, aliases)
        canonical = {key: each for key, each in value.items() if key not in ("namespace", "aliases")}
        canonical["name"] = short_name
        if namespace or enclosing:
            canonical["namespace"] = namespace
        if aliases:
            canonical["aliases"] = [each if "." in each or not namespace else f".{each}" for each in aliases]
        if kind == "record":
            _require(isinstance(value.get("fields"), list), path, 'the record has no list of "fields"')
            canonical["fields"] = [self._field(defined, each, namespace, path) for each in value["fields"]]
        elif kind == "enum":
            self._check_enum(value, path)
        else:
            _require(is_count(value.get("size")), path, '"size" must be a whole number of bytes')
            self._check_decimal(defined, path)
        found = Read(defined, _ordered(canonical))
        earlier = self._known.setdefault(name, found)
        _require(earlier.canonical == found.canonical, path, f"a reference defines {name} differently")
        return found

    def _defined_name(self, value: dict[str, Any], enclosing: str, path: str) -> str:
        name, namespace = value.get("name"), value.get("namespace")
        if not isinstance(name, str):
            raise _error(path, f'the {value["type"]} has no "name"')
        _require(isinstance(namespace, str | None), path, '"namespace" must be a string')
        name = _full_name(name, enclosing if namespace is None else namespace)
        namespace, _, short_name = name.rpartition(".")
        self._check_name(short_name, path)
        is_valid = not self._is_strict or _NAMESPACE.fullmatch(namespace)
        _require(is_valid, path, f"{excerpt(namespace)} is not a valid namespace")
        _require(name not in PRIMITIVES, path, f"{name} is a primitive type, and cannot be redefined")
        _require(name not in self._defined, path, f"the type {excerpt(name)} is defined twice")
        return name

    def _field(self, record: Type, value: Any, namespace: str, path: str) -> dict[str, Any]:
        path = f"{path}/fields/{len(record.fields)}"
        is_whole = isinstance(value, dict) and isinstance(value.get("name"), str) and "type" in value
        _require(is_whole, path, 'a field must be an object with a "name" and a "type"')
        name = value["name"]
        self._check_name(name, path)
        _require(name not in record.fields, path, f"{record} has the field {excerpt(name)} twice")
        is_valid = str(value.get("order", "ignore")).lower() in ("ascending", "descending", "ignore")
        _require(is_valid or not self._is_strict, path, '"order" must be ascending, descending or ignore')
        found = self._type(value["type"], namespace, f"{path}/type")
        record.fields[name] = Field(name, found.type, _strings(value, "aliases", path), value)
        if "default" in value:
            self._defaults.append((f"{path}/default", record.fields[name]))
        return {"name": name} | _ordered(value | {"type": found.canonical})

    def _check_name(self, name: str, path: str) -> None:
        if self._is_strict and not _NAME.fullmatch(name):
            advice = "use letters, digits and _, and do not start with a digit"
            raise _error(path, f"{excerpt(name)} is not a valid name: {advice}")

    def _check_enum(self, value: dict[str, Any], path: str) -> None:
        _require(isinstance(value.get("symbols"), list), path, 'the enum has no list of "symbols"')
        symbols = _strings(value, "symbols", path)
        _require_distinct(symbols, path, "the enum has the symbol")
        for symbol in symbols:
            self._check_name(symbol, f"{path}/symbols")
        if self._is_strict and (default := value.get("default")) is not None:
            _require(default in symbols, path, f"the default {excerpt(default)} is not one of the symbols")

    def _check_decimal(self, kind: Type, path: str) -> None:
        """Java reads an invalid decimal as bytes and fastavro refuses it, so no meaning can be promised."""
        if (
            self._is_strict
            and kind.kind in ("bytes", "fixed")
            and kind.attributes.get("logicalType") == "decimal"
        ):
            _require(not kind.decimal_problem, path, kind.decimal_problem)


class _Inliner(_Reader):
    """Reads an imported type as if the document defined it."""

    def __init__(self, imported: dict[str, Read]) -> None:
        super().__init__({}, is_strict=False)
        self._imported = imported

    def _reference(self, value: dict[str, Any], namespace: str, path: str) -> Read:
        names = (_full_name(value["type"], namespace), value["type"])
        name = next((each for each in names if each in self._defined or each in self._imported), "")
        if name in self._defined or not name:
            return super()._reference(value, namespace, path)
        own_namespace = {"namespace": name.rpartition(".")[0]}
        return self._definition(self._imported[name].canonical | own_namespace, namespace, path)

    def _definition(self, value: dict[str, Any], enclosing: str, path: str) -> Read:
        namespace = enclosing if value.get("namespace") is None else value["namespace"]
        if (name := _full_name(value["name"], namespace)) in self._defined:
            return Read(self._defined[name], name)
        return super()._definition(value, enclosing, path)


def _full_name(name: str, namespace: str) -> str:
    return name.removeprefix(".") if "." in name or not namespace else f"{namespace}.{name}"


def _ordered(value: dict[str, Any]) -> dict[str, Any]:
    return {key: value[key] for key in (*_FIRST_KEYS, *sorted(value)) if key in value}


def _strings(value: dict[str, Any], key: str, path: str) -> list[str]:
    found: list[str] = [] if value.get(key) is None else value[key]
    is_valid = isinstance(found, list) and all(isinstance(each, str) for each in found)
    _require(is_valid, path, f'"{key}" must be a list of strings')
    return found


def _require_distinct(names: list[str], path: str, subject: str) -> None:
    seen: set[str] = set()
    for name in names:
        if name in seen:
            raise _error(path, f"{subject} {excerpt(name)} twice")
        seen.add(name)


def _require(condition: object, path: str, reason: str) -> None:
    if not condition:
        raise _error(path, reason)


def _error(path: str, reason: str) -> InvalidSchemaError:
    return InvalidSchemaError(f"invalid Avro schema at {path or '/'}: {reason}")
