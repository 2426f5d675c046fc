"""The file in which a log directory remembers what its broker knew of the time. Blocking."""

from __future__ import annotations

import logging
from pathlib import Path

from streamkeep_broker.log.retention_clock import ClockNote
from streamkeep_broker.log.sealed_text import seal, unseal
from streamkeep_common.seams import Disk

CLOCK_NOTE_NAME = "trusted-time"

_TITLE = "streamkeep trusted time 1, in milliseconds: trusted time, doubted time, how long it has stood"

_logger = logging.getLogger(__name__)


def write_clock_note(disk: Disk, directory: Path, note: ClockNote) -> None:
    """Replace the directory's file durably. Raises OSError."""
    disk.write_file(directory / CLOCK_NOTE_NAME, seal([_TITLE, *map(str, note)]))


def read_clock_note(disk: Disk, directory: Path) -> ClockNote | None:
    """Return the note, or None if it is missing or damaged. Raises OSError."""
    path = directory / CLOCK_NOTE_NAME
    try:
        title, trusted_ms, doubted_ms, stood_ms = unseal(disk.read_file(path))
        if title != _TITLE:
            raise ValueError(f"its first line is not {_TITLE!r}")
        return ClockNote(int(trusted_ms), int(doubted_ms), int(stood_ms))
    except FileNotFoundError:
        return None
    except ValueError as error:
        _logger.warning("%s is damaged (%s), so expiry may pause for an hour", path, error)
        return None
