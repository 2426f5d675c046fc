"""A queue's rate, and the pauses that its handlers ask for. All times are virtual."""

import asyncio
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from streamctl.reports.queues import QueueView, queue_fields
from streamctl.reports.workloads import of_queue
from streamkeep import PauseQueue, Retry
from streamkeep.admin.queues import alter_queue
from streamkeep.errors import InvalidRequestError
from streamkeep_proto.v1.queues_pb2 import AlterQueueRequest
from tests.simulated.queues.test_active_jobs import reported
from tests.simulated.queues.world import numbered, on_cluster
from tests.support.rates import largest_burst


class Calls:
    """A handler that notes each start, takes `length_s`, and then raises what `outcome` returns."""

    def __init__(self, world, outcome=lambda _job: None, length_s=0.001):
        self.times_s, self.jobs = [], []
        self._world, self._outcome, self._length_s = world, outcome, length_s

    async def handle(self, job):
        self.times_s.append(self._world.now_s())
        self.jobs.append(job)
        await asyncio.sleep(self._length_s)
        if error := self._outcome(job):
            raise error

    async def reach(self, count):
        await self._world.until(lambda: len(self.jobs) >= count)

    @property
    def per_s(self):
        return (len(self.times_s) - 1) / (self.times_s[-1] - self.times_s[0])


async def fields_of(world):
    return queue_fields(QueueView(await world.admin.describe_queue("q"), None, world.client.clock.now_ms()))


async def health_of(world):
    return [each.code for each in of_queue(await world.admin.describe_queue("q"))]


async def replace_host(world):
    world.cluster.brokers[1].kill()
    await world.cluster.start_broker(1)


@pytest.mark.parametrize("order", [None, "key"])
def test_workers_retries_and_partitions_share_the_rate(order):
    async def story(world):
        calls = Calls(world, lambda job: job.offset == 0 and Retry(after_ms=0))
        await world.admin.create_queue("q", "t", order=order, rate="20/s")
        await world.send(numbered(300), keys=numbered(300))
        for name in "abc":
            world.spawn_worker(name, calls.handle, concurrency=5, order=order, max_failures=None)
        await calls.reach(100)
        assert largest_burst(calls.times_s, 20) < 4 and calls.per_s > 19
        new = Counter(job.partition for job in calls.jobs[:100] if job.delivery_count == 1)
        assert 45 <= new.total() <= 55 and min(new[0], new[1]) >= 20

    on_cluster(story, partitions=2)


@pytest.mark.parametrize("order", [None, "key"])
def test_skipped_jobs_use_none_of_the_rate_and_save_none_up(order):
    async def story(world):
        calls = Calls(world)

        async def handle(job):
            await (calls.handle(job) if job.offset % 10 == 0 else job._settle("skipped"))

        await world.admin.create_queue("q", "t", order=order, rate="1/s")
        await world.send(numbered(200), keys=numbered(200))
        for name in "ab":
            world.spawn_worker(name, handle, concurrency=3, order=order)
        await calls.reach(20)
        assert largest_burst(calls.times_s, 1) < 2 and calls.per_s > 0.7

    on_cluster(story, partitions=1)


@pytest.mark.parametrize("order", [None, "key"])
@pytest.mark.parametrize("form", ["ms", "iso"])
def test_jobs_that_are_not_due_use_none_of_the_rate_and_obey_it_later(order, form):
    async def story(world):
        calls, due_s = Calls(world), world.now_s() + 20
        due = datetime.fromtimestamp(world.client.clock.now_ms() / 1_000 + 20, UTC)
        headers = [[("streamkeep.due", due.isoformat().encode())]] * 300
        await world.admin.create_queue("q", "t", order=order, rate="10/s")
        await world.send([b"now"] * 10, keys=numbered(10))
        await world.send(
            numbered(300), keys=numbered(300), **({"due": due} if form == "ms" else {"headers": headers})
        )
        await world.send([b"now"] * 10)
        async with world.working(calls.handle, concurrency=50, order=order) as queue:
            await calls.reach(20)
            assert calls.per_s > 9.5
            await calls.reach(50)
        assert not queue.metrics().postponed and calls.times_s[20] >= due_s - 0.001
        assert largest_burst(calls.times_s, 10) < 3

    on_cluster(story)


def test_a_job_with_an_impossible_due_time_still_becomes_a_dead_letter():
    async def story(world):
        await world.admin.create_queue("q", "t", rate="10/s")
        values = [b"soon", b"%d" % (world.client.clock.now_ms() + 7_200_000)]
        await world.send(values, headers=[[("streamkeep.due", each)] for each in values])
        async with world.working(Calls(world).handle):
            assert (await world.described(lambda info: info.dead == 2)).waiting == 0

    on_cluster(story, settings={"retention_ms": "1h"})


def test_a_new_host_grants_no_new_burst_and_a_new_rate_applies_at_once():
    async def story(world):
        calls = Calls(world)
        await world.admin.create_queue("q", "t", rate="1/h")
        await world.admin.redefine_queue("q", order="key")
        await world.send(numbered(500))
        async with world.working(calls.handle, concurrency=50, order="key"):
            await world.described(lambda info: info.acknowledged)
            await replace_host(world)
            await world.admin.set_queue_rate("q", "1/h")
            await asyncio.sleep(10)
            assert len(calls.jobs) == 1
            await world.admin.set_queue_rate("q", "1/s")
            await calls.reach(5)
            assert largest_burst(calls.times_s, 1) < 2
            await world.admin.set_queue_rate("q", None)
            assert not (await world.drained()).HasField("pace")

    on_cluster(story)


@pytest.mark.parametrize(("length_s", "state", "active"), [(0.35, "limited", (4, 5)), (100, "active", (13,))])
def test_reports_and_the_autoscaler_tell_the_rate_from_slow_workers(length_s, state, active):
    async def story(world):
        await world.admin.create_queue("q", "t", rate="10/s")
        await world.send(numbered(1_000))
        world.spawn_worker("a", Calls(world, length_s=length_s).handle, concurrency=8)
        await asyncio.sleep(5)
        fields = await fields_of(world)
        assert (fields["state"], fields["rate"]) == (state, "10/s") and reported(world)[0] in active
        assert ("all workers are busy" in fields["findings"]) == (state == "active")
        assert await health_of(world) == ["queue-limited"] * (state == "limited")

    on_cluster(story)


def test_an_outage_costs_no_retries_and_health_reports_it():
    async def story(world):
        is_down = True
        calls = Calls(world, lambda _: is_down and PauseQueue("503\n\x1b\ud83d", after_ms=60_000))
        await world.send(numbered(100))
        async with world.working(calls.handle, concurrency=2, max_failures=1):
            await world.described(lambda info: info.pace.paused_for_ms)
            await replace_host(world)
            await asyncio.sleep(10)
            assert reported(world, "held_back") == [98]
            fields = await fields_of(world)
            assert (len(calls.jobs), fields["state"], reported(world)) == (2, "paused", [0])
            assert fields["pause_reason"].startswith("503") and fields["pause_reason"].isprintable()
            assert await health_of(world) == ["queue-paused"]
            await asyncio.sleep(300)
            assert "queue-pausing" in await health_of(world) and len(calls.jobs) == 12
            is_down = False
            info = await world.described(lambda info: not info.HasField("pace"), within_s=200)
        assert info.acknowledged == 100 and {job.delivery_count for job in calls.jobs} == {1}

    on_cluster(story)


@pytest.mark.parametrize(("order", "rate"), [(None, None), ("key", None), (None, "20/s")])
def test_jobs_that_always_pause_the_queue_run_after_all_others(order, rate):
    async def story(world):
        calls = Calls(world, lambda job: job.value == b"bad" and PauseQueue(after_ms=2_000), 0.05)
        await world.admin.create_queue("q", "t", order=order, rate=rate)
        await world.send([b"bad"] * 3 + [b"good"] * 40, keys=numbered(3) + [b"hot"] * 40)
        async with world.working(calls.handle, concurrency=2, order=order):
            await calls.reach(46)
        # The last good job may start together with a bad one.
        assert [job.value for job in calls.jobs[:44]].count(b"good") == 40

    on_cluster(story)


def test_a_job_that_has_paused_the_queue_does_not_wait_for_an_endless_backlog():
    async def story(world):
        calls = Calls(world, lambda job: job.offset == 0 and PauseQueue(after_ms=1_000), 2)
        await world.send(numbered(1_000))
        async with world.working(calls.handle):
            await calls.reach(40)
        assert [job.offset for job in calls.jobs].count(0) == 2

    on_cluster(story)


def test_a_handler_never_ends_or_shortens_a_pause_but_an_operator_does():
    async def story(world):
        await world.send(numbered(3))
        async with world.consumer() as queue:
            first, second, third = await queue.take(3)
            await world.admin.pause_queue("q")
            await first.pause_queue(after_ms=1_000)
            assert not await queue.take(1, timeout_ms=5_000)
            await second.pause_queue("a day", after_ms=timedelta(days=1).total_seconds() * 1_000)
            await third.pause_queue("a moment", after_ms=1)
            info = await world.admin.describe_queue("q")
            assert info.is_paused and info.pace.pause_reason == "a day"
            assert 3_590_000 < info.pace.paused_for_ms <= 3_600_000
            await world.admin.resume_queue("q")
            assert (await queue.take(1, timeout_ms=5_000)).offsets == [0]

    on_cluster(story)


def test_a_run_until_idle_waits_out_a_pause():
    async def story(world):
        calls = Calls(world, lambda _: len(calls.jobs) == 1 and PauseQueue(after_ms=5_000), 0.1)
        await world.send(numbered(3))
        async with world.consumer() as queue:
            await queue.take(3)
        async with world.consumer() as queue:
            await queue.run(calls.handle, until="idle")
        assert [job.offset for job in calls.jobs] == [0, 1, 2, 0]

    on_cluster(story)


def test_the_host_refuses_an_impossible_rate():
    async def story(world):
        await world.admin.create_queue("q", "t")
        queue = {
            "definition": (await world.admin.describe_queue("q")).definition,
            "topic_id": (await world.admin.describe_topic("t")).topic_id,
        }
        bad = {"rate": {"jobs": 1}}
        for change in (
            bad,
            {"create": {"queue": queue, **bad}},
            {"restore": {"queue": queue, "state": {"pace": bad}}},
        ):
            with pytest.raises(InvalidRequestError, match="rate"):
                await alter_queue(world.client, AlterQueueRequest(queue="q", **change))

    on_cluster(story)
