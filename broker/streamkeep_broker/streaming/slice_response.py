"""Builds fetch and replication responses from serialized pieces, so that log bytes are never re-encoded.

FetchResponse and ReplicateResponse have the same protobuf layout: field 1 repeats an item per partition, and
field 15 of each item holds batches. The bytes in a log file are already valid contents for field 15. Protobuf
therefore serializes only an item's small fields, and the log bytes are appended unchanged.
"""

from __future__ import annotations

from streamkeep_common.seams import Pieces
from streamkeep_common.wire import head
from streamkeep_proto.v1.broker_pb2 import FetchedPartition
from streamkeep_proto.v1.replication_pb2 import ReplicaPush

# The target size of a response; a batch that crosses it is sent whole. Larger responses are no faster.
RESPONSE_BYTES = 1024 * 1024

_ITEM = 1  # FetchResponse.partitions, ReplicateResponse.pushes
_SLICE = 15  # FetchedPartition.data, ReplicaPush.frames


class ResponseBuilder:
    """Builds one fetch or replication response from per-partition items, without re-encoding log bytes."""

    def __init__(self, target_bytes: int = RESPONSE_BYTES) -> None:
        self.pieces: list[bytes] = []
        """The serialized items. A response without any serves as a heartbeat."""
        self.room_bytes = target_bytes
        """The number of bytes that may still be added. At zero or less, the response should be sent."""

    def add(self, item: FetchedPartition | ReplicaPush, data: bytes = b"") -> None:
        """Add one partition's item to the response.

        `data` holds whole batches as stored in the log. It is empty if only the high watermark has changed.
        """
        header, data_bytes = item.SerializeToString(), len(data)
        if data:
            header += head(_SLICE, data_bytes)
        size_bytes = len(header) + data_bytes
        self.pieces += head(_ITEM, size_bytes), header, data
        self.room_bytes -= size_bytes

    def finish(self, tail: bytes = b"") -> Pieces:
        """Return the serialized response as a sequence of byte strings, with the further fields in `tail`."""
        return (*self.pieces, tail)
