"""Makes msgspec write the fields of dataclasses that have their defaults. This module performs no I/O.

msgspec writes only what is in an instance's `__dict__`. A default is not there if msgspec has decoded the
instance, or if the field has `init=False`: the program then reads it from the class. Values are copied rather
than completed in place, because a part of one may also be a key whose bytes must not change.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from copy import copy
from dataclasses import MISSING, Field, fields, is_dataclass
from functools import lru_cache
from inspect import ismemberdescriptor
from itertools import chain, repeat
from operator import attrgetter, contains, is_, methodcaller
from typing import Any, get_type_hints

import msgspec
from msgspec.structs import astuple, force_setattr

_SCALARS = frozenset({int, float, str, bytes, bool, type(None)})
_COLLECTIONS = (list, tuple, set, frozenset, deque)
_MAX_CLASSES = 1_024
_UNGUARDED_LEVELS = 3
"""Looking out for values that contain themselves is slow, so it begins below this depth."""


def all_with_defaults(values: Sequence[Any]) -> Sequence[Any]:
    """Apply `with_defaults` to each value. This is much faster if none of them needs it."""
    return list(map(with_defaults, values)) if _lack_defaults(values) else values


def with_defaults(value: Any) -> Any:
    """Return an equal value in which every dataclass, at any depth, holds its defaults itself."""
    try:
        return _completed(value)
    except RecursionError:  # It contains itself, which its encoder either supports or reports.
        return value


@lru_cache(maxsize=_MAX_CLASSES)
def class_defaults(kind: Any) -> frozenset[str]:
    """Return the names of the fields whose defaults an instance of a class may leave to the class."""
    return frozenset(
        each.name
        for each in (fields(kind) if is_dataclass(kind) else ())
        if each.default is not MISSING
        and not ismemberdescriptor(getattr(kind, each.name, None))
        and not _marks_absence(kind, each)
    )


def _marks_absence(kind: Any, field: Field[Any]) -> bool:
    """Return whether a default stands for a missing value: a sentinel that JSON cannot express, or a None
    that the field's type would refuse to read back, as in `limit: int = None`.
    """
    if field.default is None:
        try:
            msgspec.convert(None, get_type_hints(kind)[field.name])
        except (NameError, TypeError, msgspec.ValidationError) as error:
            return isinstance(error, msgspec.ValidationError)
    try:
        msgspec.json.encode(field.default, enc_hook=methodcaller("model_dump", mode="json"))
    except (AttributeError, TypeError):
        return True
    return False


def _lack_defaults(values: Sequence[Any]) -> bool:
    """Search the values one level at a time, so that most loops run in C."""
    seen: set[int] = set()
    depth = 0
    while not _SCALARS.issuperset(map(type, values)):
        if (depth := depth + 1) > _UNGUARDED_LEVELS:
            values = list({id(each): each for each in values if id(each) not in seen}.values())
            seen.update(map(id, values))
        kinds: set[Any] = set(map(type, values))
        below: list[Any] = []
        for kind in kinds:
            if _reader(kind) is not None:
                group = values if len(kinds) == 1 else [each for each in values if type(each) is kind]
                for name in class_defaults(kind):
                    if not all(map(contains, map(vars, group), repeat(name))):
                        return True
                below += _parts(kind, group)
        values = below
    return False


@lru_cache(maxsize=_MAX_CLASSES)
def _field_names(kind: Any) -> tuple[str, ...]:
    if issubclass(kind, msgspec.Struct):
        return tuple(kind.__struct_fields__)
    declared = fields(kind) if is_dataclass(kind) else getattr(kind, "__attrs_attrs__", ())
    return tuple(each.name for each in declared)


@lru_cache(maxsize=_MAX_CLASSES)
def _reader(kind: Any) -> Callable[[Any], Iterable[Any]] | None:
    """Return a function that lists the values within an instance, or None if msgspec does not look inside."""
    if issubclass(kind, dict):
        return dict.values
    if issubclass(kind, _COLLECTIONS):
        return iter
    if issubclass(kind, msgspec.Struct):
        return astuple
    names = _field_names(kind)
    if len(names) == 1:
        return lambda record: [getattr(record, names[0])]
    return attrgetter(*names) if names else None


def _parts(kind: Any, values: Sequence[Any]) -> list[Any]:
    """Return the values within these instances of one class."""
    try:
        return list(chain.from_iterable(map(read, values))) if (read := _reader(kind)) else []
    except AttributeError:  # A field with init=False need not have a value.
        return [getattr(each, name, None) for each in values for name in _field_names(kind)]


def _completed(value: Any) -> Any:
    if (kind := type(value)) in _SCALARS:
        return value
    parts = _parts(kind, [value])
    if not _SCALARS.issuperset(map(type, parts)):
        whole = list(map(_completed, parts))
        if not all(map(is_, whole, parts)):
            value = _with_parts(value, parts, whole)
    return _with_own_defaults(value)


def _with_own_defaults(value: Any) -> Any:
    kind: Any = type(value)
    if not (names := class_defaults(kind)) or vars(value).keys() >= names:
        return value
    # `copy` is slow, so it is only for classes that may keep state elsewhere.
    is_plain = kind.__new__ is object.__new__ and not hasattr(kind, "__slots__")
    copied = object.__new__(kind) if is_plain else copy(value)
    attributes = vars(copied)
    attributes.update(vars(value))
    for name in names:
        attributes[name] = getattr(value, name)
    return copied


def _with_parts(value: Any, old: list[Any], new: list[Any]) -> Any:
    """Return a copy of a container or record with new contents, without running a record's initializer."""
    kind: Any = type(value)
    if isinstance(value, _COLLECTIONS):
        return tuple.__new__(kind, new) if isinstance(value, tuple) else kind(new)
    copied = copy(value)
    assign: Any = force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    names: Iterable[Any] = _field_names(kind)
    if isinstance(value, dict):
        names, assign = dict.keys(value), dict.__setitem__
    for name, before, after in zip(names, old, new, strict=True):
        if after is not before:
            assign(copied, name, after)
    return copied
