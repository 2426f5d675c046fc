"""Reads the states that an `agg` stored before aggregates were added to it.

A state is a tuple with one item for each aggregate. Aggregates are never removed, so its length tells which
version of the program wrote it.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import cache
from types import GenericAlias
from typing import Any, get_args, get_origin

import msgspec

from streamkeep.streams.codecs import Codec, state_codec
from streamkeep.streams.engine.reducers import AggReducer, Reducer


def reducer_codec(reducer: Reducer, stored_type: Any) -> Codec:
    """Return the codec for `stored_type`, which is the reducer's state type, or tuples and lists of it."""
    codec = state_codec(stored_type)
    if not isinstance(reducer, AggReducer):
        return codec
    decoder_for = cache(lambda names: _decoder(reducer, stored_type, names))

    def decode(data: bytes) -> Any:
        if not reducer.earlier_names:
            return codec.decode(data)
        for names in reducer.earlier_names:
            with suppress(ValueError, msgspec.DecodeError):
                return decoder_for(names)(data)
        return decoder_for(reducer.names)(data)

    return replace(codec, decode=decode)


def _decoder(reducer: AggReducer, stored_type: Any, names: tuple[str, ...]) -> Callable[[bytes], Any]:
    """Return a function that decodes only states with these aggregates, and leaves the others empty."""
    types = dict(zip(reducer.names, get_args(reducer.state_type), strict=True))

    def narrowed(kind: Any) -> Any:
        if kind is reducer.state_type:
            return GenericAlias(tuple, tuple(types[name] for name in names))
        origin = get_origin(kind)
        return kind if origin is None else GenericAlias(origin, tuple(map(narrowed, get_args(kind))))

    def widened(kind: Any, value: Any) -> Any:
        if kind is reducer.state_type:
            return tuple(map(dict(zip(names, value, strict=True)).get, reducer.names))
        if get_origin(kind) is list:
            return [widened(get_args(kind)[0], each) for each in value]
        return tuple(map(widened, get_args(kind), value)) if get_origin(kind) is tuple else value

    decode = state_codec(narrowed(stored_type)).decode
    return lambda data: widened(stored_type, decode(data))
