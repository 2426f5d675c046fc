"""SQL's rules for the key None: it is a group, and it matches nothing in a join. No I/O."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import reduce
from operator import or_
from types import GenericAlias, UnionType
from typing import Any, Union, get_args, get_origin

import msgspec

from streamkeep.streams.codecs import Codec, encode_by_type, key_codec
from streamkeep.streams.keys import encode_sorted

_JSON_NULL = b"null"
TEXT_NULL = b"\x00null"
"""It is valid UTF-8, so that readers of text can decode it, but no text in PostgreSQL can equal it."""


def with_null_key(codec: Codec) -> Codec:
    """Return a codec for the same keys and None. All other keys keep their bytes."""
    if codec.null_key is not None:
        return codec
    null_key = _JSON_NULL if codec.name == "json" and codec.encode is not encode_by_type else TEXT_NULL

    def encoding(encode: Callable[[Any], bytes]) -> Callable[[Any], bytes]:
        return lambda key: null_key if key is None else encode(key)

    def decoding(decode: Callable[[bytes], Any]) -> Callable[[bytes], Any]:
        return lambda data: None if data == null_key else decode(data)

    return replace(
        codec,
        encode=codec.encode if codec.encode is encode_sorted else encoding(codec.encode),
        decode=decoding(codec.decode),
        decode_json=codec.decode_json and decoding(codec.decode_json),
        null_key=null_key,
    )


def computed_key_codec(given: Any) -> Codec:
    """Return the codec for the keys that a function computes. Any part of a tuple may be None."""
    codec = key_codec(given)
    if (nullable := _with_null_parts(given)) == given:
        return codec
    wider = key_codec(nullable)
    if codec.defaults is None:  # Only reading depends on the type of such simple keys.
        return replace(codec, decode=wider.decode, decode_json=wider.decode_json)
    return replace(wider, type=given)


def _with_null_parts(kind: Any) -> Any:
    if get_origin(kind) is UnionType or get_origin(kind) is Union:
        return reduce(or_, map(_with_null_parts, get_args(kind)))
    if get_origin(kind) is not tuple:
        return kind
    return GenericAlias(
        tuple, tuple(it if it is ... else _with_null_parts(it) | None for it in get_args(kind))
    )


def has_null(codec: Codec, key: bytes) -> bool:
    """Return whether a serialized key or one of its parts is None."""
    if b"null" not in key:
        return False
    return key == TEXT_NULL or (codec.name == "json" and _contains_none(msgspec.json.decode(key)))


def _contains_none(value: Any) -> bool:
    parts = value.values() if isinstance(value, dict) else value if isinstance(value, list) else ()
    return value is None or any(map(_contains_none, parts))
