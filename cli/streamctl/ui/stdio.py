"""Makes the standard streams safe to use, so that a closed or failing one does not break a command."""

from __future__ import annotations

import io
import os
import sys
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer


class _Stderr(io.FileIO):
    """A stderr that ignores write errors, so that a full disk or a closed pipe cannot make a command fail."""

    def write(self, data: ReadableBuffer, /) -> int:
        try:
            return super().write(data)
        except OSError:
            return memoryview(data).nbytes


def prepare_streams() -> None:
    """Replace closed standard streams (`<&-`, `>&-`) with the null device, and ignore errors on stderr."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: SIM115 - for as long as the process lives
    original = sys.stderr
    raw = _Stderr(original.fileno(), "w", closefd=False)
    sys.stderr = io.TextIOWrapper(
        io.BufferedWriter(raw), encoding=original.encoding, errors=original.errors, line_buffering=True
    )


def close_stdout_quietly() -> None:
    """Redirect stdout to the null device, so that the flush at exit neither blocks nor fails."""
    try:
        descriptor = sys.stdout.fileno()
    except OSError:  # an in-memory stream
        return
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, descriptor)
    os.close(nowhere)
