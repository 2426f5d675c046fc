"""Errors about a request, or about one topic, partition, batch, offset or disk that it refers to."""

from __future__ import annotations

from streamkeep_common.errors.base import StreamkeepError
from streamkeep_proto.v1 import errors_pb2

# --- any request ---


class UnknownServerError(StreamkeepError):
    code = errors_pb2.UNKNOWN_SERVER_ERROR


class InvalidRequestError(StreamkeepError):
    code = errors_pb2.INVALID_REQUEST
    advice = "Use a client of the same version as the server, or report a bug if the request is valid."


class ShuttingDownError(StreamkeepError):
    code = errors_pb2.SHUTTING_DOWN
    retriable = True
    advice = "The server is shutting down: try again once another server has taken over."


class TimedOutError(StreamkeepError):
    """The request timed out, but the operation may still complete."""

    code = errors_pb2.TIMED_OUT
    retriable = True
    advice = "The operation may still complete: check its outcome before you retry, or increase the timeout."


class UnavailableError(StreamkeepError):
    code = errors_pb2.UNAVAILABLE
    retriable = True
    advice = (
        "Check that the address is correct, the server is running, and no firewall blocks the connection."
    )


# --- topics and partitions ---


class UnknownTopicError(StreamkeepError):
    """The topic does not exist. If a broker reports this, its metadata may only be stale."""

    code = errors_pb2.UNKNOWN_TOPIC
    advice = "Check the spelling, or create the topic: topics are not created automatically."


class UnknownPartitionError(StreamkeepError):
    """The partition does not exist. If a broker reports this, its metadata may only be stale."""

    code = errors_pb2.UNKNOWN_PARTITION
    advice = "Partitions are numbered from 0: describe the topic to see how many it has."


class TopicExistsError(StreamkeepError):
    code = errors_pb2.TOPIC_EXISTS
    advice = "Use the existing topic, delete it first, or choose another name."


class InvalidTopicNameError(StreamkeepError):
    code = errors_pb2.INVALID_TOPIC_NAME
    advice = (
        "Use 1 to 249 of the characters a-z, A-Z, 0-9, '.', '_' and '-'; the names '.' and '..' are not "
        "allowed."
    )


class InvalidPartitionCountError(StreamkeepError):
    code = errors_pb2.INVALID_PARTITION_COUNT
    advice = "A topic needs at least 1 partition, and its partition count can only be increased."


class InvalidReplicationFactorError(StreamkeepError):
    code = errors_pb2.INVALID_REPLICATION_FACTOR
    advice = (
        "Choose a replication factor between 1 and the number of brokers; at least one broker must be "
        "running."
    )


class UnknownSettingError(StreamkeepError):
    code = errors_pb2.UNKNOWN_SETTING
    advice = "Every setting is listed in docs/reference/settings.md."


class InvalidSettingError(StreamkeepError):
    code = errors_pb2.INVALID_SETTING
    advice = "The valid values of each setting are listed in docs/reference/settings.md."


class NotLeaderError(StreamkeepError):
    code = errors_pb2.NOT_LEADER
    retriable = True
    advice = "The partition's leader has changed: refresh the metadata and try again."


class FencedLeaderEpochError(StreamkeepError):
    code = errors_pb2.FENCED_LEADER_EPOCH
    retriable = True
    advice = "The partition has a newer leader epoch: refresh the metadata and try again."


class UnknownLeaderEpochError(StreamkeepError):
    code = errors_pb2.UNKNOWN_LEADER_EPOCH
    retriable = True
    advice = "The broker has not received that leader epoch yet: try again shortly."


class LeaderNotAvailableError(StreamkeepError):
    code = errors_pb2.LEADER_NOT_AVAILABLE
    retriable = True
    advice = (
        "No running replica is eligible to lead the partition: try again, and start any of its brokers "
        "that are down."
    )


class NotEnoughReplicasError(StreamkeepError):
    code = errors_pb2.NOT_ENOUGH_REPLICAS
    retriable = True
    advice = (
        "Restart the brokers that are down, or lower the topic's min_insync_replicas; consumers can still "
        "read."
    )


class NotEnoughReplicasAfterAppendError(StreamkeepError):
    """The leader appended the batch, but too few replicas have it for the write to be acknowledged.

    A retry succeeds once enough replicas have it.
    """

    code = errors_pb2.NOT_ENOUGH_REPLICAS_AFTER_APPEND
    retriable = True
    advice = (
        "Restart the brokers that are down; a retry of the batch is acknowledged once enough replicas have "
        "it."
    )


class StalePartitionEpochError(StreamkeepError):
    code = errors_pb2.STALE_PARTITION_EPOCH
    retriable = True
    advice = "The partition's state has changed: refresh the metadata and propose the change again."


class IneligibleReplicaError(StreamkeepError):
    code = errors_pb2.INELIGIBLE_REPLICA
    retriable = True
    advice = (
        "Propose the replica again once its broker is unfenced and replicating under its current broker "
        "epoch."
    )


class ReplicaNotAvailableError(StreamkeepError):
    code = errors_pb2.REPLICA_NOT_AVAILABLE
    retriable = True
    advice = "Send the request to a broker that has a replica of the partition."


class InvalidReplicaAssignmentError(StreamkeepError):
    code = errors_pb2.INVALID_REPLICA_ASSIGNMENT
    advice = "Assign each replica to a different broker that is running and accepts new replicas."


class ReassignmentInProgressError(StreamkeepError):
    code = errors_pb2.REASSIGNMENT_IN_PROGRESS
    retriable = True
    advice = "Wait for the reassignment to finish, or cancel it."


class NoReassignmentInProgressError(StreamkeepError):
    code = errors_pb2.NO_REASSIGNMENT_IN_PROGRESS
    advice = "There is nothing to cancel."


class ElectionNotNeededError(StreamkeepError):
    code = errors_pb2.ELECTION_NOT_NEEDED
    advice = "No action is needed."


class EligibleLeadersNotAvailableError(StreamkeepError):
    code = errors_pb2.ELIGIBLE_LEADERS_NOT_AVAILABLE
    retriable = True
    advice = "Restart a broker that has the partition's data, and wait until its replica is in sync."


class InternalTopicError(StreamkeepError):
    code = errors_pb2.INTERNAL_TOPIC
    advice = (
        "The cluster stores its own state in this topic: you can read it, but change that state only with "
        "the corresponding streamctl command."
    )


# --- mirroring ---


class ReadOnlyTopicError(StreamkeepError):
    code = errors_pb2.READ_ONLY_TOPIC
    advice = "Use the cluster in which the topic is writable; `streamctl topic describe` shows its state."


class StaleMirrorVersionError(StreamkeepError):
    code = errors_pb2.STALE_MIRROR_VERSION
    advice = "Another process has changed the topic's mirror state; describe the topic before you try again."


class UnknownMirrorVersionError(StreamkeepError):
    code = errors_pb2.UNKNOWN_MIRROR_VERSION
    retriable = True
    advice = "The broker's metadata is behind; try again."


class RestorePointUnavailableError(StreamkeepError):
    code = errors_pb2.RESTORE_POINT_UNAVAILABLE
    retriable = True
    advice = "Try again; a restore point needs a leader for every partition and every transaction host."


# --- producing ---


class CorruptBatchError(StreamkeepError):
    code = errors_pb2.CORRUPT_BATCH
    retriable = True
    advice = (
        "Send the batch again, in case it was corrupted in transit. If every batch fails, the client "
        "computes the checksum incorrectly; if only some do, check the memory and network."
    )


class InvalidBatchError(StreamkeepError):
    code = errors_pb2.INVALID_BATCH
    advice = "The batch violates the record format: use another version of the client, or report a bug."


class BatchTooLargeError(StreamkeepError):
    code = errors_pb2.BATCH_TOO_LARGE
    advice = "Send smaller records or batches, or raise the topic's max_batch_bytes if it is below 8 MiB."


class UnknownCodecError(StreamkeepError):
    code = errors_pb2.UNKNOWN_CODEC
    advice = "Compress with none, gzip, snappy, lz4 or zstd."


class InvalidTimestampError(StreamkeepError):
    code = errors_pb2.INVALID_TIMESTAMP
    advice = (
        "Correct the clock or the record's timestamp, or change the topic's timestamp_before_max_ms, "
        "timestamp_after_max_ms or timestamp_type."
    )


class MissingKeyError(StreamkeepError):
    code = errors_pb2.MISSING_KEY
    advice = "Give the record a key, or send it to a topic with cleanup_policy=delete."


class OutOfOrderSequenceError(StreamkeepError):
    code = errors_pb2.OUT_OF_ORDER_SEQUENCE
    retriable = True
    advice = "An earlier batch is missing: the producer must resend from its oldest unacknowledged batch."


class DuplicateSequenceError(StreamkeepError):
    """The record is already in the log, but its offset is no longer known."""

    code = errors_pb2.DUPLICATE_SEQUENCE
    advice = "An earlier attempt already stored the batch: treat it as delivered."


class UnknownProducerError(StreamkeepError):
    code = errors_pb2.UNKNOWN_PRODUCER
    advice = (
        "The broker has no state for this producer, which must continue with a new epoch from sequence 0."
    )


class ProducerFencedError(StreamkeepError):
    code = errors_pb2.PRODUCER_FENCED
    advice = "A newer instance of this producer has taken over: close this one."


# --- reading ---


class OffsetOutOfRangeError(StreamkeepError):
    code = errors_pb2.OFFSET_OUT_OF_RANGE
    advice = (
        "Seek to an offset between the partition's log start and end offsets, or reset to earliest or latest."
    )


class OffsetNotAvailableError(StreamkeepError):
    code = errors_pb2.OFFSET_NOT_AVAILABLE
    retriable = True
    advice = (
        "The new leader cannot confirm its high watermark until enough replicas are in sync: try again "
        "shortly. Earlier records can still be read."
    )


class CorruptLogError(StreamkeepError):
    code = errors_pb2.CORRUPT_LOG
    advice = (
        "Keep the file, inspect it with `streamctl log verify`, and replace the disk or restore the replica."
    )


# --- disks ---


class DiskFullError(StreamkeepError):
    code = errors_pb2.DISK_FULL
    retriable = True
    advice = (
        "Free disk space or reduce retention; writes resume automatically, and consumers can still read. "
        "`streamctl cluster health` names any reader that keeps records beyond retention."
    )


class StorageFailedError(StreamkeepError):
    code = errors_pb2.STORAGE_FAILED
    retriable = True
    advice = "Check the broker's log and its disk, then restart the broker with a healthy disk."


class DiskStalledError(StreamkeepError):
    code = errors_pb2.DISK_STALLED
    retriable = True
    advice = "The disk is taking too long to flush: check its load; writes resume when it responds."
