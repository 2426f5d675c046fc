"""Treats a dataclass as a schema: lists its settings and their help, and validates values against them."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import textwrap
from collections.abc import Iterable, Mapping
from difflib import get_close_matches
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any, NamedTuple, TypeVar, get_args, get_origin, get_type_hints

import msgspec

from streamkeep.connect.connector import SECRET
from streamkeep.connect.errors import Refused

T = TypeVar("T")


class Setting(NamedTuple):
    name: str
    annotation: Any
    default: object

    @property
    def is_required(self) -> bool:
        return self.default is dataclasses.MISSING

    @property
    def is_secret(self) -> bool:
        return _mentions_secret(self.annotation)

    def convert(self, value: object, *, from_text: bool = False) -> Any:
        """Convert a value to the setting's type, or raise Refused. With `from_text`, strings such as "5" and
        "true" are accepted as numbers and booleans."""
        _check_nested_names(self.annotation, value)
        try:
            return msgspec.convert(value, self.annotation, strict=not from_text, dec_hook=_convert_path)
        except msgspec.ValidationError as error:
            choices = [each for each in get_args(self.annotation) if isinstance(each, str) and each != SECRET]
            hint = f"; choose from {', '.join(choices)}" if choices else ""
            raise Refused(f"setting '{self.name}': {error}{hint}") from None


def settings_of(kind: type) -> dict[str, Setting]:
    if not dataclasses.is_dataclass(kind):
        raise Refused(f"{kind.__name__} has to be a dataclass")
    hints = get_type_hints(kind, include_extras=True)
    return {
        each.name: Setting(each.name, hints[each.name], _default_of(each))
        for each in dataclasses.fields(kind)
        if each.init
    }


def check_names(kind: type, values: Mapping[str, object]) -> None:
    settings = settings_of(kind)
    for name in values:
        if name not in settings:
            raise Refused(f"unknown setting {name!r}{suggestion(name, settings)}")
    if missing := [repr(name) for name, each in settings.items() if each.is_required and name not in values]:
        raise Refused(f"missing setting {', '.join(missing)}")


def build(kind: type[T], values: Mapping[str, object], *, from_text: Iterable[str] = ()) -> T:
    """Create the dataclass `kind` from settings. Raises Refused, naming the setting, if one is invalid.

    For the settings named in `from_text`, strings such as "5" are also accepted as numbers and booleans.
    """
    check_names(kind, values)
    settings, texts = settings_of(kind), set(from_text)
    arguments = {name: settings[name].convert(each, from_text=name in texts) for name, each in values.items()}
    try:
        return kind(**arguments)
    except ValueError as error:
        raise Refused(str(error)) from None


def suggestion(name: str, known: Iterable[str]) -> str:
    names = sorted(known)
    if close := get_close_matches(name, names, n=1):
        return f"; did you mean '{close[0]}'?"
    return f"; expected one of {', '.join(names)}" if names else ""


def help_of(kind: type) -> dict[str, str]:
    """Return the docstring under each field, by name. Python discards these, so they are read from the
    source."""
    found = {}
    for base in filter(dataclasses.is_dataclass, reversed(kind.__mro__)):
        for statements in pairwise(_statements_of(base)):
            match statements:
                case ast.AnnAssign(target=ast.Name(id=name)), ast.Expr(value=ast.Constant(value=str(text))):
                    found[name] = " ".join(text.split())
    return found


def _statements_of(kind: Any) -> list[ast.AST]:
    try:
        source = textwrap.dedent(inspect.getsource(kind))
    except OSError:  # Installed without its source.
        return []
    return list(ast.iter_child_nodes(ast.parse(source).body[0]))


def _default_of(field: dataclasses.Field[object]) -> object:
    return field.default if field.default_factory is dataclasses.MISSING else field.default_factory()


def _mentions_secret(annotation: object) -> bool:
    arguments = get_args(annotation)
    return (get_origin(annotation) is Annotated and SECRET in arguments) or any(
        map(_mentions_secret, arguments)
    )


def _check_nested_names(annotation: object, value: object) -> None:
    """Raise Refused for unknown or missing settings in nested dataclasses. msgspec ignores unknown fields,
    which would hide a misspelling."""
    if isinstance(annotation, type) and dataclasses.is_dataclass(annotation) and isinstance(value, dict):
        check_names(annotation, value)
        for name, each in value.items():
            _check_nested_names(settings_of(annotation)[name].annotation, each)
        return
    origin, items = get_origin(annotation), [value]
    if isinstance(origin, type) and issubclass(origin, Iterable) and isinstance(value, dict | list):
        items = list(value.values() if isinstance(value, dict) else value)
    for argument in get_args(annotation):
        for item in items:
            _check_nested_names(argument, item)


def _convert_path(kind: type, value: Any) -> Path:
    if kind is not Path:
        raise TypeError(f"a setting cannot be of type {kind.__name__}")
    return Path(value)
