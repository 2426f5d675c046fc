"""Jobs that have not begun keep their places, and jobs that are marked as started never begin twice."""

import asyncio

import pytest

from streamkeep import Jobs
from tests.simulated.queues.world import numbered, on_cluster


async def take_all(queue, count, at_once=1):
    jobs = []
    while len(jobs) < count:
        jobs += await queue.take(min(at_once, count - len(jobs)))
    return jobs


async def finish_all(queue, count, at_once):
    values = []
    while len(values) < count:
        jobs = await queue.take(at_once)
        values += jobs.values
        await jobs.ack()
    return values


async def hold_on_a_machine(world, name, count, then=None, **options):
    """Return a machine whose worker holds this many jobs, and has called `then` with them."""
    machine, is_holding = world.cluster.simulation.machine(name), asyncio.Event()

    async def work():
        async with world.cluster.client(machine) as client, world.consumer(client, **options) as queue:
            jobs = await take_all(queue, count, count)
            if then:
                await then(jobs)
            is_holding.set()
            await asyncio.sleep(86_400)  # Without a timer that refers to it, the task could be collected.

    machine.spawn(work())
    await world.until(is_holding.is_set)
    return machine


@pytest.mark.parametrize("how", ["released", "left", "killed"])
@pytest.mark.parametrize("at_once", [1, 4])
def test_jobs_that_return_without_an_outcome_go_before_the_backlog(how, at_once):
    async def story(world):
        await world.send(numbered(30))
        if how == "killed":
            (await hold_on_a_machine(world, "first", 10)).kill()
            await world.described(lambda info: not info.members)
        elif how == "left":
            async with world.consumer() as first:
                await take_all(first, 10, 10)
        async with world.consumer() as queue:
            if how == "released":
                await Jobs.of(await take_all(queue, 10, 10)).release(keep_places=True)
            assert await finish_all(queue, 30, at_once) == numbered(30)

    on_cluster(story)


@pytest.mark.parametrize("pause_s", [0.9, 1.1, 1.3, 2.2, 3.5])
def test_a_slow_job_among_quick_ones_changes_no_order(pause_s):
    async def story(world):
        seen = []

        async def handle(job):
            seen.append(job.value)
            await asyncio.sleep(pause_s if job.value == b"100" else 0.0001)

        await world.send(numbered(300))
        async with world.working(handle):
            await world.until(lambda: len(seen) == 300)
        assert seen == numbered(300)

    on_cluster(story)


def test_a_job_that_is_released_again_and_again_starves_no_other():
    async def story(world):
        await world.send(numbered(3))
        async with world.consumer() as queue:
            await (await queue.take(1)).release(keep_places=True)
            finished = []
            for _ in range(10):
                (job,) = await queue.take(1)
                await (job.release() if job.value == b"0" else job.ack())
                finished.append(job.value)
        assert set(finished) == set(numbered(3))

    on_cluster(story)


@pytest.mark.parametrize("restarts_host", [False, True])
def test_only_the_jobs_that_a_dead_worker_had_marked_become_dead_letters(restarts_host):
    async def mark(jobs):
        await Jobs.of(jobs[2:4]).mark()
        await jobs[2].release()
        await Jobs.of(jobs[:1]).mark(acknowledge=[jobs[3]])

    async def story(world):
        await world.send(numbered(5))
        machine = await hold_on_a_machine(world, "first", 5, mark)
        if restarts_host:
            world.cluster.brokers[1].kill()
        machine.kill()
        if restarts_host:
            await world.cluster.start_broker(1)
        async with world.consumer(max_losses=None) as queue:
            assert sorted(await finish_all(queue, 3, 5)) == [b"1", b"2", b"4"]
            await world.described(lambda info: info.dead == 1)
            (letter,) = await world.read("q.dead")
            assert letter.value == b"0" and b"must not begin twice" in b" ".join(
                dict(letter.headers).values()
            )
            await world.admin.redrive_queue("q")
            assert await finish_all(queue, 1, 1) == [b"0"]

    on_cluster(story)


def test_no_job_is_confirmed_while_the_host_is_silent_and_a_mark_waits_for_it():
    async def story(world):
        await world.send(numbered(1))
        async with world.consumer() as queue:
            jobs = await queue.take(1)
            assert jobs[0].is_confirmed
            world.cluster.brokers[1].kill()
            marking = asyncio.create_task(jobs.mark())
            await asyncio.sleep(100)
            assert not (jobs[0].is_confirmed or jobs[0].is_lost or marking.done())
            await world.cluster.start_broker(1)
            await marking
            await world.until(lambda: jobs[0].is_confirmed)
            await jobs.ack()
            assert not jobs[0].is_confirmed

    on_cluster(story)


def test_jobs_run_alone_only_after_as_many_losses_as_the_workers_have_asked_for():
    async def story(world):
        await world.send(numbered(8))
        for number in range(4):
            (await hold_on_a_machine(world, f"worker-{number}", 8, isolate_after_losses=4)).kill()
            await world.described(lambda info: not info.members)
        async with world.consumer(isolate_after_losses=4) as queue:
            assert [job.delivery_count for job in await queue.take(8)] == [5]
            assert not await queue.take(8, timeout_ms=2_000)

    on_cluster(story)


def test_a_take_says_whether_more_jobs_were_ready():
    async def story(world):
        await world.send(numbered(3))
        async with world.consumer() as queue:
            takes = [await queue.take(1, timeout_ms=2_000) for _ in range(4)]
            assert [each.has_more for each in takes] == [True, True, False, False]
            await Jobs.of([takes[1][0], takes[2][0]]).release(keep_places=True)
            assert [(await queue.take(1)).has_more for _ in range(2)] == [True, False]

    on_cluster(story)
