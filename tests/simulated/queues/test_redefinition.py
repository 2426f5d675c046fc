"""A queue's definition can be changed without repeating or skipping a job."""

import asyncio
from datetime import timedelta

import pytest

from streamkeep import Reject
from streamkeep.errors import GroupNotEmptyError, InconsistentGroupProtocolError
from tests.simulated.queues.world import numbered, on_cluster

ORDERED, DELAYED, MOVED = {"order": "key"}, {"delay_ms": 0}, {"dead_letters": "other"}


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    ("old", "new", "options"),
    [
        ({}, ORDERED | DELAYED, "--order key --delay 0ms"),
        (ORDERED | DELAYED, {}, "--order none --delay none"),
        (ORDERED, ORDERED | MOVED, "--dead-letters other"),
    ],
    ids=["added", "removed", "moved"],
)
def test_following_the_refusals_advice_runs_each_job_once(old, new, options, restarts):
    async def story(world):
        runs = []

        async def handler(job):
            runs.append(job.value)

        keys, due = [b"a", b"b", b"c"] * 10, [timedelta(seconds=100), *[None] * 29]
        await world.send(numbered(30), keys=keys, due=due)
        async with world.working(handler, **old):
            await world.until(lambda: len(runs) >= 20)
            with pytest.raises(InconsistentGroupProtocolError, match=f"`streamctl queue alter q {options}`"):
                async with world.consumer(**new):
                    pass
            with pytest.raises(GroupNotEmptyError, match="has workers"):
                await world.admin.redefine_queue("q", **new)
        await world.send([b"30"], keys=[b"b"])
        if restarts:
            await restart(world)
        await world.admin.redefine_queue("q", **new)
        if restarts:
            await restart(world)
        async with world.working(handler, **new):
            assert (await world.drained()).acknowledged == 31
        assert sorted(runs) == sorted(numbered(31))

    on_cluster(story)


async def restart(world):
    world.cluster.brokers[1].cut_power()
    await asyncio.sleep(1)
    await world.cluster.start_broker(1)


def test_a_queue_leaves_its_dead_letter_topic_only_once_the_letters_are_dealt_with():
    async def story(world):
        async def reject(job):
            raise Reject

        for definition, following in (({}, MOVED), (MOVED, {})):
            await world.send([b"job"])
            async with world.working(reject, **definition):
                await world.described(lambda info: info.dead == 1)
            with pytest.raises(GroupNotEmptyError, match="unfinished dead letters"):
                await world.admin.redefine_queue("q", **following)
            assert await world.admin.discard_dead_letters("q") == 1
            await world.admin.redefine_queue("q", **following)
        assert await world.admin.redrive_queue("q") == 0

    on_cluster(story)


@pytest.mark.parametrize(("old_s", "new_s"), [(3_600, None), (3_600, 20), (10, 40)])
def test_jobs_that_wait_for_a_delay_get_the_new_one_and_postponed_jobs_keep_their_time(old_s, new_s):
    async def story(world):
        async def handler(job):
            ran_s[job.value] = world.now_s() - began_s

        ran_s, began_s, now_ms = {}, world.now_s(), world.client.clock.now_ms()
        await world.send([b"postponed"], timestamps_ms=now_ms - 4_000_000, due=timedelta(seconds=60))
        await world.send([b"delayed"])
        async with world.working(handler, delay_ms=old_s * 1_000):
            await world.described(lambda info: info.waiting == 2)
        delay_ms = new_s and new_s * 1_000
        await world.admin.redefine_queue("q", delay_ms=delay_ms)
        async with world.working(handler, delay_ms=delay_ms):
            await world.until(lambda: len(ran_s) == 2)
        assert 0 <= ran_s[b"delayed"] - (new_s or 0) < 5 and 0 <= ran_s[b"postponed"] - 60 < 1

    on_cluster(story)


def test_adding_a_delay_and_removing_it_again_leaves_postponed_jobs_waiting():
    async def story(world):
        await world.send(numbered(100))
        async with world.consumer() as queue:
            jobs = await queue.take(100)
            await asyncio.gather(*(job.postpone(after_ms=3_600_000 + job.offset) for job in jobs))
        for delay_ms in (60_000, None):
            await world.admin.redefine_queue("q", delay_ms=delay_ms)
        async with world.consumer() as queue:
            assert (len(jobs), len(await queue.take(timeout_ms=5_000))) == (100, 0)

    on_cluster(story)
