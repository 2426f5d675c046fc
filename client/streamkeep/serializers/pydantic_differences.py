"""Says how a pydantic model differs from the one that is read from its JSON, and what its author can do.

No message shows a value, which may be a secret.
"""

from __future__ import annotations

import dataclasses
from collections import deque
from collections.abc import Container, Iterable, Iterator, Mapping
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from types import NoneType
from typing import Any, get_args
from uuid import UUID

from pydantic import BaseModel, Secret, SecretBytes, SecretStr
from pydantic.fields import FieldInfo

_SEQUENCES = (list, tuple, deque)
_SCALARS = frozenset({str, int, float, bool, bytes, NoneType, date, Decimal, UUID})


def differences(sent: Any, read: Any, path: str, declared: Container[type]) -> Iterator[str]:
    """Yield a message for each difference. `declared` has the classes that the model's fields name."""
    if _is_identical(sent, read):
        return
    if _is_record(sent):
        yield from _of_records(sent, read, path, declared)
    elif isinstance(sent, Iterator):
        yield f"{path} is an iterator, whose items can be neither checked nor written twice; declare a list"
    elif _is_lookalike(sent, read):
        yield _changed(sent, read, path)
    elif isinstance(sent, Mapping) and isinstance(read, Mapping):
        if sent.keys() != read.keys():
            yield f"the keys of {path} would be read as other keys; declare their type, or use strings"
            return
        yield from _of_members(sent, read, path)
        for key, item in sent.items():
            yield from differences(item, read[key], f"{path}[...]", declared)
    elif isinstance(sent, _SEQUENCES) and isinstance(read, _SEQUENCES) and len(sent) == len(read):
        for index, pair in enumerate(zip(sent, read, strict=True)):
            yield from differences(*pair, f"{path}[{index}]", declared)
    elif not _is_same(sent, read):
        yield _changed(sent, read, path)
    elif isinstance(sent, set | frozenset):
        yield from _of_members(sent, read, path)


def _is_identical(sent: Any, read: Any) -> bool:
    """Return whether all parts are of the same common types, and equal. That is the usual case."""
    kind = type(sent)
    if kind is not type(read):
        return False
    if kind in _SCALARS:
        return bool(sent == read)
    if kind is list:
        return len(sent) == len(read) and all(map(_is_identical, sent, read))
    if kind is dict:
        has_same_names = list(sent) == list(read) and {str}.issuperset(map(type, sent))
        return has_same_names and all(map(_is_identical, sent.values(), read.values()))
    return isinstance(sent, BaseModel) and (
        _is_identical(vars(sent), vars(read)) and _is_identical(sent.model_extra, read.model_extra)
    )


def _is_lookalike(sent: Any, read: Any) -> bool:
    """Return whether these are of different enums or named tuples, which can be equal nevertheless."""
    return type(sent) is not type(read) and all(
        isinstance(each, Enum) or (isinstance(each, tuple) and hasattr(each, "_fields"))
        for each in (sent, read)
    )


def _of_members(sent: Iterable[Any], read: Iterable[Any], path: str) -> Iterator[str]:
    """Compare the members of two sets, or the keys of two dicts, which are known to be equal."""
    counterparts = {each: each for each in read}
    for each in sent:
        if _is_lookalike(each, counterpart := counterparts.get(each)):
            yield _changed(each, counterpart, f"{path}[...]")


def _of_records(sent: Any, read: Any, path: str, declared: Container[type]) -> Iterator[str]:
    kind, read_kind = type(sent), type(read)
    if kind is not read_kind:
        # A subclass that adds only methods may stand for its base, unless the model tells the two apart.
        if kind in declared or not (_is_record(read) and isinstance(sent, read_kind)):
            yield _changed(sent, read, path)
            return
        if added := [name for name in _written_names(kind) if name not in _written_names(read_kind)]:
            yield (
                f"{path} is a {kind.__name__}, which has fields that {read_kind.__name__} lacks "
                f"({', '.join(added)}); convert it to a {read_kind.__name__}, or declare its own class"
            )
            return
    if isinstance(sent, BaseModel):
        yield from _of_models(sent, read, path, declared)
    else:
        for name in _written_names(kind):
            yield from differences(getattr(sent, name), getattr(read, name), f"{path}.{name}", declared)


def _of_models(sent: BaseModel, read: BaseModel, path: str, declared: Container[type]) -> Iterator[str]:
    for name, field in type(sent).model_fields.items():
        value, read_value = vars(sent).get(name), vars(read).get(name)
        if _is_shorthand(value, read_value, field):
            continue
        for message in differences(value, read_value, f"{path}.{name}", declared):
            yield (
                f"{path}.{name} is excluded, so its value would be lost; send a model without that field"
                if field.exclude
                else message
            )
    yield from differences(sent.model_extra or {}, read.model_extra or {}, path, declared)


def _is_shorthand(value: Any, read: Any, field: FieldInfo) -> bool:
    """Return whether a text or number stands for the field's one type, such as a URL, UUID or Decimal.

    Programs leave such values in models, because neither defaults nor assignments are validated.
    """
    if isinstance(value, str) and value is field.default:
        return True
    if type(value) not in (str, int, float) or type(value) is type(read) or field.exclude:
        return False
    declared = [each for each in get_args(field.annotation) or [field.annotation] if each is not NoneType]
    return declared == [type(read)]


def _is_record(value: Any) -> bool:
    return isinstance(value, BaseModel) or dataclasses.is_dataclass(type(value))


def _written_names(kind: Any) -> list[str]:
    if issubclass(kind, BaseModel):
        return [*kind.model_fields, *kind.model_computed_fields]
    return [each.name for each in dataclasses.fields(kind)]


def _is_same(sent: Any, read: Any) -> bool:
    if isinstance(sent, datetime) and sent.utcoffset() is not None:
        sent = sent.astimezone(UTC)  # An ambiguous local time is never equal to a time in another zone.
    compare: object = type(sent).__eq__
    is_equal = sent == read
    if type(sent) is type(read) and (compare is object.__eq__ or not isinstance(is_equal, bool)):
        return True  # The class cannot tell, as for an array.
    return bool(is_equal) or (sent != sent and read != read)  # noqa: PLR0124 - NaN


def _changed(sent: Any, read: Any, path: str) -> str:
    if isinstance(sent, Secret | SecretStr | SecretBytes):
        return (
            f"{path} is a secret, which would be written as asterisks; to store it, give the field a "
            "serializer that returns get_secret_value()"
        )
    if type(sent) is type(read):
        return f"{path} would be read as another value; its validators and serializers must keep it as it is"
    return (
        f"{path} is a {type(sent).__name__}, but would be read as a {type(read).__name__}; declare its type, "
        "and give a union of models a discriminator"
    )
