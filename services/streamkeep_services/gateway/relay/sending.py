"""Stores the records of one request, and tells what became of each."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby

from streamkeep._cluster.client import Client
from streamkeep.producer.delivery import Deliveries, Delivery, may_be_stored, positions_of
from streamkeep.producer.producer import Producer, close_quietly
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import (
    BatchTooLargeError,
    BufferFullError,
    InvalidTimestampError,
    MissingKeyError,
    StreamkeepError,
)
from streamkeep_common.limits import MAX_HEADERS_PER_RECORD, MAX_TIMESTAMP_MS

_REFUSED_FOR_CONTENT = (BatchTooLargeError, InvalidTimestampError, MissingKeyError)


@dataclass(slots=True)
class NewRecords:
    """Records as columns. A column other than `values` may be empty, if no record has that field."""

    values: Sequence[bytes | None]
    keys: Sequence[bytes | None] = ()
    headers: Sequence[Sequence[tuple[str, bytes | None]]] = ()
    partitions: Sequence[int | None] = ()
    timestamps_ms: Sequence[int | None] = ()
    due_ms: Sequence[int | None] = ()
    due_after_ms: Sequence[int | None] = ()


class PartlyStoredError(Exception):
    """`outcomes` has a letter for each record: S (stored), N (not stored) or U (unknown)."""

    def __init__(self, reason: StreamkeepError, outcomes: str) -> None:
        super().__init__(reason, outcomes)
        self.reason, self.outcomes = reason, outcomes


async def store(client: Client, producer: Producer, topic: str, records: NewRecords) -> list[tuple[int, int]]:
    """Send the records with one of the client's producers, and return the partition and offset of each.

    Raises PartlyStoredError, or any other error if certainly no record was stored.
    """
    await _check(client, topic, records)
    now_ms = client.clock.now_ms()
    times_ms = [now_ms if each is None else each for each in records.timestamps_ms]
    sent: list[Deliveries] = []
    errors, interrupted = [], 0
    for partition, run in _runs(records):
        try:
            deliveries = await producer.send_many(
                topic,
                records.values[run],
                keys=records.keys[run] or None,
                headers=records.headers[run] or None,
                timestamps_ms=times_ms[run] or now_ms,
                partition=partition,
            )
        except StreamkeepError as error:
            errors.append(error)
            interrupted = 0 if isinstance(error, _REFUSED_FOR_CONTENT) else run.stop - run.start
            break
        sent.append(deliveries)
    for deliveries in sent:
        try:
            await deliveries
        except StreamkeepError as error:
            errors.append(error)
    if not errors:
        return list(chain.from_iterable(map(positions_of, sent)))
    outcomes = "".join(map(_outcome, chain.from_iterable(sent))) + "U" * interrupted
    if not outcomes.strip("N"):
        raise errors[0]
    raise PartlyStoredError(errors[0], outcomes.ljust(len(records.values), "N"))


def send_lone(producer: Producer, topic: str, records: NewRecords) -> Delivery | None:
    """Send a request with one plain record, or return None if that takes `store`, as when it must wait."""
    if len(records.values) != 1 or records.headers or records.timestamps_ms or records.partitions:
        return None
    try:
        return producer.send_nowait(topic, records.values[0], key=records.keys[0] if records.keys else None)
    except BufferFullError:
        return None


async def position_of(delivery: Delivery) -> tuple[int, int]:
    """Wait for the record of `send_lone`. Raises as `store` does."""
    try:
        stored = await delivery
    except StreamkeepError as error:
        if _outcome(delivery) == "N":
            raise
        raise PartlyStoredError(error, "U") from None
    return stored.partition, stored.offset


async def give_up(producer: Producer) -> None:
    """Close the producer at once. The requests whose records still wait each report their own failure."""
    await close_quietly(producer, timeout_ms=0)


async def _check(client: Client, topic: str, records: NewRecords) -> None:
    for index, headers in enumerate(records.headers):
        if len(headers) > MAX_HEADERS_PER_RECORD:
            raise ValueError(f"record {index} has more than {MAX_HEADERS_PER_RECORD} headers")
    for index, time_ms in enumerate(records.timestamps_ms):
        if not 0 <= (time_ms or 0) <= MAX_TIMESTAMP_MS:
            raise ValueError(
                f"timestamp_ms of record {index} must be from 0 to {MAX_TIMESTAMP_MS}, not {time_ms}"
            )
    named = [TopicPartition(topic, number) for number in set(records.partitions) if number is not None]
    await client.metadata.learn(named)
    view = await client.metadata.topic(topic, timeout_s=client.request_timeout_s)
    for each in named:
        view.partition(each.partition)


def _runs(records: NewRecords) -> Iterator[tuple[int | None, slice]]:
    """Yield the consecutive records that name the same partition, or none."""
    start = 0
    for partition, same in groupby(records.partitions or [None] * len(records.values)):
        yield partition, slice(start, start := start + len(list(same)))


def _outcome(delivery: Delivery) -> str:
    if (error := delivery.exception()) is None:
        return "S"
    return "U" if may_be_stored(delivery) and not isinstance(error, _REFUSED_FOR_CONTENT) else "N"
