"""The name of a partition's directory: `<topic>-<partition>.<topic id in hex>`.

The name alone identifies the log, so no separate metadata file is needed. Because it includes the topic id, a
topic that is deleted and re-created never picks up its old files.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from streamkeep_common.limits import ID_BYTES

DELETED_SUFFIX = ".deleted"
DAMAGED_SUFFIX = ".damaged"
MISPLACED_SUFFIX = ".misplaced"
ORPHANED_SUFFIX = ".orphaned"

# File names are limited to 255 bytes and a topic name may have 249, so longer ones are shortened and marked.
_MAX_TOPIC_CHARACTERS = 190
_MAX_PARTITION = 2**31 - 1
_CUT_MARK = "~"  # not valid in topic names
_PATTERN = re.compile(r"(?P<topic>[a-zA-Z0-9._-]+~?)-(?P<partition>[0-9]{1,10})\.(?P<id>[0-9a-f]{32})")
_SET_ASIDE = re.compile(r"(?P<name>.+)\.[0-9]+\.(?:damaged|misplaced|orphaned)")


class PartitionName(NamedTuple):
    """The parts of a partition directory's name."""

    topic: str
    """The topic name, for display only. It is shortened if it has more than 190 characters."""
    partition: int
    topic_id: bytes

    @property
    def key(self) -> tuple[bytes, int]:
        """The topic id and partition number, which identify the log."""
        return self.topic_id, self.partition


def directory_name(topic_id: bytes, topic: str, partition: int) -> str:
    """Return the name of the directory that holds a partition's log."""
    assert len(topic_id) == ID_BYTES
    if len(topic) > _MAX_TOPIC_CHARACTERS:
        topic = topic[:_MAX_TOPIC_CHARACTERS] + _CUT_MARK
    return f"{topic}-{partition}.{topic_id.hex()}"


def parse_directory_name(name: str) -> PartitionName | None:
    """Parse a name built by `directory_name`. Return None for any other name."""
    match = _PATTERN.fullmatch(name)
    if match is None or int(match["partition"]) > _MAX_PARTITION:
        return None
    return PartitionName(match["topic"], int(match["partition"]), bytes.fromhex(match["id"]))


def parse_set_aside_name(name: str) -> PartitionName | None:
    """Parse the name of a log that a broker has set aside. Return None for any other name."""
    match = _SET_ASIDE.fullmatch(name)
    return None if match is None else parse_directory_name(match["name"])
