"""Errors of consumer groups, their members and offset commits."""

from __future__ import annotations

from streamkeep_common.errors.base import StreamkeepError
from streamkeep_proto.v1 import errors_pb2


class GroupLoadingError(StreamkeepError):
    code = errors_pb2.GROUP_LOADING
    retriable = True
    advice = "The broker that hosts the group is still loading the group's state: try again shortly."


class UnknownGroupError(StreamkeepError):
    code = errors_pb2.UNKNOWN_GROUP
    advice = (
        "A group is created by its first member or committed offset; `streamctl group list` shows the "
        "existing groups."
    )


class GroupNotEmptyError(StreamkeepError):
    code = errors_pb2.GROUP_NOT_EMPTY
    advice = "Stop the group's consumers first; `streamctl group members` lists them."


class InvalidGroupRequestError(StreamkeepError):
    code = errors_pb2.INVALID_GROUP_REQUEST
    advice = (
        "Group names and instance ids must have 1 to 249 characters, and topic patterns must use RE2 syntax."
    )


class InconsistentGroupProtocolError(StreamkeepError):
    code = errors_pb2.INCONSISTENT_GROUP_PROTOCOL
    advice = "Another kind of application is using this group: choose a different group name."


class GroupFullError(StreamkeepError):
    code = errors_pb2.GROUP_FULL
    advice = "Stop some of the consumers, or use several groups; members beyond the partition count are idle."


class UnknownMemberError(StreamkeepError):
    """The consumer is no longer a member of its group, usually because its session timed out."""

    code = errors_pb2.UNKNOWN_MEMBER
    advice = (
        "The consumer must rejoin the group; the partitions' new owners resume from the committed offsets."
    )


class FencedMemberEpochError(StreamkeepError):
    """The member epoch is stale: the partition may have been assigned to another member since."""

    code = errors_pb2.FENCED_MEMBER_EPOCH
    advice = "The group has rebalanced; the partitions' current owners resume from the committed offsets."


class FencedInstanceError(StreamkeepError):
    code = errors_pb2.FENCED_INSTANCE
    advice = (
        "A newer consumer has the same instance id: stop this one, or give each process a unique instance id."
    )


class PartitionNotOwnedError(StreamkeepError):
    code = errors_pb2.PARTITION_NOT_OWNED
    advice = "Commit offsets only for partitions that are currently assigned to this consumer."


class OffsetMetadataTooLargeError(StreamkeepError):
    code = errors_pb2.OFFSET_METADATA_TOO_LARGE
    advice = "Limit offset metadata to 4,096 bytes, and store larger data elsewhere."


class GroupSubscribedError(StreamkeepError):
    code = errors_pb2.GROUP_SUBSCRIBED
    advice = "Stop the consumers that subscribe to the topic first."


class LeaseLostError(StreamkeepError):
    """A work queue consumer's lease on a job ended before the broker stored or confirmed the job's outcome.

    A job is one record, and a lease is the consumer's exclusive, time-limited right to process it.
    """

    code = errors_pb2.LEASE_LOST
    advice = "The job may be delivered again, possibly to another worker."
