"""Compresses a work queue's state in pieces, and joins them again; see PackedQueue in restore_points.proto.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from hashlib import blake2b

from google.protobuf.message import DecodeError

from streamkeep_common.errors import InvalidBatchError
from streamkeep_common.limits import ID_BYTES, MAX_BATCH_BYTES
from streamkeep_common.records.codecs import Codec, compress, decompress
from streamkeep_proto.v1.queues_pb2 import QueueChange
from streamkeep_proto.v1.restore_points_pb2 import GroupPoint, QueuePiece, RestorePoint

MAX_QUEUE_BYTES = MAX_BATCH_BYTES
"""No queue has a larger state, because its host stores a snapshot of it in one batch."""


def pack(change: QueueChange) -> QueuePiece:
    """Return a part of a queue's state as a piece."""
    data = compress(Codec.ZSTD, change.SerializeToString())
    return QueuePiece(digest=_digest(data), data=data)


def join(pieces: Iterable[QueuePiece]) -> QueueChange:
    """Return the state that has these pieces. Raises ValueError if one is missing or damaged."""
    whole, room_bytes = QueueChange(), 2 * MAX_QUEUE_BYTES
    last_start = last_time_ms = 0
    for piece in pieces:
        if _digest(piece.data) != piece.digest:
            raise ValueError("a piece is missing or damaged")
        try:
            data = bytes(decompress(Codec.ZSTD, piece.data, max_bytes=max(1, room_bytes)))
            part = QueueChange.FromString(data)
        except (InvalidBatchError, DecodeError) as error:
            raise ValueError(f"a piece cannot be read: {error}") from None
        room_bytes -= len(data)
        if part.start_deltas and part.time_deltas:
            start, time_ms = sum(part.start_deltas), sum(part.time_deltas)
            part.start_deltas[0] -= last_start
            part.time_deltas[0] -= last_time_ms
            last_start, last_time_ms = start, time_ms
        if whole.crashes or part.crashes:
            _add_histories(whole)
            _add_histories(part)
        whole.MergeFrom(part)
    return whole


def pieces_in(groups: Iterable[GroupPoint]) -> Iterator[QueuePiece]:
    """Yield the pieces of all packed queues among these groups."""
    return (piece for group in groups for piece in group.packed_queue.pieces)


def with_pieces(point: RestorePoint, pieces: Mapping[bytes, bytes]) -> RestorePoint:
    """Return a copy of `point` whose pieces have their data. A packed state that lacks any is left out."""
    filled = RestorePoint()
    filled.CopyFrom(point)
    for group in filled.groups:
        for piece in group.packed_queue.pieces:
            piece.data = piece.data or pieces.get(piece.digest, b"")
        if not all(each.data for each in group.packed_queue.pieces):
            group.ClearField("packed_queue")
    return filled


def _add_histories(change: QueueChange) -> None:
    for column in (change.crashes, change.suspicions, change.tried):
        column.extend([0] * (len(change.states) - len(column)))


def _digest(data: bytes) -> bytes:
    return blake2b(data, digest_size=ID_BYTES).digest()
