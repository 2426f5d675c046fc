"""Starting tasks under any task factory, stopping them, the auto-reset event, and the halves of a stream."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from streamkeep import Admin, Consumer, Producer
from streamkeep.testing import Cluster
from streamkeep_common.seams import RpcError
from streamkeep_common.seams.real.network import GrpcNetwork
from streamkeep_common.tasks import AutoResetEvent, cancel_and_wait, run_halves, start_task
from tests.simulator.simulation import run_simulation
from tests.unit.common.seams.real_service import TALK, listening


def plain_factory(loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> asyncio.Task[Any]:
    return asyncio.Task(work, loop=loop, **options)


eager_factory: Any = getattr(asyncio, "eager_task_factory", None)
needs_eager_tasks = pytest.mark.skipif(sys.version_info < (3, 12), reason="Python 3.12 brought eager tasks")
FACTORIES = [None, plain_factory, pytest.param(eager_factory, marks=needs_eager_tasks)]


def run(work: Callable[[], Awaitable[None]], factory: Any) -> None:
    async def main() -> None:
        asyncio.get_running_loop().set_task_factory(factory)
        await asyncio.wait_for(work(), 60)

    asyncio.run(main())


@pytest.mark.parametrize("factory", FACTORIES)
def test_nothing_is_done_before_the_task_is_kept(factory: Any) -> None:
    async def story() -> None:
        done: list[str] = []

        async def work() -> str:
            done.append("begun")
            return "ended"

        task = start_task(work(), name="ours")
        assert (done, task.get_name()) == ([], "ours")
        assert (await task, done) == ("ended", ["begun"])
        cancelled = start_task(work())
        cancelled.cancel()
        with pytest.raises(asyncio.CancelledError):
            await cancelled
        assert done == ["begun"]

    run(story, factory)


@pytest.mark.parametrize("factory", FACTORIES)
def test_the_end_of_a_stream_that_is_over_is_told(factory: Any) -> None:
    async def story() -> None:
        async with listening() as listener:
            channel = GrpcNetwork().dial(listener.address)
            stream = channel.open(TALK)
            stream.cancel()
            with pytest.raises(RpcError):
                await stream.receive()
            await channel.close()

    run(story, factory)


@pytest.mark.parametrize("factory", FACTORIES)
def test_the_whole_sdk_works(factory: Any) -> None:
    async def story() -> None:
        async with Admin(cluster.bootstrap) as admin, Producer(cluster.bootstrap) as producer:
            await admin.create_topic("t", partitions=2)
            await producer.send_many("t", [b"%d" % number for number in range(100)])
            await producer.flush()
            async with Consumer(cluster.bootstrap) as consumer:
                partitions = await consumer.partitions_for("t")
                await consumer.assign(partitions)
                ends = await consumer.end_offsets(partitions)
                assert len([record async for record in consumer.records(until=ends)]) == 100

    with Cluster() as cluster:
        run(story, factory)


async def test_cancelled_tasks_have_ended_and_their_outcomes_are_returned_in_order() -> None:
    failure = OSError("cannot clean up")

    async def fail_when_cancelled() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0)
            raise failure

    finished, waiting = start_task(asyncio.sleep(0, "result")), start_task(asyncio.Event().wait())
    failing = start_task(fail_when_cancelled())
    await finished
    result, cancellation, error = await cancel_and_wait(finished, None, waiting, failing)
    assert (result, type(cancellation), error) == ("result", asyncio.CancelledError, failure)
    assert await cancel_and_wait(None) == []


async def test_a_caller_that_is_cancelled_while_it_stops_tasks_stays_cancelled() -> None:
    cleaning_up = asyncio.Event()

    async def clean_up_forever() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cleaning_up.set()
            await asyncio.Event().wait()

    task = start_task(clean_up_forever())
    caller = start_task(cancel_and_wait(task))
    await cleaning_up.wait()
    caller.cancel()
    with pytest.raises(asyncio.CancelledError):
        await caller
    assert task.cancelled()


async def test_an_event_set_before_the_wait_wakes_one_wait() -> None:
    event = AutoResetEvent()
    event.set()
    event.set()
    assert await event.wait(0.001)
    assert not await event.wait(0.001)


async def test_a_event_wakes_the_one_who_waits() -> None:
    event = AutoResetEvent()
    asyncio.get_running_loop().call_soon(event.set)
    assert await event.wait()


async def test_a_stream_goes_on_when_the_reader_is_done_and_ends_with_the_writer() -> None:
    told: list[str] = []

    async def read() -> None:
        told.append("read")

    async def write() -> None:
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        told.append("written")

    await run_halves(read(), write())
    assert told == ["read", "written"]


async def test_when_the_writer_is_done_the_reader_is_cancelled() -> None:
    cancelled = asyncio.Event()

    async def read() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    await run_halves(read(), asyncio.sleep(0))
    assert cancelled.is_set()


@pytest.mark.parametrize("failing", ["reader", "writer"])
async def test_a_failure_of_one_half_ends_the_other_and_is_raised(failing: str) -> None:
    async def fail() -> None:
        raise LookupError(failing)

    async def wait() -> None:
        await asyncio.Event().wait()

    halves = (fail(), wait()) if failing == "reader" else (wait(), fail())
    with pytest.raises(LookupError, match=failing):
        await run_halves(*halves)


async def test_cancelling_ends_both_halves() -> None:
    ended: list[str] = []

    async def wait(name: str) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ended.append(name)

    task = asyncio.ensure_future(run_halves(wait("reader"), wait("writer")))
    await asyncio.sleep(0)
    await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert sorted(ended) == ["reader", "writer"]


@pytest.mark.parametrize("first_timeout_s", [0.5, 2.0, 9.0, None])
@pytest.mark.parametrize("timeout_s", [2.0, None])
def test_each_wait_for_an_event_has_its_own_timeout(first_timeout_s, timeout_s) -> None:
    async def story(_simulation) -> None:
        loop, event = asyncio.get_running_loop(), AutoResetEvent()
        loop.call_later(0.25, event.set)
        loop.call_later(20.0, event.set)
        assert await event.wait(first_timeout_s)
        assert await event.wait(timeout_s) is (timeout_s is None)
        assert loop.time() == pytest.approx(20.0 if timeout_s is None else 2.25)

    run_simulation(1, story)
