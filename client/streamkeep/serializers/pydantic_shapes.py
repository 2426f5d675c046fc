"""Converts the JSON that a pydantic model writes into JSON that the same model accepts.

The two can differ in three ways: a field's `serialization_alias` may not be its `validation_alias`, computed
fields are output only, and `Json[...]` fields accept only strings.

The conversion skips dataclasses, typed dicts and recursive generic models.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from types import UnionType
from typing import Annotated, Any, Union, get_args, get_origin

from pydantic import AliasChoices, BaseModel, Json, RootModel
from pydantic.fields import FieldInfo


class Shape:
    """Describes how the JSON that a Pydantic model serializes to differs from the JSON that it can parse,
    including in its nested models.
    """

    def __init__(self, model: type[BaseModel]) -> None:
        self._model = model
        self.has_json = False
        """Whether the model contains a `Json[...]` field."""
        self.is_read_as_written = True
        self._inspect(model, set())

    def as_read(self, written: Any) -> Any:
        """Convert JSON that the model wrote into JSON that it accepts. Parts that it already accepts are
        unchanged."""
        return _as_read(self._model, written)

    def _inspect(self, annotation: Any, seen: set[type[BaseModel]]) -> None:
        if _is_json(annotation):
            self.has_json, self.is_read_as_written = True, False
        if not _is_model(annotation):
            for part in get_args(annotation):
                self._inspect(part, seen)
        elif annotation not in seen:
            seen.add(annotation)
            if _computed(annotation) or _renamed(annotation):
                self.is_read_as_written = False
            for field in annotation.model_fields.values():
                self._inspect(_type_of(field), seen)


def _as_read(annotation: Any, written: Any) -> Any:
    if _is_json(annotation):
        return written if isinstance(written, str) else json.dumps(written)
    if _is_model(annotation):
        return _model_as_read(annotation, written)
    if get_origin(annotation) is Annotated:
        return _as_read(get_args(annotation)[0], written)
    if get_origin(annotation) in (Union, UnionType) and written is not None:
        read = (_as_read(part, written) for part in get_args(annotation))
        return next((each for each in read if each != written), written)
    return _items_as_read(get_args(annotation), written)


def _items_as_read(parts: Sequence[Any], written: Any) -> Any:
    """Convert each item of a JSON list or object that a model wrote into the form that the model accepts.
    `parts` are the type arguments of the field, such as `(str, Item)` for `dict[str, Item]`.
    """
    if isinstance(written, dict) and len(parts) == 2:
        return {name: _as_read(parts[1], item) for name, item in written.items()}
    if isinstance(written, list) and parts:
        is_positional = len(parts) == len(written) and parts[-1] is not Ellipsis
        types = parts if is_positional else [parts[0]] * len(written)
        return [_as_read(part, item) for part, item in zip(types, written, strict=True)]
    return written


def _model_as_read(model: type[BaseModel], written: Any) -> Any:
    if issubclass(model, RootModel):
        return _as_read(_type_of(model.model_fields["root"]), written)
    if not isinstance(written, dict):
        return written
    names, computed = _renamed(model), _computed(model)
    read = {names.get(name, name): item for name, item in written.items() if name not in computed}
    for name, field in model.model_fields.items():
        for alias in _read_names(model, name, field):
            if alias in read:
                read[alias] = _as_read(_type_of(field), read[alias])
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
