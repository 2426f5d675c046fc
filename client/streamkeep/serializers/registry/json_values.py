"""Parses JSON that is to be encoded with a schema, and converts its scalars without loss. No I/O."""

from __future__ import annotations

import json
from base64 import b64decode
from collections import Counter
from contextlib import suppress
from decimal import Decimal
from typing import Any, NoReturn

from streamkeep.datatypes.columns import CONVERSION_ERRORS, Conversion
from streamkeep.datatypes.declarations import ColumnType
from streamkeep.datatypes.values import encode

_FLOATING = {kind: Conversion("known").to(ColumnType(kind)) for kind in ("float", "double")}


class MisfitError(ValueError):
    """A value does not fit its place in the schema."""


def misfit(path: str, value: Any, expected: str) -> MisfitError:
    text = encode(value).decode()
    return MisfitError(f"{path}: expected {expected}, not {text if len(text) <= 80 else text[:80] + '...'}")


def parse(text: str) -> Any:
    """Parse JSON, with fractions as Decimal. Raises ValueError, also for an object with a repeated name."""
    try:
        return json.loads(text, parse_float=Decimal, parse_constant=_no_constant, object_pairs_hook=_object)
    except json.JSONDecodeError as error:
        raise ValueError(f"it is not JSON ({error.msg} at character {error.pos + 1})") from None


def whole(value: Any, limits: range, path: str) -> int:
    if type(value) in (int, Decimal) and limits.start <= value < limits.stop and value == int(value):
        return int(value)
    raise misfit(path, value, f"a whole number from {limits.start} to {limits.stop - 1}")


def floating(value: Any, kind: str, path: str) -> float:
    """Convert a number to a "float" or a "double", unless it has more digits than that type keeps."""
    with suppress(*CONVERSION_ERRORS):
        return float(_FLOATING[kind](value))
    raise misfit(path, value, f"a number that a {kind} holds without rounding")


def binary(value: Any, path: str) -> bytes:
    if isinstance(value, str):
        with suppress(ValueError):
            return b64decode(value, validate=True)
    raise misfit(path, value, "bytes in base64")


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    if len(members := dict(pairs)) < len(pairs):
        ((name, _),) = Counter(name for name, _ in pairs).most_common(1)
        raise ValueError(f"an object has the name {name[:100]!r} twice")
    return members


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"it is not JSON ({name} must be in quotes)")
