"""The file `topic-name` in a partition's directory, for a rebuild after the metadata is lost. Blocking.

An upgrade renames a user's topic that has the name of an internal topic, but its directories keep the old
name. Without this note, a rebuild would take its records for the brokers' own state.
"""

from __future__ import annotations

import logging
from pathlib import Path

from streamkeep_broker.log.sealed_text import seal, unseal
from streamkeep_broker.log.segment.files import read_beside
from streamkeep_common.seams import Disk

NAME = "topic-name"

_TITLE = "streamkeep topic name 1: it replaces the one in the directory's name"

_logger = logging.getLogger(__name__)


def keep_topic_name(disk: Disk, directory: Path, topic: str) -> None:
    """Write the note, unless the directory has it. Raises OSError."""
    if read_topic_name(disk, directory) != topic:
        disk.write_file(directory / NAME, seal([_TITLE, topic]))


def read_topic_name(disk: Disk, directory: Path) -> str:
    """Return the topic's new name, or "" if there is no intact note. Raises OSError."""
    try:
        _title, topic = unseal(read_beside(disk, directory / NAME))
    except FileNotFoundError:
        return ""
    except ValueError as error:
        _logger.warning("ignoring %s, which cannot be read: %s", directory / NAME, error)
        return ""
    return topic
