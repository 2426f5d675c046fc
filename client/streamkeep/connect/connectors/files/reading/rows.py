"""The row and error types that the readers of all file formats share."""

from __future__ import annotations

from typing import NamedTuple

from streamkeep_common.limits import MAX_BATCH_BYTES

MAX_ROW_BYTES = MAX_BATCH_BYTES


class Row(NamedTuple):
    """One row of a file. `value` is its JSON or, if `error` is set, its original text. `types` is the
    record header that publishes the types of its fields, if the file has types.
    """

    line: int
    value: bytes
    error: str | None = None
    types: tuple[str, bytes] | None = None


class UnreadableError(Exception):
    """The rest of a file cannot be read. The message gives the line, the cause and the fix."""
