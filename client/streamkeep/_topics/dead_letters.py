"""The format of dead-letter records, which work queues and Connect share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from streamkeep_common.errors import BatchTooLargeError
from streamkeep_common.limits import KIB, MAX_BATCH_BYTES

if TYPE_CHECKING:
    from streamkeep.producer.delivery import Delivery
    from streamkeep.producer.producer import Producer

TOPIC_SETTINGS = {
    "cleanup_policy": "delete",
    "retention_ms": "-1",
    "retention_bytes": "-1",
    "timestamp_type": "create",
    "timestamp_before_max_ms": "-1",
    "timestamp_after_max_ms": "-1",
    "max_batch_bytes": str(MAX_BATCH_BYTES),
    "durability": "fsync",
    "unclean_leader_election": "off",
}
"""The settings of a dead-letter topic. Dead letters keep their original timestamps, so the topic has no
retention time, which would delete old ones immediately, and accepts timestamps in the future. The others keep
the cluster's defaults from deleting or refusing a letter.
"""

UNSENDABLE = (TypeError, ValueError, BatchTooLargeError)
"""The errors that a producer raises for a record that it cannot send."""

PREFIX = "error."
TRUNCATED = "error.truncated"
MAX_FACT_CHARACTERS = 4_000
_EXCERPT_BYTES = 64 * KIB


class FailedRecord(Protocol):
    """The parts of a record that its dead letter keeps."""

    @property
    def key(self) -> Any: ...
    @property
    def value(self) -> Any: ...
    @property
    def headers(self) -> Sequence[tuple[str, bytes]]: ...
    @property
    def timestamp_ms(self) -> int | None: ...


async def send_dead_letter(
    producer: Producer,
    topic: str,
    record: FailedRecord,
    facts: Mapping[str, str],
    partition: int | None = None,
) -> Delivery:
    """Send a failed record to the dead-letter topic, with an `error.` header for each entry of `facts`. If
    the record cannot be sent whole, for example because it is too large, send an excerpt with the header
    `error.truncated` instead.
    """
    headers = fact_headers(facts)
    try:
        return await producer.send(
            topic,
            record.value,
            key=record.key,
            headers=[*record.headers, *headers],
            timestamp_ms=record.timestamp_ms,
            partition=partition,
        )
    except UNSENDABLE:
        headers.append((TRUNCATED, b"true"))
        value, key = _excerpt(record.value), _excerpt(record.key)
        return await producer.send(topic, value, key=key, headers=headers, partition=partition)


def fact_headers(facts: Mapping[str, str]) -> list[tuple[str, bytes]]:
    return [
        (PREFIX + name, text[:MAX_FACT_CHARACTERS].encode(errors="replace")) for name, text in facts.items()
    ]


def _excerpt(item: object) -> bytes | None:
    if item is None:
        return None
    return (item if isinstance(item, bytes) else repr(item).encode())[:_EXCERPT_BYTES]
