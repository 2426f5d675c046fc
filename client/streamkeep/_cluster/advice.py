"""Adds the causes that a client's user cannot see to errors that would otherwise mislead."""

from __future__ import annotations

from streamkeep_common.errors import StreamkeepError, UnknownTopicError, from_proto
from streamkeep_common.seams.failures import NOT_CONNECTED
from streamkeep_proto.v1 import errors_pb2

MISSING_TOPIC = f"{UnknownTopicError.advice} A topic also appears missing if ACLs do not allow describing it."
"""The same for a missing topic and a hidden one, so that it reveals neither."""

_ADVERTISED = "A leader is reached at the address that the broker advertises, not at the bootstrap address."


def advised_error(error: errors_pb2.Error) -> StreamkeepError:
    """Like `from_proto`, but the advice to create a topic also mentions ACLs."""
    received = from_proto(error)
    if received.advice == UnknownTopicError.advice:
        received.advice = MISSING_TOPIC
    return received


def raise_advised(error: errors_pb2.Error) -> None:
    if error.code != errors_pb2.NONE:
        raise advised_error(error)


def with_address_advice(timeout: StreamkeepError) -> StreamkeepError:
    """If a partition's leader was unreachable, say where its address came from: the user never gave it."""
    if NOT_CONNECTED in timeout.message:
        timeout.advice = f"{_ADVERTISED} {timeout.advice}"
    return timeout
