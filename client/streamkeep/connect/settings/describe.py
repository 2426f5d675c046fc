"""Describes a dataclass of settings for `streamctl connect plugins` and for the generated connector
documentation."""

from __future__ import annotations

import inspect
import json
from collections.abc import Mapping
from dataclasses import is_dataclass
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin

import msgspec

from streamkeep.connect.connector import SECRET, Source
from streamkeep.connect.settings.schema import Setting, help_of, settings_of

_NAMES = {str: "string", int: "integer", float: "number", bool: "boolean", Any: "any"}


class Described(NamedTuple):
    setting: str
    type: str
    default: str
    help: str


def describe_settings(kind: type) -> list[Described]:
    texts = help_of(kind)
    return [
        Described(name, _type_text(each.annotation), _default_text(each), texts.get(name, ""))
        for name, each in sorted(settings_of(kind).items(), key=lambda item: not item[1].is_required)
    ]


def direction_of(kind: type) -> str:
    return "source" if issubclass(kind, Source) else "sink"


def summary_of(kind: type) -> str:
    """Return the first paragraph of the class's docstring, on one line."""
    return " ".join((inspect.getdoc(kind) or "").partition("\n\n")[0].split())


def _default_text(setting: Setting) -> str:
    if setting.is_required:
        return "required"
    value = None if is_dataclass(setting.default) else msgspec.to_builtins(setting.default, enc_hook=str)
    return "" if value in (None, "", (), [], {}) else json.dumps(value)


def _type_text(annotation: Any) -> str:
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return "secret" if SECRET in arguments else _type_text(arguments[0])
    if origin is Literal:
        return " or ".join(map(json.dumps, arguments))
    if origin in (Union, UnionType):
        return " or ".join(_type_text(each) for each in arguments if each is not NoneType)
    if origin is None:
        return "table" if is_dataclass(annotation) else _NAMES.get(annotation, annotation.__name__.lower())
    container, item = ("table", arguments[-1]) if issubclass(origin, Mapping) else ("list", arguments[0])
    return container if item is Any else f"{container} of {_type_text(item)}"
