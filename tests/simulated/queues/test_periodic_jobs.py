"""Workers enqueue each tick of a schedule once, whatever happens to them, their timers or the brokers."""

import asyncio
import random
import sys
from datetime import timedelta

import pytest

from streamctl.cluster import Cluster
from streamctl.reports.affected_jobs import group_deletion_warnings
from streamctl.reports.health import check_health
from streamctl.reports.schedules import readable_schedules
from streamkeep import Schedule
from streamkeep.errors import InvalidRequestError
from streamkeep.queues.scheduler import CHECK_S
from streamkeep.schedules.store import CONFLICTS, TimetableStore
from streamkeep.schedules.ticks import ms_of, tick_of
from streamkeep.serializers import JSON, STR
from tests.simulated.queues.world import on_cluster

TIMERS = "q.schedules"


def every(seconds, value=b"v", name="beat", **options):
    return Schedule(name, value, every=timedelta(seconds=seconds), **options)


async def ignore(job):
    pass


def into(jobs):
    async def handle(job):
        jobs.append(job)

    return handle


async def enqueued(world):
    return [tick_of(each.headers) for each in await world.read("t")]


async def declare(world, *schedules):
    async with world.consumer(schedules=schedules) as queue:
        await queue.run(ignore, until="empty")


def assert_each_once(ticks, step_s):
    step = timedelta(seconds=step_s)
    covered = [each.first_time + number * step for each in ticks for number in range(each.count)]
    assert covered == [covered[0] + number * step for number in range(len(covered))]
    assert covered[-1] == ticks[-1].time


def test_workers_that_start_together_enqueue_each_tick_once_on_time_and_none_from_the_past(caplog):
    async def story(world):
        jobs, start_ms = [], world.client.clock.now_ms()
        options = {"key_serializer": STR, "value_serializer": JSON}
        for name in "abcde":
            world.spawn_worker(name, into(jobs), schedules=[every(3, {"n": 1}, key="k")], **options)
        await world.until(lambda: len(jobs) == 8)
        assert_each_once([each.tick for each in jobs], 3)
        assert ms_of(jobs[0].tick.time) > start_ms
        assert all((each.key, each.value, each.tick.count) == ("k", {"n": 1}, 1) for each in jobs)
        assert all(each.timestamp_ms >= ms_of(each.tick.time) for each in jobs)
        (info,) = await world.admin.list_schedules("q")
        assert (info.last_tick, info.next_tick) == (jobs[-1].tick.time, jobs[-1].tick.time + info.every)
        assert not [each.message for each in caplog.records if each.name.startswith("streamkeep.")]

    on_cluster(story)


def test_no_tick_is_doubled_or_dropped_while_workers_and_brokers_die():
    async def story(world):
        rng, jobs = random.Random(1), []
        workers = [world.spawn_worker(name, into(jobs), schedules=[every(1)]) for name in "abc"]
        await world.until(lambda: jobs)
        for number in range(6):
            await asyncio.sleep(2 - world.client.clock.now_ms() % 1_000 / 1_000 + rng.random() * 0.12)
            workers.pop(rng.randrange(3)).kill()
            workers.append(world.spawn_worker(f"w{number}", into(jobs), schedules=[every(1)]))
            if number == 3:
                world.cluster.brokers[await world.host()].cut_power()
        end_ms = world.client.clock.now_ms()
        await world.until(lambda: ms_of(jobs[-1].tick.first_time) > end_ms)
        for each in workers:
            each.kill()
        assert_each_once(await enqueued(world), 1)

    on_cluster(story, nodes=3)


def test_a_worker_that_stalls_after_reading_the_timetable_cannot_enqueue_the_same_tick():
    async def story(world):
        await declare(world, every(5))
        store = TimetableStore(world.client, "q")
        async with store.writer() as (stalled, (table, _)):
            await asyncio.sleep(5)
            await declare(world, every(5))
            with pytest.raises(CONFLICTS):
                await store.write(stalled, table, world.client.clock.now_ms(), ())
        await declare(world, every(5))
        assert_each_once(await enqueued(world), 5)

    on_cluster(story)


@pytest.mark.parametrize("missed", ["merge", "each"])
def test_the_ticks_of_an_outage_become_one_job_or_one_each(missed):
    async def story(world):
        await declare(world, every(5, missed=missed))
        await asyncio.sleep(21)
        await declare(world, every(5, missed=missed))
        assert_each_once(ticks := await enqueued(world), 5)
        assert sum(each.count for each in ticks) >= 4
        assert (max(each.count for each in ticks) >= 4) == (missed == "merge")

    on_cluster(story)


def test_without_workers_the_timer_becomes_an_active_job_at_the_tick_and_not_before():
    async def story(world):
        async with world.working(into(jobs := []), schedules=[every(20)]):
            await world.until(lambda: jobs)
            await asyncio.sleep(2)
        assert (await world.admin.describe_queue(TIMERS)).active == 0
        await asyncio.sleep(20)
        assert (await world.admin.describe_queue(TIMERS)).active == 2  # A tick stores two timetables.

    on_cluster(story)


def test_a_change_applies_once_the_old_workers_are_gone_even_if_one_of_them_started_last():
    async def story(world):
        jobs, old, new = [], [every(2, b"old")], [every(4, b"new"), every(2, b"more", "added")]
        await declare(world, *old, Schedule("earlier", cron="0 0 29 2 *", time_zone="UTC"))
        async with world.working(into(jobs), schedules=old):
            world.spawn_worker("new", into(jobs), schedules=new)
            await asyncio.sleep(5)
            async with world.working(into(jobs), schedules=old):
                await asyncio.sleep(5)
            assert {each.value for each in jobs} == {b"old", b"more"}
        await world.until(lambda: sum(each.value == b"new" for each in jobs) == 4)
        beats = [each.tick for each in jobs if each.tick.schedule == "beat"]
        assert len({each.time for each in beats}) == len(beats)
        assert_each_once(beats[-3:], 4)
        assert_each_once([each.tick for each in jobs if each.value == b"more"], 2)

    on_cluster(story)


@pytest.mark.parametrize("position", ["earliest", "latest"])
def test_repeated_or_lost_timers_neither_double_a_tick_nor_stop_the_schedule(position):
    async def story(world):
        async with world.working(into(jobs := []), schedules=[every(8)]):
            await world.until(lambda: len(jobs) == 2)
        await world.admin.delete_queue(TIMERS)
        await world.admin.create_queue(TIMERS, TIMERS, start=position)
        async with world.working(into(jobs), schedules=[every(8)]):
            await world.until(lambda: len(jobs) == 4)
        assert_each_once(await enqueued(world), 8)

    on_cluster(story)


def test_running_workers_do_not_undo_a_deletion_and_the_last_deletion_removes_the_timers():
    async def story(world):
        async with world.working(ignore, schedules=[every(1), every(10, name="kept")]):
            await world.admin.delete_schedule("q", "beat")
            deleted_ms = world.client.clock.now_ms()
            await asyncio.sleep(CHECK_S + 1)
        assert {each.schedule for each in await enqueued(world) if ms_of(each.time) > deleted_ms} == {"kept"}
        with pytest.raises(InvalidRequestError, match="no schedule 'beat'"):
            await world.admin.delete_schedule("q", "beat")
        await world.admin.delete_schedule("q", "kept")
        assert (await world.admin.list_schedules("q"), await world.admin.list_queues()) == ([], ["q"])

    on_cluster(story)


def test_running_workers_declare_their_schedules_again_if_the_topic_is_deleted():
    async def story(world):
        async with world.working(into(jobs := []), schedules=[every(2)]):
            await world.until(lambda: jobs)
            await world.admin.delete_topic(TIMERS)
            await world.until(lambda: len(jobs) == 4)
        assert len({each.tick.time for each in jobs}) == 4

    on_cluster(story)


def test_while_ticks_are_refused_other_jobs_run_and_the_ticks_follow_later(caplog):
    async def story(world):
        large = every(2, random.Random(1).randbytes(20_000))
        async with world.working(into(jobs := []), schedules=[large]):
            await world.until(lambda: jobs)
            await world.admin.alter_topic_settings("t", set={"max_batch_bytes": 4_096})
            await asyncio.sleep(10)
            await world.send([b"plain"])
            await world.until(lambda: jobs[-1].tick is None)
            assert caplog.text.count("cannot enqueue the schedule 'beat'") == 1
            await world.admin.alter_topic_settings("t", set={"max_batch_bytes": 100_000})
            await world.until(lambda: jobs[-1].tick)
        assert jobs[-1].tick.count > 3
        assert_each_once([each.tick for each in jobs if each.tick], 2)

    on_cluster(story)


@pytest.mark.parametrize("fault", ["too large", "no key", "no library"])
def test_a_schedule_that_cannot_be_enqueued_holds_up_neither_the_others_nor_a_start(
    fault, monkeypatch, caplog
):
    async def story(world):
        good, jobs = [every(4, name=name, key=b"k") for name in "az"], []
        bad = Schedule("bad", random.Random(1).randbytes(20_000), cron="* * * * *", time_zone="UTC")
        await declare(world, bad, *good)
        if fault == "no library":
            monkeypatch.setitem(sys.modules, "cronsim", None)
        else:
            setting = {"max_batch_bytes": 4_096} if fault == "too large" else {"cleanup_policy": "compact"}
            await world.admin.alter_topic_settings("t", set=setting)
        await asyncio.sleep(60)
        for name in "ab":
            world.spawn_worker(name, into(jobs), schedules=[bad, *good])
        await world.until(lambda: len(jobs) >= 8, within_s=28)
        for name in "az":
            assert_each_once([each for each in await enqueued(world) if each.schedule == name], 4)
        assert "cannot enqueue the schedule 'bad'" in caplog.text

    on_cluster(story)


def test_the_schedules_that_outlive_their_queue_are_announced_and_listed():
    async def story(world):
        await declare(world, every(5))
        cluster = Cluster(world.client, world.admin, pytest.fail)
        assert "streamctl schedule delete" in (await group_deletion_warnings(cluster, ["q"]))[-1]
        await world.admin.delete_queue("q")
        (view,) = await readable_schedules(cluster, await world.admin.list_queues(), ["t", TIMERS])
        assert (view.info.queue, view.info.name) == ("q", "beat")

    on_cluster(story)


def test_a_worker_whose_clock_is_a_day_ahead_uses_up_no_ticks(monkeypatch, caplog):
    async def story(world):
        async with (
            world.working(into(jobs := []), schedules=[every(2)]),
            world.cluster.client(world.cluster.simulation.machine("ahead")) as client,
            world.working(into(jobs), client=client, schedules=[every(2)]),
        ):
            monkeypatch.setattr(client.clock, "now_ms", lambda: world.client.clock.now_ms() + 10**8)
            await world.until(lambda: len(jobs) == 6)
        assert "cannot enqueue the periodic jobs" in caplog.text
        assert ms_of(jobs[-1].tick.time) <= world.client.clock.now_ms()
        assert_each_once(await enqueued(world), 2)

    on_cluster(story)


def test_a_tick_that_is_years_ahead_leaves_a_waiting_timer_that_health_does_not_report():
    async def story(world):
        async with world.working(ignore, schedules=[Schedule("rare", cron="0 0 * 2 1#5", time_zone="UTC")]):
            await world.admin.alter_topic_settings(TIMERS, set={"delete_retention_ms": "10s"})
            await asyncio.sleep(70)
            found = await check_health(Cluster(world.client, world.admin, pytest.fail))
            assert [each for each in found if each.name in ("q", TIMERS)] == []
            info = await world.admin.describe_queue(TIMERS)
        assert (info.waiting, info.active, info.dead) == (1, 0, 0)

    on_cluster(story)


@pytest.mark.parametrize("policy", ["delete", "compact"])
def test_a_topic_of_that_name_with_another_purpose_is_left_alone(policy):
    async def story(world):
        await world.admin.create_topic(TIMERS, partitions=1, settings={"cleanup_policy": policy})
        await world.producer.send_and_wait(TIMERS, b"08:15", key=b"train")
        with pytest.raises(InvalidRequestError, match="cannot hold the schedules of queue 'q'"):
            await declare(world, every(1))
        assert len(await world.read(TIMERS)) == 1
        assert await world.admin.list_queues() == ["q"]

    on_cluster(story)


def test_ticks_go_on_without_coordinators():
    async def story(world):
        async with world.working(into(jobs := []), schedules=[every(10)]):
            await world.until(lambda: jobs)
            for each in world.cluster.coordinators.values():
                each.cut_power()
            await world.until(lambda: len(jobs) == 5)
        assert {each.tick.count for each in jobs} == {1}

    on_cluster(story)


def test_outdated_timers_do_not_make_workers_fence_each_other(monkeypatch):
    async def story(world):
        jobs, writers, store = [], [], TimetableStore(world.client, "q")
        for name in "abc":
            world.spawn_worker(name, into(jobs), schedules=[every(10)])
        await world.until(lambda: len(jobs) == 2)
        for _ in range(3):
            async with store.writer() as (writer, (table, _)):
                await store.write(writer, table, world.client.clock.now_ms(), ())
        original = TimetableStore.writer
        monkeypatch.setattr(TimetableStore, "writer", lambda self: writers.append(self) or original(self))
        await world.until(lambda: len(jobs) == 3)
        assert len(writers) == 1

    on_cluster(story)
