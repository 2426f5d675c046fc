"""The work that a queue's handler returns decides its job, wherever in the result it is."""

import asyncio
import inspect
from collections import deque
from concurrent.futures import Future

import pytest

from streamkeep.queues.results import complete
from streamkeep.queues.threads import HandlerThread


def failed():
    future = Future()
    future.set_exception(OSError("the disk is full"))
    return future


@pytest.mark.parametrize(
    "wrap",
    [
        lambda work: {work: "url"},
        lambda work: {"url": work},
        lambda work: deque([work]),
        lambda work: {work: "url"}.keys(),
        lambda work: {"url": work}.values(),
        lambda work: {"url": [work]}.items(),
    ],
    ids=["dict key", "dict value", "deque", "keys", "values", "items"],
)
async def test_failed_work_in_any_container_fails_the_job(wrap):
    with pytest.raises(OSError, match="disk is full"):
        await complete(wrap(failed()), HandlerThread())


async def test_after_a_failure_the_job_waits_for_work_that_has_begun_and_begins_no_more():
    running, unstarted = asyncio.create_task(asyncio.sleep(0.01, "done")), asyncio.Event().wait()
    with pytest.raises(OSError, match="disk is full"):
        await complete([failed(), running, unstarted], HandlerThread())
    assert (running.result(), inspect.getcoroutinestate(unstarted)) == ("done", inspect.CORO_CLOSED)


async def test_a_cancelled_job_leaves_none_of_its_futures_waiting_in_a_pool():
    futures = [Future(), Future()]
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(complete(futures, HandlerThread()), 0.01)
    assert [each.cancelled() for each in futures] == [True, True]
