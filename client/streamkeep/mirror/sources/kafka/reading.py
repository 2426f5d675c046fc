"""Reads the committed records of many Kafka partitions with one consumer, and converts them to Streamkeep
batches.

The consumer is used only by one background thread, which repeatedly updates its assignment, polls it and
converts the records. A partition with too many buffered bytes is left out of the assignment, and is later
assigned again at the offset where it stopped.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import confluent_kafka as kafka
from confluent_kafka import KafkaError, KafkaException

from streamkeep.mirror.config import SOURCE_CODEC, STATE_PREFIX, LinkConfig
from streamkeep.mirror.logs.fetching import BUDGET_BYTES, MAX_WINDOW_BYTES
from streamkeep.mirror.logs.frames import Chunk
from streamkeep.mirror.sources.kafka.admin import (
    FIXED_PROPERTIES,
    UNREACHED,
    KafkaAdmin,
    client_properties,
    error_of,
    invalid_properties,
)
from streamkeep.mirror.sources.kafka.converting import EPOCH, KafkaRecord, chunks_of, codec_of
from streamkeep.mirror.sources.kafka.requests import KafkaRequests
from streamkeep.mirror.sources.source import SourcePartition
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    InvalidBatchError,
    StreamkeepError,
    UnknownServerError,
    UnknownTopicError,
    UnsupportedFeatureError,
)
from streamkeep_common.limits import MIB
from streamkeep_common.records import Codec
from streamkeep_common.seams.clock import Clock
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, start_task

POLL_S = 0.05
QUIET_S = 5.0
"""A consumer that has received nothing for this long must show that it still reaches Kafka, in as long."""
ROUND_BYTES = 8 * MIB
ROUND_RECORDS = 50_000
MIN_WINDOW_BYTES = 4 * MIB
MAX_UNSAMPLED_BYTES = 16 * MIB

MAX_ROUND_OFFSETS = 2**36
"""The most offsets that one poll of the Kafka consumer may advance, over all partitions. Offsets that have no
record in Kafka, as after compaction, are copied as empty batches, and this limits the memory that those take.
"""

_logger = get_logger(__name__)


@dataclass(slots=True)
class _Sample:
    """The codec of a partition's batches in Kafka. It is looked up again when `due_bytes` have been read."""

    codec: Codec = Codec.NONE
    read_bytes: int = 0
    due_bytes: int = 0


class KafkaReader:
    """Implements `Reader` for one Kafka partition."""

    leader_epoch = EPOCH

    def __init__(
        self, readers: KafkaReaders, partition: SourcePartition, offset: int, wake: Callable[[], None]
    ) -> None:
        self.partition = partition
        self.offset = offset
        """The offset after the last chunk that the reader has received."""
        self.held_bytes = 0
        self.is_full = False
        self.failure: StreamkeepError | None = None
        self.sample = _Sample()
        self._readers = readers
        self._wake = wake
        self._chunks: list[Chunk] = []

    def take(self) -> list[Chunk]:
        chunks, self._chunks = self._chunks, []
        if self.failure is not None:
            if not chunks:
                raise self.failure.with_traceback(None)
            self._wake()
        return chunks

    def release(self, size_bytes: int) -> None:
        self.held_bytes -= size_bytes
        if self.held_bytes <= self._readers.window_bytes // 2:
            self.is_full = False
        self._readers.woken.set()

    def close(self) -> None:
        self._readers.remove(self)

    def receive(self, chunks: list[Chunk], failure: StreamkeepError | None) -> None:
        """Buffer the batches from one poll of the Kafka consumer, and the error that ends the read after
        them, if any.
        """
        self._chunks += chunks
        self.offset = chunks[-1].next_offset if chunks else self.offset
        self.held_bytes += sum(len(each.frames) for each in chunks)
        self.is_full = self.held_bytes > self._readers.window_bytes
        self.failure = failure
        self._wake()


@dataclass(slots=True)
class _Fetched:
    """What one poll of the Kafka consumer has read from a partition, from `offset` up to `end_offset`."""

    offset: int
    end_offset: int
    records: list[KafkaRecord] = field(default_factory=list)
    chunks: list[Chunk] = field(default_factory=list)
    failure: StreamkeepError | None = None


class KafkaReaders:
    """Opens readers of Kafka partitions, which share one consumer and BUDGET_BYTES of memory."""

    def __init__(self, config: LinkConfig, admin: KafkaAdmin, clock: Clock) -> None:
        self.woken = AutoResetEvent()
        self._admin = admin
        self._consumer = _Consumer(config, clock)
        self._readers: dict[TopicPartition, KafkaReader] = {}
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="streamkeep-kafka")
        self._running = start_task(self._run(), name="streamkeep-kafka")

    @property
    def window_bytes(self) -> int:
        """The number of bytes that one partition may prefetch, which is its share of the memory budget."""
        return max(MIN_WINDOW_BYTES, min(MAX_WINDOW_BYTES, BUDGET_BYTES // max(1, len(self._readers))))

    def open(self, partition: SourcePartition, offset: int, wake: Callable[[], None]) -> KafkaReader:
        """Start reading a partition at `offset`, which the caller has checked to be in range."""
        reader = self._readers[partition.topic_partition] = KafkaReader(self, partition, offset, wake)
        self.woken.set()
        return reader

    def remove(self, reader: KafkaReader) -> None:
        """Stop fetching the partition of `reader`, which has been closed."""
        if self._readers.get(reader.partition.topic_partition) is reader:
            del self._readers[reader.partition.topic_partition]
            self.woken.set()

    async def aclose(self) -> None:
        await cancel_and_wait(self._running)
        self._consumer.requests.interrupt()
        closing = self._thread.submit(self._consumer.close)
        self._thread.shutdown(wait=False)
        await asyncio.shield(asyncio.wrap_future(closing))

    async def _run(self) -> None:
        while True:
            while sum(each.held_bytes for each in self._readers.values()) >= BUDGET_BYTES:
                await self.woken.wait()
            offsets = {
                each: each.offset for each in self._readers.values() if not (each.is_full or each.failure)
            }
            try:
                await self._read_round(offsets)
            except Exception as error:
                if not isinstance(error, StreamkeepError):
                    _logger.exception("reading from Kafka failed unexpectedly")
                    error = UnknownServerError("unexpected error; see the link's log")
                for reader in offsets:
                    reader.receive([], error)
            if not offsets:
                await self.woken.wait()

    async def _read_round(self, offsets: Mapping[KafkaReader, int]) -> None:
        fetched = await asyncio.wrap_future(self._thread.submit(self._consumer.read_round, offsets))
        # The consumer knows topics by name, and would not notice that one was deleted and created again.
        topics = await self._admin.topics({each.partition.topic_partition.topic for each in fetched})
        for reader, each in fetched.items():
            topic = reader.partition.topic_partition.topic
            if topic in topics and topics[topic].topic_id == reader.partition.topic_id:
                reader.receive(each.chunks, each.failure)
            else:
                reader.receive([], UnknownTopicError(f"topic '{topic}' was deleted in Kafka"))


class _Consumer:
    """The Kafka consumer. It joins no group and commits nothing. Its methods block."""

    def __init__(self, config: LinkConfig, clock: Clock) -> None:
        self.requests = KafkaRequests(config.source)
        self._config = config
        self._consumer = new_consumer(config)
        self._clock = clock
        self._heard_s = clock.monotonic()
        self._codec = None if config.compression == SOURCE_CODEC else Codec[config.compression.upper()]
        self._assigned: dict[tuple[Any, Any], KafkaReader] = {}

    def close(self) -> None:
        self.requests.close()
        self._consumer.close()

    def read_round(self, offsets: Mapping[KafkaReader, int]) -> dict[KafkaReader, _Fetched]:
        """Poll Kafka once, and return the records fetched for each reader. `offsets` says where each reader
        continues.
        """
        try:
            self._assign(offsets)
            fetched = self._poll(offsets) if offsets else {}
        except KafkaException as error:
            raise error_of(error.args[0]) from None
        if fetched or not offsets:
            self._heard_s = self._clock.monotonic()
        elif self._clock.monotonic() - self._heard_s > QUIET_S:
            self._replace_if_cut_off()
        offsets_left = MAX_ROUND_OFFSETS
        for reader, each in fetched.items():
            if each.end_offset - each.offset > offsets_left:
                each.failure = InvalidBatchError(
                    f"offsets {each.offset} to {each.end_offset} are too far apart to copy: the gap "
                    "exceeds the limit for one poll of Kafka"
                )
            else:
                offsets_left -= each.end_offset - each.offset
                self._convert(reader, each)
        return fetched

    def _replace_if_cut_off(self) -> None:
        topic, _ = next(iter(self._assigned))
        try:
            self._consumer.list_topics(topic, timeout=QUIET_S)
        except KafkaException as error:
            if error.args[0].code() not in UNREACHED:
                raise error_of(error.args[0]) from None
            old, self._consumer, self._assigned = self._consumer, new_consumer(self._config), {}
            old.close()
        finally:
            self._heard_s = self._clock.monotonic()

    def _assign(self, offsets: Mapping[KafkaReader, int]) -> None:
        leaving = [each for each, reader in self._assigned.items() if reader not in offsets]
        if leaving:
            self._consumer.incremental_unassign([kafka.TopicPartition(*each) for each in leaving])
            self._assigned = {each: reader for each, reader in self._assigned.items() if reader in offsets}
        new = {each.partition.topic_partition: each for each in offsets}
        new = {each: reader for each, reader in new.items() if each not in self._assigned}
        if new:
            starts = [kafka.TopicPartition(*each, offsets[reader]) for each, reader in new.items()]
            self._consumer.incremental_assign(starts)
            self._assigned.update(new.items())

    def _poll(self, offsets: Mapping[KafkaReader, int]) -> dict[KafkaReader, _Fetched]:
        fetched: dict[KafkaReader, _Fetched] = {}
        size_bytes = 0
        for count in range(ROUND_RECORDS):
            message = self._consumer.poll(0 if count else POLL_S)
            if message is None:
                break
            reader = self._assigned.get((message.topic(), message.partition()))
            if reader is None:  # librdkafka recovers from an error without a partition by itself.
                _logger.debug("Kafka's consumer reports: %s", message.error())
                continue
            if reader not in fetched:
                fetched[reader] = _Fetched(offsets[reader], offsets[reader])
            size_bytes += _add(fetched[reader], message)
            if size_bytes >= ROUND_BYTES:
                break
        return fetched

    def _codec_for(self, reader: KafkaReader, records: list[KafkaRecord]) -> Codec:
        """Return the link's codec, or else the one that Kafka's batches in the partition have."""
        if self._codec is not None or not records:
            return self._codec or Codec.NONE
        sample = reader.sample
        sample.read_bytes += sum(each.size_bytes for each in records)
        if sample.read_bytes >= sample.due_bytes:
            with suppress(UnsupportedFeatureError):  # The link's status reports such credentials.
                batches = self.requests.batches_at(reader.partition.topic_partition, records[0].offset)
                sample.codec = codec_of(batches) or sample.codec
            sample.due_bytes = sample.read_bytes + min(sample.read_bytes, MAX_UNSAMPLED_BYTES)
        return sample.codec

    def _convert(self, reader: KafkaReader, fetched: _Fetched) -> None:
        offset, now_ms = fetched.offset, self._clock.now_ms()
        try:
            codec = self._codec_for(reader, fetched.records)
            for chunk in chunks_of(fetched.records, offset, fetched.end_offset, codec=codec, now_ms=now_ms):
                fetched.chunks.append(chunk)
        except StreamkeepError as error:
            fetched.failure = error
        if not fetched.chunks and fetched.failure is None:
            fetched.chunks.append(Chunk(offset, offset))


def new_consumer(config: LinkConfig) -> kafka.Consumer:
    """Return a consumer of the link's source. Raises LinkFileError if its properties are invalid."""
    defaults = {
        "group.id": STATE_PREFIX + config.name,
        "fetch.queue.backoff.ms": 10,
        "fetch.wait.max.ms": 100,
    }
    try:
        return kafka.Consumer(defaults | client_properties(config.source) | FIXED_PROPERTIES)
    except KafkaException as error:
        raise invalid_properties(error) from None


def record_of(message: Any) -> KafkaRecord:
    """Convert one of librdkafka's messages. Raises InvalidBatchError if its headers cannot be read."""
    try:
        headers = message.headers() or ()
    except (UnicodeDecodeError, SystemError):
        problem = "the name of one of its headers is not UTF-8"
        raise InvalidBatchError(
            f"the record at offset {message.offset()} cannot be copied: {problem}"
        ) from None
    kind, timestamp_ms = message.timestamp()
    has_append_time = kind == kafka.TIMESTAMP_LOG_APPEND_TIME
    return KafkaRecord(
        message.offset(), message.key(), message.value(), timestamp_ms, headers, has_append_time
    )


def _add(fetched: _Fetched, message: kafka.Message) -> int:
    """Add a record, the end of the partition or an error to what was fetched. Returns the bytes added."""
    error, offset = message.error(), message.offset()
    if fetched.failure is not None:
        return 0
    if error is not None and error.code() != KafkaError._PARTITION_EOF:
        fetched.failure = error_of(error)
    elif offset is not None and offset >= fetched.end_offset:
        if error is not None:  # The offsets before the end hold markers, or aborted or compacted records.
            fetched.end_offset = offset
            return 0
        try:
            record = record_of(message)
        except InvalidBatchError as failure:
            fetched.failure = failure
            return 0
        fetched.records.append(record)
        fetched.end_offset = offset + 1
        return record.size_bytes
    return 0
