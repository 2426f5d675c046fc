"""Configures PyYAML for `-o yaml`, so that YAML 1.1 and 1.2 parsers read the output identically."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable

import yaml

from streamctl.escaping import escape_json

_WORD = re.compile(r"[A-Za-z_/][A-Za-z0-9_./-]*")
_KEYWORDS = frozenset(("true", "false", "null", "yes", "no", "on", "off", "y", "n"))


class _Dumper(yaml.SafeDumper):
    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:  # noqa: ARG002, FBT001
        """Indent a list under its key."""
        super().increase_indent(flow, indentless=False)

    def represent_str(self, data: str) -> yaml.ScalarNode:
        """Quote all but simple words. PyYAML would leave `1e3` and `y` bare, which other parsers misread."""
        is_plain = _WORD.fullmatch(data) and data.lower() not in _KEYWORDS
        return self.represent_scalar("tag:yaml.org,2002:str", data, style=None if is_plain else '"')

    def represent_list(self, data: Iterable[object]) -> yaml.SequenceNode:
        """Write a list of scalars on one line."""
        is_flat = not any(isinstance(item, dict | list) for item in data)
        return self.represent_sequence("tag:yaml.org,2002:seq", data, flow_style=is_flat)


_Dumper.add_representer(str, _Dumper.represent_str)
_Dumper.add_representer(list, _Dumper.represent_list)


def to_yaml(data: object) -> str:
    """Return YAML that is safe to show on a terminal, without a trailing newline."""
    plain = json.loads(json.dumps(data))  # only JSON's types, and no shared objects to become aliases
    text = yaml.dump(plain, Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=sys.maxsize)
    return escape_json(text.removesuffix("\n").removesuffix("\n..."))
