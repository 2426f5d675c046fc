"""The files in a partition's directory by which a broker remembers damage after a restart. Blocking."""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from streamkeep_broker.log.segment.files import read_beside
from streamkeep_common.seams import Disk

IN_LOG = "log-damage"
IN_BUCKET = "tier-damage"

_logger = logging.getLogger(__name__)


def write_damage_note(disk: Disk, path: Path, damages: Mapping[str, int]) -> None:
    """Record each error with an offset that gives it, or remove the note if there is none. Raises OSError."""
    if damages:
        disk.write_file(path, json.dumps(damages).encode())
    else:
        with suppress(FileNotFoundError):
            disk.remove_file(path)


def read_damage_note(disk: Disk, path: Path) -> dict[str, int]:
    """Return what the note records, or nothing if there is no note that can be read."""
    try:
        return {text: int(offset) for text, offset in json.loads(read_beside(disk, path)).items()}
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        _logger.warning("ignoring %s, which cannot be read: %r", path, error)
        return {}
