"""JSON encoding and decoding with msgspec, extended to pydantic models and `collections` containers."""

from __future__ import annotations

import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from functools import cache
from types import GenericAlias
from typing import Any, get_args, get_origin

import msgspec

from streamkeep.serializers import Serializer

JSON_ERRORS = (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError)
"""The exceptions that JSON encoding or decoding raises for a value that does not match its type."""

_CONTAINERS = (Counter, OrderedDict, defaultdict, deque)


def is_model(kind: Any) -> bool:
    """Return whether `kind` is a pydantic model class. This does not import pydantic, because a program that
    has a model has already done so."""
    pydantic = sys.modules.get("pydantic")
    is_class = isinstance(kind, type) and get_origin(kind) is None
    return pydantic is not None and is_class and issubclass(kind, pydantic.BaseModel)


def is_supported(kind: Any) -> bool:
    """Return whether `kind` is one of the types that this module adds to those that msgspec can decode."""
    return is_model(kind) or (get_origin(kind) or kind) in _CONTAINERS


def json_decoder(kind: Any) -> Callable[[bytes], Any]:
    """Return a function that decodes JSON as `kind`. It raises ValueError or msgspec.DecodeError for data
    that does not match the type."""
    if is_model(kind):
        return _serializer(kind).decode
    return msgspec.json.Decoder(kind, dec_hook=_decode_other).decode


@cache
def _serializer(model: Any) -> Serializer[Any]:
    from streamkeep.serializers.pydantic import PydanticSerializer

    return PydanticSerializer(model)


def _encode_other(value: Any) -> Any:
    if is_model(type(value)):
        model: type = type(value)
        return msgspec.Raw(_serializer(model).encode(value))
    if isinstance(value, deque):
        return list(value)
    raise TypeError(f"an object of type {type(value).__name__} cannot be written as JSON")


def _decode_other(kind: Any, value: Any) -> Any:
    if kind is object:
        return value
    if is_model(kind):
        return _serializer(kind).decode(encode_json(value))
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


encode_json = msgspec.json.Encoder(enc_hook=_encode_other).encode
