"""A command counts the jobs that it will drop or repeat, and the queue then does exactly that."""

import asyncio

import pytest

from streamctl.cluster import Cluster
from streamctl.reports import affected_jobs
from streamctl.reports.group_resets import Target, apply_resets, jobs_warning, plan_resets
from streamctl.selection.offset_grammar import Kind, Position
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


async def reset(world, target):
    """A number is a shift."""
    target = Target(target) if isinstance(target, Position) else Target(None, target)
    planned = await plan_resets(cluster_of(world), "q", ["t"], target)
    await apply_resets(cluster_of(world), "q", planned)
    return planned


@pytest.mark.parametrize(
    ("target", "restarts", "dropped", "repeated"),
    [
        (0, False, 0, 0),
        (1, False, 1, JOBS),
        (51, True, 26, 175),
        (Position(Kind.OFFSET, 51), True, 0, 175),
        (Position(Kind.END), False, JOBS, 0),
    ],
)
def test_a_reset_drops_and_repeats_the_jobs_that_it_has_counted(target, restarts, dropped, repeated):
    async def story(world):
        await fall_asleep(world)
        if restarts:
            await restart(world)
        planned = await reset(world, target)
        assert planned[0].jobs == (dropped, repeated, False)
        assert (f"drops up to {dropped} unfinished" in jobs_warning(planned)) == bool(dropped)
        assert (f"{repeated} finished jobs again" in jobs_warning(planned)) == bool(repeated)
        late_ms = await run_the_rest(world, [*numbered(JOBS)[dropped:], *[b"now"] * repeated])
        assert all(each >= 0 for each in late_ms)
        assert (await world.drained()).discarded == dropped

    on_cluster(story)


@pytest.mark.parametrize(("offset", "again"), [(3, [b"3"]), (4, [])])
def test_blocked_and_unread_jobs_are_kept_too(offset, again):
    async def story(world):
        await world.send(numbered(5), keys=[b"a", b"b", b"a", b"b", b"a"], due=[DAY / 4_000, *[None] * 4])
        async with world.working(recording(world, []), order="key"):
            await world.described(lambda info: (info.acknowledged, info.blocked) == (2, 2))
        await world.send([b"unread"])
        assert (await reset(world, Position(Kind.OFFSET, offset)))[0].jobs == (0, len(again), False)
        await run_the_rest(world, [b"0", b"2", b"4", b"unread", *again], order="key")

    on_cluster(story)


@pytest.mark.parametrize("later", [[], [b"later"]], ids=["no job since", "a job in one partition"])
def test_a_rewind_to_a_time_drops_no_job_of_a_partition_that_has_had_none_since(later):
    async def story(world):
        await world.send([b"reminder"], due=DAY / 1_000, partition=0)
        await asyncio.sleep(1)
        released = Position(Kind.TIME, world.client.clock.now_ms())
        for value in later:
            await world.send([value], partition=1)
        async with world.working(recording(world, [])):
            await world.described(lambda info: (info.waiting, info.acknowledged) == (1, len(later)))
        assert "keeps up to 1 unfinished job" in jobs_warning(await reset(world, released))
        await run_the_rest(world, [b"reminder", *later])

    on_cluster(story, partitions=2)


def test_a_reset_past_unread_jobs_skips_them():
    async def story(world):
        await world.admin.create_queue("q", "t")
        await world.send(numbered(3))
        assert (await reset(world, Position(Kind.OFFSET, 2)))[0].jobs == (2, 0, False)
        await run_the_rest(world, [b"2"])

    on_cluster(story)


def test_a_rewind_needs_a_queue_without_workers_and_valid_offsets():
    async def story(world):
        topic = await world.admin.describe_topic("t")
        async with world.consumer():
            with pytest.raises(GroupNotEmptyError):
                await rewind_queue(world.client, "q", topic, {0: 0})
        await asyncio.sleep(1)
        for offsets in ({1: 0}, {-1: 0}, {0: -1}):
            with pytest.raises(InvalidGroupRequestError):
                await rewind_queue(world.client, "q", topic, offsets)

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
        assert await affected_jobs.letters_to_discard(cluster, "q", 1) == "1 dead letter"
        world.cluster.brokers[1].kill()
        assert "could not be counted" in (await affected_jobs.record_deletion_warnings(cluster, before))[0]

    on_cluster(story)
