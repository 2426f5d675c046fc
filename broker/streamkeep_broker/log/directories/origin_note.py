"""The file `origin` in a partition's directory, for a rebuild after the metadata is lost. Blocking.

It holds the id that a restored or mirrored topic had in the cluster where it was first created. Sinks and
Streams applications store their progress under that id.
"""

from __future__ import annotations

import logging
from pathlib import Path

from streamkeep_broker.log.sealed_text import seal, unseal
from streamkeep_broker.log.segment.files import read_beside
from streamkeep_common.inventory import parse_id
from streamkeep_common.seams import Disk

NAME = "origin"

_TITLE = "streamkeep origin 1: the topic's id where it was first created"

_logger = logging.getLogger(__name__)


def keep_origin(disk: Disk, directory: Path, origin_id: bytes) -> None:
    """Write the note, unless the directory has it. Raises OSError."""
    if read_origin(disk, directory) != origin_id:
        disk.write_file(directory / NAME, seal([_TITLE, origin_id.hex()]))


def read_origin(disk: Disk, directory: Path) -> bytes:
    """Return the origin id, or b"" if there is no intact note. Raises OSError."""
    try:
        _title, text = unseal(read_beside(disk, directory / NAME))
        return parse_id(text)
    except FileNotFoundError:
        return b""
    except ValueError as error:
        _logger.warning("ignoring %s, which cannot be read: %s", directory / NAME, error)
        return b""
