"""The transport's errors, which tell kombu whether connecting again can help."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from kombu import exceptions

from streamkeep.errors import StreamkeepError


class ClusterUnavailableError(exceptions.ConnectionError):
    """The cluster did not answer. kombu retries, and raises its OperationalError when it gives up."""


class RefusedError(exceptions.OperationalError):
    """The request cannot succeed as it is, for example because a right is missing. It is not retried."""

    # It is no ChannelError, because `celery purge` would report that as an empty queue.


class UnroutableError(RefusedError):
    """No queue is bound to the task's exchange and routing key, so the task was not sent."""


class MessageTooLargeError(RefusedError):
    """Even when it is compressed, the message does not fit into a record."""


class BindingTimeoutError(exceptions.OperationalError):
    """A binding could not be stored in time. A consumer connects again, while a sender gives up."""


@contextmanager
def as_kombu_errors() -> Iterator[None]:
    """Turn the SDK's errors into the transport's."""
    try:
        yield
    except StreamkeepError as error:
        raise (ClusterUnavailableError if error.retriable else RefusedError)(str(error)) from error
