"""Serializes keys as canonical JSON, so that keys that are equal in their declared type have the same bytes.

Canonical JSON has no whitespace. Fields are in their declared order, and the members of dicts and sets are
sorted. A whole number is written as 1.0 only where the type says `float`, a Decimal has no trailing zeros,
and a time with an offset is in UTC. These bytes choose partitions and identify stored state, so the format
must never change. `KeyVariants` handles the cases in which equal keys can still have different bytes.

This module performs no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from dataclasses import fields, is_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from operator import attrgetter
from typing import Any

import msgspec
import msgspec.inspect

from streamkeep.datatypes.branches import without_branch
from streamkeep.datatypes.defaults import class_defaults, with_defaults
from streamkeep.datatypes.intervals import as_length
from streamkeep.streams.json_types import JSON_ERRORS, is_model, without_numpy
from streamkeep.streams.shapes import classes_in, field_names, fields_of, is_record

_CACHED_KEYS = 4096
_MAX_CACHED_BYTES = 256
_MAX_PADDING = 64
"""A Decimal key such as 1E+3 is serialized as 1000, unless that would need more zeros than this."""
_MAX_COMPARED_DEPTH = 4
_SIMPLE_FORMATS: dict[Any, str] = {
    msgspec.inspect.IntType: "int",
    msgspec.inspect.FloatType: "float",
    msgspec.inspect.DecimalType: "decimal",
    msgspec.inspect.DictType: "sorted",
}
_name = attrgetter("encode_name")
_TEXT_MODULES = ("ipaddress", "pathlib", "pydantic.networks", "pydantic_core")
"""The modules of the address, path and URL types, which pydantic serializes as text."""


def canonical_json(decode: Callable[[bytes], Any]) -> Callable[[bytes], bytes]:
    """Return a function that converts any JSON serialization of a key to the canonical one, so that equal
    keys have equal bytes. It leaves invalid keys unchanged."""

    def canonicalize(data: bytes) -> bytes:
        plain = msgspec.to_builtins(
            decode(data), builtin_types=(Decimal, datetime, time), enc_hook=_plain, order="deterministic"
        )
        # Decoding again turns whole numbers back into floats where the type asks for floats.
        return encode_sorted(decode(encode_sorted(_normalized(plain))))

    return _Cache(canonicalize).__getitem__


class _Cache(dict[bytes, bytes]):
    """Caches the recent results of a key conversion. It is a dict so that a hit needs no Python call. Invalid
    keys are returned unchanged."""

    def __init__(self, convert: Callable[[bytes], bytes]) -> None:
        self._convert = convert

    def __missing__(self, data: bytes) -> bytes:
        try:
            converted = self._convert(data)
        except JSON_ERRORS:
            return data
        if len(self) >= _CACHED_KEYS:
            self.clear()
        if len(data) <= _MAX_CACHED_BYTES:
            self[data] = converted
        return converted


class KeyVariants:
    """Serializes keys whose equal values can have different JSON, such as the Decimals 1.0 and 1.00.

    By default it normalizes them, by stripping trailing zeros and converting times to UTC.
    """

    # Equal keys can also differ in dataclass fields with `compare=False`, which are serialized unchanged.
    # Normalization is off for state from releases that lacked it, because it would move keys to other
    # partitions.

    def __init__(self, kind: Any, decode: Callable[[bytes], Any]) -> None:
        self.uncompared = _uncompared_fields(kind)
        self._canonical = canonical_json(decode)
        self._compact = _Cache(lambda data: encode_sorted(decode(data)))
        self._identities = _Cache(lambda data: encode_sorted(_compared(decode(self._canonical(data)))))
        self._stored: dict[bytes, bytes] | None = None

    @staticmethod
    def are_needed(kind: Any) -> bool:
        has_variants = any(each in (Decimal, datetime, time) for _, each in classes_in(kind))
        return has_variants or bool(_uncompared_fields(kind))

    @property
    def can_conflict(self) -> bool:
        """Return whether two equal keys can be serialized to different bytes. That happens if key
        normalization is turned off, or if the key type has fields that `==` ignores."""
        return self._stored is not None or bool(self.uncompared)

    def identity(self, data: bytes) -> bytes:
        """Return bytes that are the same for two serialized keys if and only if the keys compare equal."""
        return self._identities[data]

    def is_canonical(self, data: bytes) -> bool:
        return self._canonical(data) == data

    def keep_as_written(self, stored: Iterable[bytes] | None) -> None:
        """Turn off key normalization, to stay compatible with state that an older release wrote.

        `stored` lists the serialized keys in that state, which keep their exact bytes. None turns
        normalization back on.
        """
        self._stored = None if stored is None else {self._canonical(key): key for key in stored}

    def serialize(self, data: bytes) -> bytes:
        """Convert `data`, a key's JSON, to the form in which the application stores, hashes and writes that
        key. Equal keys with different JSON, such as the decimals 1.0 and 1.00, normally get the same form."""
        canonical = self._canonical(data)
        return canonical if self._stored is None else self._stored.get(canonical) or self._compact[data]


class KeyDefaults:
    """Adds to a JSON key the defaults of dataclass fields that its producer left out."""

    def __init__(self, kind: Any, decode: Callable[[bytes], Any]) -> None:
        self.are_declared = any(class_defaults(each) for _, each in classes_in(kind))
        self.are_written = True
        """False in an application that an earlier release created, whose keys keep their bytes."""
        self.whole = _Cache(lambda data: encode_sorted(with_defaults(decode(data)))).__getitem__

    def before(self, canonical: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
        """Return a function that adds the defaults to a key, and then calls `canonical`."""
        if not self.are_declared:
            return canonical
        return lambda data: canonical(self.whole(data) if self.are_written else data)


def _uncompared_fields(kind: Any) -> list[str]:
    classes = (each for _, each in classes_in(kind) if is_dataclass(each))
    return [
        f"{each.__name__}.{field.name}" for each in classes for field in fields(each) if not field.compare
    ]


def _compared(value: Any) -> Any:
    """Return the parts of a key that `==` compares, leaving out dataclass fields with `compare=False`."""
    if is_dataclass(value):
        return {each.name: _compared(getattr(value, each.name)) for each in fields(value) if each.compare}
    if is_record(type(value)):
        return [_compared(getattr(value, name)) for name in field_names(type(value))]
    if isinstance(value, dict):
        return {key: _compared(each) for key, each in value.items()}
    if isinstance(value, set | frozenset):
        return sorted(map(_compared, value), key=encode_sorted)
    return list(map(_compared, value)) if isinstance(value, list | tuple) else value


def key_format(kind: Any) -> Any:
    """Describe how a key type is serialized: the order of its fields and how its numbers are written. Return
    None if the type does not determine that."""
    return _key_format(msgspec.inspect.type_info(kind), depth=0)


def _key_format(shape: Any, depth: int) -> Any:
    if depth > _MAX_COMPARED_DEPTH:
        return None
    if isinstance(shape, msgspec.inspect.CustomType) and is_model(shape.cls):
        return dict.fromkeys(each.stored_name for each in fields_of(shape.cls))
    if isinstance(shape, msgspec.inspect.TypedDictType):
        return {
            each.encode_name: _key_format(each.type, depth + 1) for each in sorted(shape.fields, key=_name)
        }
    if hasattr(shape, "fields") and not isinstance(shape, msgspec.inspect.NamedTupleType):
        return {each.encode_name: _key_format(each.type, depth + 1) for each in shape.fields}
    if isinstance(shape, msgspec.inspect.TupleType):
        return [_key_format(each, depth + 1) for each in shape.item_types]
    return _SIMPLE_FORMATS.get(type(shape))


def formats_agree(left: Any, right: Any) -> bool:
    """Compare two key types as described by `key_format`. Return False only if they are certain to serialize
    equal keys differently."""
    if left is None or right is None:
        return True
    if isinstance(left, dict) and isinstance(right, dict):
        names = [name for name in left if name in right]
        in_order = names == [name for name in right if name in left]
        return in_order and all(formats_agree(left[name], right[name]) for name in names)
    if isinstance(left, list) and isinstance(right, list):
        return all(map(formats_agree, left, right))
    for record, other in ((left, right), (right, left)):
        if isinstance(record, dict) and other == "sorted":
            return list(record) == sorted(record) and "float" not in record.values()
    return bool(left == right)


def _normalized(value: Any) -> Any:
    """Normalize a value: convert whole floats to ints, strip Decimals' trailing zeros, and convert aware
    times to UTC.
    """
    match value:
        case dict():
            return {key: _normalized(each) for key, each in value.items()}
        case list() | tuple():
            return [_normalized(each) for each in value]
        case float() if value.is_integer() and abs(value) < 2**63:
            return int(value)
        case Decimal() if value.is_finite():
            return _without_trailing_zeros(value)
        case datetime() | time() if value.utcoffset():
            return _in_utc(value)
    return value


def _in_utc(value: datetime | time) -> datetime | time:
    if isinstance(value, datetime):
        return value.astimezone(UTC)
    return datetime.combine(date(2000, 1, 2), value).astimezone(UTC).timetz()


def _without_trailing_zeros(number: Decimal) -> Decimal:
    """Strip a Decimal's trailing zeros. `Decimal.normalize` would round to the precision of the context, and
    write 100 as 1E+2."""
    if not number:
        return Decimal(0)
    sign, digits, exponent = number.as_tuple()
    significant = bytes(digits).rstrip(b"\0")
    exponent = int(exponent) + len(digits) - len(significant)
    padding = exponent if 0 < exponent <= _MAX_PADDING else 0
    return Decimal((sign, (*significant, *[0] * padding), exponent - padding))


def _plain(value: Any) -> Any:
    if is_model(type(value)):
        return value.model_dump(by_alias=True)
    if isinstance(value, deque):
        return list(value)
    if type(value).__module__.startswith(_TEXT_MODULES):
        return str(value)
    if (plain := as_length(without_branch(without_numpy(value)))) is not value:
        return plain
    raise TypeError(f"an object of type {type(value).__name__} cannot be part of a key")


def _in_field_order(value: Any) -> Any:
    """Convert an object within a key, which msgspec cannot encode itself, to one that it can. A pydantic
    model's fields are kept in their declared order, not sorted, to match the JSON that a producer writes.
    """
    if is_model(type(value)):
        return msgspec.Raw(msgspec.json.encode(_with_sorted_sets(_plain(value)), enc_hook=_plain))
    return _plain(value)


def _with_sorted_sets(value: Any) -> Any:
    match value:
        case dict():
            return {key: _with_sorted_sets(each) for key, each in value.items()}
        case list() | tuple():
            return [_with_sorted_sets(each) for each in value]
        case set() | frozenset():
            return sorted(value)
    return value


encode_sorted = msgspec.json.Encoder(enc_hook=_in_field_order, order="deterministic").encode
