"""A sender gives a job a due time, and no worker runs it earlier."""

import asyncio
from datetime import UTC, datetime, timedelta, timezone

import pytest

from streamkeep import Producer
from streamkeep.producer.due import DUE_HEADER, due_of
from streamkeep.serializers import JSON
from tests.simulated.queues.world import numbered, on_cluster

DAY = timedelta(days=1)


def now_ms(world):
    return world.client.clock.now_ms()


def recording(world, runs):
    async def handler(job):
        runs.append((job.value, now_ms(world), job.delivery_count))

    return handler


def test_a_later_job_runs_once_it_is_due_as_its_first_delivery_while_others_flow():
    async def story(world):
        runs, start_ms = [], now_ms(world)
        at = datetime.fromtimestamp(start_ms / 1000 + 20, timezone(timedelta(hours=-7)))
        await world.producer.send("t", b"delay", due=timedelta(seconds=30))
        await world.producer.send("t", b"time", due=at, headers={"kept": "yes", DUE_HEADER: "0"})
        world.producer.send_nowait("t", b"nowait", due=timedelta(seconds=10))
        await world.send([b"past", b"plain"], due=[-DAY, None])
        async with world.working(recording(world, runs), max_failures=1):
            await world.until(lambda: len(runs) == 5)
        assert [value for value, _, _ in runs] == [b"past", b"plain", b"nowait", b"time", b"delay"]
        for (_, ran_ms, count), after_ms in zip(runs[2:], (10_000, 20_000, 30_000), strict=True):
            assert 0 <= ran_ms - start_ms - after_ms < 1_000 and count == 1
        assert [name for name, _ in (await world.read("t"))[1].headers] == ["kept", DUE_HEADER]

    on_cluster(story)


def test_take_passes_a_long_run_of_later_jobs_in_few_round_trips():
    async def story(world):
        await world.send(numbered(3_000), due=[DAY + timedelta(seconds=each) for each in range(3_000)])
        await world.send([b"now", b"next"])
        async with world.consumer() as queue:
            assert (await queue.take(1)).values == [b"now"]
            assert queue._member._settlements.latest < 30
            assert queue.metrics().postponed == 3_000
        assert (await world.admin.describe_queue("q")).next_due_ms > now_ms(world) + 86_000_000

    on_cluster(story)


def test_a_later_job_holds_its_key():
    async def story(world):
        runs = []
        await world.send([b"a1", b"a2", b"b1"], keys=[b"a", b"a", b"b"], due=[DAY / 8_640, None, None])
        async with world.working(recording(world, runs), order="key", concurrency=4):
            await world.until(lambda: len(runs) == 3)
        assert [value for value, _, _ in runs] == [b"b1", b"a1", b"a2"]

    on_cluster(story)


def test_a_transaction_sends_later_jobs_through_serializers():
    async def story(world):
        producer = Producer(world.client, transactional_id="x", value_serializer=JSON)
        async with producer, producer.transaction() as transaction:
            await transaction.send("t", 1, due=DAY)
            await transaction.send_and_wait("t", 2, due=DAY)
            transaction.send_nowait("t", 3, due=DAY)
            await transaction.send_many("t", [4, 5], due=DAY)
        assert [due_of(each.headers) > now_ms(world) for each in await world.read("t")] == [True] * 5

    on_cluster(story)


def test_the_sender_refuses_what_cannot_wait_and_follows_a_raised_retention():
    async def story(world):
        send = world.producer.send
        for due, error, words in [
            (datetime(2030, 1, 1), ValueError, "time zone"),
            (60, TypeError, "timedelta"),
            (7 * DAY, ValueError, "retention_ms is 604800000"),
            (datetime.max.replace(tzinfo=UTC), ValueError, "365 days"),
            (timedelta.max, ValueError, "365 days"),
        ]:
            with pytest.raises(error, match=words):
                await send("t", b"x", due=due)
            with pytest.raises(error, match=words):
                await world.send([b"x", b"y"], due=[None, due])
        with pytest.raises(ValueError, match="retention_ms"):
            await send("t", b"x", due=2 * DAY, timestamp_ms=now_ms(world) - 6 * 86_400_000)
        with pytest.raises(ValueError, match="1 due times for 2 values"):
            await world.send([b"x", b"y"], due=[DAY])
        assert await world.read("t") == []
        await world.admin.alter_topic_settings("t", set={"retention_ms": -1})
        await world.producer.send_and_wait("t", b"x", due=365 * DAY)
        async with world.working(recording(world, [])):
            assert (await world.described(lambda info: info.next_due_ms)).dead == 0

    on_cluster(story)


def test_a_job_that_cannot_wait_becomes_a_dead_letter_with_the_reason_and_a_redrive_runs_it():
    async def story(world):
        runs, now = [], now_ms(world)
        reasons = {
            "tomorrow": "must be ms since",
            "2030-01-01T00:00:00": "with an offset",
            None: "must be ms since",
            "-5": "must be ms since",
            "9" * 5_000: "must be ms since",
            str(now // 1000 + 60): "in seconds",
            str(now + 366 * 86_400_000): "365 days",
            str(now + 8 * 86_400_000): "retention_ms",
        }
        await world.send(numbered(len(reasons)), headers=[{DUE_HEADER: each} for each in reasons])
        async with world.working(recording(world, runs)):
            await world.described(lambda info: info.dead == len(reasons))
            assert runs == []
            letters = sorted(await world.read("q.dead"), key=lambda each: each.value)
            for letter, reason in zip(letters, reasons.values(), strict=True):
                assert reason in dict(letter.headers)["error.message"].decode()
            await world.admin.redrive_queue("q")
            await world.until(lambda: len(runs) == len(reasons), within_s=5)

    on_cluster(story)


def test_the_header_may_be_a_time_with_an_offset():
    assert due_of([(DUE_HEADER, b"x"), (DUE_HEADER, b"2030-01-01T01:00:00.0001+01:00")]) == 1_893_456_000_001


def test_later_jobs_are_sent_and_postponed_without_the_coordinators():
    async def story(world):
        runs = []
        async with world.working(recording(world, runs)):
            await world.send([b"first"])
            await asyncio.sleep(10)
            world.cluster.coordinators[1].cut_power()
            due_ms = now_ms(world) + 20_000
            await world.send([b"later"], due=timedelta(seconds=20))
            await world.until(lambda: len(runs) == 2)
            assert runs[1][1] >= due_ms

    on_cluster(story)
