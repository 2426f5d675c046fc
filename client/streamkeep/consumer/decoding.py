"""Decodes the keys and values of a batch into the application's types.

If a record cannot be decoded, the decoder reports which one, and the caller decides how to move the
consumer's position. This module performs no I/O. Serializers that use a schema registry make their own
requests to it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Literal

from streamkeep.consumer.records import ConsumedBatch
from streamkeep.serializers import BYTES, FetchesSchemas, SchemaRegistryError, Serializer
from streamkeep_common.errors import RecordDecodeError

Column = Sequence[bytes | None]


class _Decoder:
    """Decodes either the keys or the values of a batch with one serializer."""

    def __init__(self, field: Literal["key", "value"], serializer: Serializer[Any]) -> None:
        self.field = field
        self.name = serializer.name
        self._decode: Callable[[bytes], Any] | None = None if serializer is BYTES else serializer.decode

    def column(self, column: Column) -> tuple[Sequence[Any], Exception | None]:
        """Decode a batch's keys or values, stopping at the first that fails. Returns the decoded items, and
        the error or None.
        """
        decode = self._decode
        if decode is None:
            return column, None
        values: list[Any] = []
        try:
            for data in column:
                values.append(None if data is None else decode(data))  # noqa: PERF401 - see its length below
        except SchemaRegistryError:  # The record is not at fault, so it must not be skipped.
            raise
        except Exception as error:  # Other errors are tied to their record, so that it can be skipped.
            return values, error
        return values, None


class SchemaGate:
    """Checks whether a consumer's serializers have fetched the schemas that a batch needs, so that the
    consumer can delay the batch until they have.
    """

    def __init__(self) -> None:
        self._serializers: list[tuple[str | None, Literal["key", "value"], FetchesSchemas]] = []

    def add(self, key_serializer: object, value_serializer: object, *, topic: str | None = None) -> None:
        """Register the key and value serializers of one topic, or of all topics. Serializers that use no
        schema registry are ignored.
        """
        if isinstance(key_serializer, FetchesSchemas):
            self._serializers.append((topic, "key", key_serializer))
        if isinstance(value_serializer, FetchesSchemas):
            self._serializers.append((topic, "value", value_serializer))

    def is_ready(self, batch: ConsumedBatch) -> bool:
        """Return whether the batch can be decoded without calling a schema registry."""
        if not self._serializers or batch.finished:
            return True
        return all(serializer.can_decode(column) for serializer, column in self._columns(batch))

    async def prepare(self, batch: ConsumedBatch) -> None:
        """Start fetching the batch's schemas, and wait briefly. Call this repeatedly until `is_ready` is
        true. Raises SchemaRegistryError if the registry rejects a request.
        """
        for serializer, column in self._columns(batch):
            await serializer.prepare(column)

    def _columns(self, batch: ConsumedBatch) -> Iterator[tuple[FetchesSchemas, Column]]:
        for topic, field, serializer in self._serializers:
            if topic in (None, batch.topic):
                yield serializer, batch.values if field == "value" else batch.keys or ()


class BatchDecoder:
    """Decodes keys and values, each with its own serializer."""

    def __init__(self, key_serializer: Serializer[Any], value_serializer: Serializer[Any]) -> None:
        self._key = _Decoder("key", key_serializer)
        self._value = _Decoder("value", value_serializer)
        self.schemas = SchemaGate()
        self.schemas.add(key_serializer, value_serializer)

    def decode(
        self, batch: ConsumedBatch[bytes, bytes]
    ) -> tuple[ConsumedBatch[Any, Any], RecordDecodeError | None]:
        """Decode a batch, stopping at the first record that fails. Returns the decoded records, and the error
        or None.
        """
        values, bad_value = self._value.column(batch.values)
        keys, bad_key = (None, None) if batch.keys is None else self._key.column(batch.keys)
        failure: RecordDecodeError | None = None
        if bad_key is not None and keys is not None and len(keys) <= len(values):
            failure = _failure(batch, len(keys), self._key, bad_key)
        elif bad_value is not None:
            failure = _failure(batch, len(values), self._value, bad_value)
        good = batch if failure is None else batch.split(failure.offset)[0]
        count = len(good)
        decoded: ConsumedBatch[Any, Any] = ConsumedBatch(
            batch.topic_partition,
            offsets=good.offsets,
            timestamps_ms=good.timestamps_ms,
            keys=None if keys is None else keys[:count],
            values=values[:count],
            headers=good.headers,
            leader_epoch=good.leader_epoch,
            next_offset=good.next_offset,
            size_bytes=good.size_bytes,
            finished=True,
            source=good.source,
        )
        return decoded, failure


def _failure(
    batch: ConsumedBatch[bytes, bytes], index: int, decoder: _Decoder, cause: Exception
) -> RecordDecodeError:
    column = batch.values if decoder.field == "value" or batch.keys is None else batch.keys
    offset, data = batch.offsets[index], column[index]
    reason = (str(cause) or type(cause).__name__).splitlines()[0]
    failure = RecordDecodeError(
        f"{batch.topic_partition} at offset {offset}: the {decoder.field} is not {decoder.name}: {reason}",
        topic=batch.topic,
        partition=batch.partition,
        offset=offset,
        field=decoder.field,
        data=data or b"",
    )
    failure.__cause__ = cause
    return failure
