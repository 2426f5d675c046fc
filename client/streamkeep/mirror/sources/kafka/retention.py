"""Decides whether retention would delete records from a promoted mirror that Kafka still has. No I/O.

Retention is off while a topic is a mirror. Its limits were copied from Kafka, but the copy's batches and
segments have other sizes and boundaries there.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from streamkeep.mirror import codes
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.findings import Finding

UNLIMITED = -1


class Copy(NamedTuple):
    """What retention would find in one mirror partition."""

    size_bytes: int
    retention_bytes: int
    expired: range
    """The offsets that Kafka still has, before the first record that is younger than `retention_ms`."""
    group_offsets: Mapping[str, int]


def losses_of(copies: Mapping[TopicPartition, Copy]) -> list[Finding]:
    """Return one finding for each topic and cause of loss.

    Nearly every busy topic has some expired records, which Kafka too may delete at any moment. They are
    therefore a reason to refuse only while a group has not read them.
    """
    found: dict[tuple[str, str], Finding] = {}
    for partition, copy in sorted(copies.items(), key=lambda each: each[1].size_bytes):
        topic, number = partition
        if copy.retention_bytes != UNLIMITED and copy.size_bytes > copy.retention_bytes:
            why = (
                f"the mirror of {partition} takes {copy.size_bytes} bytes, more than its retention.bytes of "
                f"{copy.retention_bytes}"
            )
            found[topic, "size"] = codes.RETENTION_DELETES(topic=topic, partition=number, why=why)
        if not copy.expired:
            continue
        if behind := [group for group, offset in copy.group_offsets.items() if offset < copy.expired.stop]:
            why = f"group {min(behind)} has not read the records of {partition} older than its retention.ms"
            found[topic, "unread"] = codes.RETENTION_DELETES(
                topic=topic, partition=number, group=min(behind), offsets=copy.expired, why=why
            )
        else:
            found[topic, "age"] = codes.RETENTION_SOONER(topic=topic, partition=number, offsets=copy.expired)
    return [found[each] for each in sorted(found)]
