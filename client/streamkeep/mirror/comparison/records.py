"""Compares the records of a Streamkeep source with those of its mirrors."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, closing
from functools import partial
from typing import Final

from streamkeep._cluster.client import Client
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import for_each, long_work_deadline, offsets_of
from streamkeep.mirror.comparison.matching import Matcher
from streamkeep.mirror.comparison.values import ValueComparison
from streamkeep.mirror.logs.diverged import LogReader
from streamkeep.mirror.logs.unmatched import UnmatchedKeys
from streamkeep.mirror.planning import is_compacted, settings_in
from streamkeep.mirror.progress.points import partitions_in, point_of_partition
from streamkeep.mirror.progress.state import LinkState, read_checkpoints
from streamkeep.mirror.sources.source import Source, SourcePartition
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import OffsetOutOfRangeError
from streamkeep_common.findings import Finding
from streamkeep_common.limits import MAX_RECORDS_BYTES, MIB
from streamkeep_common.progress import OnProgress, ignore_progress
from streamkeep_common.records import FrameHeader, codec_of, decompress
from streamkeep_common.tasks import run_together
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint

_AT_ONCE: Final = 4
_READ_BYTES: Final = 8 * MIB


async def last_batch_differences(
    source: Source, destination: Client, mirrors: Sequence[TopicInfo], state: LinkState
) -> list[Finding]:
    """Return the mirror partitions that end with other records than the source has at those offsets."""
    if not (partitions := partitions_in(mirrors)):
        return []
    ends = await offsets_of(destination, partitions, "latest")
    checkpoints = await read_checkpoints(destination, mirrors[0].mirror.link, state, mirrors)

    async def differs(each: TopicPartition) -> bool:
        matcher = Matcher(source, logs, SourcePartition(each, partitions[each].mirror.peer_topic_id, ""))
        return ends[each] > checkpoints[each].intact_from and await matcher.agrees_at(ends[each] - 1) is False

    async with aclosing(LogReader(destination)) as logs:
        found = await for_each(destination, partitions, differs)
    return [codes.RECORDS_DIFFER(topic=it.topic, partition=it.partition, how="") for it in found if found[it]]


async def record_differences(
    source: Client,
    destination: Client,
    mirrors: Sequence[TopicInfo],
    state: LinkState,
    on_progress: OnProgress = ignore_progress,
) -> dict[TopicPartition, Finding | None]:
    """Compare all records up to the stored restore point, in each partition that has one."""
    partitions = partitions_in(mirrors)
    found = {at: point_of_partition(state.point_of(it), it, at.partition) for at, it in partitions.items()}
    points = {each: point for each, point in found.items() if point is not None}
    differences: dict[TopicPartition, Finding | None] = dict.fromkeys(points)
    positions, waiting = {each: point.log_start_offset for each, point in points.items()}, iter(points)
    done, total = 0, sum(each.end_offset - each.log_start_offset for each in points.values())

    def reached(each: TopicPartition, offset: int) -> None:
        nonlocal done
        done, positions[each] = done + offset - positions[each], offset
        on_progress(min(done, total), total)

    async def work() -> None:
        # With a shared budget, two comparisons could each hold the memory that the other is waiting for.
        async with (
            aclosing(LogReader(source, budget_bytes=_READ_BYTES)) as original,
            aclosing(LogReader(destination, budget_bytes=_READ_BYTES)) as copy,
        ):
            for each in waiting:
                if not await has_same_records(
                    original, copy, partitions[each], each, points[each], on_reached=partial(reached, each)
                ):
                    differences[each] = codes.RECORDS_DIFFER(
                        topic=each.topic, partition=each.partition, how=""
                    )
                reached(each, points[each].end_offset)

    await run_together(*(work() for _ in range(_AT_ONCE)))
    return differences


async def has_same_records(
    source: LogReader,
    destination: LogReader,
    topic: TopicInfo,
    partition: TopicPartition,
    point: PartitionPoint,
    *,
    on_reached: Callable[[int], None] = lambda _offset: None,
) -> bool:
    """Return whether a partition and its mirror agree from the later log start up to `point`.

    For a compacted topic only each key's last value counts. The comparison continues where it was after a
    failure, and at the new log start if retention overtakes it.
    """
    client, position = source.client, 0
    deadline = long_work_deadline(client)

    def reached(offset: int) -> None:
        nonlocal position
        position = offset
        deadline.advance()
        on_reached(offset)

    async def log_start() -> int:
        return max(
            [
                (await offsets_of(it.client, [partition], "earliest"))[partition]
                for it in (source, destination)
            ]
        )

    async def attempt() -> bool:
        while True:
            first = max(start := await log_start(), position)
            try:
                if is_compacted(settings_in(topic)):
                    return await values.agrees(range(start, point.stable_offset), first)
                return await _has_same_batches(
                    source, destination, partition, range(first, point.end_offset), reached
                )
            except OffsetOutOfRangeError:
                if await log_start() <= start:
                    raise

    with closing(UnmatchedKeys()) as unmatched:
        values = ValueComparison(client, destination.client, partition, unmatched, reached)
        return await deadline.retry(attempt, client.rng)


async def _has_same_batches(
    source: LogReader,
    destination: LogReader,
    partition: TopicPartition,
    offsets: range,
    reached: Callable[[int], None],
) -> bool:
    async def batches(logs: LogReader) -> AsyncGenerator[tuple[FrameHeader, bytes], None]:
        async with aclosing(logs.frames(partition, offsets.start, offsets.stop)) as frames:
            async for header, frame in frames:
                if header.base_offset >= offsets.start and header.records_bytes:
                    yield header._replace(leader_epoch=0, header_crc32c=0), frame[-header.records_bytes :]

    async with aclosing(batches(source)) as originals, aclosing(batches(destination)) as copies:
        async for original in originals:
            copy = await anext(copies, None)
            # The source compresses Kafka's rows anew for each fetch, perhaps with another library.
            if copy is None or (copy != original and _uncompressed(*copy) != _uncompressed(*original)):
                return False
            reached(original[0].next_offset)
        return await anext(copies, None) is None


def _uncompressed(header: FrameHeader, payload: bytes) -> tuple[FrameHeader, bytes]:
    records = decompress(codec_of(header.attributes), payload, max_bytes=MAX_RECORDS_BYTES)
    return header._replace(records_crc32c=0, records_bytes=0), bytes(records)
