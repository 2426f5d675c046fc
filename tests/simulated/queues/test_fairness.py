"""Who gets which job, and when: the real servers and the real SDK, in virtual time."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack
from contextvars import ContextVar
from functools import partial

import pytest

from streamkeep import Postpone, Retry
from tests.simulated.queues.world import numbered, on_cluster


async def start_workers(stack, world, handlers, **options):
    for handler in handlers:
        await stack.enter_async_context(world.working(handler, **options))
    await world.described(lambda info: sum(each.capacity > 0 for each in info.members) == len(handlers))


@pytest.mark.parametrize("batch", [1, 8])
def test_idle_workers_share_jobs_evenly(batch):
    async def story(world):
        handled = Counter()

        async def handle(name, job):
            handled[name] += 1

        async with AsyncExitStack() as stack:
            await start_workers(stack, world, [partial(handle, name) for name in "abcd"], concurrency=8)
            for _ in range(8 // batch):
                await world.send(numbered(batch))
                await world.drained()
        assert handled == dict.fromkeys("abcd", 2)

    on_cluster(story)


def test_the_last_attempt_of_a_job_waits_for_a_busy_worker_that_has_not_failed_it():
    async def story(world):
        done, failures = [], []

        async def healthy(job):
            await asyncio.sleep(60 if job.value == b"long" else 0)
            done.append(job.value)

        async def faulty(job):
            failures.append(job.value)
            raise OSError("no space left")

        async with world.working(healthy, max_failures=4, backoff_ms=10):
            await world.send([b"long"])
            await world.described(lambda info: info.leased)
            async with world.working(faulty, max_failures=4, backoff_ms=10):
                await world.send([b"short"])
                assert (await world.drained()).dead == 0
        assert (done, failures) == ([b"long", b"short"], [b"short"] * 3)

    on_cluster(story)


@pytest.mark.parametrize("concurrency", [1, 2, 3])
@pytest.mark.parametrize("again", [Retry, Postpone])
def test_jobs_that_keep_returning_starve_neither_new_jobs_nor_each_other(again, concurrency):
    async def story(world):
        attempts = Counter()

        async def handle(job):
            attempts[job.offset] += 1
            await asyncio.sleep(0.2)
            if job.offset < 12:
                raise again(after_ms=0)

        await world.send(numbered(20))
        async with world.working(handle, concurrency=concurrency, max_failures=None):
            await world.until(lambda: attempts.total() >= 100)
        assert all(attempts[offset] >= 3 for offset in range(12))
        assert all(attempts[offset] == 1 for offset in range(12, 20))

    on_cluster(story)


def test_a_retry_does_not_wait_for_the_backlog():
    async def story(world):
        order = []

        async def handle(job):
            order.append(job.offset)
            await asyncio.sleep(0.1)
            if (job.offset, job.delivery_count) == (0, 1):
                raise Retry(after_ms=0)

        await world.send(numbered(50))
        async with world.working(handle):
            await world.drained()
        assert order[:4].count(0) == 2

    on_cluster(story)


def test_a_job_that_only_ever_died_beside_others_is_not_blamed():
    async def story(world):
        done, poisoned = [], asyncio.Queue()

        async def handle(job):
            if job.value == b"poison":
                poisoned.put_nowait(None)
                await asyncio.Event().wait()
            await asyncio.sleep(3)
            done.append(job.delivery_count)

        await world.send([b"healthy", b"poison", b"poison", b"poison"])
        for number in range(2 + 4):
            machine = world.spawn_worker(f"worker-{number}", handle, concurrency=4, max_losses=1)
            waiting = asyncio.create_task(poisoned.get())
            if not (await asyncio.wait([waiting], timeout=30))[0]:
                waiting.cancel()
                break
            await asyncio.sleep(0.1)
            machine.kill()
            await asyncio.sleep(1)
            poisoned = asyncio.Queue()
        assert [letter.value for letter in await world.read("q.dead")] == [b"poison"] * 3
        assert done == [3]

    on_cluster(story)


def test_a_handler_that_acknowledges_first_keeps_its_slot():
    async def story(world):
        started = []

        async def handle(job):
            started.append(job.value)
            await job.ack()
            await asyncio.sleep(20)

        async with world.working(handle) as queue:
            await world.send([b"first", b"second"])
            await asyncio.sleep(15)
            assert (started, queue.metrics().received) == ([b"first"], 1)
            await world.until(lambda: len(started) == 2)

    on_cluster(story)


def test_a_postponed_job_returns_on_time_with_its_key_and_without_a_failure():
    async def story(world):
        calls = []

        async def handle(job):
            calls.append((job.offset, job.delivery_count, world.now_s()))
            if len(calls) == 1:
                raise Postpone("rate limit", after_ms=5_000)
            if len(calls) == 2:
                await job.postpone(after_ms=5_000)

        await world.send(numbered(2), keys=[b"k", b"k"])
        async with world.consumer(max_failures=1, order="key") as queue:
            await queue.run(handle, until="empty")
            metrics = queue.metrics()
        assert [each[:2] for each in calls] == [(0, 1), (0, 1), (0, 1), (1, 1)]
        assert calls[2][2] - calls[0][2] >= 10
        assert (metrics.received, metrics.postponed, metrics.acknowledged, metrics.held) == (4, 2, 2, 0)

    on_cluster(story)


def test_running_until_empty_covers_what_other_workers_hold_and_add():
    async def story(world):
        done = []

        async def handle(job):
            await asyncio.sleep(5)
            if job.offset < 2:
                await world.send([b"follow-up"])
            done.append(job.offset)

        async def work():
            async with world.consumer() as queue:
                await queue.run(handle, until="empty")
                assert done == [0, 1, 2]
                await queue.run(handle, until="empty")

        await world.send([b"first"])
        await asyncio.gather(work(), work())

    on_cluster(story, partitions=1)


@pytest.mark.parametrize("max_processing_ms", [None, 1_000])
def test_each_job_starts_with_the_context_of_the_run(max_processing_ms):
    tenant = ContextVar("tenant")

    async def story(world):
        seen = []

        async def handle(job):
            before = tenant.get()
            tenant.set(job.value)
            await asyncio.sleep(0.1)
            seen.append((before, tenant.get()))

        await world.send(numbered(2))
        tenant.set("nobody")
        async with world.consumer(max_processing_ms=max_processing_ms) as queue:
            await queue.run(handle, until="empty")
        assert seen == [("nobody", b"0"), ("nobody", b"1")]

    on_cluster(story)
