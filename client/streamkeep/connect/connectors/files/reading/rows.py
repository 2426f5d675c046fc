"""What the readers of all formats produce."""

from __future__ import annotations

from typing import NamedTuple

from streamkeep_common.limits import MAX_BATCH_BYTES

MAX_ROW_BYTES = MAX_BATCH_BYTES


class Row(NamedTuple):
    """A row as JSON or, if it has an error, as it was in the file."""

    line: int
    value: bytes
    error: str | None = None


class UnreadableError(Exception):
    """The rest of a file cannot be read. The message gives the line, the cause and the fix."""
