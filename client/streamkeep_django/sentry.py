"""Reports tasks that have failed for good to Sentry. It is imported only if the project has set Sentry up."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import sentry_sdk
from sentry_sdk.integrations import logging as sentry_logging

from streamkeep._topics.task_calls import Call
from streamkeep.queues.copies import JobCopy
from streamkeep.queues.jobs import AnyJob
from streamkeep.sentry import SentryWorker

MAX_NAME_CHARACTERS = 200

# Version 3 has renamed the function.
_ignore_events_of = getattr(sentry_logging, "ignore_logger_for_events", sentry_logging.ignore_logger)


class SentryTasks(SentryWorker):
    """Names events after their task. With `gives_up`, a task that keeps failing becomes a dead letter."""

    def __init__(self, *, gives_up: bool = True) -> None:
        self._gives_up = gives_up

    @contextmanager
    def _scope(self, job: AnyJob | JobCopy[Any, Any], queue: str) -> Iterator[None]:
        # Django logs each failed attempt as an error, also in child processes. If no dead letter will
        # follow, that is all that Sentry can ever learn of the failure.
        if self._gives_up:
            _ignore_events_of("django.tasks")
        with super()._scope(job, queue):
            if (call := _call_of(job)) is not None:
                sentry_sdk.set_tag("task_id", call.id[:MAX_NAME_CHARACTERS])
            yield

    def name_of(self, job: AnyJob | JobCopy[Any, Any], queue: str) -> str:
        call = _call_of(job)
        return queue if call is None else call.task[:MAX_NAME_CHARACTERS]


def _call_of(job: AnyJob | JobCopy[Any, Any]) -> Call | None:
    try:
        return Call.decode(job.value or b"")
    except ValueError:
        return None


def with_sentry(interceptors: list[Any], *, gives_up: bool) -> list[Any]:
    """Add the interceptor, unless the project has given one of its own."""
    has_own = any(isinstance(each, SentryWorker) for each in interceptors)
    return interceptors if has_own else [SentryTasks(gives_up=gives_up), *interceptors]
