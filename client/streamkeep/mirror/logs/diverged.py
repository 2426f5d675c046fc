"""Saves the committed records that a truncation will remove from a partition, in the topic
`<topic>.diverged`.

These are the committed records after the truncation offset (the *tail*), and also the earlier records of any
transaction whose commit marker is in the tail, because that transaction no longer counts as committed.
"""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing, suppress
from functools import partial
from typing import Final, NamedTuple, Self

from streamkeep._cluster.client import Client
from streamkeep._topics.dead_letters import TOPIC_SETTINGS, UNSENDABLE
from streamkeep.admin.admin import ClusterAdmin
from streamkeep.mirror.catalog import with_retries
from streamkeep.mirror.logs.exposure import exposure
from streamkeep.mirror.logs.fetching import FrameFetcher
from streamkeep.offsets import confirmed_ends
from streamkeep.producer.delivery import Delivery
from streamkeep.producer.producer import Producer, close_quietly
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.client_log import get_logger
from streamkeep_common.errors import (
    InvalidPartitionCountError,
    OffsetOutOfRangeError,
    StreamkeepError,
    TopicExistsError,
    UnknownTopicError,
)
from streamkeep_common.findings import messages
from streamkeep_common.limits import MAX_BATCH_BYTES, MAX_TOPIC_NAME, MIB
from streamkeep_common.partitioning import murmur2
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.records import CONTROL, TRANSACTIONAL, FrameHeader, RecordColumns, decode_batch
from streamkeep_common.records.frame import ABORT, COMPACTED
from streamkeep_common.tasks import AutoResetEvent
from streamkeep_common.topics import DIVERGED_SUFFIX
from streamkeep_proto.v1.records_pb2 import LogSegment

_logger = get_logger(__name__)

PARTITION_HEADER: Final = "diverged.partition"
OFFSET_HEADER: Final = "diverged.offset"
CUT_HEADER: Final = "diverged.cut"

_SETTINGS: Final = {
    **TOPIC_SETTINGS,
    "timestamp_before_max_ms": "-1",
    "max_batch_bytes": str(MAX_BATCH_BYTES),
}
_FIRST_LOOK_BACK: Final = 1_024
"""How many offsets before a truncation point are searched at first for the beginning of a transaction."""
_READ_BUDGET_BYTES: Final = 32 * MIB
_IDLE_S: Final = 1.0
"""How long a read may receive nothing before it checks whether the requested offsets still exist."""
_UNACKNOWLEDGED_RECORDS: Final = 10_000


def diverged_topic(topic: str) -> str:
    """Return the name of the topic that keeps the records truncated from `topic`. A very long name is
    shortened.
    """
    room = MAX_TOPIC_NAME - len(DIVERGED_SUFFIX)
    if len(topic) > room:
        topic = f"{topic[: room - 9]}-{murmur2(topic.encode()) & 0xFFFFFFFF:08x}"
    return topic + DIVERGED_SUFFIX


def is_commit_marker(batch: FrameHeader) -> bool:
    return batch.attributes & (CONTROL | ABORT) == CONTROL


def decode_frame(frame: bytes) -> RecordColumns:
    """Decode one batch from its on-disk form. The caller must already have verified its checksums."""
    return decode_batch(LogSegment.FromString(frame).batches[0], check=False, null_headers=True)


class LogReader:
    """Reads offset ranges of a cluster's partitions as raw batches, including aborted records and transaction
    markers. Concurrent reads share connections and a memory budget. Close it with `aclose`.

    `on_progress` gets the offsets that have been read, and the total of all reads that have begun.
    """

    def __init__(
        self,
        client: Client,
        *,
        budget_bytes: int = _READ_BUDGET_BYTES,
        on_progress: OnProgress = ignore_progress,
    ) -> None:
        self.client = client
        self._on_progress = on_progress
        self._done = self._total = 0
        self._fetcher = FrameFetcher(client, budget_bytes=budget_bytes)

    async def frames(
        self, partition: TopicPartition, start_offset: int, end_offset: int
    ) -> AsyncGenerator[tuple[FrameHeader, bytes], None]:
        """Yield the header and bytes of each batch that overlaps the offsets from `start_offset` up to but
        not including `end_offset`.

        A read that has begun continues after a retriable error. Raises such an error otherwise or if it
        lasts, and OffsetOutOfRangeError if the log no longer has the range.
        """
        offset, epoch = start_offset, 0
        batches = self._fetch(partition, offset, end_offset, epoch)

        async def resume() -> tuple[FrameHeader, bytes]:
            nonlocal batches
            batches = self._fetch(partition, offset, end_offset, epoch)
            return await anext(batches)

        self._total += max(0, end_offset - offset)
        try:
            while offset < end_offset:
                try:
                    header, frame = await anext(batches)
                except StreamkeepError as error:
                    if not error.retriable or offset == start_offset:
                        raise
                    header, frame = await with_retries(self.client, resume)
                    if header.base_offset != offset:  # Compaction has merged it with one that was yielded.
                        raise
                self._done += min(header.next_offset, end_offset) - offset
                offset, epoch = header.next_offset, header.leader_epoch
                self._on_progress(self._done, self._total)
                yield header, frame
        finally:
            self._total -= max(0, end_offset - offset)
            await batches.aclose()

    async def _fetch(
        self, partition: TopicPartition, start_offset: int, end_offset: int, last_epoch: int
    ) -> AsyncGenerator[tuple[FrameHeader, bytes], None]:
        topic = await self.client.metadata.topic(partition.topic, timeout_s=self.client.request_timeout_s)
        woken = AutoResetEvent()
        with closing(
            await self._fetcher.read(
                partition, topic.topic_id, start_offset, last_epoch=last_epoch, wake=woken.set
            )
        ) as reader:
            while True:
                if not await woken.wait(_IDLE_S):
                    await self._check_reaches(partition, end_offset)
                for chunk in reader.take():
                    for header, frame in chunk.split():
                        yield header, frame
                    reader.release(len(chunk.frames))

    async def aclose(self) -> None:
        await self._fetcher.aclose()

    async def _check_reaches(self, partition: TopicPartition, end_offset: int) -> None:
        """Raise OffsetOutOfRangeError if the log ends before `end_offset`. Without this check, reading up to
        that offset would wait forever.
        """
        listed = await ClusterAdmin(self.client).list_offsets({partition: "latest"})
        if (latest := listed.values_or_raise()[partition].offset) < end_offset:
            raise OffsetOutOfRangeError(
                f"{partition} was truncated from offset {end_offset} to {latest} while it was being read",
                advice="Another mirror command may have truncated it. Run this command again.",
            )


class _Open(NamedTuple):
    """A transaction whose marker has not been seen yet."""

    first_offset: int
    records: int
    is_whole: bool
    """Whether the scan is known to have seen the transaction's first batch in this partition."""


class Tail:
    """Finds the committed records that are lost if a partition is truncated at `offset`. It does no I/O
    itself.

    Pass the partition's batches to `add` in order, from `offset` or earlier to the log end. If
    `lacks_beginning` is then true, a transaction may have begun before the first batch, and the search must
    be repeated from an earlier offset.
    """

    def __init__(self, offset: int) -> None:
        self.offset = offset
        self.first_offset = offset
        """The lowest offset whose record the truncation can lose. It is before the truncation point if an
        earlier transaction would lose its commit marker.
        """
        self.records = 0
        """The number of committed records that the truncation loses."""
        self.lacks_beginning = False
        self._open: dict[int, _Open] = {}
        self._ended: set[int] = set()
        self._committed: dict[int, list[int]] = {}
        """For each producer, the first and last offsets of its transactions whose commit markers would be
        removed by truncating the log at `offset`.
        """

    def add(self, batch: FrameHeader, frame: bytes) -> None:
        producer_id = batch.producer_id
        if batch.attributes & CONTROL:
            self._end_transaction(batch)
        elif batch.attributes & TRANSACTIONAL:
            is_whole = producer_id in self._ended or batch.base_sequence == 0
            known = self._open.get(producer_id, _Open(batch.base_offset, 0, is_whole))
            self._open[producer_id] = known._replace(records=known.records + batch.record_count)
        elif batch.base_offset >= self.offset:
            self.records += batch.record_count
        elif batch.next_offset > self.offset and batch.record_count:
            self.records += sum(each >= self.offset for each in decode_frame(frame).offsets)

    def first_lost_offset(self, batch: FrameHeader) -> int:
        """Return the offset from which the truncation loses committed records of `batch`. If it loses none,
        the result is at or past the batch's end.
        """
        if not batch.attributes & TRANSACTIONAL:
            return self.offset
        # One producer's transactions never overlap, so an offset after an odd number of bounds is in one.
        is_committed = bisect_right(self._committed.get(batch.producer_id, ()), batch.base_offset) % 2
        return batch.base_offset if is_committed else batch.next_offset

    def _end_transaction(self, marker: FrameHeader) -> None:
        producer_id = marker.producer_id
        ended = self._open.pop(producer_id, _Open(marker.base_offset, 0, producer_id in self._ended))
        self._ended.add(producer_id)
        if marker.base_offset >= self.offset and is_commit_marker(marker):
            self._committed.setdefault(producer_id, []).extend((ended.first_offset, marker.base_offset))
            self.first_offset = min(self.first_offset, ended.first_offset)
            self.records += ended.records
            self.lacks_beginning |= not ended.is_whole


async def find_tail(
    logs: LogReader,
    partition: TopicPartition,
    offset: int,
    end_offset: int,
    *,
    stable_offset: int | None = None,
) -> Tail:
    """Read a partition up to `end_offset`, and find the committed records that a truncation at `offset`
    loses.

    `stable_offset`, if known, limits how far back the search goes. The caller guarantees that every
    transaction that is open at `offset` began at or after `stable_offset`.
    """
    if offset >= end_offset:
        return Tail(offset)
    listed = await ClusterAdmin(logs.client).list_offsets({partition: "earliest"})
    log_start = listed.values_or_raise()[partition].offset
    lowest = log_start if stable_offset is None or stable_offset > offset else max(log_start, stable_offset)
    start = max(log_start, offset if stable_offset is None else min(stable_offset, offset))
    look_back = _FIRST_LOOK_BACK
    while True:
        tail, is_compacted = Tail(max(offset, log_start)), False
        async with aclosing(logs.frames(partition, start, end_offset)) as batches:
            async for batch, frame in batches:
                tail.add(batch, frame)
                if batch.leader_flags & COMPACTED and batch.record_count and batch.base_offset < offset:
                    is_compacted = True
        if is_compacted and stable_offset is not None and start < offset:
            # Compaction has removed the producer ids, so any record since the stable offset may be lost.
            offset = start
        elif tail.lacks_beginning and start > lowest:
            start, look_back = max(lowest, start - look_back), look_back * 8
        else:
            return tail


class DivergedWriter:
    """Saves records that are about to be truncated by copying them to the topic `<topic>.diverged`. Use it
    with `async with`.

    Each copy keeps its partition, key, value, timestamp and headers. Added `diverged.*` headers give its
    original partition and offset, and identify the truncation.
    """

    def __init__(self, logs: LogReader) -> None:
        self._logs = logs
        self._client = logs.client
        self._admin = ClusterAdmin(logs.client)
        self._producer: Producer[bytes, bytes] | None = None
        self._prepared: set[str] = set()
        self._preparing = asyncio.Lock()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._producer is not None:
            await close_quietly(self._producer, timeout_ms=0)

    async def save(self, partition: TopicPartition, tail: Tail, end_offset: int, *, label: str) -> None:
        """Copy the committed records that the truncation described by `tail` loses, and wait until the copies
        are acknowledged.

        `label` identifies the truncation. A call that repeats an interrupted one with the same label
        continues after the last record that was stored.
        """
        if not tail.records:
            return
        producer = await self._prepare(partition.topic)
        target = TopicPartition(diverged_topic(partition.topic), partition.partition)
        label = f"{label}@{tail.offset}"
        start = max(tail.first_offset, await self._last_saved(target, label) + 1)
        pending: list[Delivery] = []
        async with aclosing(self._lost(partition, tail, start, end_offset)) as lost:
            async for records, index in lost:
                pending.append(await _send(producer, target, records, index, label))
                if len(pending) >= _UNACKNOWLEDGED_RECORDS:
                    await _acknowledged(pending)
        await _acknowledged(pending)

    async def _lost(
        self, partition: TopicPartition, tail: Tail, start: int, end_offset: int
    ) -> AsyncGenerator[tuple[RecordColumns, int], None]:
        """Yield a (decoded batch, index in the batch) pair for each committed record from offset `start` on
        that would be lost by the truncation that `tail` describes.
        """
        async with aclosing(self._logs.frames(partition, start, end_offset)) as batches:
            async for batch, frame in batches:
                first = max(start, tail.first_lost_offset(batch))
                if batch.record_count and first < batch.next_offset:
                    records = decode_frame(frame)
                    for index, offset in enumerate(records.offsets):
                        if offset >= first:
                            yield records, index

    async def _prepare(self, topic: str) -> Producer[bytes, bytes]:
        """Make sure that `<topic>.diverged`, which receives the records truncated from `topic`, exists with
        enough partitions. Returns the producer that writes to it.
        """
        async with self._preparing:
            if topic not in self._prepared:
                await self._create(
                    diverged_topic(topic), len((await self._admin.describe_topic(topic)).partitions)
                )
                self._prepared.add(topic)
            if self._producer is None:
                self._producer = Producer(self._client, compression="zstd")
                await self._producer.start()
            return self._producer

    async def _create(self, name: str, partitions: int) -> None:
        try:
            existing = len((await self._admin.describe_topic(name)).partitions)
        except UnknownTopicError:
            with suppress(TopicExistsError):  # Another process of the link has just created it.
                await self._admin.create_topic(
                    name, partitions=partitions, settings=_SETTINGS, prefer_tier=True
                )
        else:
            if existing < partitions:
                with suppress(InvalidPartitionCountError):  # Another process has just added them.
                    await self._admin.add_partitions(name, partitions)

    async def _last_saved(self, target: TopicPartition, label: str) -> int:
        """Return the original offset of the last record in the `.diverged` partition `target`, if it was
        saved for the truncation named `label`. Otherwise return -1.
        """
        end_offset = (await confirmed_ends(self._client, [target]))[target]
        if not end_offset:
            return -1
        start = (await self._admin.list_offsets({target: "earliest"})).values_or_raise()[target].offset
        headers: dict[str, bytes] = {}
        async with aclosing(self._logs.frames(target, max(start, end_offset - 1), end_offset)) as batches:
            async for batch, frame in batches:
                if batch.record_count:
                    headers = dict(decode_frame(frame).headers.get(batch.record_count - 1, ()))
        saved = headers.get(OFFSET_HEADER) or b""
        return int(saved) if headers.get(CUT_HEADER) == label.encode() and saved.isdigit() else -1


async def _send(
    producer: Producer[bytes, bytes], target: TopicPartition, records: RecordColumns, index: int, label: str
) -> Delivery:
    own = records.headers.get(index, [])
    origin = {PARTITION_HEADER: target.partition, OFFSET_HEADER: records.offsets[index], CUT_HEADER: label}
    send = partial(
        producer.send,
        target.topic,
        records.values[index],
        key=None if records.keys is None else records.keys[index],
        timestamp_ms=records.timestamps_ms[index],
        partition=target.partition,
    )
    try:
        return await send(headers=[*own, *((name, str(value).encode()) for name, value in origin.items())])
    except UNSENDABLE:  # The record is already at the limit of its size or of its number of headers.
        return await send(headers=own)


async def _acknowledged(pending: list[Delivery]) -> None:
    for delivery in pending:
        await delivery
    pending.clear()


async def save_tail(
    client: Client, topic: str, partition: int, offset: int, end_offset: int, *, label: str
) -> int:
    """Copy to the topic `<topic>.diverged` the committed records that truncating the partition at `offset`
    would lose. Returns their number.

    `end_offset` is the partition's log end. `label` identifies the truncation, so that repeating an
    interrupted call with the same label continues where it stopped.
    """
    source = TopicPartition(topic, partition)
    async with aclosing(LogReader(client)) as logs, DivergedWriter(logs) as writer:
        tail = await find_tail(logs, source, offset, end_offset)
        for each in messages(await exposure(client, {diverged_topic(topic): topic} if tail.records else {})):
            _logger.warning("saving truncated records: %s", each)
        await writer.save(source, tail, end_offset, label=label)
    return tail.records
