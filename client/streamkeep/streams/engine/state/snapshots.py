"""Copies results before they are emitted, because they may share objects with state that is modified in
place."""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Callable, Iterator
from copy import copy, deepcopy
from functools import cache
from typing import Any

from msgspec import Struct
from msgspec.structs import force_setattr

from streamkeep.streams.shapes import field_names, has_initializer, is_record

_IMMUTABLE = frozenset({int, float, str, bytes, bool, type(None)})


def snapshot(value: Any) -> Any:
    """Return a deep copy. Scalars and plain containers, the usual results, bypass the much slower
    `deepcopy`."""
    kind = type(value)
    if kind in _IMMUTABLE:
        return value
    if kind is dict:
        return {key: each if type(each) in _IMMUTABLE else snapshot(each) for key, each in value.items()}
    if kind is Counter:
        return value.copy()
    if kind in (list, tuple, set):
        return kind(value if _IMMUTABLE.issuperset(map(type, value)) else map(snapshot, value))
    return _deep_copy(value)


def _deep_copy(value: Any) -> Any:
    """Like `deepcopy`, which would construct each Struct anew and so run its `__post_init__` again."""
    structs = [each for each in _parts(value) if _is_initialized_by_deepcopy(type(each))]
    copies = {id(each): copy(each) for each in structs}
    for struct in structs:
        copied = copies[id(struct)]
        for name in struct.__struct_fields__:
            force_setattr(copied, name, deepcopy(getattr(struct, name), copies))
        for name, each in getattr(struct, "__dict__", {}).items():
            # An attribute that is no field may be something that cannot be copied, such as a lock.
            vars(copied)[name] = snapshot(each) if isinstance(each, dict | list | set | deque) else each
    return deepcopy(value, copies)


def _parts(value: Any) -> Iterator[Any]:
    """Yield a value and the objects in its containers and fields, once each, except for scalars."""
    seen: set[int] = set()
    waiting = [value]
    while waiting:
        each = waiting.pop()
        if type(each) in _IMMUTABLE or id(each) in seen:
            continue
        seen.add(id(each))
        yield each
        if isinstance(each, dict):
            waiting += (*each, *each.values())
        elif isinstance(each, list | tuple | set | frozenset | deque):
            waiting += each
        else:
            waiting += [getattr(each, name, None) for name in _fields(type(each))]


_fields: Callable[[Any], tuple[str, ...]] = cache(lambda kind: field_names(kind) if is_record(kind) else ())
_is_initialized_by_deepcopy: Callable[[Any], bool] = cache(
    lambda kind: issubclass(kind, Struct) and has_initializer(kind) and not hasattr(kind, "__deepcopy__")
)
