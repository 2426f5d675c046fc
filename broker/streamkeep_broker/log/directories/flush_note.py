"""The file in which a log directory remembers how fast its flushes have been. Blocking."""

from __future__ import annotations

import math
from pathlib import Path

from streamkeep_broker.log.sealed_text import seal, unseal
from streamkeep_common.seams import Disk

FLUSH_NOTE_NAME = "best-flush-time"

_TITLE = "streamkeep best flush time 1: microseconds"


def note_flush(disk: Disk, directory: Path, seconds: float) -> float:
    """Store this flush time if it is the best so far, and return the best. Raises OSError."""
    stored_s = _read(disk, directory)
    if seconds < stored_s:
        disk.write_file(directory / FLUSH_NOTE_NAME, seal([_TITLE, str(math.ceil(seconds * 1e6))]))
    return min(seconds, stored_s)


def _read(disk: Disk, directory: Path) -> float:
    """Return the stored time in seconds, or infinity if the file is missing or damaged. Raises OSError."""
    try:
        title, number = unseal(disk.read_file(directory / FLUSH_NOTE_NAME))
        return int(number) / 1e6 if title == _TITLE and 0 <= int(number) < 2**32 else math.inf
    except (FileNotFoundError, ValueError):  # it is measured again
        return math.inf
