"""Reads and writes the JSON of Avro and JSON schemas, strictly and without rounding any number."""

from __future__ import annotations

import json
import math
import re
from typing import Any

from streamkeep._schema_formats.model import MAX_DEPTH, InvalidSchemaError

_STRING_OR_BRACKET = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[\[\]{}]', re.DOTALL)
_STRING_OR_COMMENT = re.compile(r'"(?:[^"\\]++|\\.)*+"?|(//[^\n]*+|/\*.*?\*/)|/\*.*', re.DOTALL)


class _Number(float):
    """A float that remembers how it was written."""

    __slots__ = ("text",)
    text: str


def load(text: str, *, is_strict: bool = True) -> Any:
    """Parse JSON. Raises `InvalidSchemaError`.

    With `is_strict`, NaN and repeated keys are errors too, since parsers disagree on them.
    """
    check_depth(_STRING_OR_BRACKET.findall(text))
    try:
        if not is_strict:
            return json.loads(text, parse_float=_any_number)
        return json.loads(text, object_pairs_hook=_object, parse_float=_number, parse_constant=_number)
    except ValueError as error:
        raise InvalidSchemaError(f"the schema is not valid JSON: {error}") from None


def without_comments(text: str) -> str:
    """Blank out `//` and `/* */` comments, so that errors keep their positions."""
    if "/*" not in text and "//" not in text:
        return text
    return _STRING_OR_COMMENT.sub(lambda found: re.sub(".", " ", found[1]) if found[1] else found[0], text)


def check_depth(tokens: list[str]) -> None:
    """Raise `InvalidSchemaError` if the brackets among `tokens` are nested too deeply."""
    depth = 0
    for token in tokens:
        depth += (token in ("[", "{")) - (token in ("]", "}"))
        if depth > MAX_DEPTH:
            raise InvalidSchemaError(f"the schema is nested more than {MAX_DEPTH} levels deep")


def dump(value: Any, *, sort_keys: bool = False) -> str:
    """Write JSON without spaces."""
    text = _dump(value, sort_keys=sort_keys)
    try:
        text.encode()
    except UnicodeEncodeError:
        raise InvalidSchemaError("the schema is not valid Unicode: it has an unpaired surrogate") from None
    return text


def excerpt(value: Any) -> str:
    """Show a value in a message, on one short line."""
    text = json.dumps(value)
    return text if len(text) <= 80 else f"{text[:77]}..."


def _dump(value: Any, *, sort_keys: bool) -> str:
    if isinstance(value, dict):
        keys = sorted(value) if sort_keys else value
        pairs = [f"{_scalar(key)}:{_dump(value[key], sort_keys=sort_keys)}" for key in keys]
        return "{" + ",".join(pairs) + "}"
    if isinstance(value, list):
        return "[" + ",".join([_dump(each, sort_keys=sort_keys) for each in value]) + "]"
    return value.text if isinstance(value, _Number) else _scalar(value)


_scalar = json.JSONEncoder(ensure_ascii=False).encode


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found: dict[str, Any] = {}
    for key, value in pairs:
        if key in found:
            raise ValueError(f"an object has the key {excerpt(key)} twice")
        found[key] = value
    return found


def _number(text: str) -> float:
    if not math.isfinite(number := _any_number(text)):
        raise ValueError(f"{text[:40]} is not a finite number")
    return number


def _any_number(text: str) -> float:
    number = _Number(text)
    number.text = text
    return number
