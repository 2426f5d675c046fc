"""JSON encoding and decoding with msgspec, extended to pydantic models, `collections` containers and
NumPy's scalars.
"""

from __future__ import annotations

import re
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from math import isfinite
from operator import is_
from types import GenericAlias
from typing import TYPE_CHECKING, Any, get_args, get_origin

import msgspec

from streamkeep.datatypes.branches import without_branch
from streamkeep.datatypes.intervals import Interval

if TYPE_CHECKING:
    from streamkeep.serializers.pydantic import PydanticSerializer

JSON_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)
"""The exceptions that JSON encoding or decoding raises for a value that does not match its type."""

_SCALARS = frozenset({int, float, str, bytes, bool, type(None)})
_WIDE_BYTES = 8
_NON_FINITE = re.compile(rb"\xcb[\x7f\xff][\xf0-\xff]")
"""How an infinity or NaN begins in MessagePack."""
_CONTAINERS = (Counter, OrderedDict, defaultdict, deque)


def is_model(kind: Any) -> bool:
    """Return whether `kind` is a pydantic model class. This does not import pydantic, because a program that
    has a model has already done so."""
    pydantic = sys.modules.get("pydantic")
    is_class = isinstance(kind, type) and get_origin(kind) is None
    return pydantic is not None and is_class and issubclass(kind, pydantic.BaseModel)


def without_numpy(value: Any) -> Any:
    """Return the bool, int, float or str that a NumPy scalar stands for. Any other value is returned as it
    is. This does not import NumPy."""
    numpy = sys.modules.get("numpy")
    if numpy is None or not isinstance(value, numpy.generic) or value.dtype.kind not in "biufU":
        return value
    return float(value) if value.dtype.kind == "f" else value.item()


def widened(value: Any, depth: int = 3) -> Any:
    """Return a value in which NumPy's short integers and floats have 64 bits, also within `depth` levels of
    dicts, lists and tuples. A sum of them then equals that of the Python numbers that a topic would deliver,
    and they keep NumPy's methods. A value that has none is returned as it is.
    """
    kind = type(value)
    if kind in _SCALARS or (numpy := sys.modules.get("numpy")) is None:
        return value
    if kind in (dict, list, tuple):
        parts = value.values() if kind is dict else value
        if not depth or _SCALARS.issuperset(map(type, parts)):
            return value
        wide = [widened(each, depth - 1) for each in parts]
        if all(map(is_, wide, parts)):
            return value
        return dict(zip(value, wide, strict=True)) if kind is dict else kind(wide)
    if isinstance(value, numpy.number) and value.dtype.kind in "iuf" and value.itemsize < _WIDE_BYTES:
        return numpy.float64(value) if value.dtype.kind == "f" else numpy.int64(value)
    return value


def is_supported(kind: Any) -> bool:
    """Return whether `kind` is one of the types that this module adds to those that msgspec can decode."""
    return is_model(kind) or (get_origin(kind) or kind) in _CONTAINERS


def json_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return a function that decodes JSON as `kind`. It raises ValueError or msgspec.DecodeError for data
    that does not match the type."""
    if is_model(kind):
        return model_serializer(kind).decode
    return msgspec.json.Decoder(kind, dec_hook=_decode_other).decode


@cache
def model_serializer(model: Any) -> PydanticSerializer[Any]:
    from streamkeep.serializers.pydantic import PydanticSerializer

    return PydanticSerializer(model)


def _encode_other(value: Any) -> Any:
    if is_model(type(value)):
        model: type = type(value)
        return msgspec.Raw(model_serializer(model)._write(value))
    if isinstance(value, deque):
        return list(value)
    if type(value) is Interval:
        return str(value)
    if (plain := without_branch(without_numpy(value))) is not value:
        return plain
    raise TypeError(f"an object of type {type(value).__name__} cannot be written as JSON")


def plain_form(value: Any) -> Any:
    """An `enc_hook` for inspecting a value that `encode_json` accepts. Its parts keep their types."""
    if is_model(type(value)):
        return value.model_dump(by_alias=True, warnings=False)
    if type(value) is Interval:
        return value.length
    if isinstance(value, deque):
        return list(value)
    return plain if (plain := without_branch(without_numpy(value))) is not value else None


def non_finite_errors(values: Sequence[Any], encoded: Sequence[bytes | None]) -> dict[int, Exception]:
    """Return an error for the index of each value whose JSON has null in the place of a float."""
    with suppress(*JSON_ERRORS):  # These searches are much faster, and rule out nearly every batch.
        if b"null" not in b"".join(filter(None, encoded)) or not _NON_FINITE.search(_pack(values)):
            return {}
    problem = "JSON has no infinity or NaN, which this result has; map it to None or to text"
    return {
        index: ValueError(problem)
        for index, value in enumerate(values)
        if _has_non_finite(msgspec.to_builtins(value, enc_hook=plain_form))
    }


def _has_non_finite(plain: Any) -> bool:
    if isinstance(plain, dict | list | tuple):
        return any(map(_has_non_finite, plain.values() if isinstance(plain, dict) else plain))
    return isinstance(plain, float) and not isfinite(plain)


def _decode_other(kind: Any, value: Any) -> Any:
    if kind is object:
        return value
    if is_model(kind):
        return model_serializer(kind).decode(encode_json(value))
    container, arguments = get_origin(kind) or kind, get_args(kind)
    if container not in _CONTAINERS:
        raise TypeError(f"{kind!r} cannot be read from JSON")
    if container is Counter and arguments:
        arguments = (arguments[0], Any)  # Counts need not be integers.
    plain: Any = list if container is deque else dict
    items = msgspec.json.decode(
        encode_json(value),
        type=GenericAlias(plain, arguments) if arguments else plain,
        dec_hook=_decode_other,
    )
    return defaultdict(None, items) if container is defaultdict else container(items)


_pack = msgspec.msgpack.Encoder(enc_hook=plain_form).encode
encode_json = msgspec.json.Encoder(enc_hook=_encode_other).encode
