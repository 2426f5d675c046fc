"""Schedules follow the code of the running workers, and can merge the ticks of an unfinished job."""

import asyncio
from collections import Counter
from datetime import timedelta

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.health import check_health
from streamkeep import PauseQueue, Postpone, Reject
from streamkeep.queues.scheduler import CHECK_S, Scheduler
from streamkeep.schedules import last_job
from streamkeep.schedules.declarers import undeclared_schedules
from streamkeep.schedules.ticks import ms_of
from tests.simulated.queues.test_periodic_jobs import (
    TIMERS,
    assert_each_once,
    declare,
    enqueued,
    every,
    ignore,
    into,
)
from tests.simulated.queues.world import on_cluster

OLD, KEPT, NEW = (every(2, name=name) for name in ("old", "kept", "new"))


async def names(world):
    return [each.name for each in await world.admin.list_schedules("q")]


@pytest.mark.parametrize("remaining", [[NEW], []], ids=["renamed", "the last one"])
def test_a_removed_schedule_ends_with_the_last_worker_that_declared_it(remaining):
    async def story(world):
        async with world.working(ignore, schedules=[OLD]):
            world.spawn_worker("new", ignore, schedules=remaining)
            await asyncio.sleep(CHECK_S + 5)
        stopped_ms = world.client.clock.now_ms()
        await asyncio.sleep(10)
        last_ms = max(ms_of(each.time) for each in await enqueued(world) if each.schedule == "old")
        assert stopped_ms - 5_000 < last_ms <= stopped_ms
        assert await names(world) == [each.name for each in remaining]
        assert not (await world.admin.describe_queue(TIMERS)).overdue

    on_cluster(story)


def test_the_ticks_that_a_removed_schedule_has_missed_get_no_job():
    async def story(world):
        await declare(world, OLD)
        await asyncio.sleep(10)
        before = await enqueued(world)
        async with world.working(ignore, schedules=[]):
            assert (await names(world), await enqueued(world)) == ([], before)

    on_cluster(story)


def test_an_empty_list_creates_nothing():
    async def story(world):
        async with world.working(ignore, schedules=[]):
            await asyncio.sleep(CHECK_S + 1)
        assert TIMERS not in [each.name for each in await world.admin.list_topics()]

    on_cluster(story)


@pytest.mark.parametrize("is_released", [False, True], ids=["today", "0.7.0"])
def test_a_schedule_outlives_the_version_that_stored_it_while_another_declares_it(is_released, monkeypatch):
    register = Scheduler._register

    def register_unless_released(self, table, running):
        if "kept" in self._declared.schedules or not is_released:
            register(self, table, running)

    async def story(world):
        world.spawn_worker("third", ignore, schedules=[KEPT])
        async with world.working(ignore, schedules=[OLD]):
            second = world.spawn_worker("second", ignore, schedules=[OLD, NEW])
            await asyncio.sleep(5)
        if is_released:  # Unlike today's, it would not bring the schedule back.
            monkeypatch.setattr(Scheduler, "_report", lambda _self, _new, gone: removed.extend(gone))
        await asyncio.sleep(2 * CHECK_S)
        assert not removed and await undeclared_schedules(world.client, "q") == []
        assert_each_once([each for each in await enqueued(world) if each.schedule == "old"], 2)
        second.kill()
        await asyncio.sleep(CHECK_S)
        assert await names(world) == ["kept"]

    removed = []
    monkeypatch.setattr(Scheduler, "_register", register_unless_released)
    on_cluster(story)


def test_a_worker_that_was_taken_for_stopped_declares_its_schedules_again():
    async def story(world):
        fabric = world.cluster.simulation.fabric
        world.spawn_worker("old", ignore, schedules=[OLD])
        world.spawn_worker("new", ignore, schedules=[NEW])
        await asyncio.sleep(5)
        fabric.cut_both("old", "broker-1")
        await asyncio.sleep(CHECK_S)
        assert await names(world) == ["new"]
        fabric.heal()
        await asyncio.sleep(2 * CHECK_S)
        assert await names(world) == ["new", "old"]

    on_cluster(story)


def test_a_worker_without_a_list_leaves_a_schedule_alone_and_health_names_it():
    async def story(world):
        await declare(world, OLD)
        assert await undeclared_schedules(world.client, "q") == []
        async with world.working(ignore):
            await asyncio.sleep(CHECK_S + 1)
            found = await check_health(Cluster(world.client, world.admin, pytest.fail))
            (notice,) = (each for each in found if each.name == "q")
            assert notice.health_kind.code == "schedule-undeclared" and "'old'" in repr(notice)
            async with world.working(ignore, schedules=[OLD]):
                assert await undeclared_schedules(world.client, "q") == []

    on_cluster(story)


@pytest.mark.parametrize("earlier", ["no job", "a later job", "a running job"])
@pytest.mark.parametrize("delay", ["running", "postponed", "paused"])
def test_ticks_are_merged_while_the_last_job_is_unfinished(delay, earlier):
    async def story(world):
        ticks, is_up = [], asyncio.Event()

        async def handle(job):
            if job.tick is None:
                await asyncio.sleep(1_000)
            if delay != "running" and not is_up.is_set():
                raise (PauseQueue if delay == "paused" else Postpone)(after_ms=3_000)
            await is_up.wait()
            ticks.append(job.tick)

        if earlier != "no job":
            await world.send([b"other"], due=timedelta(hours=earlier == "a later job"))
        for name in "ab":
            world.spawn_worker(name, handle, concurrency=4, schedules=[every(2)])
        await asyncio.sleep(25)
        assert len(list(filter(None, await enqueued(world)))) == 1
        is_up.set()
        await world.until(lambda: len(ticks) == 5)
        assert_each_once(ticks, 2)
        assert ticks[1].count > 10 and [each.count for each in ticks[3:]] == [1, 1]

    on_cluster(story)


@pytest.mark.parametrize("ending", ["a dead letter", "a new topic"])
def test_a_last_job_that_will_never_succeed_does_not_stop_its_schedule(ending):
    async def reject(job):
        raise Reject

    async def story(world):
        schedules = [every(2)]
        await world.send([b"other"] * 20)
        async with world.working(reject, schedules=schedules):
            await asyncio.sleep(9)
        assert len(list(filter(None, await enqueued(world)))) >= 3
        if ending == "a new topic":
            await world.admin.delete_queue("q")
            await world.admin.delete_topic("t")
            await world.admin.create_topic("t", partitions=1)
        async with world.working(into(jobs := []), schedules=schedules):
            await world.until(lambda: len(jobs) >= 2, within_s=10)

    on_cluster(story)


def test_a_tick_waits_while_the_host_cannot_tell_whether_the_last_job_has_finished(monkeypatch):
    count_jobs, is_rereading = last_job.count_jobs, True

    async def estimate(*arguments):
        counts = await count_jobs(*arguments)
        for each in counts:
            each.is_estimate = is_rereading
        return counts

    async def story(world):
        nonlocal is_rereading
        await world.send([b"other"], due=timedelta(hours=1))
        schedules = [every(2), every(2, name="each", missed="each")]
        async with world.working(into(jobs := []), schedules=schedules):
            await asyncio.sleep(30)
            counts = Counter(each.tick.schedule for each in jobs)
            assert counts["beat"] == 1 and counts["each"] > 5
            is_rereading = False
            await asyncio.sleep(15)
        ticks = [each.tick for each in jobs if each.tick.schedule == "beat"]
        assert len(ticks) > 1
        assert_each_once(ticks, 2)

    monkeypatch.setattr(last_job, "count_jobs", estimate)
    on_cluster(story)
