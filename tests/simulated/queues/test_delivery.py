"""What a queue promises about deliveries: the real servers and the real SDK, in virtual time."""

import asyncio
from collections import Counter, defaultdict
from functools import partial

import pytest

from streamkeep import Producer, Reject, Retry
from streamkeep.errors import LeaseLostError, TransactionAbortedError
from streamkeep.serializers import JSON
from tests.simulated.queues.world import numbered, on_cluster


def test_twenty_workers_share_one_partition():
    async def story(world):
        handled = defaultdict(list)

        async def handle(name, job):
            await asyncio.sleep(0.5)
            handled[name].append(job.value)

        for number in range(20):
            world.spawn_worker(f"worker-{number}", partial(handle, number))
        await world.send(numbered(200))
        await world.until(lambda: sum(map(len, handled.values())) >= 200)
        await world.drained()
        assert sorted(value for each in handled.values() for value in each) == sorted(numbered(200))
        assert len(handled) == 20

    on_cluster(story)


def test_a_job_has_the_fields_of_its_record_even_when_its_batch_is_sliced():
    async def story(world):
        values = [b"x" * 500, None, b"", *[b"y" * 500] * 10]
        headers = [[("n", b"%d" % number)] if number % 2 else None for number in range(13)]
        await world.send(
            values, keys=[None, *numbered(12)], headers=headers, timestamps_ms=list(range(1, 14))
        )
        jobs = []
        async with world.consumer() as queue:
            while len(jobs) < 13:
                jobs += (taken := await queue.take(3))
                await taken.ack()
        assert [(job.topic, job.partition, job.offset, job.delivery_count) for job in jobs] == [
            ("t", 0, offset, 1) for offset in range(13)
        ]
        assert [(job.key, job.value, list(job.headers) or None, job.timestamp_ms) for job in jobs] == list(
            zip([None, *numbered(12)], values, headers, range(1, 14), strict=True)
        )

    on_cluster(story)


def test_a_long_job_runs_once_through_the_death_of_its_host_while_others_pass_it():
    async def story(world):
        starts, ends = Counter(), Counter()

        async def handle(job):
            starts[job.offset] += 1
            if job.offset == 0:
                await asyncio.sleep(60)
            ends[job.offset] += 1

        await world.send(numbered(600))
        async with world.working(handle, concurrency=20):
            await world.until(lambda: len(ends) > 100)
            world.cluster.brokers[await world.host()].kill()
            await world.send(numbered(600))
            await world.until(lambda: len(ends) == 1_199)
            assert 0 not in ends
            await world.drained()
        assert starts == ends == Counter(range(1_200))

    on_cluster(story, nodes=3)


def test_a_failing_job_backs_off_becomes_a_dead_letter_and_can_be_redriven():
    async def story(world):
        attempts = []

        async def handle(job):
            attempts.append((world.now_s(), job.topic, job.delivery_count))
            if len(attempts) < 5:
                raise (KeyError("no such order") if job.topic == "t" else Reject("still missing"))

        await world.send([b"v"], keys=[b"k"], headers=[[("trace", b"1")]], timestamps_ms=[5])
        async with world.working(handle, max_failures=3):
            await world.described(lambda info: info.dead == 1)
            for remaining in (1, 0):
                assert await world.admin.redrive_queue("q") == 1
                assert (await world.drained()).dead == remaining
        assert [each[1:] for each in attempts] == [("t", 1), ("t", 2), ("t", 3), ("q.dead", 1), ("q.dead", 1)]
        assert attempts[1][0] - attempts[0][0] >= 0.8
        assert attempts[2][0] - attempts[1][0] >= 1.6
        first, second = await world.read("q.dead")
        assert (
            (first.key, first.value, first.timestamp_ms) == (second.key, second.value, 5) == (b"k", b"v", 5)
        )
        origin = [
            ("trace", b"1"),
            ("error.queue", b"q"),
            ("error.topic", b"t"),
            ("error.part", b"0"),
            ("error.offset", b"0"),
        ]
        assert first.headers[:8] == [
            *origin,
            ("error.cause", b"failures"),
            ("error.deliveries", b"3"),
            ("error.type", b"KeyError"),
        ]
        assert second.headers[:6] == [*origin, ("error.cause", b"rejected")]
        assert len(await world.read("t")) == 1

    on_cluster(story)


def test_discarded_letters_are_not_redriven():
    async def story(world):
        await world.send([b"{", b"[", b"}", b"1"])
        async with world.consumer(value_serializer=JSON) as queue:
            jobs = await queue.take()
            assert jobs.values == [1]
            await jobs.ack()
        await world.described(lambda info: info.dead == 3)
        assert await world.admin.discard_dead_letters("q", until=2) == 2
        assert await world.admin.redrive_queue("q") == 1
        async with world.consumer() as queue:
            (job,) = await queue.take()
            assert (job.offset, dict(job.headers)["error.cause"]) == (2, b"undecodable")

    on_cluster(story)


def test_a_record_that_kills_its_worker_is_the_only_dead_letter():
    async def story(world):
        done, poisoned = set(), asyncio.Queue()

        async def handle(job):
            if job.value == b"17":
                poisoned.put_nowait(None)
                await asyncio.Event().wait()
            await asyncio.sleep(0.2)
            done.add(job.value)

        await world.send(numbered(100))
        for number in range(2 + 5):  # beside other jobs, and then alone
            machine = world.spawn_worker(f"worker-{number}", handle, concurrency=30)
            await poisoned.get()
            machine.kill()
        world.spawn_worker("survivor", handle, concurrency=30)
        await world.drained()
        (letter,) = await world.read("q.dead")
        assert (letter.value, dict(letter.headers)["error.cause"]) == (b"17", b"losses")
        assert done == set(numbered(100)) - {b"17"}

    on_cluster(story)


def test_key_order_holds_through_retries_and_the_death_of_the_host():
    async def story(world):
        done, running = defaultdict(list), set()

        async def handle(job):
            assert job.key not in running
            running.add(job.key)
            await asyncio.sleep(0.05)
            running.remove(job.key)
            if job.offset % 7 == 0 and job.delivery_count == 1:
                raise Retry(after_ms=300)
            done[job.key].append(job.offset)

        for _ in range(4):
            await world.send(numbered(100), keys=numbered(5) * 20)
        async with world.working(handle, concurrency=8, order="key", max_failures=2):
            await world.until(lambda: sum(map(len, done.values())) > 50)
            assert (await world.admin.describe_queue("q")).blocking[0].blocked > 50
            world.cluster.brokers[await world.host()].kill()
            await world.drained()
        assert done == {key: list(range(int(key), 400, 5)) for key in numbered(5)}

    on_cluster(story, nodes=3)


@pytest.mark.parametrize("order", [None, "key"])
def test_no_delayed_job_runs_early_and_a_later_one_does_not_hold_up_the_others(order):
    async def story(world):
        late_ms, now_ms = {}, world.client.clock.now_ms

        async def handle(job):
            late_ms[job.offset] = now_ms() - job.timestamp_ms - 2_000

        async with world.working(handle, delay_ms=2_000, order=order):
            await world.send(
                numbered(4),
                keys=numbered(4),
                timestamps_ms=[now_ms() + each for each in (9_000, 0, 0, 4_000)],
            )
            await world.until(lambda: len(late_ms) == 4)
        assert list(late_ms) == [1, 2, 3, 0]
        assert all(0 <= each < 1_000 for each in late_ms.values())

    on_cluster(story)


def test_a_transaction_acknowledges_its_jobs_or_retries_them():
    async def story(world):
        await world.admin.create_topic("out", partitions=1)
        await world.send(numbered(10))
        async with world.consumer() as queue, Producer(world.client, transactional_id="p") as producer:
            transaction = await producer.begin_transaction(jobs := await queue.take(10))
            await transaction.send_many("out", jobs.values)
            await transaction.abort()
            with pytest.raises(ValueError, match="earlier transaction"):
                await producer.begin_transaction(jobs)
            async with producer.transaction(jobs := await queue.take(10)) as transaction:
                assert {job.delivery_count for job in jobs} == {2}
                await transaction.send_many("out", jobs.values)
            await world.drained()
        assert [each.value for each in await world.read("out")] == numbered(10)

    on_cluster(story)


def test_a_worker_that_was_removed_can_neither_acknowledge_nor_commit():
    async def story(world):
        await world.admin.create_topic("out", partitions=1)
        await world.send(numbered(2))
        async with world.consumer() as queue, Producer(world.client, transactional_id="p") as producer:
            (job,), jobs = await queue.take(1), await queue.take(1)
            transaction = await producer.begin_transaction(jobs)
            await transaction.send_many("out", jobs.values)
            session = queue._member._session
            session._stream.cancel()
            session._open = _after(session._open, 1.0)  # longer than the grace period
            await world.until(lambda: job.is_lost)
            with pytest.raises(LeaseLostError):
                await job.ack()
            with pytest.raises(TransactionAbortedError):
                await transaction.commit()
            assert [each.delivery_count for each in await queue.take(2)] == [2, 2]
        assert await world.read("out") == []

    on_cluster(story)


def _after(function, delay_s):
    async def delayed():
        await asyncio.sleep(delay_s)
        return await function()

    return delayed


def test_aborted_records_are_never_delivered():
    async def story(world):
        async with Producer(world.client, transactional_id="p") as producer:
            for value in (b"aborted", b"committed"):
                transaction = await producer.begin_transaction()
                await transaction.send_and_wait("t", value)
                await (transaction.abort() if value == b"aborted" else transaction.commit())
        async with world.consumer() as queue:
            jobs = await queue.take()
            assert jobs.values == [b"committed"]
            await jobs.ack()
            await world.drained()

    on_cluster(story)


def test_a_paused_queue_leases_nothing_and_a_reset_delivers_records_again():
    async def story(world):
        await world.send(numbered(3))
        await world.admin.create_queue("q", "t", start="latest")
        await world.admin.pause_queue("q")
        await world.send([b"new"])
        async with world.consumer() as queue:
            assert not await queue.take(timeout_ms=3_000)
            await world.admin.resume_queue("q")
            jobs = await queue.take()
            assert jobs.values == [b"new"]
            await jobs.ack()
        await asyncio.sleep(2)
        assert (await world.admin.list_group_offsets(["q"]))["q"]["t", 0].offset == 4
        (await world.admin.alter_group_offsets("q", {("t", 0): 2})).values_or_raise()
        async with world.consumer() as queue:
            assert (await queue.take()).offsets[0] == 2
        assert await world.admin.list_queues() == ["q"]
        await world.admin.delete_queue("q")
        assert await world.admin.list_groups() == []

    on_cluster(story)


def test_a_busy_worker_hands_back_what_it_has_not_started():
    async def story(world):
        async def handle(job):
            if job.value == b"slow":
                await asyncio.sleep(600)
            else:
                await asyncio.sleep(0.0001)

        await world.send([*numbered(300), b"slow", *numbered(300)])
        world.spawn_worker("busy", handle)
        await world.admin.create_queue("q", "t")
        await world.described(lambda info: info.oldest.offset == 300 and info.leased == 1)
        world.spawn_worker("idle", handle)
        await world.described(lambda info: info.backlog + info.waiting + info.leased == 1, within_s=30)

    on_cluster(story)


def test_the_host_exports_the_state_of_its_queues():
    async def story(world):
        await world.send(numbered(3))
        async with world.consumer() as queue:
            first, second, _ = await queue.take(3)
            await first.ack()
            await second.retry(after_ms=600_000)
            await asyncio.sleep(10)
            lines = world.cluster.metrics[1].render().decode().splitlines()
        values = dict(line.split() for line in lines if line.startswith("streamkeep_queue_"))
        assert values['streamkeep_queue_records{queue="q",state="leased"}'] == "1.0"
        assert values['streamkeep_queue_records{queue="q",state="waiting"}'] == "1.0"
        assert values['streamkeep_queue_outcomes_total{outcome="acknowledged",queue="q"}'] == "1.0"
        assert float(values['streamkeep_queue_oldest_seconds{queue="q"}']) >= 10
        assert float(values['streamkeep_queue_oldest_lease_seconds{queue="q"}']) >= 10
        assert values['streamkeep_queue_at_limit{queue="q"}'] == "0.0"

    on_cluster(story)
