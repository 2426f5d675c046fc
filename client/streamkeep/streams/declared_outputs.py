"""Refuses output values that their declared type would read back as something else.

msgspec writes all fields of a subclass, so a `StoredUser` would publish its password hash where a
`PublicUser` is declared. The check looks at the classes in a whole column at a time, and only at fields
that are declared to hold records, so that it costs next to nothing. This module performs no I/O.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from operator import attrgetter
from typing import Any

from streamkeep.streams.codecs import Codec
from streamkeep.streams.json_types import is_model, model_serializer
from streamkeep.streams.shapes import classes_in, field_names, fields_of, is_record

_COLLECTIONS = (list, tuple, set, frozenset, deque)


class DeclaredOutput:
    """Chooses how to encode the values of an output whose format is `codec`."""

    def __init__(self, codec: Codec) -> None:
        self._encode = codec.encode
        self._holders: dict[type, list[str]] = {}
        """For each class of record in the declared type, its fields that can hold further records."""
        if codec.name != "json":
            return
        for kind in _records_in(codec.type):
            self._holders[kind] = [each.name for each in fields_of(kind) if _records_in(each.type)]

    def encoder(self, values: Sequence[Any], kinds: set[type]) -> Callable[[Any], bytes]:
        """Return the function that encodes each of `values`, whose classes are `kinds`."""
        if self._holders:
            try:
                self._check(values, kinds)
            except ValueError:
                return self._encode_checked  # It finds the values that are at fault.
        return self._encode

    def _encode_checked(self, value: Any) -> bytes:
        self._check([value], {type(value)})
        return self._encode(value)

    def _check(self, values: Sequence[Any], kinds: set[type]) -> None:
        for kind in kinds:
            some = values if len(kinds) == 1 else [each for each in values if type(each) is kind]
            declared = next((each for each in kind.__mro__ if each in self._holders), None)
            if declared is None:
                if issubclass(kind, (dict, *_COLLECTIONS)):
                    parts: Iterable[Any] = map(dict.values, some) if issubclass(kind, dict) else some
                    self._check_column(list(chain.from_iterable(parts)))
            elif is_model(declared):
                for each in some:
                    model_serializer(declared)._check(each)
            else:
                _check_fields(kind, declared)
                for name in self._holders[declared]:
                    self._check_column(list(map(attrgetter(name), some)))

    def _check_column(self, values: Sequence[Any]) -> None:
        self._check(values, set(map(type, values)))


def _records_in(kind: Any) -> list[type]:
    return [each for _, each in classes_in(kind) if is_record(each)]


def _check_fields(kind: type, declared: type) -> None:
    if kind is not declared and (
        added := [it for it in field_names(kind) if it not in field_names(declared)]
    ):
        raise ValueError(
            f"a {kind.__name__} has fields that the declared {declared.__name__} lacks ({', '.join(added)}); "
            f"convert it to a {declared.__name__}, or declare its own class"
        )
