"""The types and limits of work queues that brokers and clients share. This module does no I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from google.protobuf.unknown_fields import UnknownFieldSet

from streamkeep_common.errors import InvalidRequestError, InvalidTopicNameError
from streamkeep_common.topics import check_topic_name, is_internal
from streamkeep_proto.v1.queues_pb2 import OffsetRanges, QueueDefinition

PROTOCOL_TYPE = "queue"
"""The protocol type that identifies a work queue in listings of consumer groups."""

DEAD_LETTERS = -1
"""The partition number that stands for a work queue's dead-letter topic.

A queue identifies records by partition and offset alone, so -1 means partition 0 of that topic.
"""

MAX_HELD = 20_000
"""The most records that one consumer of a work queue can have leased (reserved for processing) at a time."""

MAX_DELAY_MS = 365 * 24 * 3_600_000

DUE_STEP_MS = 100
"""The delivery times of delayed records are rounded up to a multiple of this.

Adjacent records then tend to have the same delivery time, and can be stored as one offset range.
"""

DUE_HEADER = "streamkeep.due"
"""Its value is ms since 1970-01-01 UTC in decimal digits, or an ISO 8601 time with an offset."""

DEFAULT_MAX_FAILURES = 10
DEFAULT_MAX_LOSSES = 5
SUSPECT_LOSSES = 2
"""A record is suspected of crashing workers once it has been lost this many times in a row."""
STARTED_BIT = 1 << 31
"""Added to a record's crashes while it is marked as started, which puts them beyond every `max_losses`."""
DEFAULT_SESSION_TIMEOUT_MS = 300_000
"""A busy worker sends no heartbeats, and the connection of a dead one breaks, so its session is long."""
CONFIRMATION_LASTS_S = 10.0
"""How long a worker relies on an answered heartbeat. A host takes at least as long to miss a lost machine."""

QUEUE_HEADER = "error.queue"
"""The header in which a dead letter names its queue."""

OffsetRange = tuple[int, int, int]
"""A range of offsets in one partition, as (partition, first offset, offset after the last)."""


def queue_definition(
    queue: str, topic: str, *, order: str | None, delay_ms: int | None, dead_letters: str | None
) -> QueueDefinition:
    """Build a work queue's definition from the SDK's arguments. Raises ValueError if they are invalid."""
    if not queue:
        raise ValueError("a queue needs a name")
    if not isinstance(topic, str):
        raise TypeError(
            f"a queue has one topic, given by its name, not {topic!r}; use a queue for each topic"
        )
    if order not in (None, "key"):
        raise ValueError(f"order must be 'key' or None, not {order!r}")
    if delay_ms is not None and (type(delay_ms) is not int or not 0 <= delay_ms <= MAX_DELAY_MS):
        raise ValueError(f"delay_ms must be a whole number from 0 to {MAX_DELAY_MS}, not {delay_ms!r}")
    definition = QueueDefinition(
        topic=topic,
        orders_by_key=order == "key",
        delay_ms=delay_ms,
        dead_letters=f"{queue}.dead" if dead_letters is None else dead_letters,
    )
    try:
        check_definition(definition)
    except (InvalidRequestError, InvalidTopicNameError) as error:
        raise ValueError(f"queue {queue!r} has an invalid definition: {error.message}") from None
    return definition


def check_definition(definition: QueueDefinition) -> None:
    """Raise InvalidRequestError or InvalidTopicNameError unless a queue can have this definition."""
    if unknown := UnknownFieldSet(definition):
        raise InvalidRequestError(
            f"the queue's definition has field {unknown[0].field_number}, which this broker version does not "
            "support; upgrade the cluster first"
        )
    group = definition.share_group
    if group and (definition.dead_letters or definition.orders_by_key or definition.HasField("delay_ms")):
        raise InvalidRequestError("a share group's queue cannot have dead letters, an order or a delay")
    for name in topics_of(definition):
        if is_internal(name):
            raise InvalidRequestError(f"a queue cannot use the internal topic {name[:40]!r}")
        check_topic_name(name)
    if definition.topic == definition.dead_letters:
        raise InvalidRequestError(f"a queue cannot send dead letters to its own topic {definition.topic}")
    if not 0 <= definition.delay_ms <= MAX_DELAY_MS:
        raise InvalidRequestError(f"delay_ms must be from 0 to {MAX_DELAY_MS}, not {definition.delay_ms}")


def topics_of(definition: QueueDefinition) -> list[str]:
    """Return the names of a queue's topic and, unless it is a share group's, of its dead-letter topic."""
    return [definition.topic] if definition.share_group else [definition.topic, definition.dead_letters]


def describe_definition(definition: QueueDefinition) -> str:
    """Format a queue's definition as the SDK arguments that would create it."""
    if definition.share_group:
        return f"(topic={definition.topic!r}, share_group={definition.share_group!r})"
    order = "key" if definition.orders_by_key else None
    delay_ms = definition.delay_ms if definition.HasField("delay_ms") else None
    return f"(topic={definition.topic!r}, {order=}, {delay_ms=}, dead_letters={definition.dead_letters!r})"


def next_due_step(time_ms: int) -> int:
    return -(-time_ms // DUE_STEP_MS) * DUE_STEP_MS


def is_letter_of(queue: str, headers: Iterable[tuple[str, bytes | None]]) -> bool:
    """Return whether a record of a dead-letter topic belongs to the queue: it names that queue, or none."""
    named = dict(headers).get(QUEUE_HEADER)
    return named is None or named == queue.encode()


def offsets_in(ranges: Iterable[OffsetRange]) -> set[tuple[int, int]]:
    """Expand offset ranges into a set of individual offsets, each paired with its partition."""
    return {(partition, offset) for partition, start, end in ranges for offset in range(start, end)}


def consecutive(offsets: Sequence[int]) -> Iterator[tuple[int, int]]:
    """Yield the ranges of consecutive offsets in a strictly ascending list, each with an exclusive end.

    For example, [3, 4, 7] yields (3, 5) and (7, 8).
    """
    if not offsets:
        return
    start = previous = offsets[0]
    if offsets[-1] - start >= len(offsets):
        for offset in offsets:
            if offset > previous + 1:
                yield start, previous + 1
                start = offset
            previous = offset
    yield start, offsets[-1] + 1


def pack_ranges(ranges: Iterable[OffsetRange]) -> OffsetRanges:
    rows = [(partition, start, end - start) for partition, start, end in ranges]
    partitions, starts, lengths = zip(*rows, strict=True) if rows else ((), (), ())
    return OffsetRanges(partitions=partitions, starts=starts, lengths=lengths)


def unpack_ranges(ranges: OffsetRanges) -> list[OffsetRange]:
    columns = zip(ranges.partitions, ranges.starts, ranges.lengths, strict=True)
    return [(partition, start, start + length) for partition, start, length in columns]


def check_ranges(ranges: OffsetRanges) -> int:
    """Validate the offset ranges that a client sent, and return how many offsets they cover.

    Raises InvalidRequestError if they are invalid.
    """
    if not len(ranges.partitions) == len(ranges.starts) == len(ranges.lengths):
        raise InvalidRequestError(
            "the request's offset ranges must have equal numbers of partitions, starts and lengths"
        )
    if len(ranges.lengths) > MAX_HELD or (count := sum(ranges.lengths)) > MAX_HELD:
        raise InvalidRequestError(
            f"the offset ranges in a queue request may cover at most {MAX_HELD} offsets"
        )
    if 0 in ranges.lengths:
        raise InvalidRequestError("an offset range must not be empty")
    return count
