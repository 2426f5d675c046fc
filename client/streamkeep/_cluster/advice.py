"""Adds the causes that a client's user cannot see to errors that would otherwise mislead."""

from __future__ import annotations

from streamkeep_common.errors import StreamkeepError, UnknownTopicError, from_proto
from streamkeep_common.seams.failures import NOT_CONNECTED
from streamkeep_proto.v1 import errors_pb2

MISSING_TOPIC = f"{UnknownTopicError.advice} A topic also appears missing if ACLs do not allow describing it."
"""The same for a missing topic and a hidden one, so that it reveals neither."""


def advised_error(error: errors_pb2.Error) -> StreamkeepError:
    """Like `from_proto`, but the advice to create a topic also mentions ACLs."""
    received = from_proto(error)
    if received.advice == UnknownTopicError.advice:
        received.advice = MISSING_TOPIC
    return received


def raise_advised(error: errors_pb2.Error) -> None:
    if error.code != errors_pb2.NONE:
        raise advised_error(error)


def leader_failure(error: StreamkeepError) -> str:
    """Describe a failed request to a partition's leader, whose address the user has never given."""
    if NOT_CONNECTED not in error.message:
        return str(error)
    return f"{error} The address is the one that the broker advertises, not the bootstrap address."
