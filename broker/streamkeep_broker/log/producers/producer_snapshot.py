"""The `.snapshot` file: the state of all producers at an offset, with a checksum.

If the log has had transactions, the file also lists the open ones, and those aborted in the last segment.

This module performs no I/O.
"""

# Older aborted transactions are in earlier snapshots. The file stores the offset of the previous abort
# marker, which leads recovery to the earlier snapshot that it needs.
# An entry has at most five batches. A producer with more has several entries, oldest first. Releases up to
# 0.8.0 keep only its last entry, so that one is full.

from __future__ import annotations

import struct

from crc32c import crc32c

from streamkeep_broker.log.producers.aborted_index import AbortedIndex, AbortedTransaction
from streamkeep_broker.log.producers.producer_states import (
    REMEMBERED_BATCHES,
    ProducerState,
    ProducerStates,
    StoredBatch,
)
from streamkeep_broker.log.producers.transaction_states import OpenTransaction, TransactionStates

MAGIC = b"SKPS"
_HEADER = struct.Struct("<4sqII")  # magic, offset, entries of producers, checksum of the rest
_SEALED = struct.Struct("<qI")
_PRODUCER = struct.Struct("<qiI")  # id, epoch, number of batches
_BATCH = struct.Struct("<iiqqq")
_TRANSACTIONS = struct.Struct("<qqI")  # end of the markers, previous abort marker, number of open ones
_OPEN = struct.Struct("<qiqq")  # producer id, OpenTransaction
_ABORTED = struct.Struct("<qqqq")  # AbortedTransaction, up to the end of the file


class BrokenSnapshotError(ValueError):
    """A producer snapshot file is incomplete or corrupt, or was taken at a different offset."""


def encode_snapshot(states: ProducerStates, offset: int, *, segment_base: int = 0) -> bytes:
    """Encode the producer state derived from the records below `offset`.

    `segment_base` is the base offset of the segment that holds the last of those records.
    """
    parts, entries = [], 0
    for producer_id, state in states.by_id.items():
        for end in reversed(range(len(state.batches), 0, -REMEMBERED_BATCHES)):
            batches = state.batches[max(end - REMEMBERED_BATCHES, 0) : end]
            parts.append(_PRODUCER.pack(producer_id, state.epoch, len(batches)))
            parts += [_BATCH.pack(*batch) for batch in batches]
            entries += 1
    parts += _encode_transactions(states.transactions, segment_base)
    body = b"".join(parts)
    checksum = crc32c(body, crc32c(_SEALED.pack(offset, entries)))
    return _HEADER.pack(MAGIC, offset, entries, checksum) + body


def decode_snapshot(data: bytes, offset: int) -> ProducerStates:
    """Decode the producer snapshot that was taken at `offset`. Raises BrokenSnapshotError.

    The result has only the aborted transactions of the last segment before `offset`. Older ones must be
    loaded from earlier snapshots.
    """
    if len(data) < _HEADER.size:
        raise BrokenSnapshotError("the producer snapshot is shorter than its header")
    magic, found_offset, producers, checksum = _HEADER.unpack_from(data)
    body = memoryview(data)[_HEADER.size :]
    if magic != MAGIC or found_offset != offset:
        raise BrokenSnapshotError(f"the file is not the producer snapshot of offset {offset}")
    if crc32c(body, crc32c(_SEALED.pack(offset, producers))) != checksum:
        raise BrokenSnapshotError("the producer snapshot does not match its checksum")
    states = ProducerStates()
    position = 0
    for _ in range(producers):
        position = _restore_producer(states, body, position)
    if position != len(body):
        _restore_transactions(states.transactions, body[position:])
    return states


def _restore_producer(states: ProducerStates, body: memoryview, position: int) -> int:
    try:
        producer_id, epoch, batches = _PRODUCER.unpack_from(body, position)
        position += _PRODUCER.size
        if not 1 <= batches <= REMEMBERED_BATCHES:
            raise BrokenSnapshotError(
                f"the snapshot lists {batches} batches for producer {producer_id}, but must list 1 to "
                f"{REMEMBERED_BATCHES}"
            )
        end: int = position + batches * _BATCH.size
        stored = [StoredBatch(*fields) for fields in _BATCH.iter_unpack(body[position:end])]
    except struct.error as error:
        raise BrokenSnapshotError("the producer snapshot ends in the middle of a producer entry") from error
    earlier = states.by_id.get(producer_id)
    states.restore(producer_id, ProducerState(epoch, earlier.batches + stored if earlier else stored))
    return end


def _encode_transactions(transactions: TransactionStates, segment_base: int) -> list[bytes]:
    if not transactions.open and not transactions.markers_end:
        return []
    previous_abort = transactions.aborted.last_marker_before(segment_base)
    return [
        _TRANSACTIONS.pack(transactions.markers_end, previous_abort, len(transactions.open)),
        *(_OPEN.pack(producer_id, *each) for producer_id, each in transactions.open.items()),
        *(_ABORTED.pack(*each) for each in transactions.aborted.since(segment_base)),
    ]


def _restore_transactions(transactions: TransactionStates, section: memoryview) -> None:
    try:
        transactions.markers_end, previous_abort, open_count = _TRANSACTIONS.unpack_from(section)
        open_end = _TRANSACTIONS.size + open_count * _OPEN.size
        for position in range(_TRANSACTIONS.size, open_end, _OPEN.size):
            producer_id, *fields = _OPEN.unpack_from(section, position)
            transactions.open[producer_id] = OpenTransaction(*fields)
        aborted = map(AbortedTransaction._make, _ABORTED.iter_unpack(section[open_end:]))
    except struct.error as error:
        raise BrokenSnapshotError(
            "the producer snapshot ends in the middle of a transaction entry"
        ) from error
    transactions.aborted = AbortedIndex(aborted)
    transactions.aborted.forgotten_end = previous_abort + 1
