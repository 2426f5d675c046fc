"""The file in which a log directory remembers how far its broker has seen the metadata log. Blocking."""

from __future__ import annotations

import logging
from pathlib import Path

from streamkeep_broker.log.sealed_text import seal, unseal
from streamkeep_common.seams import Disk
from streamkeep_proto.v1.metadata_pb2 import MetadataPosition

POSITION_NAME = "metadata-position"

_TITLE = "streamkeep metadata position 1: cluster epoch, index, term, start of the term"

_logger = logging.getLogger(__name__)


def write_position(disk: Disk, directory: Path, position: MetadataPosition) -> None:
    """Replace the directory's file durably. Raises OSError."""
    numbers = f"{position.cluster_epoch} {position.index} {position.term} {position.term_time_ms}"
    disk.write_file(directory / POSITION_NAME, seal([_TITLE, numbers]))


def read_position(disk: Disk, directory: Path) -> MetadataPosition:
    """Return the stored position, or an empty one if the file is missing or damaged. Raises OSError."""
    try:
        title, numbers = unseal(disk.read_file(directory / POSITION_NAME))
        if title != _TITLE:
            raise ValueError(f"its first line is not {_TITLE!r}")
        epoch, index, term, time_ms = map(int, numbers.split(" "))
        return MetadataPosition(cluster_epoch=epoch, index=index, term=term, term_time_ms=time_ms)
    except FileNotFoundError:
        return MetadataPosition()
    except ValueError as error:
        _logger.error(
            "%s is damaged (%s): this start cannot tell from it whether the metadata has gone back in time",
            directory / POSITION_NAME,
            error,
        )
        return MetadataPosition()
