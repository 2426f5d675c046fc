"""Errors that the SDK raises itself and that no server sends."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Literal

from streamkeep_common.errors.base import StreamkeepError
from streamkeep_common.errors.cluster import UnsupportedFeatureError
from streamkeep_common.errors.items import LeaderNotAvailableError
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.errors_pb2 import LeaderHint

if TYPE_CHECKING:
    from streamkeep_proto.v1.groups_pb2 import GroupListing


class DeliveryTimeoutError(StreamkeepError):
    """The record was not acknowledged within the delivery timeout. It may or may not be in the log."""

    code = errors_pb2.DELIVERY_TIMEOUT
    advice = (
        "The record may or may not have been written: read the topic to check, or increase "
        "delivery_timeout_ms."
    )


class ClosedError(StreamkeepError):
    code = errors_pb2.CLOSED
    advice = "Create a new client; a closed one cannot be reused."


class StoppedError(StreamkeepError):
    """A run that was to process all its input was stopped before it had done so."""

    code = errors_pb2.STOPPED
    advice = "What was finished is stored. Start the program again to process the rest."


class NotACoordinatorError(UnsupportedFeatureError):
    """The server at this address does not offer the coordinator services. Usually it is a broker."""

    advice = "Use the address of a coordinator; the client discovers the brokers through it."


class JobIdUnknownError(UnsupportedFeatureError):
    """`send_job` cannot know the job's id. `is_stored` says whether the job was sent nevertheless."""

    is_stored = False
    advice = "To identify jobs in any topic, put an id of your own into their values or headers."


class IncompleteListingError(LeaderNotAvailableError):
    """Groups or queues may be missing from a listing. `groups` has the ones that could be read."""

    groups: Sequence[GroupListing] = ()
    advice = "Try again, and start the brokers that are down; `streamctl cluster health` names them."


class BufferFullError(StreamkeepError):
    code = errors_pb2.BUFFER_FULL
    retriable = True
    advice = "Await send(), which waits for buffer space, or increase buffer_bytes."


class CorruptDataError(StreamkeepError):
    """A consumer received a corrupt batch.

    `offset` is the first offset that cannot be read. `next_offset` is the first offset after the corrupt
    data; seek to it to skip the batch. Either is -1 if it is unknown.
    """

    code = errors_pb2.CORRUPT_DATA
    advice = (
        "No records of that batch were returned: check the broker's log files with `streamctl log verify`."
    )

    def __init__(
        self,
        message: str = "",
        *,
        leader: LeaderHint | None = None,
        active_address: str = "",
        topic: str = "",
        partition: int = -1,
        offset: int = -1,
        next_offset: int = -1,
    ) -> None:
        super().__init__(message, leader=leader, active_address=active_address)
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.next_offset = next_offset


class RecordDecodeError(StreamkeepError):
    """A serializer could not deserialize a record's key or value. Its exception is the `__cause__`.

    `data` holds the raw bytes of the affected `field`. The preceding records have been returned and the
    position is past this record, so catching the error and continuing to read skips it.
    """

    code = errors_pb2.RECORD_DECODE
    advice = "Continue reading to skip the record, or use the serializer that it was written with."

    def __init__(
        self,
        message: str = "",
        *,
        leader: LeaderHint | None = None,
        active_address: str = "",
        topic: str = "",
        partition: int = -1,
        offset: int = -1,
        field: Literal["key", "value"] = "value",
        data: bytes = b"",
    ) -> None:
        super().__init__(message, leader=leader, active_address=active_address)
        self.topic = topic
        self.partition = partition
        self.offset = offset
        self.field = field
        self.data = data


class RecordEncodeError(StreamkeepError, ValueError):
    """A serializer could not serialize a record's key or value. Its exception is the `__cause__`.

    The record was not buffered. With `send_many`, none of the records were, and `index` identifies the one
    that failed.
    """

    code = errors_pb2.RECORD_ENCODE
    advice = "Convert the key or value to a type that the serializer supports, or use another serializer."

    def __init__(
        self,
        message: str = "",
        *,
        leader: LeaderHint | None = None,
        active_address: str = "",
        topic: str = "",
        field: Literal["key", "value"] = "value",
        index: int = 0,
    ) -> None:
        super().__init__(message, leader=leader, active_address=active_address)
        self.topic = topic
        self.field = field
        self.index = index
