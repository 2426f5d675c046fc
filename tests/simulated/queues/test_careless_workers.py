"""Mistakes and unusual jobs must not make a worker acknowledge a job that it has not handled, or keep one."""

import asyncio
import concurrent.futures
from contextlib import suppress

import pytest

from streamkeep import Producer, Reject
from streamkeep.errors import StreamkeepError
from streamkeep.producer.transactions.session import TransactionSession
from streamkeep_common.errors import UnavailableError
from streamkeep_common.limits import MIB
from tests.simulated.queues.world import on_cluster


async def letter_of(world, handler, value=b"job", **options):
    """Send one job, run the handler until the queue is empty, and return the job's dead letter."""
    await world.send([value])
    async with world.working(handler, max_failures=1, **options):
        await world.drained()
        await world.described(lambda info: info.dead == 1, within_s=10)
    (letter,) = await world.read("q.dead")
    return letter


async def fails(job):
    raise OSError("failed")


async def returns_a_coroutine(job):
    return fails(job)


async def returns_a_task(job):
    return asyncio.create_task(returns_a_coroutine(job))


async def returns_a_generator(job):
    return (each for each in job.value)


async def returns_an_async_generator(job):
    async def steps():
        yield

    return steps()


async def forgets_to_await_reject(job):
    job.reject("bad")


async def forgets_to_await_retry(job):
    job.retry()


async def returns_a_future(job):
    future = concurrent.futures.Future()
    future.set_exception(OSError("failed"))
    return future


async def rejects_in_a_task_group(job):
    async def reject():
        raise Reject("bad")

    async with asyncio.TaskGroup() as group:
        group.create_task(reject())


class UnprintableError(Exception):
    def __str__(self):
        return self.missing

    __repr__ = __str__


async def raises_an_unprintable_error(job):
    raise UnprintableError


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("max_processing_ms", [None, 1_000])
@pytest.mark.parametrize(
    ("handler", "error_type"),
    [
        (returns_a_coroutine, b"OSError"),
        (returns_a_task, b"OSError"),
        (returns_a_future, b"OSError"),
        (rejects_in_a_task_group, b"Reject"),
        (returns_a_generator, b"TypeError"),
        (returns_an_async_generator, b"TypeError"),
        (forgets_to_await_reject, b"Reject"),
        (forgets_to_await_retry, b"Retry"),
        (raises_an_unprintable_error, b"UnprintableError"),
    ],
)
def test_a_job_that_was_not_handled_becomes_a_dead_letter(handler, error_type, max_processing_ms):
    async def story(world):
        letter = await letter_of(world, handler, max_processing_ms=max_processing_ms)
        assert dict(letter.headers)["error.type"] == error_type

    on_cluster(story)


def test_a_record_that_fits_only_when_compressed_is_a_whole_dead_letter():
    async def story(world):
        async with Producer(world.client, compression="zstd") as world.producer:
            letter = await letter_of(world, fails, bytes(9 * MIB))
        assert len(letter.value) == 9 * MIB

    on_cluster(story)


def test_a_program_that_polls_rarely_and_without_waiting_gets_every_job():
    async def story(world):
        values = []
        async with world.consumer() as queue:
            for number in range(5):
                await world.send([b"%d" % number])
                await asyncio.sleep(3)
                jobs = await queue.take(timeout_ms=0)
                values += jobs.values
                await jobs.ack()
        assert values == [b"0", b"1", b"2", b"3", b"4"]

    on_cluster(story)


def test_settling_jobs_again_does_not_hide_that_the_outcome_was_not_stored():
    async def story(world):
        await world.admin.create_topic("q.dead", partitions=1, settings={"cleanup_policy": "compact"})
        await world.send([b"without the key that a compacted topic requires"])
        async with world.consumer() as queue:
            jobs = await queue.take()
            for _ in range(2):
                with pytest.raises(StreamkeepError, match="key"):
                    await jobs.reject()

    on_cluster(story)


def test_a_worker_warns_if_it_closes_before_its_outcomes_are_stored(caplog):
    async def story(world):
        async def handle(job):
            world.cluster.brokers[await world.host()].cut_power()
            queue.stop()

        await world.send([b"job"])
        async with world.consumer() as queue:
            await queue.run(handle)

    on_cluster(story)
    assert "those jobs may be delivered again" in caplog.text


def test_two_transactions_cannot_both_commit_the_same_jobs():
    async def story(world):
        async def shout(name):
            async with Producer(world.client, transactional_id=name) as producer:
                with suppress(StreamkeepError):
                    async with producer.transaction(jobs) as transaction:
                        await transaction.send("out", b"JOB")
                        await both.wait()
                    committed.append(name)

        committed, both = [], asyncio.Barrier(2)
        await world.admin.create_topic("out", partitions=1)
        await world.send([b"job"])
        async with world.consumer() as queue:
            jobs = await queue.take()
            await asyncio.gather(shout("a"), shout("b"))
            retried = await queue.take(timeout_ms=10_000)
        assert len(committed) + len(retried) == 1

    on_cluster(story)


def test_a_transaction_cannot_commit_jobs_that_the_closing_consumer_has_released():
    async def story(world):
        async def shout():
            async with producer.transaction(jobs) as transaction:
                await (await transaction.send("out", b"JOB"))
                closing.append(asyncio.create_task(queue.close()))
                await asyncio.sleep(0.1)

        closing = []
        await world.admin.create_topic("out", partitions=1)
        await world.admin.create_topic("q.dead", partitions=1, settings={"cleanup_policy": "compact"})
        await world.send([b"rejected", b"job"])
        async with world.consumer() as queue, Producer(world.client, transactional_id="a") as producer:
            with suppress(StreamkeepError):  # The unwritten letter keeps the closing worker in the queue.
                await (await queue.take(1)).reject()
            jobs = await queue.take(1)
            with pytest.raises(StreamkeepError, match="is closing"):
                await shout()

    on_cluster(story)


def test_a_job_whose_commit_may_have_succeeded_does_not_become_a_dead_letter(monkeypatch):
    async def lose_the_response(self, *, end=TransactionSession.end, **arguments):
        await end(self, **arguments)
        raise UnavailableError("the response was lost")

    async def story(world):
        await world.admin.create_topic("q.dead", partitions=1)
        await world.send([b"job"])
        async with (
            world.consumer(max_failures=1) as queue,
            Producer(world.client, transactional_id="a") as producer,
        ):
            jobs = await queue.take()
            monkeypatch.setattr(TransactionSession, "end", lose_the_response)
            with pytest.raises(StreamkeepError, match="no response"):
                async with producer.transaction(jobs):
                    pass
            monkeypatch.undo()
            await world.drained()
        assert await world.read("q.dead") == []

    on_cluster(story)


def test_a_stopping_worker_does_not_wait_for_work_that_has_overrun():
    async def story(world):
        async def handle(job):
            (endless := concurrent.futures.Future()).set_running_or_notify_cancel()
            queue.stop()
            return endless

        await world.send([b"job"])
        async with world.consumer(max_processing_ms=1_000, close_timeout_ms=600_000) as queue:
            await asyncio.wait_for(queue.run(handle), 60)
        assert queue.metrics().retried == 1

    on_cluster(story)


@pytest.mark.parametrize("kind", ["future", "deaf coroutine"])
@pytest.mark.parametrize("max_failures", [1, 2])
def test_work_that_has_overrun_keeps_its_key_until_it_ends(kind, max_failures):
    async def story(world):
        started, slow = [], concurrent.futures.Future()
        slow.set_running_or_notify_cancel()

        async def handle(job):
            started.append(job.value)
            if len(started) > 1:
                return None
            while kind != "future" and not slow.done():
                with suppress(asyncio.CancelledError):
                    await asyncio.sleep(1)
            return slow

        await world.send([b"slow", b"next"], keys=[b"k", b"k"])
        options = {"order": "key", "max_processing_ms": 1_000, "max_failures": max_failures}
        async with world.working(handle, concurrency=2, **options):
            await asyncio.sleep(30)
            assert started == [b"slow"]
            slow.set_result(None)
            assert (await world.drained()).dead == (max_failures == 1)
        assert started == [b"slow"] * max_failures + [b"next"]

    on_cluster(story)


def test_ordered_work_that_never_ends_costs_its_job_a_failure_when_the_worker_gives_up():
    async def story(world):
        async def handle(_job):
            (endless := concurrent.futures.Future()).set_running_or_notify_cancel()
            return endless

        await world.send([b"job"], keys=[b"k"])
        async with world.consumer(order="key", max_processing_ms=1_000, max_failures=1) as queue:
            with pytest.raises(RuntimeError, match="cannot work"):
                await queue.run(handle)
        assert (await world.drained()).dead == 1

    on_cluster(story)
