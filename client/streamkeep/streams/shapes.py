"""Inspects the type that a user declared for a key, value or state, and lists the classes and fields within
it. Each field is identified by its dotted path, such as `wallet.balance`. This module performs no I/O.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from typing import Annotated, Any, Literal, NamedTuple, get_args, get_origin, get_type_hints, is_typeddict

import msgspec

from streamkeep.streams.json_types import is_model


class Field(NamedTuple):
    name: str
    stored_name: str
    type: Any


def is_record(kind: type) -> bool:
    """Return whether `kind` is a class with named fields: a dataclass, Struct, pydantic model, attrs class or
    NamedTuple.
    """
    return (
        dataclasses.is_dataclass(kind)
        or issubclass(kind, msgspec.Struct)
        or is_model(kind)
        or hasattr(kind, "__attrs_attrs__")
        or (issubclass(kind, tuple) and hasattr(kind, "_fields"))
    )


def has_initializer(kind: Any) -> bool:
    """Return whether creating an instance of a class runs code of the user's that can change its fields."""
    if not is_model(kind):
        return hasattr(kind, "__post_init__") or hasattr(kind, "__attrs_post_init__")
    decorators = kind.__pydantic_decorators__
    annotations = (each for field in kind.model_fields.values() for each in field.metadata)
    return bool(
        decorators.field_validators
        or decorators.model_validators
        or kind.__pydantic_post_init__
        or any(hasattr(each, "func") for each in annotations)
    )


def runs_user_code(kind: Any) -> bool:
    """Return whether decoding the type `kind` runs an initializer or a validator, at any depth."""
    return any(has_initializer(each) for _, each in classes_in(kind))


def field_names(kind: Any) -> tuple[str, ...]:
    """Return the field names of a dataclass, Struct, pydantic model, attrs class or NamedTuple."""
    if is_model(kind):
        return tuple(kind.model_fields)
    if dataclasses.is_dataclass(kind):
        return tuple(each.name for each in dataclasses.fields(kind))
    if hasattr(kind, "__attrs_attrs__"):
        return tuple(each.name for each in kind.__attrs_attrs__)
    return tuple(kind.__struct_fields__ if issubclass(kind, msgspec.Struct) else kind._fields)


def fields_of(kind: Any) -> list[Field]:
    """Return the named fields of a class such as a dataclass or TypedDict. Other classes give an
    empty list.
    """
    if is_model(kind):
        return [Field(name, each.alias or name, each.annotation) for name, each in kind.model_fields.items()]
    if issubclass(kind, msgspec.Struct):
        return [Field(each.name, each.encode_name, each.type) for each in msgspec.structs.fields(kind)]
    if not is_record(kind) and not is_typeddict(kind):
        return []
    hints = get_type_hints(kind)
    return [
        Field(name, name, hints.get(name, Any)) for name in (field_names(kind) if is_record(kind) else hints)
    ]


def classes_in(kind: Any, path: str = "", outer: tuple[type, ...] = ()) -> Iterator[tuple[str, type]]:
    """Yield (field path, class) for every class that the type `kind` uses, recursively.

    `path` and `outer` track the enclosing fields and classes during recursion.
    """
    kind = getattr(kind, "__value__", None) or getattr(kind, "__supertype__", kind)  # An alias or a NewType.
    origin, arguments = get_origin(kind) or kind, get_args(kind)
    if origin is Literal:
        arguments = tuple(map(type, arguments))
    elif origin is Annotated:
        origin, arguments = None, arguments[:1]
    if isinstance(origin, type) and origin not in outer:
        yield path, origin
        for field in fields_of(origin):
            yield from classes_in(field.type, _below(path, field.stored_name), (*outer, origin))
    for argument in arguments:
        yield from classes_in(argument, path, outer)


def field_paths(kind: Any) -> list[str]:
    """Return the dotted paths of all fields in a type, at any depth."""
    paths = (_below(path, field.stored_name) for path, each in classes_in(kind) for field in fields_of(each))
    return sorted(set(paths))


def _below(path: str, name: str) -> str:
    return f"{path}.{name}" if path else name
