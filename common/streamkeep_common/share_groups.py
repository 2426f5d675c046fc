"""Names and defines the work queues behind Kafka's share groups. This module performs no I/O.

A share group has one queue for each topic. `QueueDefinition.share_group` says whose a queue is.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import sha256

from streamkeep_common.limits import MAX_GROUP_NAME
from streamkeep_proto.v1.queues_pb2 import QueueDefinition

SHARE_PROTOCOL_TYPE = "share"
"""The protocol type that identifies a share group in listings, unless the group is a classic one."""

DEAD_LETTER_TOPIC = "errors.deadletterqueue.topic.name"
COPY_RECORD = "errors.deadletterqueue.copy.record.enable"
DEAD_LETTER_CONFIGS = (DEAD_LETTER_TOPIC, COPY_RECORD)

_SEPARATOR = ".share."


def share_queue_name(group: str, topic: str) -> str:
    """Return the name of the queue through which a share group reads a topic.

    A name that is too long, or that another group and topic could also produce, ends with a digest.
    """
    name = f"{group}{_SEPARATOR}{topic}"
    if len(name) <= MAX_GROUP_NAME and name.find(_SEPARATOR) == name.rfind(_SEPARATOR):
        return name
    suffix = "~" + sha256(f"{topic}/{group}".encode()).hexdigest()[:32]  # No topic name has "~" or "/".
    return name[: MAX_GROUP_NAME - len(suffix)] + suffix


def share_queue_definition(group: str, topic: str) -> QueueDefinition:
    return QueueDefinition(topic=topic, share_group=group)


def owning_group(name: str, definition: QueueDefinition | None) -> str:
    """Return the name by which ACLs and selections know a group: a share group's name for its queues."""
    return name if definition is None else definition.share_group or name


def describe_offsets(ranges: Iterable[tuple[int, int]]) -> str:
    """Format ranges, which exclude their ends, for the log: `3,5-8`."""
    return ",".join(f"{start}-{end - 1}" if end - start > 1 else str(start) for start, end in ranges)


def possible_owners(name: str) -> list[str]:
    """Return the share groups that a queue of this name could belong to.

    This only decides who may learn where the name is hosted, and that it does not exist.
    """
    if _SEPARATOR not in name or len(name) > MAX_GROUP_NAME:
        return []
    return [name[:end] for end in range(1, len(name)) if name.startswith(_SEPARATOR, end)]
