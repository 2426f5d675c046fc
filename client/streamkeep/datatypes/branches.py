"""Decoded values that remember their branch of an Avro union, and their forms without that memory. No I/O."""

from __future__ import annotations

import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Any, ClassVar
from uuid import UUID

from streamkeep.datatypes.ticks import Ticks

BRANCH_FIELD = "_branch"


class Branch:
    """Mixed into the type of a decoded value, which otherwise behaves and compares like a plain one."""

    __slots__ = ()
    avro_branch: ClassVar[str]
    """The full name of a named type, or else the type's kind, such as "long"."""
    has_lookalike: ClassVar[bool]
    """Whether it is a record or a map whose JSON may also fit another branch of its union."""

    def __reduce_ex__(self, _protocol: object) -> tuple[Any, ...]:
        return in_branch, (without_branch(self), self.avro_branch, self.has_lookalike)

    def __repr__(self) -> str:
        return repr(without_branch(self))

    def __conform__(self, protocol: Any) -> Any:
        """`sqlite3` finds its adapters by exact type, and otherwise asks the value."""
        sqlite3, plain = sys.modules.get("sqlite3"), without_branch(self)
        return (
            sqlite3.adapt(plain, protocol, plain) if sqlite3 and protocol is sqlite3.PrepareProtocol else None
        )


class _Record(dict[str, Any]):
    """Keeps its class, and so its branch, in a copy."""

    def copy(self) -> Any:
        return type(self)(self)

    def __or__(self, other: Any) -> Any:
        (merged := self.copy()).update(other)
        return merged


def in_branch(value: Any, name: str, has_lookalike: bool = False) -> Any:  # noqa: FBT001 - for copies
    """Return a value that equals a plain one, and remembers the branch `name`."""
    base: type = type(value)
    return _as(_class_of(base, name, has_lookalike), value)


def without_branch(value: Any) -> Any:
    """Return the plain value. Its parts keep their branches."""
    if not isinstance(value, Branch):
        return value
    return dict(value) if isinstance(value, dict) else _as(type(value).__bases__[1], value)


def has_branches(value: Any) -> bool:
    """Return whether a value, or a part of its dicts, lists and tuples, remembers a branch."""
    if not _class_of.cache_info().currsize:  # Most programs never decode such a union.
        return False
    if isinstance(value, Branch):
        return True
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, list | tuple) else ()
    return any(map(has_branches, parts))


def without_branches(value: Any) -> Any:
    """Return plain values, which no longer tell lookalikes apart."""
    return _plain(value, lambda _name, fields: fields) if has_branches(value) else value


def with_names(value: Any) -> Any:
    """Return plain values, in which a record that has a lookalike is `{"NAME": {...}}`."""
    return _plain(value, lambda name, fields: {name: fields}) if has_branches(value) else value


def with_branch_fields(value: Any) -> Any:
    """Return plain values, in which a record that has a lookalike names its type in the field `_branch`."""
    return _plain(value, lambda name, fields: {BRANCH_FIELD: name} | fields) if has_branches(value) else value


def _plain(value: Any, named: Callable[[str, dict[str, Any]], Any]) -> Any:
    if isinstance(value, list):
        return [_plain(each, named) for each in value]
    if not isinstance(value, dict):
        return without_branch(value)
    fields = {name: _plain(each, named) for name, each in value.items()}
    return named(value.avro_branch, fields) if isinstance(value, Branch) and value.has_lookalike else fields


@cache
def _class_of(base: type, name: str, has_lookalike: bool) -> type:  # noqa: FBT001 - a key of the cache
    _register_with_yaml()
    members = {"avro_branch": name, "has_lookalike": has_lookalike}
    return type(base.__name__, (Branch, _Record if base is dict else base), members)


@cache
def _register_with_yaml() -> None:
    """Make PyYAML, if it is installed, write such values as plain ones. The program may import it later."""
    with suppress(ImportError):
        from yaml.representer import SafeRepresenter

        kinds = [SafeRepresenter]
        for kind in kinds:
            kinds += kind.__subclasses__()
            if kind is SafeRepresenter or "yaml_multi_representers" in vars(kind):
                kind.add_multi_representer(
                    Branch, lambda dumper, it: dumper.represent_data(without_branch(it))
                )


def _as(kind: Any, value: Any) -> Any:
    """Return an equal value of a subclass or of the base class."""
    if isinstance(value, Ticks):
        return kind.of(value, value.kind, value.unit_ns)
    if isinstance(value, UUID):
        return kind(int=value.int)
    is_built_in = isinstance(value, dict | str | bytes | int | float)
    return kind(value) if is_built_in else kind(*value.__reduce__()[1])
