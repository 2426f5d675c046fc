"""Makes a program end with status 120 if a producer that it never closed has lost records.

An exit handler cannot raise, and `os._exit` would lose what the program's own files still buffer. But Python
ends with status 120 if its last flush of a standard stream fails (see `sys.exit`), so that flush is made to
fail. Everything else about the exit stays as it is.
"""

from __future__ import annotations

import atexit
import sys
from collections.abc import Callable
from typing import Any, TextIO

from streamkeep_common.platforms import at_fork

_REASON = "the program fails, because a producer that was not closed has lost records"

_losses: list[Callable[[], int]] = []


def fail_at_exit(count_lost: Callable[[], int]) -> None:
    """The count is repeated at exit, because the program may yet get the errors from their deliveries."""
    if count_lost():
        _losses.append(count_lost)


class _FailingAtTheEnd:
    """A stream that works as before, until the interpreter flushes it after the last exit handler."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)

    def flush(self) -> None:
        self._stream.flush()
        if sys.is_finalizing():
            raise OSError(_REASON)


@atexit.register  # The modules that deliver at exit import this one, so their handlers run earlier.
def set_exit_status() -> None:
    has_failed_anyway = getattr(sys, "last_value", None) is not None
    if not has_failed_anyway and sys.stderr is not None and any(count() for count in _losses):
        sys.stderr = _FailingAtTheEnd(sys.stderr)
        sys.stderr.write(f"streamkeep: {_REASON}\n")


at_fork(after_in_child=_losses.clear)
