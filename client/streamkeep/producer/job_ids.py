"""The id of a queue's job, which its sender and its workers compute alike. This module performs no I/O."""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from itertools import chain

from streamkeep.producer.arguments import header_pairs
from streamkeep.producer.delivery import UNKNOWN_OFFSET, RecordMetadata
from streamkeep.producer.due import Retention
from streamkeep.producer.record import ProducerRecord
from streamkeep_common.errors import JobIdUnknownError


def job_id(
    origin: Iterable[str],
    timestamp_ms: int,
    key: bytes | None,
    value: bytes | None,
    headers: Iterable[tuple[str, bytes | None]],
) -> str:
    """Return the id of a stored record. `origin` is its topic, partition and offset."""
    # A topic id would change with a failover to another cluster. The digest tells apart the records that
    # have had one position: in a topic that was created again, or after a truncation.
    digest = blake2b(b"%d" % timestamp_ms, digest_size=8)
    # A letter without an id, from an older worker, has gained headers and has lost their null values.
    own = [(name.encode(), data or b"") for name, data in headers if not name.startswith("error.")]
    for part in chain((key, value), *own):
        digest.update(b" - " if part is None else b" %d " % len(part))
        digest.update(part or b"")
    return ":".join((*origin, digest.hexdigest()))


def keeps_timestamps(retention: Retention) -> bool:
    """Return whether the topic is known to store the timestamps that senders give."""
    return retention.counts_from_append is False


def check_knowable(topic: str, retention: Retention, *, is_stored: bool) -> None:
    """Raise JobIdUnknownError unless a sender knows the timestamps of its records in this topic."""
    if retention.counts_from_append:
        reason = "has timestamp_type=append, so only its brokers know the timestamp in a job's id"
        raise _unknown(f"topic '{topic}' {reason}", is_stored=is_stored)
    if not keeps_timestamps(retention):
        reason = "which needs a coordinator and the right `describe-configs`"
        raise _unknown(f"cannot look up the timestamp_type of topic '{topic}', {reason}", is_stored=is_stored)


def id_of_sent(record: ProducerRecord[bytes, bytes], stored: RecordMetadata) -> str:
    """Return the id of an encoded record that has been acknowledged. Raises JobIdUnknownError."""
    if stored.offset == UNKNOWN_OFFSET:
        raise _unknown("the broker no longer knows the offset in the job's id", is_stored=True)
    origin = stored.topic, str(stored.partition), str(stored.offset)
    return job_id(origin, stored.timestamp_ms, record.key, record.value, header_pairs(record.headers))


def _unknown(reason: str, *, is_stored: bool) -> JobIdUnknownError:
    outcome = "the job is stored, so do not send it again" if is_stored else "the job was not sent"
    error = JobIdUnknownError(f"{reason}; {outcome}")
    error.is_stored = is_stored
    return error
