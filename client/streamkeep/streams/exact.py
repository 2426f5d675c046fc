"""JSON with type tags, for storing values that plain JSON would change, such as a Counter or a tuple.

This module performs no I/O.
"""
# The data is `PREFIX` and one JSON value, in which every array starts with a tag: `["Counter", "a", 2]`. A
# user's class is tagged by the path of the field that declares it, so it can be renamed. An undeclared enum
# or NamedTuple is tagged by its class name. Decoding never imports a module.

from __future__ import annotations

import dataclasses
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Iterable
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import cache, cached_property
from itertools import chain, compress
from math import isfinite
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec

from streamkeep.datatypes.branches import Branch, in_branch, without_branch
from streamkeep.datatypes.intervals import Interval, read_interval
from streamkeep.streams.errors import StateError
from streamkeep.streams.json_types import is_model, without_numpy
from streamkeep.streams.process import Process
from streamkeep.streams.shapes import classes_in, field_names, has_initializer, is_record, runs_user_code

PREFIX = b"\x00exact "
_COMPLETE = PREFIX + b" "
"""The prefix of a value that is restored without running its classes' initializers, because all that they
have set is stored. Earlier releases take the second space for part of the JSON.
"""

_SCALARS = frozenset({type(None), bool, int, float, str, bytes})
_NESTING = frozenset({list, tuple})
_FLAT = _SCALARS | _NESTING
_CONTAINERS = (dict, list, tuple, deque, set, frozenset)
_SEQUENCES = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_MAPPINGS = {kind.__name__: kind for kind in (dict, Counter, OrderedDict)}
_FACTORIES = (
    {kind.__name__: kind for kind in (int, float, str, bool, Decimal, deque)} | _SEQUENCES | _MAPPINGS
)
_MICROSECOND = timedelta(microseconds=1)
_FEW_ITEMS = 8
"""The length up to which comparing two lists item by item is faster than comparing them in bulk."""

_TEXTS: dict[type, tuple[Callable[[Any], str], Callable[[str], Any]]] = {
    int: (hex, lambda text: int(text, 16)),
    float: (repr, float),
    complex: (repr, complex),
    str: (
        lambda value: value.encode(errors="surrogatepass").hex(),
        lambda text: bytes.fromhex(text).decode(errors="surrogatepass"),
    ),
    bytes: (bytes.hex, bytes.fromhex),
    bytearray: (bytearray.hex, bytearray.fromhex),
    Decimal: (str, Decimal),
    Fraction: (str, Fraction),
    UUID: (str, UUID),
    Interval: (str, lambda text: Interval(0, timedelta()) + read_interval(text)),
    date: (date.isoformat, date.fromisoformat),
    timedelta: (lambda value: str(value // _MICROSECOND), lambda text: int(text) * _MICROSECOND),
}
"""The functions that format and parse each type that is stored as text."""
_PARSERS = {kind.__name__: parse for kind, (_, parse) in _TEXTS.items()}

_subclasses: dict[str, type] = {}
"""The enum and NamedTuple classes that state values have used without declaring them, by module and class
name. An example is a string enum in a field that is declared as `str`.
"""


class UnstorableValueError(StateError):
    """Raised for a value that cannot be serialized for a state store, whatever type the user declares. The
    record that produced the value is handled by the error policy.
    """

    advice = "Convert it to plain data, a dataclass, a Struct or a pydantic model."


def identical(value: Any, back: Any) -> bool:
    """Return whether `back`, the result of encoding and decoding `value`, is identical to it.

    Unlike `==`, this compares types and every field, and NaN equals NaN. An int may come back as the equal
    float, because type hints allow an int wherever they say float. A NumPy scalar comes back as Python's.
    """
    kind = type(value)
    if kind is not type(back):
        plain = without_numpy(value)
        is_widened = kind is int and type(back) is float and value == back
        return is_widened or (plain is not value and identical(plain, back))
    if kind in _SCALARS:
        return bool(value == back or (value != value and back != back))  # noqa: PLR0124 - NaN
    if kind is tuple or kind is list:
        return len(value) == len(back) and _identical_items(value, back)
    if _is_record(kind):
        return _identical_records(value, back)
    if isinstance(value, _CONTAINERS):
        return _identical_containers(value, back)
    return _identical_leaves(value, back)


def _identical_leaves(value: Any, back: Any) -> bool:
    if isinstance(value, datetime | time):
        return _pack_time(value) == _pack_time(back)
    return str(value) == str(back) if isinstance(value, Decimal) else bool(value == back)


def _identical_containers(value: Any, back: Any) -> bool:
    if len(value) != len(back):
        return False
    if isinstance(value, dict):
        return (
            getattr(value, "default_factory", None) is getattr(back, "default_factory", None)
            and _identical_items(list(value), list(back))
            and _identical_items(list(value.values()), list(back.values()))
        )
    if isinstance(value, set | frozenset):
        if value != back:
            return _identical_items(sorted(value, key=repr), sorted(back, key=repr))
        members = dict(zip(back, back, strict=True))
        return _identical_items(list(value), list(map(members.get, value)))
    return getattr(value, "maxlen", None) == getattr(back, "maxlen", None) and _identical_items(value, back)


def _identical_items(values: Any, backs: Any) -> bool:
    if len(values) > _FEW_ITEMS:
        kinds = list(map(type, values))
        if _FLAT.issuperset(kinds) and kinds == list(map(type, backs)) and values == backs:
            # Only the types within lists and tuples are left to compare, which takes one call for each level.
            nested = list(map(_NESTING.__contains__, kinds))
            return _identical_items(
                *(list(chain.from_iterable(compress(each, nested))) for each in (values, backs))
            )
    for value, back in zip(values, backs, strict=False):
        is_equal_scalar = (kind := type(value)) in _SCALARS and kind is type(back) and value == back
        if not is_equal_scalar and not identical(value, back):
            return False
    return True


def _identical_records(value: Any, back: Any) -> bool:
    for name in _field_names(type(value)):
        each, restored = getattr(value, name), getattr(back, name)
        is_equal_scalar = (kind := type(each)) in _SCALARS and kind is type(restored) and each == restored
        if not is_equal_scalar and not identical(each, restored):
            return False
    if not (others := _other_attributes(value)):
        return True
    restored = _other_attributes(back)
    return all(
        name in restored and (not _is_data(each) or identical(each, restored[name]))
        for name, each in others.items()
    )


_is_record: Callable[[Any], bool] = cache(is_record)
_has_initializer: Callable[[Any], bool] = cache(has_initializer)
_is_model: Callable[[Any], bool] = cache(is_model)
_field_names: Callable[[Any], tuple[str, ...]] = cache(field_names)


@cache
def _known_attributes(kind: type) -> frozenset[str]:
    cached = (name for name in dir(kind) if isinstance(getattr(kind, name, None), cached_property))
    return frozenset(
        (*field_names(kind), *cached, *(Process.__annotations__ if issubclass(kind, Process) else ()))
    )


def _other_attributes(record: Any) -> dict[str, Any]:
    """Return an object's attributes that are not declared fields, such as those that `__post_init__` sets."""
    kind: type = type(record)
    attributes = getattr(record, "__dict__", {})
    if _is_model(kind):
        attributes = attributes | (record.__pydantic_extra__ or {}) | (record.__pydantic_private__ or {})
    if (known := _known_attributes(kind)).issuperset(attributes):
        return {}
    return {name: attributes[name] for name in sorted(attributes.keys() - known)}


def _is_data(value: Any) -> bool:
    """Return whether an attribute's value is data that can be serialized. Objects such as connections and
    compiled patterns are not, so the class that holds one must recreate it after a restore.
    """
    try:
        ExactForm(Any).pack(value, "")
    except StateError:
        return False
    return True


def _pack_time(value: datetime | time) -> list[Any]:
    zone = value.tzinfo.key if isinstance(value.tzinfo, ZoneInfo) else None
    return [type(value).__name__, value.isoformat(), zone, value.fold]


class ExactForm:
    """Encodes and decodes values of one declared type as tagged JSON, which preserves their Python types."""

    def __init__(self, kind: Any) -> None:
        self._kind = kind

    @cached_property
    def _classes(self) -> dict[str, type]:
        """Return the enums and record-like classes used in the declared type, by the tag that they are stored
        under.
        """
        # The tag `wallet.balance#0` means the first class in the type of the field `wallet.balance`.
        classes, seen = {}, Counter[str]()
        for path, each in classes_in(self._kind):
            if is_record(each) or issubclass(each, Enum):
                classes[f"{path}#{seen[path]}"] = each
                seen[path] += 1
        return classes

    @cached_property
    def _places(self) -> dict[type, str]:
        return {each: place for place, each in self._classes.items()}

    @cached_property
    def _prefixes(self) -> tuple[bytes, ...]:
        return (_COMPLETE, PREFIX) if runs_user_code(self._kind) else (PREFIX,)

    def encode(self, value: Any) -> bytes:
        """Encode a value as JSON that preserves its Python types. Raises StateError if the value cannot be
        stored.
        """
        try:
            packed = msgspec.json.encode(self.pack(value, ""))
            for prefix in self._prefixes:
                if identical(value, self.decode(prefix + packed)):
                    return prefix + packed
        except RecursionError:
            raise UnstorableValueError("the value contains itself or is nested too deeply") from None
        except ValueError as error:
            raise UnstorableValueError(f"the stored value could not be restored: {error}") from error
        raise StateError(
            f"a value of type {type(value).__name__} would change when restored from the state store; "
            "use a simpler type, such as a dataclass"
        )

    def decode(self, data: bytes) -> Any:
        """Decode a value that `encode` wrote. Raises ValueError if the data does not fit the
        declared type.
        """
        try:
            return self._unpack(
                msgspec.json.decode(data[len(PREFIX) :]),
                _build_bare if data.startswith(_COMPLETE) else _build,
            )
        except (LookupError, TypeError, AttributeError, ArithmeticError, msgspec.DecodeError) as error:
            raise ValueError(
                f"the stored data does not fit the declared type: {type(error).__name__}: {error}"
            ) from error

    def pack(self, value: Any, path: str) -> Any:
        """Convert a value to plain lists and scalars with type tags. `path` names its field in error
        messages."""
        if _is_plain(value := without_numpy(value)):
            return value
        kind = type(value)
        if kind in _TEXTS:
            return [kind.__name__, _TEXTS[kind][0](value)]
        if kind in (datetime, time):
            return _pack_time(value)
        if kind in self._places:
            return self._pack_declared(value, path)
        if (base := _base_value(value)) is not None:
            _subclasses[_full_name(kind)] = kind
            return ["subclass", _full_name(kind), self.pack(base, path)]
        return self._pack_container(value, path)

    def _pack_container(self, value: Any, path: str) -> list[Any]:
        if isinstance(value, Branch):
            return ["branch", self.pack(without_branch(value), path), value.avro_branch, value.has_lookalike]
        kind = type(value)
        if kind in _SEQUENCES.values():
            return [kind.__name__, *self._pack_all(value, path)]
        if kind is deque:
            return ["deque", value.maxlen, *self._pack_all(value, path)]
        if kind in _MAPPINGS.values() or kind is defaultdict:
            factory = [self._pack_factory(value.default_factory, path)] if kind is defaultdict else []
            return [kind.__name__, *factory, *self._pack_items(value, path)]
        if is_record(kind) or issubclass(kind, Enum):
            raise StateError(
                f"{_named(path)} holds a {kind.__name__}, which the state store would restore as another type"
            )
        raise UnstorableValueError(f"{_named(path)} holds a {kind.__name__}, which cannot be stored")

    def _pack_all(self, values: Iterable[Any], path: str) -> list[Any]:
        return [self.pack(each, path) for each in values]

    def _pack_items(self, mapping: dict[Any, Any], path: str) -> Iterable[Any]:
        pairs = (
            (self.pack(key, path), self.pack(each, f"{path}[{key!r:.40}]")) for key, each in mapping.items()
        )
        return chain.from_iterable(pairs)

    def _pack_factory(self, factory: Any, path: str) -> str | None:
        if factory is None or factory in self._places:
            return self._places.get(factory)
        if factory in _FACTORIES.values():
            return str(factory.__name__)
        raise StateError(
            f"{_named(path)} holds a defaultdict whose factory cannot be stored",
            advice="Use a class as the factory, as in defaultdict(list), or use dict.setdefault.",
        )

    def _pack_declared(self, value: Any, path: str) -> list[Any]:
        kind = type(value)
        if isinstance(value, Enum):
            return ["enum", self._places[kind], self.pack(value.value, path)]
        fields = {name: getattr(value, name) for name in _field_names(kind)}
        others = {name: each for name, each in _other_attributes(value).items() if _is_data(each)}
        packed = (
            {name: self.pack(each, f"{path}.{name}") for name, each in group.items()}
            for group in (fields, others)
        )
        return ["record", self._places[kind], *packed]

    def _unpack(self, packed: Any, build: Callable[..., Any]) -> Any:
        if not isinstance(packed, list):
            return packed
        tag, *rest = packed
        if tag == "record":
            groups = ({name: self._unpack(each, build) for name, each in group.items()} for group in rest[1:])
            return build(self._classes[rest[0]], *groups)
        items = [self._unpack(each, build) for each in rest]
        if tag == "enum":
            return self._classes[items[0]](items[1])
        if tag == "defaultdict":
            factory = None if items[0] is None else _FACTORIES.get(items[0]) or self._classes[items[0]]
            return defaultdict(factory, zip(items[1::2], items[2::2], strict=True))
        return _build_standard(tag, items)


def _is_plain(value: Any) -> bool:
    kind = type(value)
    if kind is str:
        return bool(value.isascii() or value.encode(errors="ignore").decode() == value)
    return (
        kind in (type(None), bool)
        or (kind is int and abs(value) < 2**63)
        or (kind is float and isfinite(value))
    )


def _named(path: str) -> str:
    return f"field '{path.removeprefix('.')}'" if path else "the value"


def _base_value(value: Any) -> Any:
    """Return the plain str, number or tuple that an enum member or a NamedTuple compares equal to. Return
    None for any other value.
    """
    if isinstance(value, Enum):
        return value.value if isinstance(value, str | int | float) and value == value.value else None
    return tuple(value) if isinstance(value, tuple) and hasattr(value, "_make") else None


def _full_name(kind: type) -> str:
    return f"{kind.__module__}:{kind.__qualname__}"


def _build_subclass(name: str, base: Any) -> Any:
    """Rebuild an enum member or NamedTuple of the class `name` from `base`, the plain str, number or tuple
    that was stored for it. If the program no longer has that class, return `base`.
    """
    waiting: list[type] = [Enum, tuple]
    while waiting and name not in _subclasses:
        kind = waiting.pop()
        waiting += type.__subclasses__(kind)
        if _full_name(kind) == name:
            _subclasses[name] = kind
    if name not in _subclasses:
        return base
    return _subclasses[name](*base) if isinstance(base, tuple) else _subclasses[name](base)


def _build_standard(tag: str, items: list[Any]) -> Any:
    if tag in ("subclass", "branch"):
        return _build_subclass(*items) if tag == "subclass" else in_branch(*items)
    if tag in _PARSERS:
        return _PARSERS[tag](items[0])
    if tag in _MAPPINGS:
        return _MAPPINGS[tag](dict(zip(items[::2], items[1::2], strict=True)))
    if tag == "deque":
        return deque(items[1:], items[0])
    if tag in ("datetime", "time"):
        text, zone, fold = items
        value = datetime.fromisoformat(text) if tag == "datetime" else time.fromisoformat(text)
        return value.replace(tzinfo=ZoneInfo(zone) if zone else value.tzinfo, fold=fold)
    return _SEQUENCES[tag](items)


def _build(kind: Any, fields: dict[str, Any], others: dict[str, Any]) -> Any:
    """Rebuild an instance of a dataclass or similar class from its stored `fields` and `others`, its
    undeclared attributes.

    The constructor is called, so that newly added fields get their defaults. The stored values are then
    assigned again, in case the constructor changed them.
    """
    if unknown := fields.keys() - set(_field_names(kind)):
        raise ValueError(
            f"{kind.__name__} no longer has the field '{min(unknown)}', which the stored data has"
        )
    if issubclass(kind, tuple):
        return kind(**fields)
    if _is_model(kind):
        record = kind.model_construct(**fields)
        vars(record).update(fields)
        for name, each in others.items():
            (record.__pydantic_private__ if name.startswith("_") else record.__pydantic_extra__)[name] = each
        return record
    not_in_init = (
        [each.name for each in dataclasses.fields(kind) if not each.init]
        if dataclasses.is_dataclass(kind)
        else []
    )
    record = kind(**{name: each for name, each in fields.items() if name not in not_in_init})
    return _filled(record, fields, others)


def _build_bare(kind: Any, fields: dict[str, Any], others: dict[str, Any]) -> Any:
    """Like `_build`, but without running the class's initializer, unless its fields have changed. That of a
    `Process` always runs, because a later version of the program may open a connection there.
    """
    is_bare = _has_initializer(kind) and fields.keys() == set(_field_names(kind))
    if not is_bare or _is_model(kind) or issubclass(kind, Process):
        return _build(kind, fields, others)
    if not issubclass(kind, msgspec.Struct):
        return _filled(object.__new__(kind), fields, others)
    record = _without_initializer(kind)(**fields)
    vars(object)["__class__"].__set__(record, kind)  # Plain assignment fails for a frozen Struct.
    return _filled(record, {}, others)


@cache
def _without_initializer(kind: Any) -> Any:
    """Return a subclass of a Struct whose `__post_init__` does nothing. msgspec cannot skip it otherwise."""
    return type(kind)(kind.__name__, (kind,), {"__post_init__": lambda _record: None})


def _filled(record: Any, fields: dict[str, Any], others: dict[str, Any]) -> Any:
    assign = msgspec.structs.force_setattr if isinstance(record, msgspec.Struct) else object.__setattr__
    for name, each in fields.items():
        assign(record, name, each)
    if others:
        vars(record).update(others)
    return record
