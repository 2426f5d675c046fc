"""Compares the records of a Streamkeep source with those of its mirrors."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import aclosing
from hashlib import blake2b
from typing import Final

from streamkeep.client import Client
from streamkeep.compacted import Loader
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.mirror import codes
from streamkeep.mirror.catalog import for_each, offsets_of
from streamkeep.mirror.comparison.matching import Matcher
from streamkeep.mirror.logs.diverged import LogReader
from streamkeep.mirror.progress.points import partitions_in, point_of_partition
from streamkeep.mirror.progress.state import LinkState, read_checkpoints
from streamkeep.mirror.sources.source import Source, SourcePartition
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import OffsetOutOfRangeError
from streamkeep_common.findings import Finding
from streamkeep_common.limits import MAX_RECORDS_BYTES
from streamkeep_common.records import codec_of, decompress
from streamkeep_proto.v1.coordinator_pb2 import TopicInfo
from streamkeep_proto.v1.restore_points_pb2 import PartitionPoint

_ATTEMPTS: Final = 3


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
    source: Client, destination: Client, mirrors: Sequence[TopicInfo], state: LinkState
) -> dict[TopicPartition, Finding | None]:
    """Compare all records up to the stored restore point, in each partition that has one."""
    partitions = partitions_in(mirrors)
    found = {at: point_of_partition(state.point_of(it), it, at.partition) for at, it in partitions.items()}
    points = {each: point for each, point in found.items() if point is not None}

    async def difference(each: TopicPartition) -> Finding | None:
        if await has_same_records(original, copy, partitions[each], each, points[each]):
            return None
        return codes.RECORDS_DIFFER(topic=each.topic, partition=each.partition, how="")

    async with aclosing(LogReader(source)) as original, aclosing(LogReader(destination)) as copy:
        return await for_each(source, points, difference, at_once=4)


async def has_same_records(
    source: LogReader,
    destination: LogReader,
    topic: TopicInfo,
    partition: TopicPartition,
    point: PartitionPoint,
) -> bool:
    """Return whether a partition and its mirror agree from the later log start up to `point`.

    The two sides are compacted independently, so for a compacted topic only each key's last value counts.
    """
    policy = next((each.value for each in topic.settings if each.name == "cleanup_policy"), "")
    compare = _has_same_values if "compact" in policy else _has_same_batches
    for attempts_left in reversed(range(_ATTEMPTS)):
        start = (await offsets_of(source.client, [partition], "earliest"))[partition]
        start = max(start, (await offsets_of(destination.client, [partition], "earliest"))[partition])
        try:
            return await compare(source, destination, partition, start, point)
        except OffsetOutOfRangeError:  # Retention has deleted records during the comparison.
            if not attempts_left:
                raise
    return False


async def _has_same_batches(
    source: LogReader, destination: LogReader, partition: TopicPartition, start: int, point: PartitionPoint
) -> bool:
    async def digest(logs: LogReader) -> bytes:
        total = blake2b()
        async with aclosing(logs.frames(partition, start, point.end_offset)) as frames:
            async for header, frame in frames:
                if header.base_offset >= start and header.records_bytes:
                    # The source compresses Kafka's rows anew for each fetch, perhaps with another library.
                    payload = frame[-header.records_bytes :]
                    records = decompress(codec_of(header.attributes), payload, max_bytes=MAX_RECORDS_BYTES)
                    plain = header._replace(records_crc32c=0, records_bytes=len(records))
                    total.update(repr(plain._replace(leader_epoch=0, header_crc32c=0)).encode())
                    total.update(records)
        return total.digest()

    return await digest(source) == await digest(destination)


async def _has_same_values(
    source: LogReader, destination: LogReader, partition: TopicPartition, start: int, point: PartitionPoint
) -> bool:
    # The source is read last, so it has every record that may have replaced an older one in the mirror.
    copied = await _last_values(destination.client, partition, start)
    original = await _last_values(source.client, partition, start)

    def settled(values: Mapping[bytes | None, tuple[int, bytes]]) -> dict[bytes | None, tuple[int, bytes]]:
        """Return the entries of `values` that both clusters should agree on. This omits deleted keys, and
        keys that the source has written since the snapshot that is being compared.
        """
        return {
            key: last
            for key, last in values.items()
            if last[1] and original.get(key, last)[0] < point.stable_offset
        }

    return settled(copied) == settled(original)


async def _last_values(
    client: Client, partition: TopicPartition, start: int
) -> dict[bytes | None, tuple[int, bytes]]:
    """Return the offset and a hash of each key's last committed value. A tombstone's hash is empty."""
    values: dict[bytes | None, tuple[int, bytes]] = {}

    def apply(batch: ConsumedBatch) -> None:
        for key, value, offset in zip(batch.keys or (), batch.values, batch.offsets, strict=False):
            values[key] = offset, b"" if value is None else blake2b(value, digest_size=16).digest()

    async with Loader(client, apply) as loader:
        await loader.assign({partition: start})
        await loader.catch_up(wait=False)
    return values
