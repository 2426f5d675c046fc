"""Writes rejected records to the dead-letter topic."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from streamkeep._topics.dead_letters import TOPIC_SETTINGS, send_dead_letter
from streamkeep.connect.context import Context
from streamkeep.connect.control.topics import ensure_topic
from streamkeep.connect.errors import Refused
from streamkeep.connect.records import Record, TopicSpec
from streamkeep.connect.settings.definition import Definition
from streamkeep.connect.settings.transforms import Transform, apply_transforms
from streamkeep.connect.tasks.progress import error_text
from streamkeep.connect.tasks.runtime import may_blame_record
from streamkeep.producer.delivery import Delivery
from streamkeep.producer.producer import Producer

_TOPIC = TopicSpec(settings=TOPIC_SETTINGS)


class FailedRecord(NamedTuple):
    record: Record
    error: Exception


class DeadLetters:
    """Sends a task's rejected records to its dead-letter topic, with headers that describe the error."""

    def __init__(self, definition: Definition, context: Context, producer: Producer) -> None:
        self._topic = definition.dead_letters
        self._replicas = definition.new_topics.replication_factor or 0
        self._context = context
        self._producer = producer

    async def create_topic(self) -> None:
        if self._topic:
            await ensure_topic(self._context.client, self._topic, _TOPIC, self._replicas)

    async def send(self, bad: FailedRecord, *, part: str, offset: str) -> Delivery:
        """Send a rejected record to the dead-letter topic. Raises Refused if the connector has none."""
        record, error = bad
        if not self._topic:
            where = f"a record for {record.topic}"
            if record.offset is not None:
                where = f"offset {offset} of {record.topic}/{part}"
            hint = "set 'dead_letters' to send such records to a dead-letter topic"
            raise Refused(f"{where} was rejected: {error_text(error)}; {hint}") from error
        facts = {
            "connector": self._context.name,
            "topic": str(record.topic),
            "part": part,
            "offset": offset,
            "type": type(error).__name__,
            "message": str(error),
        }
        redacted = {name: self._context.redact(text) for name, text in facts.items()}
        return await send_dead_letter(self._producer, self._topic, record, redacted)


def transform_all(
    transforms: Sequence[Transform], records: Sequence[Record]
) -> tuple[list[Record], list[FailedRecord]]:
    """Apply the transforms to all records. Return the results, which keep their input's offset, and the
    records on which a transform failed."""
    if not transforms:
        return list(records), []
    good, bad = [], []
    for record in records:
        try:
            results = apply_transforms(transforms, record)
        except Exception as error:
            if not may_blame_record(error):
                raise
            bad.append(FailedRecord(record, error))
        else:
            good += (
                results if record.offset is None else [_with_position_of(each, record) for each in results]
            )
    return good, bad


def _with_position_of(result: Record, origin: Record) -> Record:
    result.partition, result.offset = origin.partition, origin.offset
    if result.timestamp_ms is None:
        result.timestamp_ms = origin.timestamp_ms
    return result
