"""Reads the secrets that settings files refer to as ${env:NAME} and ${file:PATH}."""

from __future__ import annotations

import os
import re
from pathlib import Path

from streamkeep_common.limits import MIB

REFERENCE = re.compile(r"\$(\$?)\{(\w+):([^}]*)\}")
"""Matches a placeholder such as `${env:NAME}`. The groups are an optional escaping `$`, the kind and the
name.
"""


def resolve_references(text: str) -> str:
    """Replace each `${env:NAME}` or `${file:PATH}` in `text` with the variable's value or the file's
    contents. A leading `$$` escapes a placeholder. Raises ValueError or OSError if a value cannot be read.
    """

    def look_up(reference: re.Match[str]) -> str:
        escape, kind, name = reference.groups()
        if escape:
            return reference[0][1:]
        check_kind(kind)
        return read_variable(name) if kind == "env" else read_file(Path(name), name)

    return REFERENCE.sub(look_up, text)


def check_kind(kind: str) -> None:
    """Raise ValueError unless the kind of a reference is "env" or "file"."""
    if kind not in ("env", "file"):
        raise ValueError(f"unknown reference ${{{kind}:...}}; use ${{env:NAME}} or ${{file:PATH}}")


def read_variable(name: str) -> str:
    """Return the value of an environment variable. Raises ValueError if it is not set."""
    if name not in os.environ:
        raise ValueError(f"the environment variable {name} is not set")
    return os.environ[name]


def read_file(path: Path, name: str) -> str:
    """Return the text of a secret file without a byte order mark or trailing line breaks.

    Errors refer to the file as `name`.

    Raises FileNotFoundError if there is no such regular file, and ValueError if its content is unusable.
    """
    if not path.is_file():
        raise FileNotFoundError(f"the secret file {name} does not exist or is not a regular file")
    with path.open("rb") as file:
        content = file.read(MIB + 1)
    if len(content) > MIB:
        raise ValueError(f"the secret file {name} is larger than 1 MiB")
    try:
        return content.decode("utf-8-sig").rstrip("\r\n")
    except UnicodeDecodeError:
        raise ValueError(f"the secret file {name} is not UTF-8") from None
