"""Decides, once for each pydantic model, which of its values are certain to be read back unchanged.

The result is a quick test. A value that does not pass it is not wrong, but must be decoded and compared. So
only what is known to be harmless is listed here, and any other part of pydantic's core schema fails the test.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from math import isfinite
from typing import Any, TypeAlias

from pydantic import BaseModel
from pydantic_core import to_json

Test: TypeAlias = Callable[[Any], bool]
Node: TypeAlias = Mapping[str, Any]

_JSON_SCALARS = frozenset({str, int, float, bool, type(None)})
_JSON_NODES = frozenset({"str", "int", "float", "bool", "none"})
_EXACT_NODES = _JSON_NODES | {"date", "time", "datetime", "timedelta", "decimal", "uuid"}
_KEY_NODES = frozenset({"str", "int", "uuid", "date", "enum", "any"})
_CUSTOM = ("serialization", "serialization_exclude", "serialization_exclude_if", "custom_init", "post_init")


class RoundTrips:
    """What the core schema of a model says about writing and reading its values."""

    def __init__(self, model: type[BaseModel]) -> None:
        nodes = list(_nodes_in(model.__pydantic_core_schema__))
        definitions = {each["ref"]: each for each in nodes if isinstance(each.get("ref"), str)}
        self.classes = {each["cls"] for each in nodes if each["type"] in ("model", "dataclass")}
        """The models and dataclasses that are declared anywhere in the model."""
        self.has_sets = any(each["type"] in ("set", "frozenset") for each in nodes)
        self.fields_with_sets = {
            each["cls"]: _fields_with_sets(each["schema"], definitions)
            for each in nodes
            if each["type"] == "model" and each["schema"]["type"] == "model-fields"
        }
        """Where each model has its sets, in a value that is certain. Others may have them anywhere."""
        self.is_certain = _Tests(definitions, must_be_finite=False).of(model)
        self.is_certain_and_finite = partial(_passes, _Tests(definitions, must_be_finite=True).of(model))
        """Like `is_certain`, but a value also fails if it may contain a NaN or an infinity."""
        if any(each.get("config", {}).get("ser_json_inf_nan") == "strings" for each in nodes):
            self.is_certain = self.is_certain_and_finite  # Only a float field reads "NaN" as a number.


def _passes(test: Test, value: BaseModel) -> bool:
    try:
        return test(value)
    except (TypeError, OverflowError, AttributeError):  # A field that was not validated lacks its float.
        return False


class _Tests:
    """Builds the test for each node of a core schema."""

    def __init__(self, definitions: Mapping[str, Node], *, must_be_finite: bool) -> None:
        self._definitions, self._must_be_finite = definitions, must_be_finite
        self._is_json = _is_finite_json if must_be_finite else _is_json
        self._tests: dict[str, Test] = {}

    def of(self, model: type[BaseModel]) -> Test:
        is_written_by_pydantic = model.model_dump_json is BaseModel.model_dump_json
        return self._test(model.__pydantic_core_schema__) if is_written_by_pydantic else _never

    def _test(self, node: Node) -> Test:
        return _never if any(map(node.get, _CUSTOM)) else self._of_standard(node)

    def _of_standard(self, node: Node) -> Test:  # noqa: PLR0911 - one for each kind of node
        match node["type"]:
            case "default" if node.get("default", ...) is None:  # It is not validated, and may be invalid.
                test = self._test(node["schema"])
                if node["schema"]["type"] in ("nullable", "any", "none"):
                    return test
                return lambda value: value is not None and test(value)
            case "definitions" | "default":
                return self._test(node["schema"])
            case "definition-ref":
                return self._of_reference(node["schema_ref"])
            case "model":
                return self._of_model(node)
            case "nullable":
                test = self._test(node["schema"])
                return _always if test is _always else lambda value: value is None or test(value)
            case "union" | "tagged-union":
                return self._of_union(node)
            case "list" | "set" | "frozenset" | "tuple" | "dict":
                return self._of_container(node)
        return self._of_scalar(node)

    def _of_reference(self, name: str) -> Test:
        if name not in self._tests:

            def recursively(value: Any) -> bool:
                return self._tests[name](value)

            self._tests[name] = recursively  # until the definition's own test is complete
            self._tests[name] = self._test(self._definitions[name])
        return self._tests[name]

    def _of_model(self, node: Node) -> Test:
        kind, inner, config = node["cls"], node["schema"], node.get("config", {})
        if any(name.startswith("ser_json") and name != "ser_json_inf_nan" for name in config):
            return _never
        if node.get("root_model"):
            return _of_attributes(kind, {"root": self._test(inner)})
        if inner["type"] != "model-fields" or "serialization" in inner:
            return _never
        tests = {name: self._of_field(each) for name, each in inner["fields"].items()}
        if config.get("extra_fields_behavior") == "allow":
            tests["__pydantic_extra__"] = self._is_json
        if self._must_be_finite:  # Computed fields are not read back, but may not be null by mistake either.
            for each in inner.get("computed_fields", ()):
                tests[each["property_name"]] = self._test(each["return_schema"])
        return _of_attributes(kind, tests)

    def _of_field(self, field: Node) -> Test:
        is_simple = isinstance(field.get("validation_alias", ""), str) and not any(map(field.get, _CUSTOM))
        return self._test(field["schema"]) if is_simple else _never

    def _of_union(self, node: Node) -> Test:
        if node["type"] == "union":
            # JSON tells these apart, and pydantic prefers an exact match.
            kinds = {each["type"] if isinstance(each, dict) else "" for each in node["choices"]}
            if not (kinds <= _JSON_NODES and node.get("mode", "smart") == "smart"):
                return _never
            return _is_finite_json if self._must_be_finite else _always
        if callable(node["discriminator"]):
            return _never
        tests = [self._test(each) for each in node["choices"].values()]
        return lambda value: any(test(value) for test in tests)

    def _of_container(self, node: Node) -> Test:
        anything = {"type": "any"}
        if node["type"] == "dict":
            key = node.get("keys_schema", anything)
            if key["type"] not in _KEY_NODES or self._test(key) is _never:
                return _never
            test = self._test(node.get("values_schema", anything))
            if key["type"] == "any":
                return self._is_json if test in (_always, self._is_json) else _never
            if test is _always:
                return _always
            return lambda value: value is not None and all(map(test, value.values()))
        items = node.get("items_schema", anything)
        tests = {self._test(each) for each in (items if isinstance(items, list) else [items])}
        if len(tests) != 1:
            return _never
        (test,) = tests
        return _always if test is _always else lambda value: value is not None and all(map(test, value))

    def _of_scalar(self, node: Node) -> Test:
        match node["type"]:
            case "any":
                return self._is_json
            case "float" if self._must_be_finite:
                return isfinite
            case "literal" if self._must_be_finite:  # pydantic writes any other value here without a warning.
                return _is_finite_json if _is_exact(node) else _never
        return _always if _is_exact(node) else _never


def _is_exact(node: Node) -> bool:
    match node["type"]:
        case "enum":
            return all(type(each.value) in (str, int) for each in node["members"])
        case "literal":
            return all(isinstance(each, str | int | None) for each in node["expected"])
    return node["type"] in _EXACT_NODES


def _of_attributes(kind: type, tests: Mapping[str, Test]) -> Test:
    needed = [(name, test) for name, test in tests.items() if test is not _always]

    def is_certain(value: Any) -> bool:
        if type(value) is not kind:
            return False
        for name, test in needed:  # noqa: SIM110 - a generator would double the cost
            if not test(getattr(value, name)):
                return False
        return True

    return is_certain


def _is_json(value: Any) -> bool:
    """Return whether a value of no declared type consists only of JSON's own types."""
    kind = type(value)
    if kind is dict:
        return {str}.issuperset(map(type, value)) and _are_json(value.values())
    return _are_json(value) if kind is list else kind in _JSON_SCALARS


def _are_json(values: Iterable[Any]) -> bool:
    return _JSON_SCALARS.issuperset(map(type, values)) or all(map(_is_json, values))


def _is_finite_json(value: Any) -> bool:
    if type(value) in _JSON_SCALARS:
        return type(value) is not float or isfinite(value)
    return _is_json(value) and is_surely_finite(value)


def is_surely_finite(value: Any) -> bool:
    """Return whether pydantic can rule out NaN and infinities, which is far quicker than a search."""
    try:
        data = to_json(value, inf_nan_mode="constants", bytes_mode="hex")
    except (TypeError, ValueError):  # Only a model's own serializer knows one of the types.
        return False
    return data.find(b"NaN") < 0 and data.find(b"Infinity") < 0


def _always(_value: Any) -> bool:
    return True


def _never(_value: Any) -> bool:
    return False


def _fields_with_sets(node: Node, definitions: Mapping[str, Node]) -> list[tuple[str, str]]:
    return [
        (name, field.get("serialization_alias") or name)
        for name, field in node["fields"].items()
        if _has_sets(_nodes_in(field), definitions, set())
    ]


def _has_sets(nodes: Iterable[Node], definitions: Mapping[str, Node], seen: set[str]) -> bool:
    for each in nodes:
        if each["type"] in ("set", "frozenset"):
            return True
        if each["type"] == "definition-ref" and (name := each["schema_ref"]) not in seen:
            seen.add(name)
            if _has_sets(_nodes_in(definitions.get(name)), definitions, seen):
                return True
    return False


def _nodes_in(part: Any) -> Iterable[Node]:
    if isinstance(part, dict):
        is_node = isinstance(part.get("type"), str)
        if is_node:
            yield part
        for name, each in part.items():
            if not (is_node and name in ("default", "metadata")):  # These hold the program's own data.
                yield from _nodes_in(each)
    elif isinstance(part, list | tuple):
        for each in part:
            yield from _nodes_in(each)
