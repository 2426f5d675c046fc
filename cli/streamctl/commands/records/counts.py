"""Counts the records between two offsets.

Compaction and transactions leave gaps in the offsets, so in that case the records have to be read.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

from streamctl.selection.offset_grammar import Position
from streamctl.selection.partition_offsets import find_offsets, known_offsets, named_partitions
from streamkeep import Consumer, TopicPartition

if TYPE_CHECKING:
    from streamctl.cluster import Cluster

Span = tuple[int, int]


async def count_records(
    cluster: Cluster, names: Sequence[str], first: Position, last: Position
) -> dict[TopicPartition, tuple[int, int, int]]:
    """Count the records from `first` up to `last` in the named partitions, or in all if `names` is empty.

    Returns each partition's start offset, end offset and record count.
    """
    wanted = await named_partitions(cluster, names)
    starts = known_offsets(await find_offsets(cluster, wanted, first, isolation="read_committed"))
    stops = known_offsets(await find_offsets(cluster, wanted, last, isolation="read_committed"))
    spans = {
        each: (
            max(starts[each].resolve(first), starts[each].earliest),
            min(stops[each].resolve(last), stops[each].latest),
        )
        for each in wanted
    }
    counts = {each: max(end - begin, 0) for each, (begin, end) in spans.items()}
    sizes = await cluster.admin.replica_sizes()
    sparse = {
        each: span
        for each, span in spans.items()
        if counts[each]
        and any(
            max(replica.compacted_end, replica.markers_end) > span[0]
            for replica in sizes.get(each, {}).values()
        )
    }
    if sparse:
        counts |= await _read(cluster, sparse)
    return {each: (*span, counts[each]) for each, span in spans.items()}


async def _read(cluster: Cluster, spans: Mapping[TopicPartition, Span]) -> dict[TopicPartition, int]:
    counts = dict.fromkeys(spans, 0)
    async with Consumer(cluster.client) as consumer:
        await consumer.assign({each: begin for each, (begin, _) in spans.items()})
        async for batch in consumer.batches(until={each: end for each, (_, end) in spans.items()}):
            counts[batch.topic_partition] += len(batch)
    return counts
