"""Converts the JSON that a pydantic model writes into JSON that the same model accepts.

The two can differ in three ways: a field's `serialization_alias` may not be its `validation_alias`, computed
fields are output only, and `Json[...]` fields accept only strings.

The conversion skips dataclasses, typed dicts and recursive generic models.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from types import UnionType
from typing import Annotated, Any, TypeAlias, Union, get_args, get_origin

from pydantic import AliasChoices, BaseModel, Json, RootModel
from pydantic.fields import FieldInfo

Convert: TypeAlias = Callable[[Any], Any]


class Shape:
    """Describes how the JSON that a Pydantic model serializes to differs from the JSON that it can parse,
    including in its nested models.
    """

    def __init__(self, model: type[BaseModel]) -> None:
        self.has_json = False
        """Whether the model contains a `Json[...]` field."""
        self.is_read_as_written = True
        self._models: dict[type[BaseModel], Convert] = {}
        self.as_read = self._converter(model)
        """Converts JSON that the model wrote into JSON that it accepts. Other JSON stays as it is."""

    def _converter(self, annotation: Any) -> Convert:
        if _is_json(annotation):
            self.has_json, self.is_read_as_written = True, False
            return lambda written: written if isinstance(written, str) else json.dumps(written)
        if _is_model(annotation):
            if annotation not in self._models:
                # The model may contain itself, and so need this before its own converter is complete.
                self._models[annotation] = lambda written: self._models[annotation](written)  # noqa: PLW0108
                self._models[annotation] = self._of_model(annotation)
            return self._models[annotation]
        origin, arguments = get_origin(annotation), get_args(annotation)
        if origin is Annotated:
            return self._converter(arguments[0])
        parts = list(map(self._converter, arguments))
        if all(each is _unchanged for each in parts):
            return _unchanged
        if origin in (Union, UnionType):
            return partial(_union_as_read, parts)
        return partial(_items_as_read, parts, is_variadic=arguments[-1] is Ellipsis)

    def _of_model(self, model: type[BaseModel]) -> Convert:
        if issubclass(model, RootModel):
            return self._converter(_type_of(model.model_fields["root"]))
        names, computed = _renamed(model), _computed(model)
        members = {
            alias: convert
            for name, field in model.model_fields.items()
            if (convert := self._converter(_type_of(field))) is not _unchanged
            for alias in _read_names(model, name, field)
        }
        if names or computed:
            self.is_read_as_written = False
        elif not members:
            return _unchanged
        return partial(_model_as_read, names, computed, members)


def _unchanged(written: Any) -> Any:
    return written


def _union_as_read(parts: Sequence[Convert], written: Any) -> Any:
    read = () if written is None else (convert(written) for convert in parts)
    return next((each for each in read if each != written), written)


def _items_as_read(parts: Sequence[Convert], written: Any, *, is_variadic: bool) -> Any:
    """Convert each item of a JSON list or object. `parts` has a converter for each type argument of the
    field, such as those for `str` and `Item` in `dict[str, Item]`.
    """
    if isinstance(written, dict) and len(parts) == 2:
        return {name: parts[1](item) for name, item in written.items()}
    if not isinstance(written, list):
        return written
    if len(parts) == len(written) and not is_variadic:
        return [convert(item) for convert, item in zip(parts, written, strict=True)]
    return list(map(parts[0], written))


def _model_as_read(
    names: Mapping[str, str], computed: set[str], members: Mapping[str, Convert], written: Any
) -> Any:
    if not isinstance(written, dict):
        return written
    read = {names.get(name, name): item for name, item in written.items() if name not in computed}
    for name, convert in members.items():
        if name in read:
            read[name] = convert(read[name])
    return read


def _renamed(model: type[BaseModel]) -> dict[str, str]:
    """For each field that the model writes under a name that it does not accept as input, map the written
    name to an accepted one.
    """
    names = {}
    for name, field in model.model_fields.items():
        written, read = field.serialization_alias or name, _read_names(model, name, field)
        if read and written not in read:
            names[written] = read[0]
    return names


def _read_names(model: type[BaseModel], name: str, field: FieldInfo) -> list[str]:
    """Return the JSON member names from which the model accepts this field. Aliases that point into nested
    objects (`AliasPath`) are omitted.
    """
    alias, config = field.validation_alias, model.model_config
    choices = alias.choices if isinstance(alias, AliasChoices) else [name if alias is None else alias]
    by_name = config.get("populate_by_name") or config.get("validate_by_name")
    return [each for each in (*choices, *([name] if by_name else [])) if isinstance(each, str)]


def _computed(model: type[BaseModel]) -> set[str]:
    """Return the names of the computed fields that must be removed from the model's JSON before it is
    validated, because the model would reject them or keep them as extra data.
    """
    if model.model_config.get("extra") not in ("forbid", "allow"):
        return set()
    return {field.alias or name for name, field in model.model_computed_fields.items()}


def _type_of(field: FieldInfo) -> Any:
    """Return a field's type with its `Json` marker, which pydantic stores separately as metadata."""
    return Annotated[field.annotation, Json] if any(map(_is_json_mark, field.metadata)) else field.annotation


def _is_json(annotation: Any) -> bool:
    is_marked = get_origin(annotation) is Annotated and any(map(_is_json_mark, get_args(annotation)[1:]))
    return is_marked or annotation is Json


def _is_json_mark(mark: Any) -> bool:
    return mark is Json or type(mark) is Json


def _is_model(annotation: Any) -> bool:
    return (
        isinstance(annotation, type) and get_origin(annotation) is None and issubclass(annotation, BaseModel)
    )
