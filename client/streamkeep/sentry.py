"""Reports a queue's dead letters to Sentry, and keeps what one job tells Sentry out of the others' events.

    sentry_sdk.init(...)
    queue = QueueConsumer("localhost:7101", "orders", queue="billing", interceptors=[SentryWorker()])

Needs the program's own sentry-sdk, in version 2 or later; the rest of the SDK does not import this module.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import Context, copy_context
from functools import cache, partial
from typing import TYPE_CHECKING, Any

import sentry_sdk

from streamkeep.queues.copies import JobCopy
from streamkeep.queues.interceptors import JobInterceptor, is_reported, mark_reported
from streamkeep.queues.jobs import AnyJob, Postpone, Reject
from streamkeep.queues.member import DEAD_LETTER_LOG
from streamkeep.queues.results import deciding_error

if TYPE_CHECKING:
    from sentry_sdk.types import Event, Hint

_SCOPES = "_streamkeep_sentry_scopes"
"""The attribute in which a handler's exception carries its job's context, and so its scopes."""

_running: dict[AnyJob, Context] = {}
_reported_queues: set[str] = set()


class SentryWorker(JobInterceptor):
    """Gives each job a scope and a trace of its own, and sends one event when a job becomes a dead letter."""

    def name_of(self, job: AnyJob | JobCopy[Any, Any], queue: str) -> str:  # noqa: ARG002
        """Return the name under which Sentry shows the job's events. A subclass may override this."""
        return queue

    @contextmanager
    def around(self, job: AnyJob, queue: str) -> Iterator[None]:
        with self._scope(job, queue):
            _running[job] = copy_context()
            try:
                yield
            except BaseException as error:  # Only the worker knows whether this ends the job.
                vars(deciding_error(error))[_SCOPES] = _running[job]
                raise
            finally:
                del _running[job]

    @contextmanager
    def around_in_child(self, job: JobCopy[Any, Any], queue: str, *, is_last_attempt: bool) -> Iterator[None]:
        """A child process reports by itself, because neither its scope nor its frames reach the worker."""
        with self._scope(job, queue):
            try:
                yield
            except Exception as raised:
                error = deciding_error(raised)
                is_final = isinstance(error, Reject) or (is_last_attempt and not isinstance(error, Postpone))
                if is_final and sentry_sdk.is_initialized():
                    sentry_sdk.capture_exception(error)
                    mark_reported(error)
                raise

    async def on_dead_letter(self, job: AnyJob, queue: str, error: BaseException) -> None:
        _filter_log_events()
        _reported_queues.add(queue)
        if is_reported(error):
            return
        # The handler is still running if it has called `job.reject`.
        if (context := vars(error).pop(_SCOPES, _running.get(job))) is not None:
            context.run(sentry_sdk.capture_exception, error)
        else:
            with self._scope(job, queue):
                sentry_sdk.capture_exception(error)

    @contextmanager
    def _scope(self, job: AnyJob | JobCopy[Any, Any], queue: str) -> Iterator[None]:
        with sentry_sdk.isolation_scope() as scope:
            for each in (scope, sentry_sdk.get_current_scope()):  # As `new_trace`, which version 2.20 lacks.
                each.set_new_propagation_context()
            scope.clear_breadcrumbs()
            scope.set_tag("queue", queue)
            place = {"topic": job.topic, "partition": job.partition, "offset": job.offset}
            scope.set_context("job", place | {"delivery_count": job.delivery_count})
            # The scope's own name would not last, since sentry-sdk 3 renames it for each query or request.
            scope.add_event_processor(partial(_named, self.name_of(job, queue)))
            yield


def _named(name: str, event: Event, _hint: Hint) -> Event:
    if "type" not in event:  # Only errors and messages have none. A handler's transactions keep their names.
        event["transaction"], event["transaction_info"] = name, {"source": "task"}
    return event


@cache
def _filter_log_events() -> None:
    """sentry-sdk 2 makes an event of each logged error, and so a second one of the worker's own message."""

    def unless_repeated(event: Event, hint: Hint) -> Event | None:
        record = hint.get("log_record")
        is_repeated = (
            record is not None and record.msg is DEAD_LETTER_LOG and record.args[1] in _reported_queues
        )
        return None if is_repeated else event

    sentry_sdk.get_global_scope().add_event_processor(unless_repeated)
