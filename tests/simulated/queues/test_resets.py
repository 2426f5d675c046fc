"""A command counts the jobs that it will drop or repeat, and the queue then does exactly that."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from streamctl.cluster import Cluster
from streamctl.errors import CommandError
from streamctl.reports import affected_jobs
from streamctl.reports.group_resets import Target, apply_resets, jobs_warning, plan_resets
from streamkeep import Reject, TopicPartition
from streamkeep.admin.queues import rewind_queue
from streamkeep.errors import GroupNotEmptyError, InvalidGroupRequestError
from tests.simulated.queues.test_redefinition import restart
from tests.simulated.queues.test_schedule import (
    DAY,
    JOBS,
    fall_asleep,
    recording,
    run_the_rest,
    small_sizes,  # noqa: F401
)
from tests.simulated.queues.world import numbered, on_cluster


def cluster_of(world):
    return Cluster(world.client, world.admin, pytest.fail)


async def reset(world, shift, *, keeps=False):
    planned = await plan_resets(cluster_of(world), "q", ["t"], Target(None, shift, keeps))
    await apply_resets(cluster_of(world), "q", planned)
    return planned


@pytest.mark.parametrize(
    ("shift", "keeps", "restarts", "dropped", "repeated"),
    [
        (0, False, False, 0, 0),
        (1, False, False, 1, JOBS),
        (51, False, True, 26, 175),
        (51, True, True, 0, 175),
    ],
)
def test_a_reset_drops_and_repeats_the_jobs_that_it_has_counted(shift, keeps, restarts, dropped, repeated):
    async def story(world):
        await fall_asleep(world)
        if restarts:
            await restart(world)
        planned = await reset(world, shift, keeps=keeps)
        assert planned[0].jobs == (dropped, repeated, False)
        assert (f"drops up to {dropped} unfinished" in jobs_warning(planned)) == bool(dropped)
        assert (f"{repeated} finished jobs again" in jobs_warning(planned)) == bool(repeated)
        assert min(await run_the_rest(world, [*numbered(JOBS)[dropped:], *[b"now"] * repeated])) >= 0
        assert (await world.drained()).discarded == dropped

    on_cluster(story)


@pytest.mark.parametrize(("shift", "again"), [(3, [b"3"]), (100, [])])
def test_blocked_and_unread_jobs_are_kept_too(shift, again):
    async def story(world):
        await world.send(numbered(5), keys=[b"a", b"b", b"a", b"b", b"a"], due=[DAY / 4_000, *[None] * 4])
        async with world.working(recording(world, []), order="key"):
            await world.described(lambda info: (info.acknowledged, info.blocked) == (2, 2))
        await world.send([b"unread"])
        assert (await reset(world, shift, keeps=True))[0].jobs == (0, len(again), False)
        await run_the_rest(world, [b"0", b"2", b"4", b"unread", *again], order="key")

    on_cluster(story)


def test_a_rewind_needs_a_queue_without_workers_valid_offsets_and_a_host_that_can_count(monkeypatch):
    async def story(world):
        topic = await world.admin.describe_topic("t")
        with pytest.raises(CommandError, match="not a queue"):
            await reset(world, 1, keeps=True)
        async with world.consumer():
            with pytest.raises(GroupNotEmptyError):
                await rewind_queue(world.client, "q", topic, {0: 0})
        await asyncio.sleep(1)
        for offsets in ({1: 0}, {-1: 0}, {0: -1}):
            with pytest.raises(InvalidGroupRequestError):
                await rewind_queue(world.client, "q", topic, offsets)
        monkeypatch.setattr(affected_jobs, "count_jobs", AsyncMock(return_value=[]))
        assert "an unknown number of unfinished jobs" in jobs_warning(await reset(world, 1))
        with pytest.raises(CommandError, match="upgrade"):
            await reset(world, 1, keeps=True)

    on_cluster(story)


def test_deletions_count_jobs_and_dead_letters_or_say_that_they_could_not():
    async def reject(job):
        raise Reject

    async def story(world):
        await fall_asleep(world)
        await world.send(numbered(3))
        async with world.working(reject):
            await world.described(lambda info: info.dead == 3)
        cluster, before = cluster_of(world), {TopicPartition("t", 0): 50, TopicPartition("q.dead", 0): 2}
        assert await affected_jobs.record_deletion_warnings(cluster, before) == [
            "The deletion drops up to 25 unfinished jobs and up to 2 dead letters of queue 'q'."
        ]
        assert await affected_jobs.topic_deletion_warnings(cluster, ["other"]) == []
        assert "200 unfinished jobs of" in (await affected_jobs.topic_deletion_warnings(cluster, ["t"]))[0]
        dropped, repeated = await affected_jobs.group_deletion_warnings(cluster, ["q"])
        assert "200 unfinished jobs and 3 dead letters" in dropped and "200 finished jobs again" in repeated
        assert await affected_jobs.letters_to_discard(cluster, "q", 1) == "up to 1 dead letter"
        world.cluster.brokers[1].kill()
        assert "could not be counted" in (await affected_jobs.record_deletion_warnings(cluster, before))[0]

    on_cluster(story)
