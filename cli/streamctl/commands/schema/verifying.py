"""Implements `streamctl schema verify`, which decodes a topic's records and names those that are invalid."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from contextlib import aclosing
from typing import NamedTuple

from streamctl.cluster import Cluster
from streamctl.commands.consume.consuming import find_spans
from streamctl.commands.schema.access import timeout_ms
from streamctl.connection import ask
from streamctl.contexts.schema_registry import json_reader
from streamctl.errors import CommandError, ExitCode, as_command_error
from streamctl.invocation import Invocation
from streamctl.reports.table import Table
from streamctl.selection.offset_grammar import OffsetRange
from streamctl.stalls import next_batch
from streamctl.text import counted
from streamctl.ui.interrupts import raising_on_signals
from streamctl.ui.output import emit, note
from streamctl.ui.positions import parse_range
from streamctl.ui.progress import status_line
from streamkeep import ConsumedBatch, Consumer, TopicPartition
from streamkeep.serializers import SchemaRegistryError
from streamkeep.serializers.registry.json_reader import JsonReader


class Problem(NamedTuple):
    partition: int
    offset: int
    part: str
    problem: str


class Verification:
    """Counts the valid and invalid records of the batches that it is given, and keeps `limit` problems."""

    def __init__(self, reader: JsonReader, *, keys: bool, limit: int) -> None:
        self._reader = reader
        self._keys = keys
        self._limit = limit
        self.records = self.invalid = 0
        self.problems: list[Problem] = []
        self.schemas: Counter[int] = Counter()

    def take(self, batch: ConsumedBatch) -> None:
        """Judge a batch. It blocks to fetch new schemas, and raises SchemaRegistryError if that fails."""
        columns = {"key": batch.keys} if self._keys and batch.keys is not None else {}
        columns["value"] = batch.values
        for index, offset in enumerate(batch.offsets):
            found = [
                Problem(batch.partition, offset, part, problem)
                for part, column in columns.items()
                if (data := column[index]) is not None and (problem := self._problem(data))
            ]
            self.records += 1
            self.invalid += bool(found)
            self.problems += found[: self._limit - len(self.problems)]

    def _problem(self, data: bytes) -> str:
        try:
            self._reader.validate(data)
        except (ValueError, RecursionError) as error:
            return (str(error) or type(error).__name__).splitlines()[0][:500]
        self.schemas[self._reader.schema_id(data)] += 1
        return ""


def verify_topic(
    invocation: Invocation,
    registry: Mapping[str, str],
    *,
    topic: str,
    keys: bool,
    since: str | None,
    limit: int,
) -> None:
    wanted = parse_range("start", since, None)
    found = Verification(json_reader(registry, timeout_ms(invocation)), keys=keys, limit=limit)
    ask(invocation, lambda cluster: _read(cluster, topic, wanted, found, invocation.stall_timeout_s))
    problems, schemas = sorted(found.problems), sorted(found.schemas.items())
    data = {
        "topic": topic,
        "records": found.records,
        "invalid": found.invalid,
        "schemas": [{"id": schema_id, "records": count} for schema_id, count in schemas],
        "problems": [each._asdict() for each in problems],
    }
    ids = [schema_id for schema_id, _ in schemas]
    summary = Table(
        ("TOPIC", "RECORDS", "INVALID", "SCHEMA IDS"), [(topic, found.records, found.invalid, ids)]
    )
    details = [Table(("PARTITION", "OFFSET", "PART", "PROBLEM"), problems)] if problems else []
    emit(invocation, data, summary, *details)
    if found.invalid:
        listed = len({each[:2] for each in problems})
        more = f"; {listed:,} listed, raise --limit for more" if listed < found.invalid else ""
        raise CommandError(f"found {counted(found.invalid, 'invalid record')}{more}", ExitCode.UNHEALTHY)
    note("Every record fits its schema." if found.records else "There are no records to verify.")


async def _read(
    cluster: Cluster, topic: str, wanted: OffsetRange, found: Verification, timeout_s: float
) -> None:
    partitions = [TopicPartition(topic, each.partition) for each in (await cluster.topic(topic)).partitions]
    async with Consumer(cluster.client) as consumer:
        spans = await find_spans(consumer, partitions, wanted, until_end=True, stall_timeout_s=timeout_s)
        await consumer.assign(spans.starts)
        async with aclosing(consumer.batches(until=spans.stops)) as batches:
            with status_line(is_logged=True) as show:
                while (batch := await next_batch(consumer, batches, timeout_s)) is not None:
                    try:
                        with raising_on_signals():
                            found.take(batch)
                    except SchemaRegistryError as error:  # It must not be taken for the cluster's outage.
                        raise as_command_error(error) from error
                    show(f"{counted(found.records, 'record')}, {found.invalid:,} invalid")
