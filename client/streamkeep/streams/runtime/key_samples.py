"""Reads a few keys of the sources, from which `topology/key_forms.py` learns how they are partitioned."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from itertools import islice

from streamkeep._cluster.client import Client
from streamkeep.consumer.consumer import Consumer
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.row_keys import key_columns
from streamkeep.streams.engine.columns import map_column
from streamkeep.streams.engine.step import Step
from streamkeep.streams.placement import hashed_bytes
from streamkeep.streams.rows import read_row_key
from streamkeep.streams.runtime.deployment_plan import Plan
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.postgres_topics import origins_with_row_keys
from streamkeep.streams.runtime.rollback import StoredRecords
from streamkeep.streams.topology.key_forms import (
    Copartitioned,
    Forms,
    KeySample,
    choose_forms,
    open_questions,
    own_rows,
)
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.partitioning import positive_murmur2

_logger = get_logger(__name__)

_SAMPLED_RECORDS = 100
_RESUMING_WAIT_S = 5.0


async def find_key_forms(client: Client, plan: Plan) -> Forms:
    """Return the recorded forms, and those of the steps that have none yet. Raises TopologyError."""
    graph, recorded = plan.layout.graph, plan.current.key_forms
    records, forms = StoredRecords(client, graph.app, plan.existing), dict(recorded)
    stored = plan.stored.internal.keys() - plan.renewed if plan.stored else set[str]()
    for part in open_questions(plan.layout):
        if all(topic in recorded for topic in part.internal_topics):
            continue
        has_run = not stored.isdisjoint(part.internal_topics)
        if (samples := await _samples(client, plan, part, has_run=has_run)) is None:
            continue
        unknown = [each.topic for each in part.sources if each.topic not in samples]
        # Steps that have run before may still be running elsewhere, with canonical keys.
        if unknown and not has_run and await _are_of_postgres(client, plan, unknown):
            samples |= dict.fromkeys(unknown, KeySample((), {}, is_of_postgres=True))
        used = {
            each.topic: recorded.get(each.topic)
            for each in part.receivers
            if each.topic in stored and any((await records.ends(each.topic)).values())
        }
        forms |= choose_forms(part, samples, used, stored)
    return forms


async def _samples(
    client: Client, plan: Plan, part: Copartitioned, *, has_run: bool
) -> dict[str, KeySample] | None:
    """Return None if steps that have run before cannot read their sources' oldest records now.

    They have no other need of those, which may be in a bucket that is down. They go on placing keys as
    before, and the check of each key stops a join that would miss rows.
    """
    samples = own_rows(plan.layout.graph)
    try:
        async with asyncio.timeout(_RESUMING_WAIT_S if has_run else None):
            for source in part.sources:
                if sample := await _sample(client, source, plan.existing.get(source.topic, 0)):
                    samples[source.topic] = sample
    except (TimeoutError, StreamkeepError) as error:
        if not has_run:
            raise
        topics = ", ".join(each.topic for each in part.sources)
        _logger.info("cannot read the first keys of %s, and will try at the next start: %r", topics, error)
        return None
    return samples


async def _are_of_postgres(client: Client, plan: Plan, topics: Sequence[str]) -> bool:
    if not all(each in plan.existing for each in topics):
        return False
    origins = await origin_ids(client, topics)
    return {each.hex() for each in origins.values()} <= await origins_with_row_keys(client)


async def _sample(client: Client, source: Step, count: int) -> KeySample | None:
    """Return None if the first records show nothing: they have no valid key, or another partitioner has
    placed one."""
    codec, columns, valid = source.key, tuple[str, ...](), dict[bytes, bytes]()
    for batch in await _first_batches(client, source.topic, count):
        columns = key_columns(batch.headers.get(0, ()))
        written = list(islice(filter(None, batch.keys or ()), _SAMPLED_RECORDS))
        hashed = [hashed_bytes(key, columns) for key in written]
        if any(positive_murmur2(key) % count != batch.topic_partition.partition for key in hashed):
            return None
        keys, errors = map_column(
            lambda key, names: codec.encode(read_row_key(codec, key, names)),
            written,
            [columns] * len(written),
        )
        valid |= {keys[index]: key for index, key in enumerate(hashed) if index not in errors}
    return KeySample(columns, valid) if valid else None


async def _first_batches(client: Client, topic: str, count: int) -> list[ConsumedBatch]:
    """Read enough records for a sample, or all that there are. Open transactions are not waited for."""
    found: list[ConsumedBatch] = []
    if not count:
        return found
    async with Consumer(client, reset="earliest") as consumer:
        ends = await consumer.end_offsets(TopicPartition(topic, each) for each in range(count))
        for partition in (each for each, end in ends.items() if end):
            await consumer.assign({partition: "earliest"})
            async with aclosing(consumer.batches(until={partition: ends[partition]})) as batches:
                async for batch in batches:
                    found.append(batch)
                    if sum(map(len, found)) >= _SAMPLED_RECORDS:
                        return found
    return found
