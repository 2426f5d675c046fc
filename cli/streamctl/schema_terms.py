"""What the `schema` commands and the console both accept. It needs no extra, so that help stays fast."""

from __future__ import annotations

import re

LEVELS = (*(each + end for each in ("BACKWARD", "FORWARD", "FULL") for end in ("", "_TRANSITIVE")), "NONE")


def parse_reference(text: str) -> tuple[str, str, int]:
    """Parse NAME=SUBJECT:VERSION. Raises ValueError."""
    if not (found := re.fullmatch(r"(.{1,2000}?)=(.{1,2000}):([1-9][0-9]{0,8})", text)):
        raise ValueError(f"'{text[:200]}' is not NAME=SUBJECT:VERSION")
    return found[1], found[2], int(found[3])
