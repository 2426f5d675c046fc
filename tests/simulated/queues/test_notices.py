"""A worker says what it has found: its queue, the queue's problems, and jobs that are at risk."""

import asyncio
import logging
from datetime import timedelta
from functools import partial

import pytest

from streamkeep import Postpone, QueueConsumer, Retry
from streamkeep.errors import InvalidTimestampError
from streamkeep_broker.groups.queues import dispatcher
from tests.simulated.queues.world import numbered, on_cluster

DAY_MS = 86_400_000


@pytest.fixture
def said(caplog):
    caplog.set_level(logging.INFO, "streamkeep.queues")
    return lambda level: [
        each.getMessage()
        for each in caplog.records
        if each.name.startswith("streamkeep.queues") and each.levelname == level
    ]


async def nothing(job):
    pass


def test_a_new_queue_counts_its_jobs_and_warns_only_if_another_has_finished_them(said):
    async def story(world):
        await world.send(numbered(50))
        async with world.working(nothing):
            await world.drained()
        assert said("INFO") == [
            "joined queue 'q' on topic 't'",
            "queue 'q' is new, and begins at the start of topic 't' with 50 existing jobs",
        ]
        async with world.consumer():
            assert len(said("INFO")) == 3 and said("WARNING") == []
        async with QueueConsumer(world.client, "t", queue="q2"):
            (warning,) = said("WARNING")
        assert "50 existing jobs, including those that queue 'q' has finished" in warning

    on_cluster(story)


def test_every_worker_reports_the_queues_problems_at_its_start(said):
    async def story(world):
        for count in (1, 2):
            async with world.consumer(delay_ms=14 * DAY_MS):
                assert ["retention_ms" in each for each in said("WARNING")] == [True] * count

    on_cluster(story)


def test_a_retention_that_was_lowered_under_a_waiting_job_is_a_problem(said):
    async def story(world):
        await world.send([b"job"], due=timedelta(days=3))
        async with world.working(nothing):
            assert not (await world.described(lambda info: info.next_due_ms)).problems
        await world.admin.alter_topic_settings("t", set={"retention_ms": "1d"})
        await world.described(lambda info: info.problems)
        async with world.consumer():
            assert "jobs expire before they are due" in said("WARNING")[0]

    on_cluster(story)


@pytest.mark.parametrize("kind", [Postpone, Retry])
@pytest.mark.parametrize(("age_days", "delay_days", "count"), [(0, 30, 1), (5, 3, 1), (0, 6, 0)])
def test_a_delay_that_outlasts_retention_gets_one_warning_even_from_a_worker_that_leaves(
    said, kind, age_days, delay_days, count
):
    async def story(world):
        await world.send(numbered(20), timestamps_ms=world.client.clock.now_ms() - age_days * DAY_MS)
        async with world.consumer() as queue:
            jobs = await queue.take()
            await getattr(jobs, kind.__name__.lower())(after_ms=delay_days * DAY_MS)
        assert ["retention_ms is 604800000" in each for each in said("WARNING")] == [True] * count

    on_cluster(story)


@pytest.mark.parametrize(("options", "count"), [({}, 1), ({"delay_ms": 0}, 0)])
def test_a_timestamp_in_the_future_gets_a_warning_if_it_is_ignored(said, options, count):
    async def story(world):
        now_ms = world.client.clock.now_ms()
        with pytest.raises(InvalidTimestampError, match="due="):
            await world.send([b"job"], timestamps_ms=now_ms + 3 * DAY_MS)
        async with world.working(nothing, **options):
            for _ in range(3):
                await world.send([b"job"], timestamps_ms=now_ms + 600_000)
                await asyncio.sleep(1)
        assert ["in the future" in each for each in said("WARNING")] == [True] * count

    on_cluster(story)


def test_a_list_of_topics_is_refused_by_name():
    with pytest.raises(TypeError, match="a queue has one topic"):
        QueueConsumer("localhost:1", ["a", "b"], queue="q")


def test_a_running_worker_warns_when_later_jobs_have_filled_the_queue(said, monkeypatch):
    async def story(world):
        async with world.working(nothing):
            await world.send(numbered(80), due=[timedelta(days=1, seconds=each) for each in range(80)])
            await world.until(lambda: said("WARNING"))
        assert ["reads no new ones" in each for each in said("WARNING")] == [True]

    monkeypatch.setattr(dispatcher, "Limits", partial(dispatcher.Limits, ranges=50))
    on_cluster(story)


@pytest.mark.parametrize(("job_s", "is_warned"), [(1, False), (60, True)])
def test_a_worker_warns_of_the_jobs_that_its_close_timeout_ends(caplog, job_s, is_warned):
    async def story(world):
        started = []

        async def handler(job):
            started.append(job)
            if job.offset:  # A job that has its outcome does not run again.
                await job.ack()
            await asyncio.sleep(job_s)

        await world.send([b"slow", b"acknowledged"])
        async with world.working(handler, concurrency=2, close_timeout_ms=5_000):
            await world.until(lambda: len(started) == 2)

    on_cluster(story)
    warning = "1 job has not finished within close_timeout_ms=5000, and will run again: offset 0 of t-0;"
    assert (warning in caplog.text, "close_timeout_ms" in caplog.text) == (is_warned, is_warned)
