"""The file `tier` in a partition's directory, which says that the log continues in a bucket. Blocking."""

from __future__ import annotations

import json
import logging
from pathlib import Path

from streamkeep_broker.log.segment.files import read_beside
from streamkeep_common.inventory import TierNote, tier_note
from streamkeep_common.seams import Disk

NAME = "tier"

_logger = logging.getLogger(__name__)


def write_tier_note(disk: Disk, directory: Path, note: TierNote) -> None:
    """Raises OSError."""
    disk.write_file(directory / NAME, json.dumps(note._asdict()).encode())


def read_tier_note(disk: Disk, directory: Path) -> TierNote | None:
    """Return the note, or None if there is none that can be read. A broker then writes it again."""
    try:
        return tier_note(json.loads(read_beside(disk, directory / NAME)))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
        _logger.warning("ignoring %s, which cannot be read: %r", directory / NAME, error)
        return None
