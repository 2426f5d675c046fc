"""Job interceptors, which surround each call of a queue's handler, for tracing and the like."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from typing import Any

from streamkeep.queues.jobs import BaseJob
from streamkeep_common.client_log import get_logger

_logger = get_logger(__name__)


class JobInterceptor:
    """Observes the handlers of `QueueConsumer.run`. Subclass it and pass `QueueConsumer(interceptors=[...])`.

    Interceptors run on the event loop of the worker's own process, with the job's context variables, the
    first one outermost. They cannot change a job's outcome: if one raises, the exception is logged.
    """

    def around(self, job: BaseJob[Any, Any], queue: str) -> AbstractContextManager[object]:  # noqa: ARG002
        """Return a context manager to enter before the handler starts, and to exit with its exception."""
        return nullcontext()

    async def on_dead_letter(self, job: BaseJob[Any, Any], queue: str, error: BaseException) -> None:
        """Is awaited before a job becomes a dead letter, also one that no handler has seen. It may repeat."""


async def announce_dead_letter(
    interceptors: Sequence[JobInterceptor], job: BaseJob[Any, Any], queue: str, error: BaseException
) -> None:
    for each in interceptors:
        try:
            await each.on_dead_letter(job, queue, error)
        except Exception:
            _logger.exception("interceptor %r failed on a dead letter of queue '%s'", each, queue)


def intercepted(
    interceptors: Sequence[JobInterceptor], job: BaseJob[Any, Any], queue: str
) -> AbstractContextManager[object]:
    stack = ExitStack()
    for each in interceptors:
        stack.enter_context(_harmless(each, job, queue))
    return stack


@contextmanager
def _harmless(interceptor: JobInterceptor, job: BaseJob[Any, Any], queue: str) -> Iterator[None]:
    has_run = False
    error: BaseException | None = None
    try:
        with interceptor.around(job, queue):
            has_run = True
            try:
                yield
            except BaseException as raised:
                error = raised
                raise
    except Exception as failure:
        if failure is not error:
            _logger.exception("interceptor %r failed on a job of queue '%s'", interceptor, queue)
    if error is not None:
        raise error
    if not has_run:
        yield
