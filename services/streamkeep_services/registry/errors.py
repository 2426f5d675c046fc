"""The schema registry's errors: those of its REST API, and those that keep it from running."""

from __future__ import annotations

from enum import IntEnum

from streamkeep_common.errors import StreamkeepError


class Code(IntEnum):
    """The `error_code` of a response. Its first three digits are the HTTP status."""

    BAD_REQUEST = 400
    NOT_FOUND = 404
    METHOD_NOT_ALLOWED = 405
    REQUEST_TIMEOUT = 408
    UNSUPPORTED_MEDIA_TYPE = 415
    MISDIRECTED = 421
    UNPROCESSABLE = 422
    INTERNAL = 500
    UNAUTHENTICATED = 40101
    FORBIDDEN = 40301
    SUBJECT_NOT_FOUND = 40401
    VERSION_NOT_FOUND = 40402
    SCHEMA_NOT_FOUND = 40403
    SUBJECT_SOFT_DELETED = 40404
    SUBJECT_NOT_SOFT_DELETED = 40405
    VERSION_SOFT_DELETED = 40406
    VERSION_NOT_SOFT_DELETED = 40407
    CONFIG_NOT_FOUND = 40408
    MODE_NOT_FOUND = 40409
    INCOMPATIBLE = 40901
    INVALID_SCHEMA = 42201
    INVALID_VERSION = 42202
    INVALID_LEVEL = 42203
    INVALID_MODE = 42204
    NOT_PERMITTED = 42205
    REFERENCE_EXISTS = 42206
    ID_MISMATCH = 42207
    INVALID_SUBJECT = 42208
    SCHEMA_TOO_LARGE = 42209
    TOO_MANY_LOGINS = 42901
    UNAVAILABLE = 50301

    @property
    def status(self) -> int:
        return int(str(self.value)[:3])


class RequestError(Exception):
    """A request has failed. The message is meant for the client."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code


class StartError(StreamkeepError):
    """The registry cannot start, or cannot go on."""

    advice = "See docs/operations/schema-registry.md."


class PortInUseError(StartError):
    """Another program listens on the registry's port."""

    advice = "Choose another address with --listen."
