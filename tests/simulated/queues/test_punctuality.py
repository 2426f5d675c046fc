"""Jobs keep their times through clock steps, redrives and changes of their queue, and late ones are seen."""

import asyncio
from datetime import timedelta
from unittest.mock import patch

import pytest

from streamctl.reports.queues import QueueView, findings
from streamctl.reports.workloads import of_queue
from streamkeep import Postpone, Reject, Retry
from streamkeep_broker.groups.queues import redefinition, state
from tests.simulated.queues.test_active_jobs import reported
from tests.simulated.queues.test_redefinition import restart
from tests.simulated.queues.test_schedule import (
    DAY,
    JOBS,
    now_ms,
    recording,
    run_the_rest,
    send_mixed,
    small_sizes,  # noqa: F401
)
from tests.simulated.queues.world import numbered, on_cluster

SECOND = timedelta(seconds=1)


@pytest.mark.parametrize("count", [3, 128], ids=["all woken", "most asleep"])
def test_overdue_jobs_are_reported_with_their_number_and_lateness(count):
    async def story(world):
        due_ms = now_ms(world) + 10_000
        await world.send([*numbered(count), b"later"], due=[*[10 * SECOND] * count, DAY])
        async with world.working(recording(world, [])):
            info = await world.described(lambda info: info.waiting > count)
        assert (info.overdue, info.overdue_ms, list(of_queue(info))) == (0, 0, [])
        await asyncio.sleep(80)
        for _ in range(2):
            info = await world.described(lambda info: info.overdue_ms and info.overdue == count)
            assert abs(now_ms(world) - due_ms - info.overdue_ms) < 1_000
            assert reported(world, "overdue") == [count]
            for found in (of_queue(info), findings(QueueView(info, None, now_ms(world)))):
                assert f"{count} overdue jobs" in str(list(found))
            await restart(world)
        async with world.working(recording(world, [])):
            assert not (await world.described(lambda info: info.acknowledged == count)).overdue_ms

    on_cluster(story)


@pytest.mark.parametrize("ending", ["corrected", "restarted", "stays"])
def test_a_clock_that_is_ahead_lengthens_and_shortens_no_wait(ending):
    async def story(world):
        async def handler(job):
            if wait := waits.pop(job.value, None):
                raise wait
            ran_s.append(world.now_s() - began_s)

        ran_s, waits = [], {b"retry": Retry(after_ms=30_000), b"postpone": Postpone(after_ms=30_000)}
        async with world.working(handler) as queue:
            (clock := world.cluster.brokers[1].machine.clock).jump(3_600_000)
            began_s = world.now_s()
            await world.send([b"due", *waits], due=[30 * SECOND, None, None])
            await asyncio.sleep(5)
            if ending == "corrected":
                clock.jump(-3_600_000)
            elif ending == "restarted":
                await restart(world)
            await world.until(lambda: len(ran_s) == 3, within_s=30)
            assert min(ran_s) > 29.9 and queue.metrics().postponed <= 3

    on_cluster(story)


@pytest.mark.parametrize("ending", ["restarted", "adjusted"])
@pytest.mark.parametrize("wait", [Retry, Postpone])
def test_a_slow_clock_that_is_corrected_shortens_no_later_wait(ending, wait):
    async def story(world):
        async def handler(_job):
            ran_s.append(world.now_s())
            if len(ran_s) == 1:
                raise wait(after_ms=30_000)

        ran_s, clock = [], world.cluster.brokers[1].machine.clock
        async with world.working(handler):
            for step_ms in (-600_000, 600_000):
                clock.jump(step_ms)
                await asyncio.sleep(10)
            await world.send([b"job"])
            await world.described(lambda info: info.waiting)
            if ending == "restarted":
                await restart(world)
            else:
                clock.jump(-3_000)
            await world.until(lambda: len(ran_s) == 2, within_s=40)
        assert ran_s[1] - ran_s[0] > 29.9

    on_cluster(story)


@pytest.mark.parametrize("cause", ["order", "clock"])
def test_waiting_jobs_fall_asleep_once_they_can_and_free_their_queue(cause):
    async def story(world):
        runs, clock = [], world.cluster.brokers[1].machine.clock
        await send_mixed(world, 50, 60)
        async with world.working(recording(world, runs), order="key" if cause == "order" else None):
            await asyncio.sleep(3)
            clock.jump(step_ms := 3_600_000 * (cause == "clock"))
            await asyncio.sleep(3)
            await world.described(lambda info: info.is_at_limit)
        clock.jump(-step_ms)
        await world.admin.redefine_queue("q")
        await world.send([b"now"])
        async with world.working(recording(world, runs)):
            info = await world.described(lambda it: it.acknowledged > JOBS and not it.is_near_limit, 30)
        assert (info.waiting, {value for value, _ in runs}) == (JOBS, {b"now"})
        await restart(world)
        assert all(0 <= each < 1_000 for each in await run_the_rest(world, numbered(JOBS)))

    on_cluster(story, partitions=2)


def test_a_redefinition_takes_small_steps_and_stores_every_job(monkeypatch):
    steps, overwrite = [0], state.QueueState._overwrite

    def counted(*arguments):
        if not steps[-1]:
            asyncio.get_running_loop().call_soon(steps.append, 0)
        steps[-1] += 1
        overwrite(*arguments)

    async def story(world):
        keys, due = numbered(5) * 3, [(20 + each) * SECOND for each in range(15)]
        await world.send(numbered(15), keys=keys, due=due)
        async with world.working(recording(world, []), order="key"):
            await world.described(lambda info: (info.waiting, info.blocked) == (5, 10))
        with patch.object(state.QueueState, "_overwrite", counted):
            await world.admin.redefine_queue("q")
        assert max(steps) <= 4 and sum(steps) == 15
        await restart(world)
        assert all(0 <= each < 1_000 for each in await run_the_rest(world, numbered(15)))

    for module in (state, redefinition):
        monkeypatch.setattr(module, "ROWS_PER_STEP", 2)
    on_cluster(story, partitions=2)


@pytest.mark.parametrize("are_letters_kept", [True, False])
def test_redriven_jobs_do_not_run_before_a_due_time_that_is_now_acceptable(are_letters_kept, monkeypatch):
    async def story(world):
        runs = []
        if not are_letters_kept:
            await world.admin.create_topic("q.dead", partitions=1, settings={"retention_ms": "30s"})
        await world.send(numbered(50), due=[(40 + each / 5) * SECOND for each in range(50)])
        async with world.working(recording(world, runs)):
            await world.described(lambda info: info.dead == 50)
            await world.admin.alter_topic_settings("t", set={"retain_for": "q"})
            await world.admin.redrive_queue("q")
            await asyncio.sleep(5)
            await world.send([b"now"])
            await world.until(lambda: runs, within_s=2)
            info = await world.drained()
        assert (info.dead, len(runs)) == ((0, 51) if are_letters_kept else (50, 1))
        assert min(late_ms for _, late_ms in runs) >= 0

    monkeypatch.setattr("streamkeep.queues.demand.MAX_HELD", 8)  # a fifth of the limit, as in production
    on_cluster(story, settings={"retention_ms": "30s", "retain_for": "sink"})


@pytest.mark.parametrize("wait", [Retry, Postpone])
def test_a_redriven_job_that_waits_holds_up_no_other_in_a_half_full_queue(wait, monkeypatch):
    async def story(world):
        done, is_mended = [], False

        async def handle(job):
            if job.value == b"other":
                raise Retry(after_ms=3_600_000 + 1_000 * job.offset)
            if not is_mended:
                raise Reject
            if job.value == b"0":
                raise wait(after_ms=3_600_000)
            done.append(job.value)

        async with world.working(handle):
            await world.send(numbered(100))
            await world.described(lambda info: info.dead == 100)
            await world.send([b"other"] * 24)
            await world.described(lambda info: info.waiting == 24 and info.is_near_limit)
            is_mended = True
            await world.admin.redrive_queue("q")
            await world.until(lambda: len(done) == 99, within_s=60)

    monkeypatch.setattr("streamkeep.queues.demand.MAX_HELD", 8)
    on_cluster(story)
