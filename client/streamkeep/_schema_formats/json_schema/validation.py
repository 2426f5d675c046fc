"""Validates values against a JSON schema, whose references are resolved as the registry resolves them."""

from __future__ import annotations

import re
import sys
import unicodedata
from collections.abc import Iterator
from functools import cache
from itertools import groupby
from typing import Any

from jsonschema import ValidationError

from streamkeep._schema_formats.json_schema.loading import open_schema
from streamkeep._schema_formats.json_schema.nodes import compile_pattern
from streamkeep._schema_formats.model import Schema

_PART = re.compile(
    r"\\[pP](?:\{[\w=]*\}|[A-Z])|\\k<\w+>|\\u\{[0-9a-fA-F]+\}|\\.|\[\^\]|\(\?<(?=\w)|.", re.DOTALL
)
_PROPERTY_PREFIX = re.compile(r"Is|gc=|General_Category=")
_CATEGORIES = {
    **{"Letter": "L", "Uppercase_Letter": "Lu", "Lowercase_Letter": "Ll", "Mark": "M", "Number": "N"},
    **{"Decimal_Number": "Nd", "Punctuation": "P", "Symbol": "S", "Separator": "Z"},
}
_ASCII_CLASSES = {
    **{"Lower": "a-z", "Upper": "A-Z", "Alpha": "a-zA-Z", "Digit": "0-9", "Alnum": "a-zA-Z0-9"},
    **{"XDigit": "0-9a-fA-F", "ASCII": r"\x00-\x7f", "Print": " -~", "Graph": "!-~", "Blank": r" \t"},
    **{"Space": r" \t-\r", "Punct": r"!-/:-@\[-`{-~", "Cntrl": r"\x00-\x1f\x7f"},
}
"""Java's names."""


class Validator:
    """Raises `InvalidSchemaError`. Only a new schema is checked against its draft's metaschema."""

    def __init__(self, schema: Schema) -> None:
        self._opened = open_schema(schema)
        for document in self._opened.documents:
            _translate_patterns(document)

    def errors(self, value: Any) -> Iterator[ValidationError]:
        """Raises `Unresolvable` for a missing reference, and `re.error` for a pattern that Python lacks."""
        documents, draft, resolver = self._opened
        yield from draft({}).descend(value, documents[0], resolver=resolver)


class _Translated(str):
    """A pattern in Python's syntax, which messages show as its author wrote it."""

    __slots__ = ("written",)
    written: str

    def __repr__(self) -> str:
        return repr(self.written)


def _translate_patterns(part: Any) -> None:
    if isinstance(part, dict):
        if isinstance(part.get("pattern"), str):
            part["pattern"] = _in_python(part["pattern"])
        if isinstance(part.get("patternProperties"), dict):
            part["patternProperties"] = {_in_python(key): it for key, it in part["patternProperties"].items()}
    for each in part.values() if isinstance(part, dict) else part if isinstance(part, list) else ():
        _translate_patterns(each)


def _in_python(pattern: str) -> str:
    """Rewrite what only ECMAScript and Java have: Unicode classes, their named groups, and `[^]`."""
    if not isinstance(compile_pattern(pattern), re.error):
        return pattern
    parts, is_in_class = [], False
    for part in _PART.findall(pattern):
        if part[:2] in (r"\p", r"\P") and (
            ranges := _ranges(part[2:].strip("{}"), is_negated=part[1] == "P")
        ):
            parts.append(ranges if is_in_class else f"[{ranges}]")
        elif part.startswith(r"\k<"):
            parts.append(f"(?P={part[3:-1]})")
        elif part.startswith(r"\u{"):
            parts.append(rf"\U{int(part[3:-1], 16):08x}")
        else:
            parts.append(part if is_in_class else {"[^]": r"[\s\S]", "(?<": "(?P<"}.get(part, part))
            is_in_class = not part.endswith("]") or len(part) == 2 if is_in_class else part == "["
    translated = _Translated("".join(parts))
    translated.written = pattern
    return translated


@cache
def _ranges(name: str, *, is_negated: bool) -> str:
    """Return the inside of a character class for a general category or an ASCII class, or else ""."""
    bare = _PROPERTY_PREFIX.sub("", name, count=1)
    if name in _ASCII_CLASSES:
        is_member: Any = re.compile(f"[{_ASCII_CLASSES[name]}]").match
    elif re.fullmatch("[LMNPSZC][a-z]?", category := _CATEGORIES.get(bare, bare)):
        is_member = lambda each: unicodedata.category(each).startswith(category)  # noqa: E731
    else:
        return ""
    runs = groupby(range(sys.maxunicode + 1), lambda code: bool(is_member(chr(code))) != is_negated)
    spans = (list(run) for is_wanted, run in runs if is_wanted)
    return "".join(rf"\U{each[0]:08x}-\U{each[-1]:08x}" for each in spans)
