"""The error with which the front turns a caller away."""

from __future__ import annotations

from http import HTTPStatus


class RefusalError(Exception):
    """`status` is UNAUTHORIZED, TOO_MANY_REQUESTS or SERVICE_UNAVAILABLE. The message is for the caller."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status
