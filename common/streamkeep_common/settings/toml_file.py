"""Reads the TOML files that users write, whichever editor saved them."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from streamkeep_common.limits import KIB, MIB
from streamkeep_common.text_files import text_of

if TYPE_CHECKING:
    from importlib.resources.abc import Traversable


class TomlError(ValueError):
    """A file is not valid TOML. `text` is its contents, if they could be decoded."""

    def __init__(self, message: str, text: str = "") -> None:
        super().__init__(message)
        self.text = text


def read_toml(path: Traversable, *, max_bytes: int = MIB) -> dict[str, Any]:
    """Return a file's tables. Raises OSError and TomlError."""
    import tomllib  # Imported lazily, to save memory in a server without a settings file.

    with path.open("rb") as file:
        data = file.read(max_bytes + 1)
    if len(data) > max_bytes:
        limit = f"{max_bytes // MIB} MiB" if max_bytes >= MIB else f"{max_bytes // KIB} KiB"
        raise TomlError(f"the file is larger than {limit}")
    text = ""
    try:
        text = text_of(data)
        return tomllib.loads(text)
    except (ValueError, RecursionError) as error:  # also raised for oversized or deeply nested values
        raise TomlError(f"{error}{_lookalike(str(error), text)}", text) from None


def _lookalike(message: str, text: str) -> str:
    """Name the character at which the parser stopped, if it is one that word processors and web pages use.

    A no-break space or a curly quote looks right in an editor, so a position alone explains nothing.
    """
    import unicodedata

    place = re.search(r"\(at line (\d+), column (\d+)\)$", message)
    if place is None:
        return ""
    line, column = int(place[1]), int(place[2])
    character = text.split("\n")[line - 1][column - 1 : column]
    if character.isascii() or character.isalnum():
        return ""
    name = unicodedata.name(character, "unnamed").lower()
    return f": the character there is U+{ord(character):04X} ({name}); delete it, or type a plain one instead"
