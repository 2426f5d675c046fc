"""Waits for the work that a handler has returned, so that no job is acknowledged before it is done."""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
import itertools
import subprocess
import types
from collections import deque
from collections.abc import ItemsView, KeysView, ValuesView
from functools import partial
from typing import Any

from streamkeep.queues.threads import HandlerThread, as_failure
from streamkeep.queues.tracebacks import keep_frames

_PLAIN = frozenset({type(None), bool, int, float, str, bytes})
_CONTAINERS = (list, tuple, set, frozenset, dict, deque, KeysView, ValuesView, ItemsView)
_NEVER_RUN = (
    *(types.GeneratorType, types.AsyncGeneratorType, types.FunctionType, types.MethodType, partial),
    *(map, filter, zip, enumerate, itertools.chain, itertools.starmap),
)


class UnusableResult(Exception):  # noqa: N818 - it never reaches a program
    """A handler returned work whose outcome the worker cannot learn. The job fails with a TypeError."""


async def complete(result: Any, thread: HandlerThread) -> None:
    """Wait for all the work in a handler's result, and raise the error of the first that fails.

    Containers are searched, and anything that is not work is ignored. Work that has begun is awaited even
    after a failure, because it would otherwise overlap with the job's retry and with later jobs of its key.
    """
    pending, seen = [result], {}
    failures: list[Exception] = []
    try:
        while pending:
            each = pending.pop()
            if type(each) in _PLAIN or id(each) in seen:  # Some objects return themselves when awaited.
                continue
            seen[id(each)] = each
            if isinstance(each, _CONTAINERS):
                pending += reversed(_contents(each))
            elif failures and inspect.iscoroutine(each):
                each.close()
            else:
                try:
                    pending.append(await _wait_for(each, thread))
                except Exception as error:
                    failures.append(error)
    finally:
        for each in pending:
            if isinstance(each, concurrent.futures.Future | asyncio.Future):
                each.cancel()
    if failures:
        raise failures[0]


def _contents(container: Any) -> list[Any]:
    return [*container, *container.values()] if isinstance(container, dict) else list(container)


def find_unrun(result: object) -> UnusableResult | None:
    """Return the error with which `complete` will refuse work in this result that has not run, if any."""
    pending, seen = [result], {}
    while pending:
        each = pending.pop()
        if isinstance(each, _NEVER_RUN):
            return _not_run(type(each))
        if isinstance(each, _CONTAINERS) and id(each) not in seen:
            seen[id(each)] = each
            pending += reversed(_contents(each))
    return None


def _not_run(kind: type) -> UnusableResult:
    return UnusableResult(
        f"the handler returned a {kind.__name__}, whose work has not run, so the job was not processed; "
        "do the work before returning, and use no `yield`"
    )


async def _wait_for(work: Any, thread: HandlerThread) -> object:
    if inspect.isawaitable(work):
        try:
            return await work
        except SystemExit as error:
            raise as_failure(error) from error
    if isinstance(work, concurrent.futures.Future):
        return await thread.wait_for(work)
    if _has(work, "done", "result"):  # as a blocking `Delivery` does
        return await thread.run(work.result)
    if _has(work, "ready", "get") or _has(work, "succeeded", "get"):  # multiprocessing, Celery, kafka-python
        return await thread.run(work.get)
    if isinstance(work, subprocess.Popen | asyncio.subprocess.Process):
        code = await (thread.run(work.wait) if isinstance(work, subprocess.Popen) else work.wait())
        if code:
            raise ChildProcessError(f"the process that the handler returned {describe_exit(code)}")
        return None
    _refuse_unfinished(work)
    return None


def _refuse_unfinished(result: object) -> None:
    kind = type(result)
    if isinstance(result, _NEVER_RUN) or kind.__module__ == "multiprocessing.pool":
        raise _not_run(kind)
    if _has(result, "is_alive", "join") or _has(result, "wait"):
        raise UnusableResult(
            f"the handler returned a {kind.__name__}, and the worker cannot tell whether its work succeeds; "
            "wait for it in the handler, or return a future"
        )


def _has(value: object, *methods: str) -> bool:
    return all(callable(getattr(type(value), name, None)) for name in methods)


def describe_exit(code: int | None) -> str:
    """Say how a process ended, given its return code."""
    if code is None:
        return "ended"
    return f"exited with code {code}" if code >= 0 else f"was killed by signal {-code}"


def deciding_error(error: BaseException) -> BaseException:
    """Return the exception that stands for a group of them: its only one, or the failure of a pool."""
    while isinstance(error, BaseExceptionGroup):
        of_pools = error.subgroup(_is_pool_failure)
        if of_pools is None and len(error.exceptions) > 1:
            break
        group, error = error, (of_pools or error).exceptions[0]
        keep_frames(error, group)
    return error


def _is_pool_failure(error: BaseException) -> bool:
    return isinstance(error, concurrent.futures.BrokenExecutor) or is_shut_down_pool(error)


def is_shut_down_pool(error: BaseException) -> bool:
    """Return whether the error comes from a pool that was closed. The standard library has no type for it."""
    if (
        type(error) not in (RuntimeError, ValueError)
        or len(error.args) != 1
        or type(error.args[0]) is not str
    ):
        return False
    return error.args[0].startswith(("cannot schedule new futures after", "Pool not running"))
