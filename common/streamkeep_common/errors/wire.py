"""Converts errors to and from their wire representation.

`from_rpc` turns the failure of a whole call (`RpcError`) into a StreamkeepError, so that users never see
transport errors.
"""

from __future__ import annotations

from streamkeep_common.errors.base import StreamkeepError
from streamkeep_common.errors.cluster import UnsupportedFeatureError
from streamkeep_common.errors.items import (
    InvalidRequestError,
    TimedOutError,
    UnavailableError,
    UnknownServerError,
)
from streamkeep_common.errors.security import AuthenticationFailedError, AuthorizationFailedError
from streamkeep_common.seams.network import RpcError, Status
from streamkeep_proto.v1 import errors_pb2
from streamkeep_proto.v1.errors_pb2 import ErrorCode

BY_CODE: dict[ErrorCode.ValueType, type[StreamkeepError]] = {
    error.code: error for error in StreamkeepError.__subclasses__()
}

# The error for each status of a failed call. Other statuses become UnknownServerError.
_BY_STATUS: dict[Status, type[StreamkeepError]] = {
    Status.CANCELLED: UnavailableError,
    Status.ABORTED: UnavailableError,
    Status.UNAVAILABLE: UnavailableError,
    Status.DEADLINE_EXCEEDED: TimedOutError,
    Status.INVALID_ARGUMENT: InvalidRequestError,
    Status.FAILED_PRECONDITION: InvalidRequestError,
    Status.OUT_OF_RANGE: InvalidRequestError,
    Status.RESOURCE_EXHAUSTED: InvalidRequestError,
    Status.UNIMPLEMENTED: UnsupportedFeatureError,
    Status.UNAUTHENTICATED: AuthenticationFailedError,
    Status.PERMISSION_DENIED: AuthorizationFailedError,
}


def to_proto(error: StreamkeepError) -> errors_pb2.Error:
    """Convert an exception to the Error message of a response. Its text includes the error's advice."""
    return errors_pb2.Error(
        code=error.code, message=str(error), leader=error.leader, active_address=error.active_address
    )


def from_proto(error: errors_pb2.Error) -> StreamkeepError:
    """Return the exception for an error in a response. An unknown code becomes UnknownServerError."""
    assert error.code != errors_pb2.NONE, "success is not an error"
    kind = BY_CODE.get(error.code, UnknownServerError)
    message, advice = _split_advice(error.message, kind.advice)
    leader = error.leader if error.HasField("leader") else None
    received = kind(message, leader=leader, active_address=error.active_address)
    received.advice = advice
    return received


def _split_advice(text: str, general_advice: str) -> tuple[str, str]:
    """Split the text of a server's error into the message and the advice on what to do about it.

    The text ends either with `general_advice`, the default for this error class, or with one sentence of more
    specific advice from the server.
    """
    if text.endswith(general_advice) or ". " not in text:
        return text.removesuffix(general_advice).rstrip(), general_advice
    message, _, advice = text.rpartition(". ")
    return f"{message}.", advice


def raise_if_error(error: errors_pb2.Error) -> None:
    """Raise the error in a response's error field, unless the field is absent or NONE."""
    if error.code != errors_pb2.NONE:
        raise from_proto(error)


def from_rpc(error: RpcError) -> StreamkeepError:
    """Return the exception for a call or stream that failed as a whole."""
    return _BY_STATUS.get(error.status, UnknownServerError)(error.detail)
