"""Turns the leased records that a broker sends to a queue's worker into jobs. This module performs no I/O."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from itertools import repeat

from streamkeep.consumer.decoding import BatchDecoder
from streamkeep.consumer.records import ConsumedBatch
from streamkeep.queues.jobs import AnyJob, Lease
from streamkeep.topic_partition import TopicPartition
from streamkeep_common.errors import RecordDecodeError
from streamkeep_common.queues import DEAD_LETTERS, unpack_ranges
from streamkeep_common.records import decode_batch
from streamkeep_proto.v1 import queues_pb2
from streamkeep_proto.v1.records_pb2 import LogSegment


def leased_records(
    lease: queues_pb2.Lease, definition: queues_pb2.QueueDefinition
) -> ConsumedBatch[bytes, bytes]:
    """Return the records that a lease covers. The lease message carries a whole record batch, which may also
    hold other records. Raises CorruptDataError if the batch is damaged.
    """
    partition, columns = (
        lease.ranges.partitions[0],
        decode_batch(LogSegment.FromString(lease.frame).batches[0], null_headers=True),
    )
    topic = definition.dead_letters if partition == DEAD_LETTERS else definition.topic
    where = TopicPartition(topic, max(partition, 0))
    raw = ConsumedBatch.of(where, columns, next_offset=columns.offsets[-1] + 1, size_bytes=0)
    if len(raw) == sum(lease.ranges.lengths):
        return raw
    offsets = (offset for _, start, end in unpack_ranges(lease.ranges) for offset in range(start, end))
    return only(raw, [bisect_left(raw.offsets, offset) for offset in offsets])


def only(raw: ConsumedBatch[bytes, bytes], indexes: Sequence[int]) -> ConsumedBatch[bytes, bytes]:
    """Return the records at these ascending indexes."""
    return ConsumedBatch(
        raw.topic_partition,
        offsets=[raw.offsets[index] for index in indexes],
        timestamps_ms=[raw.timestamps_ms[index] for index in indexes],
        keys=None if raw.keys is None else [raw.keys[index] for index in indexes],
        values=[raw.values[index] for index in indexes],
        headers={new: raw.headers[old] for new, old in enumerate(indexes) if old in raw.headers},
        leader_epoch=raw.leader_epoch,
        next_offset=raw.offsets[indexes[-1]] + 1,
        size_bytes=0,
    )


def make_jobs(job_type: type[AnyJob], lease: Lease, batch: ConsumedBatch) -> list[AnyJob]:
    keys = repeat(None) if batch.keys is None else batch.keys
    return list(map(job_type, repeat(lease), batch.offsets, batch.timestamps_ms, keys, batch.values))


def decode_jobs(
    job_type: type[AnyJob], lease: Lease, decoder: BatchDecoder
) -> Iterator[tuple[list[AnyJob], RecordDecodeError | None]]:
    """Decode leased records into jobs, and yield them in order as (jobs, error) pairs.

    A record that cannot be decoded is yielded alone, as a job with raw bytes, together with its error. For
    all other jobs the error is None.
    """
    rest = lease.raw
    while True:
        decoded, error = decoder.decode(rest)
        yield make_jobs(job_type, lease, decoded), None
        if error is None:
            return
        undecodable, rest = rest.split(error.offset)[1].split(error.offset + 1)
        yield make_jobs(job_type, lease, undecodable), error
