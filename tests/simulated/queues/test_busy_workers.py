"""A busy worker keeps its jobs, and a dead one loses them soon. A paused process stands for a busy one."""

import asyncio

import pytest

from streamkeep.errors import UnknownGroupError
from tests.simulated.queues.world import numbered, on_cluster


class Stage:
    """A first worker that holds a job until `may_end` is set, and a second that waits for jobs."""

    def __init__(self, world):
        self.world, self.runs, self.cancelled, self.may_end = world, [], [], asyncio.Event()

    def handler(self, name):
        async def handle(job):
            self.runs.append((name, job.offset))
            try:
                if name == "first":
                    await self.may_end.wait()
            except asyncio.CancelledError:
                self.cancelled.append(len(self.runs))
                raise

        return handle

    async def start(self, *, concurrency=1, **options):
        await self.world.send([b"job"], keys=[b"key"])
        self.first = self.world.spawn_worker(
            "first", self.handler("first"), concurrency=concurrency, **options
        )
        await self.world.until(lambda: self.runs)
        self.world.spawn_worker("second", self.handler("second"), **options)
        await self.world.described(lambda info: len(info.members) == 2)
        return self

    async def moves_within(self, limit_s):
        await self.world.until(lambda: ("second", 0) in self.runs, within_s=limit_s)

    async def finishes_once(self):
        await asyncio.sleep(2)
        self.may_end.set()
        await self.world.described(lambda info: info.acknowledged)
        assert (self.runs, self.cancelled) == ([("first", 0)], [])


@pytest.mark.parametrize("order", [None, "key"])
def test_a_worker_that_is_busy_for_minutes_repeats_nothing(order):
    async def story(world):
        stage = await Stage(world).start(order=order)
        stage.first.process.pause()
        await asyncio.sleep(280)
        stage.first.process.resume()
        await stage.finishes_once()

    on_cluster(story)


def test_a_frozen_worker_loses_its_jobs_after_five_minutes():
    async def story(world):
        stage = await Stage(world).start()
        stage.first.process.pause()
        await stage.moves_within(302)

    on_cluster(story)


def test_a_killed_workers_jobs_move_within_seconds_even_if_it_was_busy():
    async def story(world):
        stage = await Stage(world).start()
        stage.first.process.pause()
        await asyncio.sleep(20)
        stage.first.kill()
        await stage.moves_within(2)

    on_cluster(story)


def test_a_worker_that_is_cut_off_cancels_an_ordered_job_before_that_moves_within_30_s():
    async def story(world):
        stage = await Stage(world).start(order="key")
        world.cluster.simulation.fabric.cut_both("first", "broker-1")
        await stage.moves_within(30)
        assert stage.cancelled == [1]

    on_cluster(story)


def test_a_busy_worker_gets_no_new_jobs_until_it_is_back():
    async def story(world):
        stage = await Stage(world).start(concurrency=10)
        stage.first.process.pause()
        await asyncio.sleep(5)
        await world.send(numbered(6))
        await world.described(lambda info: info.acknowledged == 6, within_s=5)
        stage.first.process.resume()
        await asyncio.sleep(1)
        await world.send(numbered(6))
        await world.until(lambda: sum(name == "first" for name, _ in stage.runs) > 1, within_s=5)

    on_cluster(story)


@pytest.mark.parametrize("returns", [True, False])
def test_a_worker_has_30_s_to_find_a_new_host(returns):
    async def story(world):
        stage = await Stage(world).start()
        stage.first.process.pause()
        world.cluster.brokers[1].kill()
        await world.cluster.start_broker(1)
        await world.described(lambda info: info.leased)
        await asyncio.sleep(25)
        if returns:
            stage.first.process.resume()
            await asyncio.sleep(30)
            await stage.finishes_once()
        else:
            await stage.moves_within(7)

    on_cluster(story)


def test_a_worker_that_was_removed_while_busy_starts_none_of_the_jobs_that_had_arrived():
    async def story(world):
        stage = await Stage(world).start(concurrency=2)
        stage.first.process.pause()
        await world.send(numbered(20))
        await world.described(lambda info: info.leased == 2 and info.acknowledged == 19)
        world.cluster.brokers[1].kill()
        await world.cluster.start_broker(1)
        await world.described(lambda info: info.acknowledged == 21)
        stage.first.process.resume()
        await asyncio.sleep(5)
        assert [offset for name, offset in stage.runs if name == "first"] == [0]

    on_cluster(story)


@pytest.mark.parametrize("absence", ["paused", "cut off"])
def test_a_worker_that_returns_to_a_deleted_queue_fails_and_creates_none(absence):
    async def story(world):
        runs, fabric = [], world.cluster.simulation.fabric
        machine = world.cluster.simulation.machine("worker")

        async def work():
            async with world.cluster.client(machine) as client, world.consumer(client) as queue:
                with pytest.raises(UnknownGroupError, match="was deleted"):
                    await queue.run(handle)

        async def handle(job):
            runs.append(job.offset)

        await world.send(numbered(3))
        working = machine.spawn(work())
        await world.until(lambda: len(runs) == 3)
        await world.drained()
        machine.process.pause() if absence == "paused" else fabric.cut_both("worker", "broker-1")
        await world.described(lambda info: not info.members, within_s=310)
        await world.admin.delete_queue("q")
        machine.process.resume()
        fabric.heal()
        await asyncio.wait_for(working, 60)
        assert (runs, await world.admin.list_queues()) == ([0, 1, 2], [])

    on_cluster(story)
