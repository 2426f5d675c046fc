"""Decides whether an Avro value is read back unchanged. No I/O.

`plain_test` builds a quick test for each schema. A value that does not pass it is not wrong, but must be
validated by fastavro, decoded, and compared by `check_unchanged`. Only what is known to be harmless passes.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Callable
from datetime import UTC, date, datetime
from numbers import Integral
from typing import Any, TypeAlias
from uuid import UUID

from streamkeep._schema_formats.avro.types import Type
from streamkeep.serializers.registry.avro_wire import logical_conversions

Test: TypeAlias = Callable[[Any], bool]

_PRIMITIVES: dict[str, Test] = {
    "null": lambda it: it is None,
    "boolean": lambda it: type(it) is bool,
    "string": lambda it: type(it) is str,
    "bytes": lambda it: type(it) is bytes,
    "int": lambda it: type(it) is int and -(2**31) <= it < 2**31,
    "long": lambda it: type(it) is int and -(2**63) <= it < 2**63,
    "double": lambda it: type(it) is float or (type(it) is int and abs(it) <= 2**53),
    # A float may be rounded to 32 bits, but not to zero or infinity.
    "float": lambda it: (
        (it == 0 or 1e-37 < abs(it) < 1e38) if type(it) is float else type(it) is int and abs(it) <= 2**24
    ),
}
_RIVALS = (("int", "long", "float", "double"), ("record", "map"), ("bytes", "fixed", "array"))
"""The kinds of branches that accept one another's values. Strings and enums do too, but change nothing."""
_HELD_WHOLE = {("string", "uuid"): UUID, ("int", "date"): date}
"""The logical types that can hold every value of a class."""


def plain_test(root: Type) -> Test:
    """Return a test that a value passes only if it is valid, and will be read back unchanged."""
    test = _Tests().of(root)

    def is_plain(value: Any) -> bool:
        try:
            return test(value)
        except Exception:  # fastavro's conversions raise many kinds of errors, and will do so again.
            return False

    return is_plain


class _Tests:
    """Builds the test for each part of a schema."""

    def __init__(self) -> None:
        self._records: dict[Type, Test] = {}

    def of(self, kind: Type) -> Test:
        if kind.kind == "record":
            return self._records.get(kind) or self._of_record(kind)
        if kind.kind == "union":
            return self._of_union(kind)
        if kind.members:
            return self._of_container(kind)
        return _of_logical(kind) if kind.logical_type else _of_scalar(kind)

    def _of_record(self, record: Type) -> Test:
        tests: dict[str, Test] = {}
        optional: set[str] = set()

        def is_plain(value: Any) -> bool:
            if type(value) is not dict:
                return False
            for name, item in value.items():
                if name not in tests or not tests[name](item):
                    return False
            return len(value) == len(tests) or optional.issuperset(tests.keys() - value.keys())

        self._records[record] = is_plain  # A field may be of this type again.
        for name, field in record.fields.items():
            tests[name] = self.of(field.type)
            if field.has_valid_default and _is_simple(field.attributes["default"], field.type):
                optional.add(name)
        return is_plain

    def _of_container(self, container: Type) -> Test:
        test = self.of(*container.members)
        if container.kind == "array":
            return lambda it: type(it) is list and all(map(test, it))
        return lambda it: type(it) is dict and {str}.issuperset(map(type, it)) and all(map(test, it.values()))

    def _of_union(self, union: Type) -> Test:
        branches = [each for each in union.members if each.kind != "null"]
        is_nullable = len(branches) < len(union.members)
        if len(branches) == 1:
            test = self.of(*branches)
            return lambda it: is_nullable if it is None else test(it)
        tests = [self.of(each) for each in branches if _is_unrivalled(each, branches)]
        return lambda it: is_nullable if it is None else any(test(it) for test in tests)


def _is_unrivalled(branch: Type, branches: list[Type]) -> bool:
    """Return whether a value that suits a branch of a union cannot be written to one that changes it."""
    if any(each.logical_type for each in branches):
        return False
    rivals = next((each for each in _RIVALS if branch.kind in each), ())
    return not any(each.kind in rivals for each in branches if each is not branch)


def _is_simple(default: Any, kind: Type) -> bool:
    """Return whether fastavro is certain to accept a field's default, which it validates like a value."""
    if default is None or default == [] or (default == {} and kind.kind == "map"):
        return True
    return not (kind.members or kind.logical_type or kind.kind == "record") and _of_scalar(kind)(default)


def _of_scalar(kind: Type) -> Test:
    if kind.kind == "enum":
        symbols = frozenset(kind.attributes["symbols"])
        return lambda it: type(it) is str and it in symbols
    if kind.kind == "fixed":
        return lambda it: type(it) is bytes and len(it) == kind.attributes["size"]
    return _PRIMITIVES[kind.kind]


def _of_logical(kind: Type) -> Test:
    is_storable, (write, read) = _of_scalar(kind), logical_conversions(kind)
    exact = _HELD_WHOLE.get((kind.kind, kind.logical_type))
    return lambda it: type(it) is exact or (is_storable(stored := write(it)) and _is_same(it, read(stored)))


def check_unchanged(given: Any, stored: Any, path: str) -> None:
    """Raise ValueError unless `stored`, the result of encoding and decoding `given`, is the same value."""
    if _names_union_branch(given, stored):
        given = given[1]
    if isinstance(stored, dict):
        for key, item in stored.items():
            if key in given:
                check_unchanged(given[key], item, f"{path}.{key}")
    elif isinstance(stored, list):
        for index, (given_item, item) in enumerate(zip(given, stored, strict=True)):
            check_unchanged(given_item, item, f"{path}[{index}]")
    elif not _is_same(given, stored):
        raise ValueError(
            f"{path} is {given}, which would be stored as {stored}; convert it to fit the schema"
        )


def _names_union_branch(given: Any, stored: Any) -> bool:
    """Return whether `given` is fastavro's `(type name, value)` notation, rather than an array."""
    is_pair = isinstance(given, tuple) and len(given) == 2 and isinstance(given[0], str)
    is_array = is_pair and isinstance(stored, list) and len(stored) == 2 and str(stored[0]) == given[0]
    return is_pair and not is_array


def _is_same(given: Any, stored: Any) -> bool:
    """Return whether a scalar was stored exactly, apart from the rounding of a Python float to 32 bits."""
    if isinstance(stored, float):
        if isinstance(given, Integral):  # NumPy would round its integers before comparing them.
            return int(given) == stored
        is_rounded = isinstance(given, float) and stored == array("f", [given])[0]
        return given == stored or math.isnan(stored) or (is_rounded and 0 < abs(stored) < math.inf)
    if isinstance(given, datetime) and given.utcoffset() is not None:
        given = given.astimezone(UTC)  # An ambiguous local time is never equal to a time in another zone.
    # A logical type may also be given as its underlying type, which is written as it is.
    return isinstance(given, Integral | str | bytes | bytearray) or bool(given == stored)
