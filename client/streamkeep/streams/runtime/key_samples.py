"""Reads a few records of the sources, to learn how they are written, before any task starts."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from functools import partial
from itertools import islice

from streamkeep._cluster.client import Client
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.datatypes.row_keys import key_columns
from streamkeep.serializers import FetchesSchemas
from streamkeep.streams.engine.columns import Headers, map_column
from streamkeep.streams.engine.joins import (
    JOINED,
    goes_by_timestamps,
    is_captured,
    may_be_joined,
    refusals_of_captured_join,
)
from streamkeep.streams.engine.key_checks import KeyPlaces
from streamkeep.streams.engine.step import STATEFUL, Role, Step
from streamkeep.streams.errors import Refusal, TopologyError
from streamkeep.streams.options import Options
from streamkeep.streams.placement import Placements, hashed_bytes
from streamkeep.streams.refusals import refuse
from streamkeep.streams.rows import read_row_key
from streamkeep.streams.runtime.deployment_plan import Plan
from streamkeep.streams.runtime.earlier_results import origin_ids
from streamkeep.streams.runtime.loading import read_some
from streamkeep.streams.runtime.other_applications import all_applications
from streamkeep.streams.runtime.postgres_topics import origins_with_row_keys
from streamkeep.streams.runtime.registry import Registry
from streamkeep.streams.runtime.rollback import StoredRecords
from streamkeep.streams.topology.consent import how_to_accept, token_for
from streamkeep.streams.topology.key_forms import (
    Copartitioned,
    Forms,
    KeySample,
    choose_forms,
    open_questions,
    own_rows,
)
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import StreamkeepError
from streamkeep_common.partitioning import positive_murmur2

_logger = get_logger(__name__)

_SAMPLED_RECORDS = 100
_CHECKED_RECORDS = 1_000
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
    columns, valid = tuple[str, ...](), dict[bytes, bytes]()
    for batch in await read_some(client, source.topic, count, _SAMPLED_RECORDS):
        columns = key_columns(batch.headers.get(0, ()))
        hashed = {key: hashed_bytes(written, columns) for key, written in _valid_keys(source, batch).items()}
        if any(positive_murmur2(it) % count != batch.topic_partition.partition for it in hashed.values()):
            return None
        valid |= hashed
    return KeySample(columns, valid) if valid else None


async def check_new_steps(client: Client, plan: Plan, options: Options) -> None:
    """Raise TopologyError if the oldest or newest records of any partition would stop a new step. Its tasks
    check every record, but one of them may write results before another has met such a record.
    """
    stored = plan.existing.keys() - plan.renewed
    new = [
        it for it in plan.layout.graph.steps if it.role in STATEFUL - {Role.ORDER} and it.topic not in stored
    ]
    refusals = await _misplaced_keys(client, plan, new, options)
    for step in (each for each in new if each.role is Role.LOOKUP and goes_by_timestamps(each)):
        for table in (each.topic for each in step.inputs[1].upstream() if each.role is Role.SOURCE):
            batches = await read_some(client, table, plan.existing.get(table, 0), 1)
            if headers := list(filter(is_captured, (it for each in batches for it in each.headers.values()))):
                refusals += await _joined_rows(client, step, table, headers, options)
    refuse(refusals)


async def _joined_rows(
    client: Client, step: Step, table: str, headers: Sequence[Headers], options: Options
) -> list[Refusal]:
    """Refuse a join by time with a table whose captured rows have these headers, if they may be joined."""
    is_joined, token = await _is_written_by_join(client, table), token_for(table)
    if is_joined is None and any(map(may_be_joined, headers)) and token not in options.accepted:
        problem = (
            f"step '{step.name}' needs the earlier rows of '{table}', which may be a join of captured "
            "tables: 0.8.0 has written it, and its application is deleted or may not be read"
        )
        advice = f"Pass latest=True. If that application joined no tables, {how_to_accept(token)}."
        return [Refusal(problem, advice, step.declared_at)]
    return list(refusals_of_captured_join(step, [[*headers[0], JOINED]] if is_joined else headers))


async def _is_written_by_join(client: Client, topic: str) -> bool | None:
    """Ask the applications' descriptions, because 0.8.0 has not marked the results of a join of tables.
    Return None if none of them names the topic."""
    is_joined = None
    for app in await all_applications(client):
        if topic in app.outputs and (about := await Registry(client, app.name).about()):
            output = (about.table_outputs or {}).get(topic)
            tables = (it for name, it in about.internal.items() if not output or name in output.changelogs)
            is_joined = is_joined or any(len(each.copies) > 1 or each.has_foreign_keys for each in tables)
    return is_joined


async def _misplaced_keys(client: Client, plan: Plan, steps: list[Step], options: Options) -> list[Refusal]:
    layout, placements = plan.layout, Placements(plan.current.key_forms)
    samples, refusals = dict[Step, list[tuple[int, Collection[bytes]]]](), list[Refusal]()
    for step in steps:
        places = KeyPlaces(step, options, layout.partitions[step], placements.hashes(step.topic))
        try:
            for side, readers in enumerate(places.readers if places.is_needed else ()):
                for source in (each for each in readers if _can_sample(each, plan)):
                    if source not in samples:
                        samples[source] = await _keys_at_both_ends(client, source, plan)
                    for partition, keys in samples[source]:
                        places.check(keys, partition, side)
        except TopologyError as error:
            refusals += error.refusals
    return refusals


def _can_sample(reader: Step, plan: Plan) -> bool:
    """Return whether a new step gets all records of this topic, and their keys need no schema registry."""
    is_read_whole = reader.is_table or reader.topic not in plan.read
    is_source = reader.role is Role.SOURCE and reader.topic in plan.existing
    return is_source and is_read_whole and not isinstance(reader.key.serializer, FetchesSchemas)


async def _keys_at_both_ends(client: Client, source: Step, plan: Plan) -> list[tuple[int, Collection[bytes]]]:
    read = partial(read_some, client, source.topic, plan.existing[source.topic], _CHECKED_RECORDS)
    batches = await read() + await read(newest=True)
    return [(each.topic_partition.partition, _valid_keys(source, each)) for each in batches]


def _valid_keys(source: Step, batch: ConsumedBatch) -> dict[bytes, bytes]:
    """Return the bytes that the producer wrote for each of a batch's canonical keys."""
    codec, columns = source.key, key_columns(batch.headers.get(0, ()))
    written = list(islice(dict.fromkeys(filter(None, batch.keys or ())), _CHECKED_RECORDS))
    keys, errors = map_column(lambda key: codec.encode(read_row_key(codec, key, columns)), written)
    return {keys[index]: key for index, key in enumerate(written) if index not in errors}
