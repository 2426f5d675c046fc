"""Validates a JSON schema and builds its graph. A `$ref` is never fetched."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import replace
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple
from urllib.parse import urljoin

from jsonschema import Draft3Validator, Draft7Validator, SchemaError
from jsonschema.validators import validator_for
from jsonschema_specifications import REGISTRY as METASCHEMAS  # type: ignore[import-untyped]
from referencing import Resource
from referencing.exceptions import Unresolvable
from referencing.jsonschema import specification_with

from streamkeep._schema_formats import json_text
from streamkeep._schema_formats.json_schema import keywords
from streamkeep._schema_formats.json_schema.nodes import IN_PLACE, Node, compile_pattern, edges
from streamkeep._schema_formats.json_text import excerpt
from streamkeep._schema_formats.model import InvalidSchemaError, Schema

# Dialects of regular expressions differ, but none of them allows these mistakes.
_BROKEN_PATTERN = re.compile(
    r"missing \)|unbalanced parenthesis|unterminated character set|nothing to repeat"
)


class Loaded(NamedTuple):
    root: Node
    nodes: list[Node]
    """The root, and all that it can reach."""
    is_ambiguous: bool
    """Whether the schema names no draft, and may have another meaning in 2020-12 than in draft 7."""
    dynamic_reference: str | None
    """The path of a `$dynamicRef` or `$recursiveRef`, whose target depends on how it is reached."""


class Opened(NamedTuple):
    documents: list[Any]
    """The schema's JSON, and then that of its references."""
    draft: Any
    resolver: Any


def open_schema(schema: Schema) -> Opened:
    """Parse a schema and its references, without following any `$ref`. Raises `InvalidSchemaError`."""
    return _Loader().open(schema, Draft7Validator)


def load_schema(schema: Schema, default: Any = Draft7Validator) -> Loaded:
    """`default` is the draft of a schema that names none. Raises `InvalidSchemaError`."""
    return _Loader().load(schema, default)


class _Loader:
    def __init__(self) -> None:
        # These three are keyed by the identity of a JSON object.
        self._places: dict[int, tuple[str, Any]] = {}
        self._validated: set[int] = set()
        self._nodes: dict[int, Node] = {}
        self._references: dict[Node, tuple[Any, Any, Any]] = {}
        self._dynamic: dict[Node, str] = {}

    def open(self, schema: Schema, default: Any) -> Opened:
        documents: list[Any] = []

        def read(text: str, path: str, default: Any) -> tuple[Resource[Any], Any]:
            documents.append(document := json_text.load(text, is_strict=schema.is_new))
            if not schema.is_new:
                draft = validator_for(document, default)
            else:
                self._validate(document, path, draft := self._index(document, path, default))
            return _resource(document, draft), draft

        root, draft = read(schema.text, "#", default)
        registry: Any = METASCHEMAS
        for name, text in schema.imports().items():
            resource, _ = read(text, f"{name}#", draft)
            for uri in (name, _joined(root.id() or "", name)):
                registry = registry.with_resource(uri, resource)
        return Opened(documents, draft, registry.resolver_with_root(root))

    def load(self, schema: Schema, default: Any) -> Loaded:
        # The graph relies on every keyword being valid.
        (source, *_), draft, resolver = self.open(replace(schema, is_new=True), default)
        node = self._build(source, "#", draft, resolver)
        reachable = self._link(node)
        _refuse_endless_loops(reachable)
        is_ambiguous = isinstance(source, dict) and _draft_of(source, "#", None) is None
        is_ambiguous = is_ambiguous and any(keywords.differs_in_2020(each.source) for each in reachable)
        dynamic = next((self._dynamic[each] for each in reachable if each in self._dynamic), None)
        return Loaded(node, reachable, is_ambiguous, dynamic)

    def _index(self, value: Any, path: str, draft: Any) -> Any:
        """Note the path and the draft of every object in `value`, and return the draft of `value` itself."""
        if isinstance(value, dict):
            draft = _draft_of(value, path, draft)
            self._places[id(value)] = (path, draft)
        for key, each in _members(value):
            if isinstance(each, dict | list):
                self._index(each, f"{path}/{str(key).replace('~', '~0').replace('/', '~1')}", draft)
        return draft

    def _validate(self, source: Any, path: str, draft: Any) -> None:
        if id(source) in self._validated:
            return
        try:
            draft.check_schema(source, format_checker=None)
        except SchemaError as error:
            where = "/".join([path, *map(str, error.absolute_path)])
            raise _error(where, error.message[:300]) from None
        pending = [source]
        while pending:
            if (
                isinstance(each := pending.pop(), dict)
                and self._places.get(id(each), ("", draft))[1] is draft
            ):
                self._validated.add(id(each))
                children = keywords.schemas_of(keywords.modernize(each, draft)).values()
                pending += [child for named in children for child in named.values()]
                pending += keywords.definitions_of(each, draft)

    def _build(self, source: Any, path: str, draft: Any, resolver: Any) -> Node:
        """`path` and `draft` apply if `source` has no place of its own."""
        if isinstance(source, bool):
            return Node(path) if source else Node(path, source, lambda _: False, frozenset())
        if id(source) in self._nodes:
            return self._nodes[id(source)]
        path, draft = self._places.get(id(source), (path, draft))
        self._validate(source, path, draft)
        found = keywords.modernize(source, draft)
        accepts = _validator(source, found, draft, resolver)
        node = Node(path, source, accepts, keywords.kinds_of(found), keywords.values_of(found))
        self._nodes[id(source)] = node
        _check_patterns(found, path)
        for keyword, children in keywords.schemas_of(found).items():
            node.children[keyword] = {
                key: self._build(each, _child_path(path, keyword, key), draft, _enter(resolver, each, draft))
                for key, each in children.items()
            }
        if "$ref" in found:
            self._references[node] = (found["$ref"], draft, resolver)
        for keyword in found.keys() & {"$dynamicRef", "$recursiveRef"}:
            self._dynamic[node] = f"{path}/{keyword}"
        return node

    def _link(self, root: Node) -> list[Node]:
        """Follow the references that `root` can reach, and return every node on the way."""
        reachable, seen = [root], {root}
        for node in reachable:
            if node in self._references:
                target = self._target(f"{node.path}/$ref", *self._references[node])
                node.children.setdefault("allOf", {})["$ref"] = target
            for child in edges(node):
                if child not in seen:
                    seen.add(child)
                    reachable.append(child)
        return reachable

    def _target(self, path: str, reference: Any, draft: Any, resolver: Any) -> Node:
        try:
            found = resolver.lookup(reference)
        # The library raises the other errors for a malformed URI or pointer.
        except (Unresolvable, AttributeError, TypeError, ValueError):
            raise _error(
                path, f"{excerpt(reference)} is neither in the schema nor in its references"
            ) from None
        if not isinstance(found.contents, dict | bool):
            raise _error(path, f"{excerpt(reference)} is not a schema")
        if id(found.contents) not in self._places:  # It is part of a metaschema.
            self._index(found.contents, reference, draft)
        return self._build(found.contents, reference, draft, found.resolver)


def _members(value: Any) -> Iterable[tuple[Any, Any]]:
    return value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()


def _draft_of(source: dict[str, Any], path: str, default: Any) -> Any:
    if not isinstance(source.get("$schema"), str):
        return default
    try:
        draft = validator_for(source, default)
    except ValueError:
        raise _error(path, f"{excerpt(source['$schema'])} is not a valid URI") from None
    if draft is Draft3Validator:
        raise _error(path, "draft 3 is not supported; use draft 4 or later")
    return draft


def _resource(source: Any, draft: Any) -> Resource[Any]:
    return specification_with(draft.META_SCHEMA["$schema"]).create_resource(source)


def _joined(base: str, name: str) -> str:
    try:
        return urljoin(base, name)
    except ValueError:
        raise _error("#", f"{excerpt(name)} is not a valid URI relative to {excerpt(base)}") from None


def _enter(resolver: Any, source: Any, draft: Any) -> Any:
    try:
        return resolver if isinstance(source, bool) else resolver.in_subresource(_resource(source, draft))
    except ValueError as error:
        raise _error("#", f"an id is not a valid URI: {error}") from None


def _child_path(path: str, keyword: str, key: Any) -> str:
    is_single = key == 0 and not keyword.endswith(("Of", "prefixItems"))
    return f"{path}/{keyword}" if is_single else f"{path}/{keyword}/{key}"


def _validator(source: Any, found: dict[str, Any], draft: Any, resolver: Any) -> Callable[[Any], bool | None]:
    def accepts(value: Any) -> bool | None:
        try:
            return next(draft({}).descend(value, source, resolver=resolver), None) is None
        # jsonschema raises TypeError for `additionalItems` beside a boolean `items`.
        except (re.error, OverflowError, TypeError):
            return None

    if "enum" not in found or found.keys() - {"enum", "type"} or "string" not in keywords.kinds_of(found):
        return accepts
    # jsonschema searches the list for each value, which is too slow for thousands of codes.
    strings = {each for each in found["enum"] if isinstance(each, str)}
    return lambda value: value in strings if isinstance(value, str) else accepts(value)


def _check_patterns(found: dict[str, Any], path: str) -> None:
    for pattern in (found.get("pattern", ""), *found.get("patternProperties", ())):
        compiled = compile_pattern(pattern.replace("[^]", ".")) if pattern else None
        if isinstance(compiled, re.error) and _BROKEN_PATTERN.match(compiled.msg):
            raise _error(path, f"{excerpt(pattern)} is not a regular expression: {compiled.msg}")


def _refuse_endless_loops(nodes: list[Node]) -> None:
    try:
        TopologicalSorter({node: edges(node, IN_PLACE) for node in nodes}).prepare()
    except CycleError as error:
        reason = "the schema refers to itself without descending into a property or an item"
        raise _error(error.args[1][0].path, reason) from None


def _error(path: str, reason: str) -> InvalidSchemaError:
    return InvalidSchemaError(f"invalid JSON schema at {path}: {reason}")
