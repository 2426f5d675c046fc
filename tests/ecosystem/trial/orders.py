"""The records that the programs of the ecosystem trial copy, and the comparison of a copy with its source."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from streamkeep.blocking import Consumer, Producer
from streamkeep.offsets import Isolation
from streamkeep.testing import Cluster
from streamkeep_common.seams.real.clock import RealClock

PARTITIONS = 3
_FIRST_TIMESTAMP_MS = RealClock().now_ms() - 60_000


class Order(NamedTuple):
    """Everything in a record that a faithful copy preserves."""

    partition: int
    key: bytes | None
    value: bytes | None
    timestamp_ms: int
    headers: tuple[tuple[str, bytes], ...]


def orders(first: int, end: int) -> list[Order]:
    """Return the orders with these numbers. Each value is unique, and a key has one partition."""
    return [
        Order(
            partition=number % 20 % PARTITIONS,
            key=f"customer-{number % 20}".encode(),
            value=f'{{"total": {number}, "note": "größe"}}'.encode(),
            timestamp_ms=_FIRST_TIMESTAMP_MS + number,
            headers=(("trace", str(number).encode()),),
        )
        for number in range(first, end)
    ]


def write(cluster: Cluster, topic: str, written: Iterable[Order]) -> None:
    """Write orders with the SDK, and wait for their acknowledgements."""
    with Producer(cluster.bootstrap) as producer:
        deliveries = [producer.send(topic, **order._asdict()) for order in written]
        for delivery in deliveries:
            delivery.result()


def read(cluster: Cluster, topic: str, isolation: Isolation = "read_committed") -> list[Order]:
    """Read a whole topic with the SDK."""
    with Consumer(cluster.bootstrap, isolation=isolation) as consumer:
        partitions = consumer.partitions_for(topic)
        consumer.assign(partitions, start="earliest")
        return [
            Order(record.partition, record.key, record.value, record.timestamp_ms, tuple(record.headers))
            for record in consumer.records(until=consumer.end_offsets(partitions))
        ]


def committed_offsets(cluster: Cluster, group: str, topic: str) -> dict[int, int]:
    """Return a group's committed offsets by partition."""
    with Consumer(cluster.bootstrap, group=group) as consumer:
        committed = consumer.committed(consumer.partitions_for(topic))
    return {each.partition: found.offset for each, found in committed.items() if found is not None}


def end_offsets(written: Iterable[Order]) -> dict[int, int]:
    """Return the end offsets of a topic that contains only these orders."""
    return dict(Counter(order.partition for order in written))


def assert_copied(topic: str, found: Sequence[Order], expected: Sequence[Order]) -> None:
    """Check that each partition has exactly the expected records, in the expected order."""
    missing, extra = Counter(expected) - Counter(found), Counter(found) - Counter(expected)
    assert not missing and not extra, (
        f"topic {topic} lacks {missing.total()} records and has {extra.total()} unexpected ones\n"
        f"missing: {list(missing)[:3]}\nunexpected: {list(extra)[:3]}"
    )
    in_partitions = [sorted(each, key=lambda order: order.partition) for each in (found, expected)]
    assert in_partitions[0] == in_partitions[1], f"topic {topic} has its records in a different order"
