"""Encodes the application's keys and values as bytes.

All records of a call are encoded before any is buffered, so if one fails, none is sent.

This module performs no I/O. Serializers that use a schema registry make their own requests to it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Literal

from streamkeep._program.user_functions import check_methods
from streamkeep._program.user_values import partition_number
from streamkeep.producer.record import ProducerRecord
from streamkeep.serializers import BYTES, FetchesSchemas, SchemaRegistryError, Serializer
from streamkeep_common.errors import RecordEncodeError

Field = Literal["key", "value"]


class RecordEncoder:
    """Encodes keys and values, each with its own serializer. Raises RecordEncodeError if one fails."""

    def __init__(self, key_serializer: Serializer[Any], value_serializer: Serializer[Any]) -> None:
        check_methods((key_serializer, value_serializer), "encode")
        self._serializers: dict[Field, Serializer[Any]] = {"key": key_serializer, "value": value_serializer}
        self.unprepared = [each for each in self._serializers.values() if isinstance(each, FetchesSchemas)]
        """The serializers that have yet to get their schema from a registry."""

    async def prepare(self) -> None:
        """Have the serializers register or fetch their schemas. Raises SchemaRegistryError."""
        for each in self.unprepared:
            await each.prepare_to_encode()
        self.unprepared = []

    def record(self, record: ProducerRecord[Any, Any], index: int = 0) -> ProducerRecord[bytes, bytes]:
        """Encode a record's key and value. `index` is the record's position in a `send_many` call, which
        RecordEncodeError reports.
        """
        topic = record.topic
        return ProducerRecord(
            topic,
            self.field(topic, "value", record.value, index),
            self.field(topic, "key", record.key, index),
            record.headers,
            record.timestamp_ms,
            None if record.partition is None else partition_number(record.partition),
        )

    def field(self, topic: str, field: Field, item: Any, index: int = 0) -> bytes | None:
        """Encode one key or value."""
        return self.column(topic, field, (item,), index)[0]

    def column(
        self, topic: str, field: Field, column: Sequence[Any], first_index: int = 0
    ) -> Sequence[bytes | None]:
        """Encode a column of keys or values."""
        serializer = self._serializers[field]
        if serializer is BYTES:
            return column
        encode = serializer.encode
        encoded: list[bytes | None] = []
        try:
            for item in column:
                encoded.append(None if item is None else _bytes(encode(item)))  # noqa: PERF401 - length needed
        except SchemaRegistryError:
            raise
        except Exception as error:
            index = first_index + len(encoded)
            reason = (str(error) or type(error).__name__).splitlines()[0]
            message = (
                f"the {field} of a record for '{topic}' cannot be written as {serializer.name}: {reason}"
            )
            raise RecordEncodeError(message, topic=topic, field=field, index=index) from error
        return encoded


def _bytes(encoded: object) -> bytes:
    """Check a serializer's result. None is rejected because it would turn a value into a tombstone."""
    if encoded.__class__ is bytes:
        return encoded
    if isinstance(encoded, bytes):
        return bytes(encoded)
    raise TypeError(f"the serializer returned {type(encoded).__name__} instead of bytes")
