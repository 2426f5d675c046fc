"""Removes the custom options from `.proto` text. Confluent's registry never checks that they are defined."""

from __future__ import annotations

import re

_TOKEN = re.compile(
    r"""//[^\n]*+ | /\*.*?(?:\*/|\Z) | "(?:[^"\\\n]|\\.)*+"? | '(?:[^'\\\n]|\\.)*+'? | \w+ | \S""",
    re.DOTALL | re.VERBOSE,
)


def without_custom_options(text: str) -> str:
    """Return the text without `option (name) = ...;` and `[(name) = ...]`."""
    tokens = [each for each in _TOKEN.finditer(text) if not each[0].startswith(("//", "/*"))]
    pieces, done, at = [], 0, 0
    while at < len(tokens) - 1:
        first = tokens[at]
        if first[0] == "option" and tokens[at + 1][0] == "(":
            at = _next_outside_brackets(tokens, at, ";")
            kept = ""
        elif first[0] == "[":
            items = []
            while at < len(tokens) - 1 and tokens[at][0] != "]":
                start, at = tokens[at + 1], _next_outside_brackets(tokens, at + 1, ",]")
                items += [text[start.start() : tokens[at].start()]] * (start[0] != "(")
            kept = f"[{','.join(items)}]" if items else ""
        else:
            at += 1
            continue
        pieces += [text[done : first.start()], kept]
        done, at = tokens[at].end(), at + 1
    return "".join(pieces) + text[done:]


def _next_outside_brackets(tokens: list[re.Match[str]], start: int, wanted: str) -> int:
    depth = 0
    for at in range(start, len(tokens)):
        if not depth and tokens[at][0] in tuple(wanted):
            return at
        depth += (tokens[at][0] in ("[", "{")) - (tokens[at][0] in ("]", "}"))
    return len(tokens) - 1
