"""Keeps a task that has failed for good, or was cut off, as a dead letter.

Celery acknowledges such a task like one that has succeeded, and without `acks_late` does so at its start.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Any

from billiard.einfo import ExceptionWithTraceback
from celery.exceptions import Ignore, Retry
from celery.worker.request import Request
from kombu.utils.functional import maybe_list

from streamkeep_celery.tasks import CUT_OFF

_EVENTS_WITHOUT_FAILURE = ("task-succeeded", "task-retried", "task-revoked")


class Accounted(Request):
    """A request whose message has a ticket. While its task has a `failure`, an `ack` makes a dead letter."""

    acknowledged: bool

    def on_accepted(self, *details: Any, **named: Any) -> None:
        if not self.task.acks_late:  # Its mark keeps it from beginning again, so the `ack` can wait.
            self.acknowledged = True
        super().on_accepted(*details, **named)

    def on_success(self, *details: Any, **named: Any) -> None:
        with self._ending(None):
            super().on_success(*details, **named)

    def on_failure(self, exc_info: Any, *details: Any, **named: Any) -> None:
        error = exc_info.exception
        error = error.exc if isinstance(error, ExceptionWithTraceback) else error
        # Celery replaces an exception that pickle cannot restore, but reports its class if that has a name.
        kind = type(error) if exc_info.type in (None, Exception) else exc_info.type
        intended = (Retry, Ignore, *maybe_list(self.task.throws or ()))
        is_intended = self._already_revoked or issubclass(kind, intended)
        with self._ending(None if is_intended else _failed_with(kind.__name__)):
            super().on_failure(exc_info, *details, **named)

    def on_timeout(self, soft: bool, timeout: float) -> None:  # noqa: FBT001
        if soft:
            super().on_timeout(soft, timeout)
            return
        with self._ending(_failed_with("TimeLimitExceeded")):
            super().on_timeout(soft, timeout)

    def send_event(self, type: str, **fields: Any) -> None:  # noqa: A002
        """Only its events tell what Celery has made of the death of a child."""
        if type in _EVENTS_WITHOUT_FAILURE and not self._already_cancelled:
            self.message.ticket.task.failure = None
        super().send_event(type, **fields)

    @contextmanager
    def _ending(self, failure: str | None) -> Iterator[None]:
        ticket = self.message.ticket
        ticket.task.failure = CUT_OFF if self._already_cancelled else failure
        try:
            yield
        except BaseException as error:  # Celery cannot report a task that has called `sys.exit` in a thread.
            ticket.task.failure = ticket.task.failure or _failed_with(type(error).__name__)
            raise
        finally:
            if not self.task.acks_late:
                ticket.settle("ack")


def _failed_with(error_type: str) -> str:
    """Without the error's message, many failures share one write."""
    return f"the task has failed with {error_type}; the worker's log says why"


@lru_cache(maxsize=1_024)
def accounted(request_class: type) -> type:
    """Extend a class of requests. Celery makes one for each task, from the application's if it has one."""
    return type(request_class.__name__, (Accounted, request_class), {})
