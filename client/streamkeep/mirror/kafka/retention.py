"""Decides whether retention would delete records from a promoted mirror that Kafka still has. No I/O.

Retention is off while a topic is a mirror. Its limits were copied from Kafka, but the copy's batches and
segments have other sizes and boundaries there.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from streamkeep.topic_partition import TopicPartition

UNLIMITED = -1


class Copy(NamedTuple):
    """What retention would find in one mirror partition."""

    size_bytes: int
    retention_bytes: int
    expired: range
    """The offsets that Kafka still has, before the first record that is younger than `retention_ms`."""
    group_offsets: Mapping[str, int]


class Losses(NamedTuple):
    refusals: list[str]
    """Losses that a switchover does not accept."""
    warnings: list[str]


def losses_of(copies: Mapping[TopicPartition, Copy]) -> Losses:
    """Return one message for each topic and cause of loss.

    Nearly every busy topic has some expired records, which Kafka too may delete at any moment. They are
    therefore a reason to refuse only while a group has not read them.
    """
    refusals: dict[tuple[str, str], str] = {}
    warnings: dict[str, str] = {}
    for partition, copy in sorted(copies.items(), key=lambda each: each[1].size_bytes):
        topic = partition.topic
        if copy.retention_bytes != UNLIMITED and copy.size_bytes > copy.retention_bytes:
            refusals[topic, "size"] = (
                f"the mirror of {partition} takes {copy.size_bytes} bytes, more than its retention.bytes of "
                f"{copy.retention_bytes}"
            )
        if not copy.expired:
            continue
        if behind := [group for group, offset in copy.group_offsets.items() if offset < copy.expired.stop]:
            refusals[topic, "age"] = (
                f"group {min(behind)} has not read the records of {partition} older than its retention.ms"
            )
        else:
            warnings[topic] = (
                f"topic {topic} has records older than its retention.ms, which may be deleted here sooner "
                "than in Kafka"
            )
    return Losses(sorted(refusals.values()), sorted(warnings.values()))
