"""Runs a program's own code where its queue handler runs: in the same thread, task or process."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager, AsyncExitStack
from contextvars import Context, copy_context
from functools import partial
from typing import Any, TypeAlias, TypeVar

from streamkeep._program.user_functions import ASYNC, UNRUN, kind_of, unrun_error
from streamkeep.queues.results import UnusableResult
from streamkeep.queues.threads import Handler
from streamkeep_common.client_log import get_logger

J = TypeVar("J")
Initializer: TypeAlias = Callable[[], object]
Around: TypeAlias = Callable[[J], AbstractContextManager[object] | AbstractAsyncContextManager[object]]

_logger = get_logger(__name__)


def initialize(initializer: Initializer) -> Context:
    """Call a plain initializer, and return the context variables that it leaves."""
    if isinstance(result := initializer(), UNRUN):
        raise unrun_error(result)
    return copy_context()


async def initialize_on_loop(initializer: Initializer) -> Context:
    """Like `initialize`, but the initializer may be a coroutine function."""
    if inspect.iscoroutine(result := initializer()):
        await result
    return copy_context()


def surrounded(handler: Handler, around: Around[Any] | None) -> Handler:
    """Return a handler that calls `handler` within the context manager that `around` returns for the job."""
    if around is None:
        return handler
    return partial(_await_within if kind_of(handler) == ASYNC else _call_within, handler, around)


def _call_within(handler: Handler, around: Callable[[Any], Any], job: object) -> object:
    with _plain_manager(around(job)):
        if not inspect.iscoroutine(result := handler(job)):
            return result
        result.close()
        raise UnusableResult(
            "the handler is a plain function that returned a coroutine, which would run outside of "
            "`around`; define the handler with `async def`"
        )


async def _await_within(handler: Callable[[Any], Any], around: Around[Any], job: object) -> object:
    async with AsyncExitStack() as stack:
        if isinstance(manager := around(job), AbstractAsyncContextManager):
            await stack.enter_async_context(manager)
        else:
            stack.enter_context(_plain_manager(manager))
        return await handler(job)


def _plain_manager(returned: object) -> AbstractContextManager[object]:
    """Check what `around` has returned. A mistake would fail every job, so it must end the worker instead."""
    if isinstance(returned, AbstractContextManager):
        return returned
    if isinstance(returned, AbstractAsyncContextManager):
        raise UnusableResult("`around` returned an async context manager, which needs an `async def` handler")
    if inspect.iscoroutine(returned):
        returned.close()
    raise UnusableResult(f"`around` must return a context manager, not a {type(returned).__name__}")


def warn_of_django_test() -> None:
    """Warn if child processes are about to start in a Django test, whose set-up they do not share."""
    if hasattr(sys.modules.get("django.core.mail"), "outbox"):  # Django's test environment adds it.
        _logger.warning(
            "this is a Django test, but child processes load the settings again, so the jobs use the real "
            "database and e-mail backend; in a test, call `run_jobs` of streamkeep.testing.Cluster instead"
        )


def with_own_app_context(handler: Handler, context: Context) -> Handler:
    """Give each job a new application context of Flask, if jobs would inherit one from `context`.

    That holds `g` and the database session, in which one job could commit the abandoned changes of another.
    """
    flask: Any = sys.modules.get("flask")
    if flask is None or not context.copy().run(flask.has_app_context):
        return handler
    return surrounded(handler, lambda _job: flask.current_app.app_context())
