"""A run with `until="idle"` handles every job that is due, and waits for no other."""

import asyncio
from datetime import timedelta

import pytest

from streamkeep import Producer, Retry
from streamkeep_broker.groups.queues.reader import TopicReader
from tests.simulated.queues.world import numbered, on_cluster

HOUR = timedelta(hours=1)


async def run_idle(world, **options):
    ran = []

    async def handler(job):
        ran.append(job.value)
        if job.value == b"fails":
            raise Retry(after_ms=3_600_000)

    async with asyncio.timeout(120), world.consumer(**options) as queue:
        await queue.run(handler, until="idle")
    return sorted(ran)


def test_later_jobs_and_retries_are_left_for_the_run_in_which_they_are_due():
    async def story(world):
        assert await run_idle(world) == []
        await world.send(numbered(500), due=HOUR)
        await world.send([b"soon"], due=timedelta(seconds=30))
        await world.send([b"fails", b"now"])
        assert await run_idle(world) == [b"fails", b"now"]
        await asyncio.sleep(30)
        assert await run_idle(world) == [b"soon"]
        assert (await world.admin.describe_queue("q")).waiting == 501

    on_cluster(story, nodes=3, partitions=3)


def test_jobs_behind_a_later_one_of_their_key_are_not_waited_for():
    async def story(world):
        await world.send([b"later", b"behind", b"free"], keys=[b"a", b"a", b"b"], due=[HOUR, None, None])
        assert await run_idle(world, order="key") == [b"free"]

    on_cluster(story)


def test_a_due_job_is_waited_for_while_the_host_cannot_fetch_it(monkeypatch):
    async def story(world):
        await world.send([b"soon", b"later"], due=[timedelta(seconds=30), HOUR])
        assert await run_idle(world) == []
        await asyncio.sleep(30)
        with monkeypatch.context() as patch:
            patch.setattr(TopicReader, "old_frame", lambda *_, **__: None)
            running = asyncio.create_task(run_idle(world))
            await asyncio.sleep(20)
        await world.send([b"now"])
        assert await running == [b"now", b"soon"]

    on_cluster(story)


@pytest.mark.parametrize("obstacle", ["pause", "transaction"])
def test_a_job_that_cannot_be_read_yet_is_waited_for(obstacle):
    async def story(world):
        await world.admin.create_queue("q", "t")
        async with Producer(world.client, transactional_id="open") as producer:
            async with producer.transaction() as transaction:
                if obstacle == "pause":
                    await world.admin.pause_queue("q")
                else:
                    await (await transaction.send("t", b"later", due=HOUR))
                await world.send([b"now"])
                running = asyncio.create_task(run_idle(world))
                await asyncio.sleep(20)
            await world.admin.resume_queue("q")
            assert await running == [b"now"]

    on_cluster(story)
