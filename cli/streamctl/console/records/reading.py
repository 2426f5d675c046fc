"""Reads ranges of offsets from a topic's partitions, for the console's searches."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing

from streamctl.cluster import Cluster
from streamctl.stalls import next_batch
from streamkeep import ConsumedBatch, Consumer, TopicPartition

FETCH_BUFFER_BYTES = 4 << 20
_STALL_TIMEOUT_S = 10.0


def consumer_of(cluster: Cluster, *, idle_timeout_ms: int | None = None) -> Consumer:
    return Consumer(
        cluster.client,
        reset="earliest",
        fetch_buffer_bytes=FETCH_BUFFER_BYTES,
        idle_timeout_ms=idle_timeout_ms,
    )


async def batches_in(
    consumer: Consumer, topic: str, windows: Mapping[int, range]
) -> AsyncGenerator[ConsumedBatch, None]:
    """Yield the batches in a range of offsets of each partition."""
    if windows:
        await consumer.assign({(topic, each): window.start for each, window in windows.items()})
        stops = {TopicPartition(topic, each): window.stop for each, window in windows.items()}
        async with aclosing(consumer.batches(until=stops)) as batches:
            while (batch := await next_batch(consumer, batches, _STALL_TIMEOUT_S, option=None)) is not None:
                yield batch
