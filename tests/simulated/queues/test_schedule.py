"""Jobs for later sleep in the log, so that any number of them hold up nothing and none is forgotten."""

import asyncio
import random
import re
from datetime import timedelta
from unittest.mock import patch

import pytest

from streamctl.reports.workloads import of_queue
from streamkeep import Postpone
from streamkeep.producer.due import DUE_HEADER, due_of
from streamkeep_broker.groups.queues import dispatcher, frames, reader, schedule
from streamkeep_broker.groups.queues.reader import REFETCH_BYTES, fetch_bytes
from tests.simulated.queues.test_active_jobs import settles_at
from tests.simulated.queues.world import numbered, on_cluster

DAY = timedelta(days=1)
JOBS = 200
SIZES = schedule.Sizes(few_jobs=0, width=32, indexed_jobs=64, min_indexed=8, lead_ms=2_000, woken=16)


@pytest.fixture(autouse=True)
def small_sizes():
    """The queue would stop at a fifth of the jobs, if they were ranges."""
    limits = dispatcher.Limits(ranges=JOBS // 5)
    with patch.object(schedule, "SIZES", SIZES), patch.object(dispatcher, "Limits", lambda: limits):
        yield


def now_ms(world):
    return world.client.clock.now_ms()


async def send_mixed(world, first_s=20, last_s=30):
    """Send jobs for later, in random order, each followed by an immediate one."""
    rng = random.Random(1)
    for first in range(0, JOBS, 10):
        values = [each for number in range(first, first + 10) for each in (b"%d" % number, b"now")]
        due = [None if each == b"now" else timedelta(seconds=rng.uniform(first_s, last_s)) for each in values]
        await world.send(values, due=due)


def recording(world, runs):
    async def handler(job):
        runs.append((job.value, now_ms(world) - (due_of(job.headers) or 0)))

    return handler


async def fall_asleep(world, **options):
    await send_mixed(world)
    async with world.working(recording(world, []), **options):
        return await world.described(lambda info: info.acknowledged == JOBS and not info.backlog)


async def run_the_rest(world, expected, **options):
    """Return how late each job was."""
    runs = []
    async with world.working(recording(world, runs), concurrency=10, **options):
        await world.drained()
    assert sorted(value for value, _ in runs) == sorted(expected)
    return [late_ms for _, late_ms in runs]


@pytest.mark.parametrize("delay_ms", [None, 1_000])
def test_sleeping_jobs_hold_up_no_others_and_run_once_on_time(delay_ms):
    async def story(world):
        info = await fall_asleep(world, delay_ms=delay_ms)
        assert (info.waiting, info.is_near_limit, info.outcomes["postponed"]) == (JOBS, False, JOBS)
        assert 10_000 < info.next_due_ms - now_ms(world) < 21_000
        assert sum(each.lag for each in info.partitions) == JOBS
        assert all(0 <= each < 1_000 for each in await run_the_rest(world, numbered(JOBS), delay_ms=delay_ms))

    on_cluster(story, partitions=2)


def test_a_new_host_wakes_each_job_once():
    async def story(world):
        runs = []
        await send_mixed(world, 12, 30)
        async with world.working(recording(world, runs)):
            for count in (JOBS, JOBS + 50):
                await world.until(lambda count=count: len(runs) >= count)
                world.cluster.brokers[host := await world.host()].kill()
                await asyncio.sleep(5)
                await world.cluster.start_broker(host)
            assert (await world.drained()).acknowledged == 2 * JOBS
        assert sorted(value for value, _ in runs) == sorted([*numbered(JOBS), *[b"now"] * JOBS])
        assert min(late_ms for _, late_ms in runs) >= 0

    on_cluster(story, nodes=3, partitions=2)


def test_an_autoscaler_counts_sleeping_jobs_once_they_are_due():
    async def story(world):
        await fall_asleep(world)
        await settles_at(world, 0, later=JOBS)
        await asyncio.sleep(30)
        await settles_at(world, JOBS)

    on_cluster(story)


def test_the_committed_offset_stays_at_the_first_sleeping_job():
    async def story(world):
        await world.send(
            [b"now", b"soon", b"now", b"later", b"now"], due=[None, DAY / 8_640, None, DAY, None]
        )
        async with world.working(recording(world, [])):
            for acknowledged, offset in ((3, 1), (4, 3)):
                info = await world.described(lambda info, count=acknowledged: info.acknowledged == count)
                assert (info.oldest.offset, info.partitions[0].start_offset) == (offset, offset)

    on_cluster(story)


@pytest.mark.parametrize(("loss", "count"), [("retention", "expired"), ("reset", "discarded")])
def test_sleeping_jobs_that_are_dropped_are_counted(loss, count, caplog):
    async def story(world):
        await fall_asleep(world)
        if loss == "retention":
            (await world.admin.delete_records({("t", 0): 50})).values_or_raise()
        else:
            await world.admin.alter_group_offsets("q", {("t", 0): 2 * JOBS})
        dropped = 25 if loss == "retention" else JOBS
        info = await world.described(lambda info: info.waiting == JOBS - dropped, within_s=20)
        assert (getattr(info, count), info.superseded) == (dropped, 0)
        assert sum(map(int, re.findall(r"never finished (\d+) records", caplog.text))) == info.expired
        await run_the_rest(world, numbered(JOBS)[dropped:])

    on_cluster(story)


def test_a_job_sleeps_only_if_its_topic_keeps_it_and_a_lowered_retention_is_reported():
    async def story(world):
        headers = [{DUE_HEADER: str(now_ms(world) + days * 86_400_000)} for days in (6, 8, 300, 366)]
        async with world.working(recording(world, [])) as queue:
            await world.send(numbered(2), headers=headers[:2])
            await world.described(lambda info: (info.waiting, info.dead) == (1, 1))
            await world.admin.alter_topic_settings("t", set={"retain_for": "q"})
            await asyncio.sleep(1)
            await world.send(numbered(2), headers=headers[2:])
            info = await world.described(lambda info: (info.waiting, info.dead) == (2, 2))
            assert not (info.problems or queue.metrics().postponed)
            await world.admin.alter_topic_settings("t", unset=["retain_for"])
            assert "expire before they are due" in (await world.described(lambda it: it.problems)).problems[0]

    on_cluster(story)


def test_sleeping_jobs_keep_their_times_when_the_queue_gets_an_order_and_a_delay():
    async def story(world):
        await fall_asleep(world)
        await world.admin.redefine_queue("q", order="key", delay_ms=3_600_000)
        late_ms = await run_the_rest(world, numbered(JOBS), order="key", delay_ms=3_600_000)
        assert all(0 <= each < 1_000 for each in late_ms)

    on_cluster(story)


def test_postponed_jobs_keep_their_limit_of_which_health_warns_and_due_jobs_still_run():
    async def story(world):
        async def handler(job):
            if job.value == b"due":
                return ran.set()
            raise Postpone(after_ms=3_600_000 + job.offset)

        ran = asyncio.Event()
        await world.send([b"due"], due=timedelta(seconds=30))
        async with world.working(handler):
            for is_at_limit, words in ((False, "half"), (True, "reads no new")):
                await world.send(numbered(JOBS // 8))
                info = await world.described(
                    lambda it, full=is_at_limit: it.is_near_limit and it.is_at_limit == full
                )
                assert [words in str(each) for each in of_queue(info)] == [True]
            await world.until(ran.is_set, within_s=31)

    on_cluster(story)


def test_a_due_job_fetches_only_its_own_batch():
    async def story(world):
        for number in range(60):
            await world.send(
                [b"x" * 4_000], due=timedelta(seconds=20 - number / 10) if number % 20 == 0 else None
            )
        runs = []
        async with world.working(recording(world, runs)):
            await world.until(lambda: len(runs) == 57)
            with patch.object(reader, "verify_batch", wraps=reader.verify_batch) as verify:
                await world.until(lambda: len(runs) == 60)
        assert verify.call_count <= 3

    no_cache = patch.object(frames.FrameCache.__init__, "__defaults__", (20_000,))
    with no_cache, patch.object(schedule, "SIZES", schedule.Sizes()):
        on_cluster(story)


def test_due_jobs_share_a_fetch_unless_much_lies_between_them():
    assert fetch_bytes(10, [(10, 11), (5_000, 5_001)], 100) == 1
    assert fetch_bytes(10, [(10, 11), (20, 31), (5_000, 5_001)], 100) == 2_001
    assert fetch_bytes(10, [(10, 100_000)], 100) == REFETCH_BYTES
